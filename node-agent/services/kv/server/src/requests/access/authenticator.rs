//! Authenticates clients against the tokens file and the store's users, and holds the TLS certificate of the client ports.
//! Files are reloaded when they change. If a changed file is invalid, the previous contents stay in effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use base::{Reloadable, TextInput};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use kv_api::Refusal;
use kv_core::auth::{Access, Auth, Need};
use kv_core::{KvState, OfflineWrite, Owner, Span};
use net::front::{Certificate, ClientCas};
use replication::{NodeId, Replica, ServeError};
use rustls::ServerConfig;
use subtle::ConstantTimeEq as _;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::{
    AdminTokens, Authorization, Channel, Credential, Entry, Grant, Rights, SCHEME, TokenDigest, TokenTable,
    Tokens, users,
};
use crate::requests::peer::GroupTokens;
use crate::requests::{LiveSettings, Upstream};

/// The ALPN protocols offered to clients.
pub const PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];

/// How often a busy member looks for changed users, to end idle streams that have lost their rights.
const USERS_CHECK_EVERY: Duration = Duration::from_millis(50);

/// The gRPC metadata key in which etcd's clients send the token that `Authenticate` returned.
pub const ETCD_TOKEN: &str = "token";

/// What a client presents its token for. An expired token starts nothing, and its expiry ends nothing that has started:
/// no call, no stream and no lease. Many of etcd's clients cannot resume those after a new login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenUse {
    /// Starts a call or a stream.
    Start,
    /// Renews a lease.
    Renewal,
}

/// The current tokens and TLS certificate. Clones share them.
#[derive(Clone)]
pub struct Authenticator {
    replica: Replica<KvState>,
    tokens: watch::Sender<Option<Reloadable<Tokens>>>,
    /// Why the member's own tokens file is invalid, while the tokens in force come from the group's configuration.
    pub(crate) file_alarm: watch::Sender<Option<String>>,
    /// The certificate of the option `tls`. It takes the place of the one in `entry`.
    certificate: Option<Certificate>,
    entry: watch::Sender<Entry>,
    client_cas: watch::Sender<Option<ClientCas>>,
    admin: Option<Arc<dyn AdminTokens>>,
    /// On an edge cache, the upstream group, whose tokens apply too; `None` on a member.
    upstream: Option<Arc<dyn Upstream>>,
    /// Prefix of the internal `Authorization` header that carries the name from a client's certificate. It is random
    /// and never leaves this process, so no client can forge that header.
    proof: Arc<str>,
    /// Notified when the tokens may have changed.
    changed: watch::Sender<()>,
    /// Counts the replacements of `tokens`.
    generation: Arc<AtomicU64>,
    token_ttl: watch::Sender<Option<Duration>>,
}

impl Authenticator {
    /// Loads the certificate, and starts the tasks that reload it and the tokens.
    pub(crate) fn open(
        replica: Replica<KvState>,
        live: &LiveSettings,
        upstream: Option<Arc<dyn Upstream>>,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let tls = live.settings.tls.as_ref();
        let certificate = tls.map(|tls| Certificate::open(&tls.cert_file, &tls.key_file, &PROTOCOLS));
        let certificate = certificate.transpose().map_err(ServeError)?;
        let changed = upstream
            .as_ref()
            .map_or_else(|| watch::channel(()).0, |upstream| upstream.tokens_changed());
        if let Some(certificate) = &certificate {
            tasks.spawn(certificate.follow(log_change));
        }
        let authenticator = Self {
            replica,
            upstream,
            proof: random_proof()?,
            client_cas: watch::Sender::new(None),
            tokens: watch::Sender::new(None),
            file_alarm: watch::Sender::new(None),
            certificate,
            entry: watch::Sender::default(),
            admin: live.admin.clone(),
            changed,
            generation: Arc::default(),
            token_ttl: watch::Sender::default(),
        };
        authenticator.set_tokens(live, tasks);
        Ok(authenticator)
    }

