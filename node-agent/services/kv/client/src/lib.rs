//! The client of Quorate's key-value store.
//!
//! ```no_run
//! # async fn example() -> Result<(), kv_client::Error> {
//! use kv_client::{CallOptions, Client, Options};
//!
//! let client = Client::new(Options::at(["http://127.0.0.1:2391", "http://127.0.0.1:2392"]))?;
//! client.set("greeting", "hello", CallOptions::default()).await?;
//! let swapped = client.swap("greeting", "hello", "bye", CallOptions::default().blocking()).await?;
//! assert!(swapped.valid);
//! # Ok(())
//! # }
//! ```
//!
//! Writes are idempotent: each carries a session and a sequence number. If a member does not respond, the client retries
//! on the next one, and the store applies the write only once. A request that timed out is never applied. If the outcome
//! cannot be determined, the response has `unknown` set, and a ticket for [`Client::outcome`] and [`Client::cancel`].

mod lease;
mod operations;
mod queue;
mod requests;
mod response;
mod session;
mod streams;
mod transport;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

pub use kv_api::{LogPosition, RequestOutcome as Outcome, Ticket, WriteStatus};
pub use lease::KeptLease;
pub use queue::{HeldLock, Leaders};
pub use response::{Entry, KvResponse, Row};
use session::Session;
pub use streams::{Change, Message, Subscription, Watch};
use transport::Transport;

/// Maximum number of writes that one client has in flight; further ones wait. A session keeps more outcomes than this,
/// so every write in flight can be retried.
const CHANGES_MAX: usize = 512;

/// Connection settings of a [`Client`].
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// `http://` or `https://` URLs of members, in order of preference. One reachable member is enough.
    pub endpoints: Vec<String>,
    /// The bearer token to send with each request.
    pub token: Option<String>,
    /// PEM file with the CA certificates to trust. Defaults to the system's trust store.
    pub ca_file: Option<PathBuf>,
    /// The name to verify in the members' certificates, if it differs from the endpoint's host.
    pub server_name: Option<String>,
}

impl Options {
    /// Settings for these endpoints, without a token.
    pub fn at<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }
}

/// The consistency and timeout of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallOptions {
    is_local: bool,
    is_blocking: bool,
    timeout: Option<Duration>,
}

impl CallOptions {
    /// Linearizable, with a timeout of one second.
    pub const DEFAULT: Self = Self {
        is_local: false,
        is_blocking: false,
        timeout: None,
    };

    /// Lets the member respond without a quorum (`consistent=false`). Reads may then be stale, and writes may be queued
    /// as offline writes.
    #[must_use]
    pub const fn local(mut self) -> Self {
        self.is_local = true;
        self
    }

    /// Disables the timeout: the request waits until it gets a response.
    #[must_use]
    pub const fn blocking(mut self) -> Self {
        self.is_blocking = true;
        self
    }

    /// Sets the timeout. The default is one second, or 50 ms for local writes.
    #[must_use]
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

/// When a key expires.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// The key never expires.
    #[default]
    Forever,
    /// The key expires after this TTL, rounded down to whole seconds and at least one second.
    For(Duration),
    /// The key expires with the lease of this ID.
    Lease(u64),
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options or an argument are invalid.
    #[error("{0}")]
    Options(String),
    /// No member could be reached in time. Nothing was changed.
    #[error("no member responded in time; last error: {0}")]
    Unreachable(String),
    /// The connection broke after the request was sent, and the request has no ID by which to look it up. It may have
    /// been applied.
    #[error("the connection broke before the response, so the request may have been applied: {0}")]
    InDoubt(String),
    /// The requested events or journal entries have been compacted.
    #[error("{sentence}")]
    Compacted {
        /// The oldest revision or entry number that is still available.
        oldest: u64,
        /// The error message.
        sentence: String,
    },
    /// A subscription was interrupted: messages may have been missed.
    #[error("the subscription was interrupted, so messages may have been missed: {0}")]
    Missed(String),
    /// A lock, a leadership or the wait for one has ended, because its lease expired or its key was deleted.
    #[error("{0}")]
    Lost(String),
    /// A member rejected the request.
    #[error("{sentence}")]
    Refused {
        /// Status code of the HTTP response.
        status: u16,
        /// The error message.
        sentence: String,
    },
}

/// A client of the key-value store. Clones share the connections and the session.
#[derive(Clone)]
pub struct Client(Arc<ClientInner>);

struct ClientInner {
    transport: Transport,
    session: Session,
    changes: Semaphore,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the fields, so that the token never appears in logs.
        f.write_str("Client")
    }
}

impl Client {
    /// Creates a client. It does not connect until the first request.
    ///
    /// # Errors
    /// If an endpoint is not a valid URL, or the CA certificates cannot be read.
    pub fn new(options: Options) -> Result<Self, Error> {
        let tls = transport::tls(&options, None)?;
        Self::with_tls(options, tls)
    }

    /// Like [`Client::new`], for a store that requires mTLS. `cert_file` is the client's certificate chain, leaf first,
    /// and `key_file` its private key. Both are PEM and are read only once.
    ///
    /// # Errors
    /// As for [`Client::new`], and if the files cannot be read or the key does not match the certificate.
    pub fn with_certificate(options: Options, cert_file: &Path, key_file: &Path) -> Result<Self, Error> {
        let tls = transport::tls(&options, Some((cert_file, key_file)))?;
        Self::with_tls(options, tls)
    }

    /// Like [`Client::new`], with these TLS settings instead of `ca_file`. They must name no ALPN protocol.
    ///
    /// # Errors
    /// If an endpoint is not a valid URL.
    pub fn with_tls(options: Options, tls: rustls::ClientConfig) -> Result<Self, Error> {
        Ok(Self(Arc::new(ClientInner {
            transport: Transport::new(options, tls)?,
            session: Session::default(),
            changes: Semaphore::new(CHANGES_MAX),
        })))
    }
}
