//! Users and roles of etcd's Auth API: changes, passwords and logins.
//!
//! A user's token is a second bcrypt hash of the password, and the store holds only the token's digest. So a token is valid
//! on every member and edge cache until the password changes, only the first login writes to the log, and a backup
//! contains no credential. Tokens with an expiry are signed with that hash instead: see `access/expiring.rs`.

use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bcrypt::{HashParts, Version};
use futures::future::join_all;
use kv_core::auth::{Auth, AuthChange, AuthError, PasswordHash, User};
use kv_core::{Change, Declined, Outcome};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::requests::access::expiring::Signer;
use crate::requests::access::{Authenticator, TokenDigest, Tokens};
use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::{LeaderClient, wait_before_retry};
use crate::requests::deadline::{Deadline, reached};
use crate::requests::peer::{Login, LoginOutcome, PeerRequest, Secret};
use crate::requests::reads::ReadBarrier;
use crate::requests::writes::Writes;
use crate::requests::{RequestError, Requester, Upstream};

/// The bcrypt cost of new passwords, as in etcd: about 0.1 s.
const COST: u32 = 10;
/// The highest cost of a hash that a client supplies. Each step doubles the time of a login.
const COST_MAX: u32 = 16;
/// bcrypt ignores the bytes of a password beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;
/// A member hashes passwords on half of its cores, within these bounds. Further logins wait until their deadlines.
const HASHES_MIN: usize = 2;
const HASHES_MAX: usize = if cfg!(simulation) { HASHES_MIN } else { 32 };
/// How long a login waits for this member to catch up on users. It then continues without a quorum.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);
/// How long a member may take for an edge cache's login.
const FORWARDED_LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the response to a change waits for the other members to apply it.
const SPREAD_WAIT: Duration = Duration::from_millis(500);

/// Why a request about users failed.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    /// The request failed like any other.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Authentication is disabled.
    #[error("authentication is not enabled")]
    Disabled,
    /// The user does not exist, has no password, or has another one.
    #[error("invalid user name or password")]
    WrongPassword,
    /// The password or its hash cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The member is hashing too many passwords.
    #[error("this member is busy with other logins: retry")]
    Busy,
    /// An edge cache has got no decision on a login from its group.
    #[error("{0}")]
    Unavailable(String),
}

/// Serves the requests about users and roles. Clones share the limit on hashing.
#[derive(Clone)]
pub struct Users {
    leader: Arc<LeaderClient>,
    barrier: Arc<ReadBarrier>,
    batcher: Batcher,
    writes: Arc<Writes>,
    authenticator: Authenticator,
    /// On an edge cache, the group that checks passwords.
    upstream: Option<Arc<dyn Upstream>>,
    hashing: Arc<Semaphore>,
}