    /// Replaces the tokens and client CAs, and starts the tasks that reload them. Those of the former ones end by themselves.
    pub(crate) fn set_tokens(&self, live: &LiveSettings, tasks: &TaskTracker) {
        if let Some(tokens) = &live.tokens {
            let (changed, generation) = (self.changed.clone(), self.generation.clone());
            tasks.spawn(tokens.watch(move |alarm| {
                generation.fetch_add(1, Ordering::SeqCst);
                changed.send_replace(());
                log_change(alarm);
            }));
        }
        if let Some(cas) = &live.client_cas {
            tasks.spawn(cas.follow(log_change));
        }
        self.replace_tokens(live);
    }

    pub(crate) fn replace_tokens(&self, live: &LiveSettings) {
        self.tokens.send_replace(live.tokens.clone());
        self.entry.send_replace(live.entry.clone());
        self.client_cas.send_replace(live.client_cas.clone());
        let seconds = live.settings.limits.user_token_seconds;
        self.token_ttl
            .send_replace(seconds.map(|seconds| Duration::from_secs(seconds.get().into())));
        self.note_change();
    }

    /// Makes running requests and streams look their rights up again.
    pub(crate) fn note_change(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.changed.send_replace(());
    }

    /// Checks that the store takes a request over `channel`.
    pub(crate) fn enter(
        &self,
        channel: Channel,
        has_certificate: bool,
        headers: &HeaderMap,
    ) -> Result<(), Refusal> {
        let is_admin = || Credential::bearer(headers).is_some_and(|credential| self.is_admin(&credential));
        let lacks_certificate = !has_certificate
            && self.client_cas.borrow().is_some()
            && !(channel == Channel::AdminTls && is_admin());
        self.entry.borrow().admit(channel, lacks_certificate)
    }

    fn is_admin(&self, credential: &Credential) -> bool {
        let (Credential::Token(digest), Some(admin)) = (credential, &self.admin) else {
            return false;
        };
        admin
            .tokens()
            .iter()
            .any(|token| TokenDigest::of(token.as_bytes()).is(digest))
    }

    /// How long a user's new token is valid; `None` if it does not expire.
    pub(crate) fn token_ttl(&self) -> Option<Duration> {
        *self.token_ttl.borrow()
    }

    /// The rights of a credential that a client has just presented. Only this function checks its expiry.
    fn admit(&self, credential: Option<&Credential>, purpose: TokenUse) -> Result<Grant, Refusal> {
        if let (Some(Credential::Expiring(_, expires_ms)), TokenUse::Start) = (credential, purpose)
            && *expires_ms <= self.replica.wall_ms()
        {
            return Err(Refusal::new(
                StatusCode::UNAUTHORIZED,
                "the token has expired: log in again",
            ));
        }
        self.grant_to(credential)
    }

    /// Authenticates a request by its headers, and returns the client's rights.
    pub fn grant(&self, headers: &HeaderMap, purpose: TokenUse) -> Result<Grant, Refusal> {
        if let Some(name) = self.certified(headers) {
            // A certificate whose name is unknown is no failed login: the client has yet to send a token.
            let certified = self.grant_to(Some(&Credential::Certificate(name)));
            return certified.or_else(|_| self.grant_to(None));
        }
        let credential = Credential::bearer(headers);
        self.admit(credential.as_ref(), purpose).inspect_err(|_| {
            if credential.is_some() {
                base::audit::failed_login("a token", super::client_address(headers));
            }
        })
    }

    /// Like [`Authenticator::grant`], but admits a trusted certificate with an unknown name as a guest, as etcd does.
    ///
    /// # Errors
    /// When the request has an unknown token, or neither a token nor a certificate.
    pub fn grant_or_guest(&self, headers: &HeaderMap, purpose: TokenUse) -> Result<Grant, Refusal> {
        self.grant(headers, purpose).or_else(|refusal| {
            self.certified(headers)
                .map(|name| Grant::of_guest(&name))
                .ok_or(refusal)
        })
    }

