//! Serves the routes of [`admin_client::endpoints`]: admits each request, decodes it, and calls its handler.
//!
//! The router is built from that table alone, so no handler can be reached without the access that its row states.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_client::endpoints;
use admin_client::route::{Endpoint, Method, Output, Route};
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router, routing};
use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use operator_api::admin::STALE_HEADER;
use operator_api::admin::tokens::AdminToken;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::access::{self, Reader};
use super::changes::Changes;
use super::{Admin, ErrorResponse, Outcome, body};

/// A request that its route's access has admitted, without its body.
pub struct Call {
    /// The member that serves it.
    pub admin: Arc<Admin>,
    /// Whether the caller has a token that permits the route.
    pub(super) reader: Reader,
    /// That token, unless it is the group's.
    pub token: Option<AdminToken>,
    /// The parameters in the path, decoded.
    pub(super) names: Vec<String>,
    /// Its method, URI and headers.
    pub parts: Parts,
}

impl Call {
    /// The first parameter in the path; empty if the route has none.
    pub fn name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// Whether a listing may come from this member's own copy of the state.
    pub fn accepts_stale(&self) -> bool {
        let header = self.parts.headers.get(STALE_HEADER);
        header.is_some_and(|value| value == "true")
    }

    /// Logs a change of a file in the audit log, with this request's caller.
    pub fn audit_file(&self, what: &str) {
        base::audit::file_change(
            what,
            access::who(self.token.as_ref()),
            &access::client(&self.parts).to_string(),
        );
    }

    /// Parses the query. Fails with status 400.
    pub fn query<T: DeserializeOwned>(&self) -> Outcome<T> {
        let Query(query) = Query::try_from_uri(&self.parts.uri)
            .map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
        Ok(query)
    }
}

type Handler = Arc<dyn Fn(Call, Body) -> BoxFuture<'static, Outcome<Response>> + Send + Sync>;

