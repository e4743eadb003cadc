//! Responds with a rendered template, or a generated boot script.

use std::net::IpAddr;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tftp_core::path::FilePath;

use super::{BodySource, HttpServer, version_of};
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
    ) -> BoxFuture<'a, (HttpResponse, Option<BodySource>)> {
        async move {
            let asked = TemplateRequest {
                host: request.host.clone(),
                query: request.query.clone(),
                user_agent: request.user_agent.clone(),
                ..TemplateRequest::new(&request.name, client, request.server.map(|server| server.ip()))
            };
            let naming = self.controls.settings().naming.clone();
            let respond = |bytes, path: FilePath| {
                // A template's own extension often says only that it is a template.
                let media = Media::of([&request.name, path.as_str()], true);
                let response = request.respond(&version_of(&bytes), media);
                (response, Some(BodySource::Memory(bytes, Some(path))))
            };
            if let Some(generated) = &terms.generated {
                let is_get = request.method == Method::Get;
                return match naming
                    .generate(&self.files, (&path, generated), &asked, is_get)
                    .await
                {
                    Ok(bytes) => respond(bytes, path),
                    Err(fault) => (boot_refusal(&fault), None),
                };
            }
            match naming.render(&self.files, &path, &terms, &asked).await {
                Ok(bytes) => respond(bytes, path),
                Err(RenderError::Declined(_)) => {
                    self.respond(request, client, &[declined, &[path]].concat()).await
                }
                Err(error @ RenderError::Busy) => {
                    (HttpResponse::text(Status::Unavailable, &error.to_string()), None)
                }
                Err(RenderError::Failed(reason)) => (HttpResponse::text(Status::ServerError, &reason), None),
            }
        }
        .boxed()
    }
}

fn boot_refusal(fault: &BootFault) -> HttpResponse {
    let status = match fault {
        BootFault::Unavailable(_) => Status::Unavailable,
        BootFault::Refused(_) => Status::Conflict,
        BootFault::Faulty(_) => Status::ServerError,
    };
    HttpResponse::text(status, &fault.to_string())
}