    /// The rights of a credential. At an edge cache, the intersection of what the group's tokens and its own tokens
    /// file allow.
    fn grant_to(&self, credential: Option<&Credential>) -> Result<Grant, Refusal> {
        let generation = Some(self.generation.load(Ordering::SeqCst));
        let found = self.look_up(credential).or_else(|refusal| {
            let admin = credential.filter(|credential| self.is_admin(credential));
            admin.map(Grant::of_admin).ok_or(refusal)
        });
        found.map(|grant| Grant { generation, ..grant })
    }

    fn look_up(&self, credential: Option<&Credential>) -> Result<Grant, Refusal> {
        let own = self.tokens(|tokens| tokens.table().grant(credential));
        let Some(upstream) = &self.upstream else {
            return match (own, self.enabled_users()) {
                (None, None) => Ok(Grant::unrestricted(credential)),
                (Some(own @ Ok(_)), _) | (Some(own), None) => own,
                (_, Some(auth)) => match credential
                    .and_then(|credential| users::grant(&auth, credential, self.token_ttl().is_some()))
                {
                    Some(grant) => Ok(grant),
                    None => TokenTable::default().grant(credential),
                },
            };
        };
        let own = own.transpose()?;
        Ok(match upstream.tokens().as_ref().map(|copy| &copy.tokens) {
            Some(GroupTokens::Listed(table)) => {
                table.grant(credential)?.within(own.unwrap_or(Grant::EVERYTHING))
            }
            Some(GroupTokens::Open) => own.unwrap_or_else(|| Grant::unrestricted(credential)),
            Some(GroupTokens::Unlisted) | None => own.unwrap_or_else(|| Grant::unverified(credential)),
        })
    }

    /// The rights of a credential that an edge cache has forwarded.
    ///
    /// # Errors
    /// When the credential is missing, unknown or expired.
    pub fn grant_forwarded(&self, credential: Option<&Credential>) -> Result<Grant, Refusal> {
        self.admit(credential, TokenUse::Start).or_else(|refusal| {
            let (Some(Credential::Token(digest)), Some(auth)) = (credential, self.enabled_users()) else {
                return Err(refusal);
            };
            self.grant_to(Some(
                &users::certified_at_cache(&auth, digest, self.token_ttl().is_some()).ok_or(refusal)?,
            ))
        })
    }

    /// The users and roles that this member has applied, if authentication is enabled.
    fn enabled_users(&self) -> Option<Arc<Auth>> {
        self.replica
            .local(|state| state.auth().is_enabled.then(|| state.auth().clone()))
    }

    /// Whether this member has applied a change of tokens, users or roles that `grant` may not reflect.
    pub fn is_outdated(&self, grant: &Grant) -> bool {
        grant
            .generation
            .is_some_and(|of_grant| of_grant != self.generation.load(Ordering::SeqCst))
            || self.replica.local(|state| grant.is_outdated(state.auth()))
    }

    /// Repeats `check` if tokens, users or roles have changed since the client was authenticated. Call it after a read: the member
    /// may have applied a revocation while it caught up for that read.
    ///
    /// # Errors
    /// When the client has lost its token or the right.
    pub fn confirm(
        &self,
        grant: &Grant,
        check: impl FnOnce(&Grant) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        match self.is_outdated(grant) {
            true => check(&self.renew(grant)?),
            false => Ok(()),
        }
    }

    /// Returns a function that calls [`Authenticator::confirm`], for each item of a stream. [`Authenticator::revoked`] alone
    /// could let an item pass that was written just after the revocation.
    pub fn confirming<C: Fn(&Grant) -> Result<(), Refusal>>(
        &self,
        grant: &Grant,
        check: C,
    ) -> impl Fn() -> Result<(), Refusal> + use<C> {
        let (authenticator, grant) = (self.clone(), grant.clone());
        move || authenticator.confirm(&grant, &check)
    }

