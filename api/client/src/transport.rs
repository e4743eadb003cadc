//! How requests reach a member. The agent and the operator use [`Tcp`]; the kubectl plugin forwards a port.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use operator_api::AUTHORIZATION_SCHEME;

use crate::connector::Connector;
use crate::tls::{Connections, Handshake};
use crate::token_key::TokenKey;

/// A transport failure: no response arrived, or the response could not be decoded.
pub type TransportError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a request, as a [`Transport`] receives it.
pub type RequestBody = UnsyncBoxBody<Bytes, TransportError>;

/// Carries HTTP requests to members. It must not follow redirects, which would send the group's token elsewhere.
pub trait Transport: Send + Sync {
    /// Sends a request, and returns when the response headers have arrived. The request's URI is absolute, and its host
    /// identifies the member. The caller enforces timeouts by dropping the future.
    fn send(
        &self,
        request: Request<RequestBody>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, TransportError>>;

    /// The longest recent round trip to any member; zero if it is unknown. Timeouts grow with it.
    fn round_trip(&self) -> Duration {
        Duration::ZERO
    }
}

/// HTTP/1.1 over direct TCP connections; proxy settings are ignored. A token is sent only over TLS.
#[derive(Debug)]
pub struct Tcp(Client<Connector, RequestBody>, Connections);

impl Tcp {
    /// A transport that keeps connections open between requests.
    pub(crate) fn pooled(connect_timeout: Duration) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new());
        let connector = Connector::new(connect_timeout);
        Self(
            builder.build(connector.clone()),
            Connections::new(connector, POOL_IDLE_TIMEOUT),
        )
    }

    /// A transport that opens a new connection for each request.
    #[must_use]
    pub fn unpooled(connect_timeout: Duration) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_max_idle_per_host(0);
        let connector = Connector::new(connect_timeout);
        Self(
            builder.build(connector.clone()),
            Connections::new(connector, Duration::ZERO),
        )
    }
}

impl Transport for Tcp {
    fn round_trip(&self) -> Duration {
        self.1.connector.round_trip()
    }

    fn send(
        &self,
        request: Request<RequestBody>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, TransportError>> {
        Box::pin(async move {
            let mut request = request;
            let header = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
            if let Some(key) = header
                .and_then(|header| header.get(AUTHORIZATION_SCHEME.len() + 1..))
                .map(TokenKey::of_token)
            {
                match self.1.open(request.uri().clone(), &key).await? {
                    Handshake::Done(connection) => return self.1.send(connection, request).await,
                    // The member gets neither the token nor the body, and responds as to any wrong token.
                    Handshake::OtherKey => {
                        request
                            .headers_mut()
                            .insert(AUTHORIZATION, HeaderValue::from_static("Bearer withheld"));
                        request.headers_mut().remove(CONTENT_LENGTH);
                        *request.body_mut() = RequestBody::default();
                    }
                }
            }
            Ok(self.0.request(request).await?)
        })
    }
}

/// Shorter than the server's idle timeout, so that no request is sent on a connection that the server is closing.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