/// The handler of each route that a member serves. Any other route responds with status 404.
#[derive(Clone, Default)]
pub struct Handlers(BTreeMap<(&'static str, Method), Handler>);

impl Handlers {
    /// Serves an endpoint with a method of a service's `adapter`, which is cloned for each request.
    pub fn add_method<A, Q, R, E, F>(
        &mut self,
        endpoint: Endpoint<Q, R>,
        adapter: &A,
        method: fn(A, Call, Q) -> F,
    ) where
        A: Clone + Send + Sync + 'static,
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        E: Into<ErrorResponse> + 'static,
        F: Future<Output = Result<R, E>> + Send + 'static,
    {
        let adapter = adapter.clone();
        self.add(endpoint, move |call, input| {
            method(adapter.clone(), call, input).err_into()
        });
    }

    /// Serves an endpoint with a function of its decoded request.
    pub fn add<Q, R, F>(
        &mut self,
        Endpoint { route, .. }: Endpoint<Q, R>,
        handler: impl Fn(Call, Q) -> F + Clone + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        F: Future<Output = Outcome<R>> + Send + 'static,
    {
        self.add_raw(route, move |call, body| {
            let handler = handler.clone();
            async move {
                let input = match (route.has_input, route.method) {
                    (false, _) => body::parse(b"null")?,
                    (true, Method::Get) => call.query()?,
                    (true, _) => body::parse(&body::read(body, route.request_bytes_max).await?)?,
                };
                let output = handler(call, input).await?;
                Ok(match route.output {
                    Output::Json => Json(output).into_response(),
                    Output::EmptyObject => Json(serde_json::Map::new()).into_response(),
                    Output::Accepted => StatusCode::ACCEPTED.into_response(),
                    Output::NoContent => StatusCode::NO_CONTENT.into_response(),
                })
            }
        });
    }

    /// Serves a route with a handler that reads and limits the body itself.
    pub fn add_raw<F>(&mut self, route: Route, handler: impl Fn(Call, Body) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Outcome<Response>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |call, body| Box::pin(handler(call, body)));
        self.0.insert((route.path, route.method), handler);
    }

    pub(super) fn into_router(mut self, admin: Arc<Admin>) -> Router {
        let (mut router, changes) = (Router::new(), Changes::default());
        for &route in endpoints::ALL {
            let (handler, changes) = (self.0.remove(&(route.path, route.method)), changes.clone());
            let served = move |State(admin): Shared, names: Names, request: Request| async move {
                let outcome = serve(&admin, (route, handler), changes, names, request).await;
                outcome.unwrap_or_else(|error| admin.response_of(error))
            };
            let method = match route.method {
                Method::Get => routing::get(served),
                Method::Post => routing::post(served),
                Method::Put => routing::put(served),
                Method::Delete => routing::delete(served),
                Method::Any => routing::any(served),
            };
            router = router.route(route.path, method);
        }
        router
            .fallback(no_such_path)
            .method_not_allowed_fallback(no_such_method)
            .with_state(admin)
    }
}

type Shared = State<Arc<Admin>>;
type Names = Result<Path<Vec<String>>, PathRejection>;

async fn serve(
    admin: &Arc<Admin>,
    (route, handler): (Route, Option<Handler>),
    changes: Changes,
    names: Names,
    request: Request,
) -> Outcome<Response> {
    let (parts, body) = request.into_parts();
    let (reader, token) = match access::decide(admin, route.access, &parts).await {
        Ok(admitted) => admitted,
        Err(refusal) => return Ok(refuse(admin, body, refusal).await),
    };
    let names = match names {
        Ok(Path(names)) => names,
        Err(rejection) => return Ok(rejection.into_response()),
    };
    let Some(handler) = handler else {
        return Ok(refuse(admin, body, of_another_service(admin, route)).await);
    };
    let is_read_only = parts.method.is_safe();
    let call = Call {
        admin: admin.clone(),
        reader,
        token,
        names,
        parts,
    };
    match is_read_only {
        true => handler(call, body).await,
        false => changes.carry_out(handler(call, body)).await,
    }
}

async fn refuse(admin: &Admin, body: Body, refusal: ErrorResponse) -> Response {
    body::drain(body::timed(body)).await;
    admin.response_of(refusal)
}

/// The response of a route that this member's service does not have.
fn of_another_service(admin: &Admin, route: Route) -> ErrorResponse {
    ErrorResponse::new(
        StatusCode::NOT_FOUND,
        format!("the {} service does not serve {}", admin.service, route.path),
    )
}

async fn no_such_path(State(admin): Shared, body: Body) -> Response {
    let why = "there is no such page; GET / shows this member's status page";
    refuse(&admin, body, ErrorResponse::new(StatusCode::NOT_FOUND, why)).await
}

async fn no_such_method(State(admin): Shared, body: Body) -> Response {
    let why = "this path does not support the request's HTTP method";
    refuse(
        &admin,
        body,
        ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, why),
    )
    .await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use admin_client::route::Access;
    use tower::ServiceExt as _;

    use super::*;
    use crate::admin::fake::Setup;

    /// A new route or another scope changes the expected list.
    #[test]
    fn every_route_in_the_code_has_an_access_decision() {
        let row = |route: &Route| format!("{} {:?}: {:?}\n", route.path, route.method, route.access);
        let rows = BTreeSet::from_iter(endpoints::ALL.iter().map(row));
        expect_test::expect_file!["../../routes.txt"].assert_eq(&String::from_iter(rows));
    }

    #[tokio::test]
    async fn request_without_a_token_gets_401_from_every_route_that_needs_one() {
        let router = crate::admin::router(Setup::new(true, "127.0.0.1:9401", "127.0.0.1:9402").admin().0);
        for route in endpoints::ALL {
            let method = match route.access {
                Access::Token(_) => format!("{:?}", route.method).to_uppercase(),
                Access::TokenToChange(_) => "POST".to_owned(),
                _ => continue,
            };
            let path = route.path.replace(['{', '*', '}'], "");
            let request = Request::builder().method(method.as_str()).uri(&path);
            let response = router.clone().oneshot(request.body(Body::empty()).unwrap());
            assert_eq!(
                response.await.unwrap().status(),
                StatusCode::UNAUTHORIZED,
                "{method} {path}"
            );
        }
    }
}