    /// Signals changes of users and roles to the receivers of [`Authenticator::changes`]. Never returns.
    pub(crate) async fn follow_users(&self) {
        let (mut applied, mut known) = (self.replica.applied(), None::<Arc<Auth>>);
        loop {
            applied.mark_unchanged();
            let current = self.enabled_users();
            if known.as_ref().map(Arc::as_ptr) != current.as_ref().map(Arc::as_ptr) {
                self.changed.send_replace(());
            }
            known = current;
            // Fails only at shutdown.
            applied.changed().await.ok();
            tokio::time::sleep(USERS_CHECK_EVERY).await;
        }
    }

    /// The entries of the tokens file, followed by those for the users; `None` if the store is open.
    fn table(&self) -> Option<TokenTable> {
        let mut table = self.tokens(|tokens| tokens.table().clone());
        if let Some(auth) = self.enabled_users() {
            table
                .get_or_insert_default()
                .0
                .extend(users::rules(&auth, self.token_ttl().is_some()));
        }
        table
    }

    /// At an edge cache that knows only some of a user's permissions: a grant that leaves the decision to a member.
    pub fn for_member(&self, grant: &Grant) -> Option<Grant> {
        self.upstream.as_ref()?;
        let mut prefixes = grant.granted.as_ref()?.prefixes(Access::Read);
        // A member knows nothing of the cache's own tokens file.
        let is_partial =
            prefixes.any(|prefix| prefix == users::OTHER_PERMISSIONS) && self.tokens(|_| ()).is_none();
        is_partial.then(|| Grant::unverified(grant.credential()))
    }

    /// Looks up the current rights of a client that was authenticated earlier.
    pub fn renew(&self, grant: &Grant) -> Result<Grant, Refusal> {
        if grant.is_of_member() {
            return Ok(grant.clone());
        }
        let renewed = match self.grant_to(grant.credential()) {
            Err(_) if grant.is_guest() => grant.clone(),
            Ok(renewed) if grant.is_unverified() => self.for_member(&renewed).unwrap_or(renewed),
            renewed => renewed?,
        };
        if renewed.is_unverified() && !grant.is_unverified() {
            let sentence = "this edge cache no longer knows its group's tokens: send the request again";
            return Err(Refusal::new(StatusCode::UNAUTHORIZED, sentence));
        }
        Ok(renewed)
    }

    /// The credential that an edge cache forwards with a client's request: the token's digest.
    pub fn authorization(&self, grant: &Grant) -> Option<Authorization> {
        let (credential, copy) = (grant.credential()?, self.upstream.as_ref()?.tokens());
        let digest = match (credential, copy.as_ref().map(|copy| &copy.tokens)) {
            (_, Some(GroupTokens::Listed(table))) => table.digest_of(credential),
            (Credential::Token(digest) | Credential::Expiring(digest, _), _) => Some(*digest),
            (Credential::Certificate(_), Some(GroupTokens::Open)) => None,
            (Credential::Certificate(_), _) => self.tokens(|own| own.table().digest_of(credential)).flatten(),
        };
        digest.map(Authorization::of_digest)
    }

    /// This member's tokens, in the form that it sends to edge caches.
    pub fn for_caches(&self) -> GroupTokens {
        self.table().map_or(GroupTokens::Open, GroupTokens::Listed)
    }

    /// Turns the offline writes of a member or an edge cache into no-ops if their owners may no longer write those keys.
    pub(crate) fn drop_forbidden(&self, sender: NodeId, writes: &mut [(Owner, OfflineWrite)]) {
        let (mut rights, mut forbidden, mut unchecked) = (BTreeMap::new(), 0, 0);
        let (table, auth) = (self.tokens(|tokens| tokens.table().clone()), self.enabled_users());
        let is_open = table.is_none() && auth.is_none();
        let rights_of = |owner: &Owner| {
            let users = auth.iter().flat_map(|auth| {
                let names = auth.users.keys().filter(|name| Owner::of_user(name) == *owner);
                names.map(|name| Rights::of_user(name, auth))
            });
            Vec::from_iter(
                table
                    .iter()
                    .flat_map(|table| table.rights_of(*owner))
                    .chain(users),
            )
        };
        for (owner, write) in writes {
            let key = Span::one((&*write.key).into());
            match rights.entry(*owner).or_insert_with_key(rights_of) {
                _ if is_open || *owner == Grant::of_member().owner() => {}
                _ if crate::requests::legacy::is_unowned(*owner) => unchecked += 1,
                rights if rights.iter().any(|rights| rights.permits(Need::Write(&key))) => {}
                _ => {
                    write.void();
                    forbidden += 1;
                }
            }
            *owner = owner.unmarked();
        }
        if forbidden > 0 {
            warn!(
                sender,
                writes = forbidden,
                "dropped offline writes: their tokens may no longer write those keys under \
                     the current access rules"
            );
        }
        crate::requests::legacy::report_unowned(sender, unchecked);
    }

