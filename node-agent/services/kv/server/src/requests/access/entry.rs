//! What a connection must have before any of its requests is authenticated. Pure.

use std::fmt::Debug;
use std::sync::Arc;

use hyper::StatusCode;
use kv_api::Refusal;
use net::front::Certificate;
use rustls::ServerConfig;

/// The group's admin tokens, which have all rights in the store. No client can take these away.
pub trait AdminTokens: Debug + Send + Sync {
    /// The valid tokens: several during a rotation.
    fn tokens(&self) -> Vec<String>;
    /// The TLS settings that prove the knowledge of a token, if a client's server name asks for one.
    fn tls(&self, server_name: &str) -> Option<ServerConfig>;
}

/// Whether a store is closed.
#[derive(Debug, Clone, Default)]
pub enum Entry {
    /// Only its options and its users restrict clients.
    #[default]
    Open,
    /// It is closed, and its group has not made its CA yet, or has not got its users from the operator.
    Pending,
    /// Clients need TLS, except on loopback.
    Closed {
        /// The certificate that the group has made for this process.
        certificate: Certificate,
        /// The certificate of its CA, in PEM.
        ca: Arc<str>,
    },
}

/// How a client is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// Without TLS, from another machine.
    Plain,
    /// Without TLS, on loopback.
    Loopback,
    /// With the store's certificate, and so with the client's if the store requires one.
    Tls,
    /// With the key of an admin token, and without a client's certificate.
    AdminTls,
}

impl Entry {
    /// Checks a request other than a probe. `lacks_certificate` is whether it has neither the certificate that the store
    /// requires, nor the admin token.
    pub(crate) fn admit(&self, channel: Channel, lacks_certificate: bool) -> Result<(), Refusal> {
        let (status, why) = match (self, channel) {
            _ if lacks_certificate => (
                StatusCode::UNAUTHORIZED,
                "this store requires a client certificate",
            ),
            (Self::Pending, _) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "this store is closed, and its group has no configuration yet: see `quorate-agent status`",
            ),
            (Self::Closed { .. }, Channel::Plain) => (
                StatusCode::FORBIDDEN,
                "this store requires TLS and a credential: `quorate-agent kv user add NAME` on a member prints both",
            ),
            _ => return Ok(()),
        };
        Err(Refusal::new(status, why))
    }
}
