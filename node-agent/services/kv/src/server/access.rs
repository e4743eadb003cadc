//! The files that decide who is let in: the tokens, and the certificate of the client ports. They are read at
//! the start, and again when they change. If a changed file cannot be used, the former contents stay in
//! force.

use std::path::PathBuf;
use std::sync::Arc;
use std::task::Poll;

use front::Certificate;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use hyper::header::{AUTHORIZATION, HeaderMap};
use replication::{Followed, ServeError};
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use crate::access::{Grant, Tokens};
use crate::api::Refusal;

/// The versions of HTTP that clients may choose from over TLS.
const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The metadata in which etcd's clients send what `Authenticate` returned.
pub(super) const ETCD_TOKEN: &str = "token";

/// Paths of the files that decide who is let in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessFiles {
    /// The tokens; without it everybody may do everything.
    pub tokens: Option<PathBuf>,
    /// The certificate chain and its private key, PEM; without them clients speak plain TCP.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// With `tls`: the authorities that sign clients' certificates, PEM. Without it clients need none.
    pub client_ca: Option<PathBuf>,
}

/// The tokens and the certificate that are in force at the moment.
#[derive(Clone)]
pub(super) struct Access {
    tokens: Option<Followed<Tokens>>,
    certificate: Option<Certificate>,
    /// Notified when the tokens may have changed.
    changed: watch::Sender<()>,
}

impl Access {
    /// Reads the files, and follows them.
    pub(super) fn open(files: &AccessFiles, tasks: &TaskTracker) -> Result<Self, ServeError> {
        let tokens = files.tokens.as_ref().map(|file| {
            Followed::open("tokens", vec![file.clone()], |contents| {
                Tokens::parse(&contents[0])
            })
        });
        let certificate = files
            .tls
            .as_ref()
            .map(|(cert, key)| Certificate::open_for(files.client_ca.as_deref(), cert, key, &PROTOCOLS));
        let tokens = tokens.transpose().map_err(ServeError)?;
        let certificate = certificate.transpose().map_err(ServeError)?;
        let changed = watch::channel(()).0;
        if let Some(tokens) = &tokens {
            let changed = changed.clone();
            tasks.spawn(tokens.follow(move |alarm| {
                changed.send_replace(());
                log_change(alarm);
            }));
        }
        if let Some(certificate) = &certificate {
            tasks.spawn(certificate.follow(log_change));
        }
        Ok(Self {
            tokens,
            certificate,
            changed,
        })
    }

    /// What the caller of a request may do.
    pub(super) fn grant(&self, headers: &HeaderMap) -> Result<Grant, Refusal> {
        self.tokens(|tokens| tokens.grant(headers))
            .unwrap_or(Ok(Grant::EVERYTHING))
    }

    /// What the caller of an earlier request may do now.
    pub(super) fn renew(&self, grant: &Grant) -> Result<Grant, Refusal> {
        self.tokens(|tokens| tokens.grant_to(grant.credential()))
            .unwrap_or(Ok(Grant::EVERYTHING))
    }

    /// Reports changes of the tokens. It begins as changed, since they may have changed after a caller was admitted.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        let mut changes = self.changed.subscribe();
        changes.mark_changed();
        changes
    }

    /// Returns once a caller's token is gone, or `check` refuses its present rights.
    pub(super) async fn withdrawn(
        &self,
        grant: &Grant,
        check: impl Fn(&Grant) -> Result<(), Refusal>,
    ) -> Refusal {
        if self.tokens.is_some() {
            let mut changes = self.changes();
            while changes.changed().await.is_ok() {
                if let Err(refusal) = self.renew(grant).and_then(|grant| check(&grant)) {
                    return refusal;
                }
            }
        }
        std::future::pending().await
    }

    /// Lets a request without a token carry that of its client's name, if the client has shown a certificate for it. So a
    /// certificate has the rights of its name everywhere, also where a cache hands the token on.
    pub(super) fn identify(&self, name: Option<&str>, headers: &mut HeaderMap) {
        if headers.contains_key(AUTHORIZATION) || headers.contains_key(ETCD_TOKEN) {
            return;
        }
        let header = name.and_then(|name| self.tokens(|tokens| tokens.header_of(name)).flatten());
        if let Some(header) = header {
            headers.insert(AUTHORIZATION, header);
        }
    }

    /// Reads the tokens; none where everybody may do everything.
    pub(super) fn tokens<T>(&self, read: impl FnOnce(&Tokens) -> T) -> Option<T> {
        self.tokens.as_ref().map(|tokens| tokens.read(read))
    }

    /// TLS settings for new connections; none when clients speak plain TCP.
    pub(super) fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.certificate.as_ref().map(Certificate::config)
    }

    /// Why a changed file is not used; none if all files are in order.
    pub(super) fn alarm(&self) -> Option<String> {
        let tokens = self.tokens.as_ref().and_then(Followed::alarm);
        tokens.or_else(|| self.certificate.as_ref().and_then(Certificate::alarm))
    }

    /// The status page's part about tokens and TLS.
    pub(super) fn describe(&self) -> serde_json::Value {
        serde_json::json!({
            "tokens": self.tokens.as_ref().map(|tokens| tokens.read(Tokens::count)),
            "tls": self.certificate.is_some(),
            "alarm": self.alarm(),
        })
    }
}

/// The items of a stream until `last` is ready. Its result is the last item: what the stream still holds is dropped.
pub(super) fn ended_by<T: Send + 'static>(
    items: BoxStream<'static, T>,
    last: impl Future<Output = T> + Send + 'static,
) -> BoxStream<'static, T> {
    // Not cooperative: a task that has used up its budget must not overlook `last` and send one more item.
    let mut open = Some((items, tokio::task::unconstrained(last).boxed()));
    let guarded = stream::poll_fn(move |context| {
        let Some((items, last)) = &mut open else {
            return Poll::Ready(None);
        };
        match last.poll_unpin(context) {
            Poll::Pending => items.poll_next_unpin(context),
            Poll::Ready(last) => {
                open = None;
                Poll::Ready(Some(last))
            }
        }
    });
    guarded.boxed()
}

fn log_change(alarm: Option<&str>) {
    match alarm {
        None => info!("changed token files and certificates are in force"),
        Some(alarm) => warn!(
            alarm,
            "a changed token file or certificate is not used; the former one stays in force"
        ),
    }
}