    /// Subscribes to changes of the tokens. The receiver starts as changed, because the tokens may have changed since
    /// the client was authenticated.
    pub fn changes(&self) -> watch::Receiver<()> {
        let mut changes = self.changed.subscribe();
        changes.mark_changed();
        changes
    }

    /// Waits until the client's token is removed or `check` refuses its current rights, and returns the refusal.
    pub async fn revoked(&self, grant: &Grant, check: impl Fn(&Grant) -> Result<(), Refusal>) -> Refusal {
        let mut changes = self.changes();
        loop {
            // `self` holds the sender, so only a change ends this wait.
            changes.changed().await.ok();
            if let Err(refusal) = self.renew(grant).and_then(|grant| check(&grant)) {
                return refusal;
            }
        }
    }

    /// Like [`Authenticator::revoked`], for a wait that returns no data. It outlasts a user's token, and the enabling of
    /// authentication: such a client may still have the right, and would lose its place by logging in again.
    pub(crate) async fn right_lost(
        &self,
        grant: &Grant,
        check: impl Fn(&Grant) -> Result<(), Refusal>,
    ) -> Refusal {
        let credential = match (grant.user(), grant.name(), grant.credential()) {
            (Some((user, _)), ..) => Some(Credential::Certificate(user.clone())),
            (None, None, None | Some(Credential::Token(_) | Credential::Expiring(..))) => {
                return std::future::pending().await;
            }
            (None, _, credential) => credential.cloned(),
        };
        let by_name = Grant {
            credential,
            ..grant.for_stream()
        };
        self.revoked(&by_name, check).await
    }

    /// Adds the common name of the client's certificate to a request without a token.
    pub fn identify(&self, name: Option<&str>, headers: &mut HeaderMap) {
        let Some(name) = name else {
            return;
        };
        if headers.contains_key(AUTHORIZATION) || headers.contains_key(ETCD_TOKEN) {
            return;
        }
        if let Ok(mut header) = HeaderValue::from_bytes(format!("{}{name}", self.proof).as_bytes()) {
            header.set_sensitive(true);
            headers.insert(AUTHORIZATION, header);
        }
    }

    /// Reads the certificate name that [`Authenticator::identify`] added to a request.
    fn certified(&self, headers: &HeaderMap) -> Option<Arc<str>> {
        let proof = self.proof.as_bytes();
        let (given, name) = headers
            .get(AUTHORIZATION)?
            .as_bytes()
            .split_at_checked(proof.len())?;
        let name = str::from_utf8(name).ok().filter(|_| given.ct_eq(proof).into())?;
        Some(name.into())
    }

    /// Runs `read` on the current tokens; `None` if there is no tokens file.
    pub fn tokens<T>(&self, read: impl FnOnce(&Tokens) -> T) -> Option<T> {
        self.tokens.borrow().as_ref().map(|tokens| tokens.read(read))
    }

    /// The TLS configuration for new connections; `None` if clients use plain TCP.
    pub fn tls(&self) -> Option<Arc<ServerConfig>> {
        let server = match (&self.certificate, &*self.entry.borrow()) {
            (Some(certificate), _) | (None, Entry::Closed { certificate, .. }) => certificate.config(),
            (None, Entry::Open | Entry::Pending) => return None,
        };
        Some(
            self.client_cas()
                .map(|cas| cas.required_by(&server))
                .unwrap_or(server),
        )
    }

