//! The files that decide who is let in: the tokens, and the certificate of the client ports. They are read at
//! the start, and again when they change. If a changed file cannot be used, the former contents stay in
//! force.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::Poll;

use base::Reloadable;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use front::Certificate;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use kv_api::Refusal;
use kv_store::{OfflineWrite, Owner};
use replication::{NodeId, ServeError};
use rustls::ServerConfig;
use subtle::ConstantTimeEq as _;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::{Authorization, Credential, Grant, SCHEME, Tokens};
use crate::Upstream;
use crate::peer::GroupTokens;

/// The versions of HTTP that clients may choose from over TLS.
const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// The metadata in which etcd's clients send what `Authenticate` returned.
pub const ETCD_TOKEN: &str = "token";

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
pub struct Authenticator {
    tokens: Option<Reloadable<Tokens>>,
    certificate: Option<Certificate>,
    /// Only an edge cache has an upstream group, whose tokens apply too.
    upstream: Option<Arc<dyn Upstream>>,
    /// Begins the header in which a request carries the name of its client's certificate. It is random and never leaves
    /// this process, so no client can send such a header.
    proof: Option<Arc<str>>,
    /// Notified when the tokens may have changed.
    changed: watch::Sender<()>,
}

impl Authenticator {
    /// Reads the files, and follows them. An edge cache also names the file for the copy of its group's tokens.
    pub(crate) fn open(
        files: &AccessFiles,
        upstream: Option<Arc<dyn Upstream>>,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let tokens = files.tokens.as_ref().map(|file| {
            Reloadable::open("tokens", vec![file.clone()], |contents| {
                Tokens::parse(&contents[0])
            })
        });
        let certificate = files
            .tls
            .as_ref()
            .map(|(cert, key)| Certificate::open_for(files.client_ca.as_deref(), cert, key, &PROTOCOLS));
        let tokens = tokens.transpose().map_err(ServeError)?;
        let certificate = certificate.transpose().map_err(ServeError)?;
        let changed = upstream
            .as_ref()
            .map_or_else(|| watch::channel(()).0, |upstream| upstream.tokens_changed());
        if let Some(tokens) = &tokens {
            let changed = changed.clone();
            tasks.spawn(tokens.watch(move |alarm| {
                changed.send_replace(());
                log_change(alarm);
            }));
        }
        if let Some(certificate) = &certificate {
            tasks.spawn(certificate.follow(log_change));
        }
        Ok(Self {
            upstream,
            proof: files.client_ca.as_ref().map(|_| random_proof()).transpose()?,
            tokens,
            certificate,
            changed,
        })
    }

    /// What the caller of a request may do.
    pub fn grant(&self, headers: &HeaderMap) -> Result<Grant, Refusal> {
        if self.tokens.is_none() && self.upstream.is_none() {
            return Ok(Grant::EVERYTHING);
        }
        let credential = self.certified(headers).or_else(|| Credential::bearer(headers));
        self.grant_to(credential.as_ref())
    }

    /// What a credential allows. At an edge cache, the group's tokens and its own tokens file must both allow it.
    pub fn grant_to(&self, credential: Option<&Credential>) -> Result<Grant, Refusal> {
        let own = self
            .tokens(|tokens| tokens.table().grant(credential))
            .transpose()?;
        let Some(upstream) = &self.upstream else {
            return Ok(own.unwrap_or(Grant::EVERYTHING));
        };
        Ok(match upstream.tokens().as_ref().map(|copy| &copy.tokens) {
            Some(GroupTokens::Listed(table)) => {
                table.grant(credential)?.within(own.unwrap_or(Grant::EVERYTHING))
            }
            Some(GroupTokens::Open) => own.unwrap_or_else(|| Grant::unrestricted(credential)),
            Some(GroupTokens::Unlisted) | None => own.unwrap_or_else(|| Grant::unverified(credential)),
        })
    }

    /// What the caller of an earlier request may do now.
    pub fn renew(&self, grant: &Grant) -> Result<Grant, Refusal> {
        let renewed = self.grant_to(grant.credential())?;
        if renewed.is_unverified() && !grant.is_unverified() {
            let sentence = "this edge cache no longer knows its group's tokens: send the request again";
            return Err(Refusal::new(StatusCode::UNAUTHORIZED, sentence));
        }
        Ok(renewed)
    }

    /// What an edge cache tells a member of the caller. Only members that take no digests get the token itself.
    pub fn authorization(&self, grant: &Grant, headers: &HeaderMap) -> Option<Authorization> {
        let (credential, copy) = (grant.credential()?, self.upstream.as_ref()?.tokens());
        let digest = match (credential, copy.as_ref().map(|copy| &copy.tokens)) {
            (_, Some(GroupTokens::Listed(table))) => table.digest_of(credential),
            (Credential::Token(digest), _) => Some(*digest),
            (Credential::Certificate(_), _) => None,
        };
        let token = match credential {
            _ if copy.as_ref().is_some_and(|copy| copy.is_upgraded) => None,
            Credential::Token(_) => Authorization::of(headers),
            Credential::Certificate(name) => {
                let header = self.tokens(|tokens| tokens.header_of(name)).flatten();
                header.and_then(|header| Authorization::of(&HeaderMap::from_iter([(AUTHORIZATION, header)])))
            }
        };
        token.or_else(|| digest.map(Authorization::of_digest))
    }

