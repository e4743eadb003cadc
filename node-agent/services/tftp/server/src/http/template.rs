//! Responds with a rendered template, or a generated boot script.

use std::net::IpAddr;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tftp_core::path::FilePath;

use super::{BodySource, Found, HttpServer, version_of};
use crate::http::message::{HttpResponse, Media, Method, Request, Status};
use crate::rules::boot::BootFault;
use crate::rules::names::RuleSettings;
use crate::rules::template::TemplateRequest;
use crate::rules::templates::RenderError;

impl HttpServer {
    /// Renders the template `path`. If it declines the request, as the `declined` ones have, the request is handled
    /// again from the start, so that the next name passes every check too.
    pub(super) fn render<'a>(
        &'a self,
        (request, client): (&'a Request, IpAddr),
        (path, terms): (FilePath, RuleSettings),
        declined: &'a [FilePath],
    ) -> BoxFuture<'a, Found> {
        async move {
            let asked = TemplateRequest {
                host: request.host.clone(),
                query: request.query.clone(),
                user_agent: request.user_agent.clone(),
                ..TemplateRequest::new(&request.name, client, request.server.map(|server| server.ip()))
            };
            let naming = self.controls.settings().naming.clone();
            let bytes = if let Some(generated) = &terms.generated {
                let is_get = request.method == Method::Get;
                let script = naming.generate(&self.files, (&path, generated), &asked, is_get);
                script.await.map_err(|fault| {
                    let status = match fault {
                        BootFault::Unavailable(_) => Status::SERVICE_UNAVAILABLE,
                        BootFault::Refused(_) => Status::CONFLICT,
                        BootFault::Faulty(_) => Status::INTERNAL_SERVER_ERROR,
                    };
                    HttpResponse::text(status, &fault.to_string())
                })
            } else {
                match naming.render(&self.files, &path, &terms, &asked).await {
                    Ok(bytes) => Ok(bytes),
                    Err(RenderError::Declined(_)) => {
                        return self.respond(request, client, &[declined, &[path]].concat()).await;
                    }
                    Err(error @ RenderError::Busy) => Err(HttpResponse::text(
                        Status::SERVICE_UNAVAILABLE,
                        &error.to_string(),
                    )),
                    Err(RenderError::Failed(reason)) => {
                        Err(HttpResponse::text(Status::INTERNAL_SERVER_ERROR, &reason))
                    }
                }
            }?;
            // A template's own extension often says only that it is a template.
            let media = Media::of([&request.name, path.as_str()], true);
            let response = request.respond(&version_of(&bytes), media);
            Ok((response, BodySource::Memory(bytes, Some(path))))
        }
        .boxed()
    }
}