impl Users {
    pub(crate) fn new(
        (leader, batcher): (Arc<LeaderClient>, Batcher),
        barrier: Arc<ReadBarrier>,
        writes: Arc<Writes>,
        authenticator: Authenticator,
        upstream: Option<Arc<dyn Upstream>>,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            leader,
            barrier,
            batcher,
            writes,
            authenticator,
            upstream,
            hashing: Arc::new(Semaphore::new((cores / 2).clamp(HASHES_MIN, HASHES_MAX))),
        }
    }

    /// Reads the users and roles linearizably. The caller checks the client's rights.
    ///
    /// # Errors
    /// When no quorum responds in time.
    pub async fn current(&self, deadline: Deadline) -> Result<Arc<Auth>, RequestError> {
        let read = self.barrier.linearizable(deadline, |state| state.auth().clone());
        read.await.ok_or(RequestError::Timeout)
    }

    /// Whether this member may be too far behind to know that authentication is enabled, or to know a client's token. Call
    /// [`Users::current`] before such a member refuses a token or ignores it.
    #[must_use]
    pub fn may_be_stale(&self) -> bool {
        !self.leader.replica.is_caught_up()
    }

    /// Waits until this member has received the group's users at least once. Call it before authenticating a write that
    /// may be queued, so that the member acknowledges no write that the group will drop.
    ///
    /// # Errors
    /// [`RequestError::NotJoined`] when the member has no node ID yet, or is still joining at the deadline.
    pub async fn await_first_copy(&self, deadline: Deadline) -> Result<(), RequestError> {
        let replica = &self.leader.replica;
        let has_copy = !replica.is_joining() || replica.id() != 0 && self.current(deadline).await.is_ok();
        has_copy.then_some(()).ok_or(RequestError::NotJoined)
    }

    /// Commits a change, which needs an administrator. It is in force on all reachable members when this returns.
    ///
    /// # Errors
    /// Those of [`Writes::submit`].
    pub async fn change(&self, change: AuthChange, requester: Requester<'_>) -> Result<(), UserError> {
        let (auth, grant) = (self.current(requester.deadline).await?, requester.grant);
        if auth.already_has(&change) && grant.is_administrator() && !self.authenticator.is_outdated(grant) {
            return Ok(());
        }
        drop(auth);
        self.writes
            .submit(&Change::Auth(Box::new(change)), requester)
            .await?;
        self.spread().await;
        Ok(())
    }

    /// Waits until all members have applied what is committed, so that none refuses a new user or permission.
    async fn spread(&self) {
        let replica = &self.leader.replica;
        let spreading = async {
            let index = self.leader.read_index().await.ok()?;
            let (request, peers) = (PeerRequest::AwaitApplied(index), replica.peers());
            let others = join_all(peers.iter().map(|peer| self.leader.ask_member(peer.id, &request)));
            Some(tokio::join!(replica.applied_to(index), others))
        };
        timeout(self.leader.replica.stretch(SPREAD_WAIT), spreading)
            .await
            .ok();
    }

    /// Hashes a new password.
    ///
    /// # Errors
    /// When it is longer than 72 bytes, or the deadline passes.
    pub async fn hash(&self, password: String, deadline: Deadline) -> Result<PasswordHash, UserError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(UserError::Unusable(format!(
                "a password may have at most {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        let hash = self
            .slowly(deadline, move || bcrypt::hash_with_result(password, COST))
            .await?;
        let hash = hash.map_err(|error| UserError::Unusable(error.to_string()))?;
        Ok(PasswordHash(
            hash.format_for_version(Version::TwoA).as_str().into(),
        ))
    }

    /// Accepts a hash that the client has computed.
    ///
    /// # Errors
    /// When it is not a bcrypt hash with a cost of 4 to 16.
    pub fn checked_hash(hash: &[u8]) -> Result<PasswordHash, UserError> {
        let hash = PasswordHash(hash.into());
        match cost(&hash) {
            Some(4..=COST_MAX) => Ok(hash),
            _ => Err(UserError::Unusable(format!(
                "the hashed password must be a bcrypt hash with a cost of 4 to {COST_MAX}, in base64"
            ))),
        }
    }

    /// Exchanges a user's password for a token. An entry of the tokens file has its token as its password. An edge cache
    /// asks a member. Only the first login with a password needs a quorum.
    ///
    /// # Errors
    /// When the password is wrong, authentication is disabled, or the deadline passes.
    pub async fn login(&self, login: Login, deadline: Deadline) -> Result<String, UserError> {
        if let Some(upstream) = &self.upstream {
            return self.login_at_member(&**upstream, login, deadline).await;
        }
        let Login {
            name,
            password: Secret(password),
            from,
        } = login;
        let in_file = self.authenticator.tokens(|tokens| tokens.has(&name, &password));
        if in_file == Some(true) {
            return Ok(password);
        }
        match self.login_user(&name, password, deadline).await {
            Err(UserError::Disabled) if in_file.is_none() => Err(UserError::Disabled),
            Err(UserError::Disabled) if self.authenticator.tokens(Tokens::count) == Some(0) => {
                base::audit::failed_login(&name, &from);
                let why = "this store is closed, and its users are not enabled: `quorate-agent kv user add NAME` enables them";
                Err(UserError::Unusable(why.to_owned()))
            }
            Err(UserError::Disabled | UserError::WrongPassword) => {
                base::audit::failed_login(&name, &from);
                Err(UserError::WrongPassword)
            }
            token => token,
        }
    }

    async fn login_at_member(
        &self,
        upstream: &dyn Upstream,
        login: Login,
        deadline: Deadline,
    ) -> Result<String, UserError> {
        let group = self
            .leader
            .replica
            .local(|state| state.extent().map_or(0, |extent| extent.group));
        let outcome = tokio::select! {
            outcome = upstream.login(group, login) => outcome,
            () = reached(deadline.at) => None,
        };
        match outcome {
            Some(LoginOutcome::Token(Secret(token))) => Ok(token),
            Some(LoginOutcome::Disabled) => Err(UserError::Disabled),
            Some(LoginOutcome::WrongPassword) => Err(UserError::WrongPassword),
            Some(LoginOutcome::Unavailable(why)) => Err(UserError::Unavailable(why)),
            None => Err(UserError::Unavailable(
                "a login at an edge cache needs the WAN link: retry".to_owned(),
            )),
        }
    }

    /// Serves the login that an edge cache has forwarded.
    pub(crate) async fn login_for_cache(&self, login: Login) -> LoginOutcome {
        if let Err(why) = self.leader.replica.await_rules().await {
            return LoginOutcome::Unavailable(why.to_string());
        }
        match self
            .login(login, Deadline::new(FORWARDED_LOGIN_TIMEOUT, Duration::ZERO))
            .await
        {
            Ok(token) => LoginOutcome::Token(Secret(token)),
            Err(UserError::Disabled) => LoginOutcome::Disabled,
            Err(UserError::WrongPassword) => LoginOutcome::WrongPassword,
            Err(other) => LoginOutcome::Unavailable(other.to_string()),
        }
    }

    async fn login_user(
        &self,
        name: &str,
        password: String,
        deadline: Deadline,
    ) -> Result<String, UserError> {
        if !self.barrier.recovered(deadline).await {
            return Err(RequestError::Recovering.into());
        }
        if self.leader.replica.is_current() {
            // A client logs in right after another member has ended its stream. A token of the former password, or the
            // news that it needs none, would end its watches for good.
            timeout(self.leader.replica.stretch(CATCH_UP_WAIT), self.current(deadline))
                .await
                .ok();
        }
        let auth = self.leader.replica.local(|state| state.auth().clone());
        if !auth.is_enabled {
            return Err(UserError::Disabled);
        }
        let user = auth.users.get(name).cloned().ok_or(UserError::WrongPassword)?;
        let (stamp, known, salt_name) = (user.stamp, user.token, name.to_owned());
        let checked = self.slowly(deadline, move || check_password(&salt_name, &user, &password));
        let (lasting, signer) = checked.await?.ok_or(UserError::WrongPassword)?;
        let (digest, token) = match self.authenticator.token_ttl() {
            Some(ttl) => (
                signer.digest(),
                signer.token(self.leader.replica.wall_ms() + ttl.as_secs() * 1000),
            ),
            None => (TokenDigest::of(lasting.as_bytes()).0, lasting),
        };
        if known != Some(digest) {
            let change = AuthChange::SetToken(name.into(), stamp, digest);
            tokio::select! {
                recorded = self.record(Change::Auth(Box::new(change))) => recorded?,
                () = reached(deadline.at) => return Err(RequestError::Timeout.into()),
            }
            self.spread().await;
        }
        Ok(token)
    }

    /// Commits the digest of a token. That is idempotent, so it is retried until it has an outcome.
    async fn record(&self, change: Change) -> Result<(), UserError> {
        loop {
            match self.batcher.propose_internal(change.clone()).await {
                Ok(Outcome::Declined(Declined::Auth(AuthError::Outdated | AuthError::NoUser))) => {
                    return Err(UserError::WrongPassword);
                }
                Ok(_) => return Ok(()),
                Err(_) => wait_before_retry(&self.leader.replica, None).await,
            }
        }
    }

    /// Runs bcrypt on another thread.
    async fn slowly<T: Send + 'static>(
        &self,
        deadline: Deadline,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, UserError> {
        let permit = tokio::select! {
            biased;
            permit = self.hashing.clone().acquire_owned() => permit,
            () = reached(deadline.at) => return Err(UserError::Busy),
        };
        // The thread owns the permit, because it continues if the client disconnects.
        let done = blocking(move || (work(), drop(permit)).0).await;
        done.map_err(|_| UserError::Busy)
    }
}

fn cost(hash: &PasswordHash) -> Option<u32> {
    let parts: HashParts = str::from_utf8(hash.0.as_ref()).ok()?.parse().ok()?;
    Some(parts.get_cost())
}

/// The token without an expiry, and the signer of the others; `None` if the password is wrong.
fn check_password(name: &str, user: &User, password: &str) -> Option<(String, Signer)> {
    let hash = user.password.as_ref()?;
    // A client may supply the same hash for two users, who must not share a token.
    let salt = Sha256::new()
        .chain_update("quorate kv login\0")
        .chain_update(&hash.0)
        .chain_update(name)
        .finalize();
    let second = bcrypt::hash_with_salt(password, cost(hash)?, *salt.first_chunk()?).ok()?;
    let second = second.format_for_version(Version::TwoA);
    let (token, signer) = (
        BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&second)),
        Signer::new(&second),
    );
    let is_right = match user.token {
        Some(known) => known == TokenDigest::of(token.as_bytes()).0 || known == signer.digest(),
        None => bcrypt::verify(password, str::from_utf8(hash.0.as_ref()).ok()?).ok()?,
    };
    is_right.then_some((token, signer))
}