    /// What this member tells edge caches of its tokens.
    pub fn for_caches(&self) -> GroupTokens {
        let table = self.tokens(|tokens| tokens.table().clone());
        table.map_or(GroupTokens::Open, GroupTokens::Listed)
    }

    /// Voids the offline writes of an edge cache whose owners may no longer write their keys.
    pub(crate) fn void_forbidden(&self, cache: NodeId, writes: &mut [(Owner, OfflineWrite)]) {
        let (mut writable, mut forbidden, mut unchecked) = (BTreeMap::new(), 0, 0);
        for (owner, write) in writes {
            let of_owner = || self.tokens(|tokens| tokens.table().writable_by(*owner));
            match writable.entry(*owner).or_insert_with(of_owner) {
                None => {}
                // Older edge caches record no owner. They have acknowledged these writes, most likely to a valid token.
                Some(_) if *owner == Owner::NOBODY => unchecked += 1,
                Some(prefixes) if prefixes.iter().any(|prefix| write.key.starts_with(&**prefix)) => {}
                Some(_) => {
                    write.void();
                    forbidden += 1;
                }
            }
            *owner = owner.unmarked();
        }
        if forbidden > 0 {
            warn!(
                cache,
                writes = forbidden,
                "offline writes of an edge cache are dropped: no token allows them now"
            );
        }
        if unchecked > 0 {
            warn!(
                cache,
                writes = unchecked,
                "offline writes from an older edge cache name no token, and are merged unchecked"
            );
        }
    }

    /// Reports changes of the tokens. It begins as changed, since they may have changed after a caller was admitted.
    pub fn changes(&self) -> watch::Receiver<()> {
        let mut changes = self.changed.subscribe();
        changes.mark_changed();
        changes
    }

    /// Returns once a caller's token is gone, or `check` refuses its present rights.
    pub async fn withdrawn(&self, grant: &Grant, check: impl Fn(&Grant) -> Result<(), Refusal>) -> Refusal {
        if self.tokens.is_some() || self.upstream.is_some() {
            let mut changes = self.changes();
            while changes.changed().await.is_ok() {
                if let Err(refusal) = self.renew(grant).and_then(|grant| check(&grant)) {
                    return refusal;
                }
            }
        }
        std::future::pending().await
    }

    /// Lets a request without a token carry the name of its client's certificate, if a token has that name.
    pub fn identify(&self, name: Option<&str>, headers: &mut HeaderMap) {
        let (Some(name), Some(proof)) = (name, &self.proof) else {
            return;
        };
        let certified = Credential::Certificate(name.into());
        if headers.contains_key(AUTHORIZATION)
            || headers.contains_key(ETCD_TOKEN)
            || self.grant_to(Some(&certified)).is_err()
        {
            return;
        }
        if let Ok(mut header) = HeaderValue::from_bytes(format!("{proof}{name}").as_bytes()) {
            header.set_sensitive(true);
            headers.insert(AUTHORIZATION, header);
        }
    }

    /// The inverse of [`Authenticator::identify`].
    fn certified(&self, headers: &HeaderMap) -> Option<Credential> {
        let proof = self.proof.as_ref()?.as_bytes();
        let (given, name) = headers
            .get(AUTHORIZATION)?
            .as_bytes()
            .split_at_checked(proof.len())?;
        let name = str::from_utf8(name).ok().filter(|_| given.ct_eq(proof).into())?;
        Some(Credential::Certificate(name.into()))
    }

    /// Reads the tokens; none where everybody may do everything.
    pub fn tokens<T>(&self, read: impl FnOnce(&Tokens) -> T) -> Option<T> {
        self.tokens.as_ref().map(|tokens| tokens.read(read))
    }

    /// TLS settings for new connections; none when clients speak plain TCP.
    pub fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.certificate.as_ref().map(Certificate::config)
    }

    /// Why a changed file is not used, or an edge cache lacks its group's tokens; none if all is in order.
    pub(crate) fn alarm(&self) -> Option<String> {
        let tokens = self.tokens.as_ref().and_then(Reloadable::alarm);
        let own = tokens.or_else(|| self.certificate.as_ref().and_then(Certificate::alarm));
        own.or_else(|| self.upstream.as_ref()?.tokens_alarm())
    }

    /// The status page's part about tokens and TLS.
    pub(crate) fn describe(&self) -> serde_json::Value {
        let own = self.tokens(Tokens::count);
        let copy = self.upstream.as_ref().map(|upstream| upstream.tokens());
        let tokens = match copy.as_ref().map(|copy| copy.as_ref().map(|copy| &copy.tokens)) {
            None | Some(Some(GroupTokens::Open)) => own,
            Some(Some(GroupTokens::Listed(table))) => Some(table.count()),
            // Without a number, the status page would show the names of keys.
            Some(Some(GroupTokens::Unlisted) | None) => own.or(Some(0)),
        };
        serde_json::json!({
            "tokens": tokens,
            "tls": self.certificate.is_some(),
            "alarm": self.alarm(),
        })
    }
}

/// The items of a stream until `last` is ready. Its result is the last item: what the stream still holds is dropped.
pub fn ended_by<T: Send + 'static>(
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

fn random_proof() -> Result<Arc<str>, ServeError> {
    let mut bytes = [0; 24];
    let filled = rustls::crypto::ring::default_provider()
        .secure_random
        .fill(&mut bytes);
    filled.map_err(|_| ServeError("the system gives no random numbers".to_owned()))?;
    Ok(format!("{SCHEME} {} ", BASE64_STANDARD.encode(bytes)).into())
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