    pub(crate) fn client_cas(&self) -> Option<ClientCas> {
        self.client_cas.borrow().clone()
    }

    /// Whether the option `tls` is set, so that the ports speak nothing else.
    pub(crate) const fn has_own_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// See [`AdminTokens::tls`].
    pub(crate) fn admin_tls(&self, server_name: &str) -> Option<ServerConfig> {
        self.admin.as_ref()?.tls(server_name)
    }

    /// The CA of the certificate in use, if the group has made that.
    pub(crate) fn ca(&self) -> Option<Arc<str>> {
        match (&self.certificate, &*self.entry.borrow()) {
            (None, Entry::Closed { ca, .. }) => Some(ca.clone()),
            _ => None,
        }
    }

    /// Why a changed file was rejected, or why an edge cache lacks its group's tokens; `None` if there is no problem.
    pub(crate) fn alarm(&self) -> Option<String> {
        let tokens = self.tokens.borrow().as_ref().and_then(Reloadable::alarm);
        let tokens = tokens.or_else(|| self.file_alarm.borrow().clone());
        let own = tokens.or_else(|| self.certificate_alarm());
        own.or_else(|| self.upstream.as_ref()?.tokens_alarm())
    }

    pub(crate) fn certificate_alarm(&self) -> Option<String> {
        let own = self.certificate.as_ref().and_then(Certificate::alarm);
        own.or_else(|| self.client_cas()?.alarm())
    }

    /// The section on tokens and TLS for the status page.
    pub(crate) fn describe(&self) -> serde_json::Value {
        let users = self.enabled_users().map(|auth| auth.users.len());
        let own = self.tokens(Tokens::count).or(users.map(|_| 0));
        let copy = self.upstream.as_ref().map(|upstream| upstream.tokens());
        let tokens = match copy.as_ref().map(|copy| copy.as_ref().map(|copy| &copy.tokens)) {
            None | Some(Some(GroupTokens::Open)) => own,
            Some(Some(GroupTokens::Listed(table))) => Some(table.count()),
            // `None` would mean that the store needs no tokens.
            Some(Some(GroupTokens::Unlisted) | None) => own.or(Some(0)),
        };
        serde_json::json!({
            "tokens": tokens,
            "users": users,
            "tls": self.tls().is_some(),
            "ownCa": self.ca().is_some(),
            "alarm": self.alarm(),
        })
    }
}

/// Reads and validates a tokens file.
///
/// # Errors
/// When it cannot be read, or is invalid. The message never contains a token.
pub fn load_tokens(input: TextInput) -> Result<Reloadable<Tokens>, String> {
    Reloadable::load("tokens", vec![input], |contents| Tokens::parse(&contents[0]))
}

/// Yields the items of a stream until `last` completes, then yields its result and ends. Items that the stream still
/// buffers are dropped.
pub fn ended_by<T: Send + 'static>(
    items: BoxStream<'static, T>,
    last: impl Future<Output = T> + Send + 'static,
) -> BoxStream<'static, T> {
    // `last` is exempt from tokio's cooperative budget: otherwise a busy task could miss it and send one more item.
    let mut open = Some((items, tokio::task::unconstrained(last).boxed()));
    let guarded = stream::poll_fn(move |context| {
        let Some((items, last)) = &mut open else {
            return Poll::Ready(None);
        };
        // In this order, no item passes that another thread wrote after `last`.
        let item = items.poll_next_unpin(context);
        match last.poll_unpin(context) {
            Poll::Pending => item,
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
    filled.map_err(|_| ServeError("the system's random number generator failed".to_owned()))?;
    Ok(format!("{SCHEME} {} ", BASE64_STANDARD.encode(bytes)).into())
}

fn log_change(alarm: Option<&str>) {
    match alarm {
        None => info!("reloaded the tokens file or the client TLS certificate"),
        Some(alarm) => warn!(
            alarm,
            "cannot reload the tokens file or the client TLS certificate; the previous one stays in effect"
        ),
    }
}
