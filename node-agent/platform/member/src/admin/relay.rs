//! `/v1/members/ADDRESS/PATH`: passes a request to another member's admin port, for a client that reaches only this one.
//!
//! The other member sees this machine's IP address, which it may trust. So only a status is relayed without the token, and it
//! then lacks the service's part.

use std::time::Duration;

use admin_client::{AdminClient, Tcp, Transport as _, TransportError};
use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt as _;

use super::access::authenticate;
use super::routes::Call;
use super::{ErrorResponse, Outcome, Reader};

/// Shorter than a client's timeout for a status, so that the client learns which member is down.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Limits a request up to the response's headers, which includes an upload.
const REQUEST_TIMEOUT: Duration = Duration::from_hours(1);

pub(super) async fn relay(call: Call, body: Body) -> Outcome<Response> {
    let (admin, parts) = (call.admin, call.parts);
    let [address, path] = <[String; 2]>::try_from(call.names).expect("the route has two parameters");
    let is_member = admin
        .control
        .status()
        .members
        .iter()
        .any(|member| member.admin_address == address);
    if !(is_member || address == admin.admin_address) || path.starts_with("v1/members/") {
        return Err(ErrorResponse::new(
            StatusCode::BAD_GATEWAY,
            "requests are relayed once, and only to members of this group",
        ));
    }
    let response = match call.reader {
        Reader::Anonymous if path == "v1/status" && parts.method == Method::GET => status(&address).await,
        _ => {
            authenticate(&admin, &parts).await?;
            pass_on(&address, Request::from_parts(parts, body)).await
        }
    };
    response.map_err(|error| {
        ErrorResponse::new(StatusCode::BAD_GATEWAY, format!("relaying to {address}: {error}"))
    })
}

async fn status(address: &str) -> Result<Response, TransportError> {
    let mut status = AdminClient::new(address, None).status().await?;
    if let Some(detail) = &mut status.detail {
        detail.service_detail = serde_json::Value::Null;
    }
    Ok(Json(status).into_response())
}

async fn pass_on(address: &str, mut request: Request) -> Result<Response, TransportError> {
    // The path stays percent-encoded, and keeps its query.
    let path = request
        .uri()
        .path_and_query()
        .and_then(|whole| whole.as_str().splitn(5, '/').nth(4));
    *request.uri_mut() = format!("http://{address}/{}", path.unwrap_or_default()).parse()?;
    request.headers_mut().remove(header::HOST);
    let request = request.map(|body| body.map_err(TransportError::from).boxed_unsync());
    let response =
        tokio::time::timeout(REQUEST_TIMEOUT, Tcp::unpooled(CONNECT_TIMEOUT).send(request)).await??;
    Ok(response.map(Body::new))
}

#[cfg(test)]
mod tests {
    use replication::Shutdown;
    use tokio::task::JoinSet;
    use tower::ServiceExt as _;

    use super::*;
    use crate::admin::fake::{OneToken, Setup, TOKEN};
    use crate::admin::{router, server};

    #[tokio::test]
    async fn relay_needs_the_token_except_for_a_status_and_reaches_only_members() {
        let listener = server::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let leader = listener.local_addr().unwrap().to_string();
        let routes = |leads| router(Setup::new(leads, "127.0.0.1:1", &leader).admin().0);
        let _server = JoinSet::from_iter([server::serve(listener, routes(true), OneToken, Shutdown::new())]);
        for (path, token, expected) in [
            (format!("{leader}/v1/recovery"), TOKEN, 200),
            (format!("{leader}/v1/status"), "wrong", 200),
            (format!("{leader}/v1/recovery"), "wrong", 401),
            (
                format!("{}/v1/recovery", leader.replace("127.0.0.1", "localhost")),
                TOKEN,
                502,
            ),
            (format!("{leader}/v1/members/{leader}/v1/recovery"), TOKEN, 502),
        ] {
            let request = Request::get(format!("/v1/members/{path}"))
                .header(header::AUTHORIZATION, format!("Bearer {token}"));
            let response = routes(false)
                .oneshot(request.body(Body::empty()).unwrap())
                .await
                .unwrap();
            assert_eq!(response.status(), expected, "{path}");
        }
    }

    #[tokio::test]
    async fn client_without_a_token_leaves_the_relay_when_the_leader_responds_again() {
        let bind = || server::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let (entry, leader) = (bind(), bind());
        let [own, other] = [&entry, &leader].map(|listener| listener.local_addr().unwrap().to_string());
        let [follows, leads] = [false, true].map(|leads| router(Setup::new(leads, &own, &other).admin().0));
        let mut servers = JoinSet::from_iter([server::serve(entry, follows, OneToken, Shutdown::new())]);
        servers.spawn(async move {
            drop(leader.accept().await);
            server::serve(leader, leads, OneToken, Shutdown::new()).await
        });
        let group = admin_client::leader::Leader::through(own, None, Duration::from_mins(1));
        let status = group.ask(|client, _| async move { client.status().await });
        assert!(status.await.unwrap().leads());
    }
}
