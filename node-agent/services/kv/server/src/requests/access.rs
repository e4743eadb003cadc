//! Authorization: the rights that a token grants, and the rights that each request needs. Pure, except for
//! `authenticator`.
//!
//! A token grants an access level on a prefix. The prefix applies to the names of keys, journals, bus addresses and log
//! servers. A user of etcd's Auth API has permissions on ranges of the same names instead. The group's admin token has
//! all rights. So has every client of an open store that has no tokens file and has authentication disabled.
//!
//! No client sees or cancels another token's idempotent request, or uses its lease. No stream outlives its token's
//! rights. A wait for a lock, which returns no data, ends only with its user's permission.

mod authenticator;
mod entry;
pub(crate) mod expiring;
mod rights;
mod table;
mod tokens;
mod users;

use std::sync::Arc;

pub use authenticator::{Authenticator, ETCD_TOKEN, PROTOCOLS, TokenUse, ended_by, load_tokens};
pub use entry::{AdminTokens, Channel, Entry};
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use kv_api::{ApiResponse, Operation, Refusal, Row, Value};
use kv_core::auth::{Access, Auth, Need};
use kv_core::etcd::{End, Span, Txn};
use kv_core::{Change, KvState, Owner, Transaction};
use rights::Rights;
use serde::{Deserialize, Serialize};
pub use table::{Credential, TokenDigest, TokenTable};
pub use tokens::Tokens;

/// The authentication scheme of the `Authorization` header (RFC 6750 §2.1).
pub const SCHEME: &str = "Bearer";

/// The header in which the listener passes the client's IP address on. It overwrites what the client has sent.
pub const CLIENT_ADDRESS: HeaderName = HeaderName::from_static("quorate-client-address");

/// The IP address of a request's client; empty if it is unknown.
#[must_use]
pub fn client_address(headers: &HeaderMap) -> &str {
    headers
        .get(CLIENT_ADDRESS)
        .and_then(|address| address.to_str().ok())
        .unwrap_or_default()
}

/// The first byte of an [`Authorization`] that holds a digest. A header cannot contain this byte (RFC 9110 §5.5), so a
/// client cannot present a digest as its token.
const DIGEST_MARK: u8 = 0;

/// An access level. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Read and watch.
    Read,
    /// Read and write.
    Write,
    /// Read and write, and also list the queued offline writes of all clients, and inspect or revoke any lease. These
    /// extra rights need the empty prefix; with any other prefix, this level is equivalent to `write`.
    Admin,
}

impl Level {
    const fn verb(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "administrate",
        }
    }
}

/// The credential that an edge cache forwards to a member: the digest of the client's token. An edge cache of the
/// previous release may forward the `Authorization` header instead. It is a secret, so `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authorization(Value);

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authorization")
    }
}

impl Authorization {
    /// Represents the token with this digest.
    pub(crate) fn of_digest(digest: TokenDigest) -> Self {
        Self(Value::from(&[&[DIGEST_MARK][..], &digest.0].concat()[..]))
    }

    /// The client's token.
    pub fn credential(&self) -> Option<Credential> {
        match self.0.as_ref() {
            [DIGEST_MARK, digest @ ..] => Some(Credential::Token(TokenDigest(digest.try_into().ok()?))),
            _ => Credential::bearer(&self.headers()),
        }
    }

    /// The forwarded header.
    #[must_use]
    pub fn headers(&self) -> HeaderMap {
        // Bytes that are not a valid header value cannot be a valid token.
        let header = HeaderValue::from_bytes(self.0.as_ref()).ok();
        header.map(|header| (AUTHORIZATION, header)).into_iter().collect()
    }
}

/// The rights of an authenticated client.
#[derive(Debug, Clone)]
pub struct Grant {
    granted: Option<Rights>,
    /// The client's credential, kept to look its rights up again when the tokens change.
    credential: Option<Credential>,
    /// Set at an edge cache that does not know its group's tokens. A member must then authorize and execute the
    /// request.
    is_unverified: bool,
    /// Set for a trusted certificate whose name is neither a user nor a token. It has no rights.
    is_guest: bool,
    /// The credential that an edge cache forwards to a member; `None` on members.
    authorization: Option<Authorization>,
    /// The generation of the tokens that granted these rights; `None` if no client was authenticated.
    generation: Option<u64>,
}

impl Grant {
    /// All rights, for a store without a tokens file.
    pub const EVERYTHING: Self = Self {
        granted: None,
        credential: None,
        is_unverified: false,
        is_guest: false,
        authorization: None,
        generation: None,
    };

    /// All rights, for what a member does on its own. Unlike [`Grant::EVERYTHING`], it stays valid when authentication is
    /// enabled.
    #[must_use]
    pub fn of_member() -> Self {
        let rights = Rights::of_token("the group", Owner::of("\0member"), [(Level::Admin, "")]);
        Self {
            granted: Some(rights),
            ..Self::EVERYTHING
        }
    }

    /// The rights of the group's admin token.
    fn of_admin(credential: &Credential) -> Self {
        Self {
            credential: Some(credential.clone()),
            ..Self::of_member()
        }
    }

    /// Whether this is [`Grant::of_member`]. Every client with rights has a credential.
    fn is_of_member(&self) -> bool {
        self.credential.is_none() && self.granted.is_some() && self.owner() == Self::of_member().owner()
    }

    /// The grant of a trusted certificate whose name is neither a user nor a token.
    fn of_guest(name: &Arc<str>) -> Self {
        let rights = Rights::of_token(name, Owner::of("\0guest"), []);
        Self {
            granted: Some(rights),
            is_guest: true,
            ..Self::unrestricted(Some(&Credential::Certificate(name.clone())))
        }
    }

    /// Whether the client has only shown a trusted certificate whose name is unknown. etcd's API admits it without rights.
    #[must_use]
    pub const fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// Whether the client is a user of etcd's Auth API, and not a name in the tokens file.
    #[must_use]
    pub fn is_user(&self) -> bool {
        self.user().is_some()
    }

    /// The client's name and the stamp of its password, if it is a user of etcd's Auth API.
    pub(crate) fn user(&self) -> Option<(&Arc<str>, u64)> {
        let granted = self.granted.as_ref()?;
        let (name, user) = granted.users.as_ref()?.users.get_key_value(&*granted.name)?;
        Some((name, user.stamp))
    }

    /// A copy for a long stream, which does not keep the table of all users in memory. A user's copy permits no key and is
    /// always outdated, so [`Authenticator::confirm`] and [`Authenticator::revoked`] look the rights up again.
    #[must_use]
    pub fn for_stream(&self) -> Self {
        let mut copy = self.clone();
        if let Some(users) = copy.granted.as_mut().and_then(|granted| granted.users.as_mut()) {
            *users = Arc::default();
        }
        copy
    }

    /// Whether users and roles have changed in a way that may affect these rights.
    fn is_outdated(&self, current: &Arc<Auth>) -> bool {
        match &self.granted {
            Some(granted) => granted
                .users
                .as_ref()
                .is_some_and(|users| !Arc::ptr_eq(users, current)),
            None => current.is_enabled,
        }
    }

    /// Grants all rights while the store requires no tokens. The credential is kept, so that it can be checked if the
    /// store starts to require them.
    pub(crate) fn unrestricted(credential: Option<&Credential>) -> Self {
        Self {
            credential: credential.cloned(),
            ..Self::EVERYTHING
        }
    }

    /// A grant whose rights this edge cache does not know. It passes every check, so its requests must be forwarded to
    /// a member.
    pub(crate) fn unverified(credential: Option<&Credential>) -> Self {
        Self {
            is_unverified: true,
            ..Self::unrestricted(credential)
        }
    }

    /// Whether an edge cache could not look the client's rights up, and must forward its requests.
    pub const fn is_unverified(&self) -> bool {
        self.is_unverified
    }

    /// The rights that both grants allow. The result keeps the token name of `self`.
    pub(crate) fn within(mut self, other: Self) -> Self {
        match (&mut self.granted, other.granted) {
            (Some(granted), Some(other)) => granted.narrow(&other),
            (None, other) => self.granted = other,
            (Some(_), None) => {}
        }
        self
    }

    /// Adds the credential that an edge cache forwards to a member.
    #[must_use]
    pub fn handing_on(self, authorization: Option<Authorization>) -> Self {
        Self {
            authorization,
            ..self
        }
    }

    /// The credential that the client presented.
    pub const fn credential(&self) -> Option<&Credential> {
        self.credential.as_ref()
    }

    /// The credential that an edge cache forwards to a member.
    #[must_use]
    pub const fn authorization(&self) -> Option<&Authorization> {
        self.authorization.as_ref()
    }

    /// The owner of the sessions, requests and leases that the client may use.
    #[must_use]
    pub fn owner(&self) -> Owner {
        self.granted.as_ref().map_or(Owner::NONE, |granted| granted.owner)
    }

    /// Whether the client has sent a credential, and this member has ignored it because authentication is off.
    #[must_use]
    pub const fn ignores_credential(&self) -> bool {
        self.credential.is_some() && self.granted.is_none()
    }

    pub(crate) fn permits(&self, need: Need<'_>) -> bool {
        self.granted.as_ref().is_none_or(|granted| granted.permits(need))
    }

    /// Whether the client has `level` on all names with this prefix.
    #[must_use]
    pub fn allows(&self, level: Level, prefix: &str) -> bool {
        self.granted.is_none() || self.allows_span(level, &Span::of_prefix(prefix.as_bytes()))
    }

    /// Whether the client has `level` on all keys of a span.
    #[must_use]
    pub fn allows_span(&self, level: Level, span: &Span) -> bool {
        self.permits(match level {
            Level::Read => Need::Read(span),
            Level::Write => Need::Write(span),
            Level::Admin => Need::Admin,
        })
    }

    /// Whether the client may grant leases. As in etcd every user may, but a token must be able to write a key.
    #[must_use]
    pub fn uses_leases(&self) -> bool {
        self.granted
            .as_ref()
            .is_some_and(|granted| granted.users.is_some())
            || self.permits(Need::WriteSomewhere)
    }

    /// Whether etcd 3.7 would refuse to list a lease or its keys: the client is a user, and may not read one of the keys.
    pub(crate) fn is_denied_lease(&self, state: &KvState, lease: u64) -> bool {
        self.user()
            .is_some_and(|(user, _)| state.auth().is_enabled && !state.user_may_read_lease(user, lease))
    }

    /// The prefixes that the client may write.
    pub(crate) fn writable(&self) -> Vec<Arc<str>> {
        match &self.granted {
            Some(granted) => granted.prefixes(Access::ReadWrite).map(Arc::from).collect(),
            None => vec!["".into()],
        }
    }

    /// Whether the client has `admin` on the empty prefix, or the store requires no tokens.
    pub fn is_administrator(&self) -> bool {
        self.permits(Need::Admin)
    }

    /// Whether the client may see a lease: it owns the lease or is an administrator.
    pub(crate) fn may_inspect(&self, state: &KvState, lease: u64) -> bool {
        self.is_administrator() || !state.is_foreign_lease(lease, self.owner())
    }

    /// The name of the client's token; `None` if the store requires no tokens.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.granted.as_ref().map(|granted| &*granted.name)
    }

    /// Checks that the client has `level` on all names with this prefix.
    ///
    /// # Errors
    /// A refusal with status 403 if it does not.
    pub fn check(&self, level: Level, prefix: &str) -> Result<(), Refusal> {
        self.refuse_unless(self.allows(level, prefix), level, prefix)
    }

    /// Like [`Grant::check`], for exactly one name.
    ///
    /// # Errors
    /// A refusal with status 403 if the client lacks the right.
    pub fn check_name(&self, level: Level, name: &str) -> Result<(), Refusal> {
        let is_allowed = self.granted.is_none() || self.allows_span(level, &Span::one(name.into()));
        self.refuse_unless(is_allowed, level, name)
    }

    /// Like [`Grant::check`], for all keys of a span.
    ///
    /// # Errors
    /// A refusal with status 403 if the client lacks the right.
    pub fn check_span(&self, level: Level, span: &Span) -> Result<(), Refusal> {
        if self.allows_span(level, span) {
            return Ok(());
        }
        let name = span.key.text().filter(|_| span.end == End::Here);
        self.refuse_unless(false, level, name.unwrap_or_default())
    }

    fn refuse_unless(&self, is_allowed: bool, level: Level, name: &str) -> Result<(), Refusal> {
        let Some(granted) = self.granted.as_ref().filter(|_| !is_allowed) else {
            return Ok(());
        };
        let kind = if granted.users.is_some() { "user" } else { "token" };
        let what = match name {
            "" => "all of the store".to_owned(),
            name => format!("`{}`", name.escape_debug()),
        };
        let sentence = format!(
            "the {kind} `{}` may not {} {what}",
            granted.name.escape_debug(),
            level.verb()
        );
        Err(Refusal::new(StatusCode::FORBIDDEN, sentence))
    }

    fn check_need(&self, need: Need<'_>) -> Result<(), Refusal> {
        match need {
            Need::Read(span) => self.check_span(Level::Read, span),
            Need::Write(span) => self.check_span(Level::Write, span),
            Need::WriteSomewhere => self.refuse_unless(self.uses_leases(), Level::Write, ""),
            Need::Admin => self.check(Level::Admin, ""),
        }
    }

    /// Checks the right to submit a change. Every client write passes this check.
    ///
    /// # Errors
    /// When the caller may not make the change.
    pub fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        match self.granted {
            Some(_) => change.check_needs(&mut |need| self.check_need(need)),
            None => Ok(()),
        }
    }

    /// Checks the rights on every key range in a transaction of etcd's API, including nested ones.
    ///
    /// # Errors
    /// When the caller may not read or write one of them.
    pub fn check_txn(&self, txn: &Txn) -> Result<(), Refusal> {
        Need::of_txn(txn, &mut |need| self.check_need(need))
    }

    /// Removes the values from the outcome of an earlier request, unless the caller may read all keys. Its token may
    /// have lost rights since that request.
    #[must_use]
    pub fn hide_values(&self, answer: ApiResponse) -> ApiResponse {
        if self.allows(Level::Read, "") {
            return answer;
        }
        ApiResponse {
            value: Value::empty(),
            results: None,
            ..answer
        }
    }

    /// Removes the keys that the caller may not read from the description of a lease.
    #[must_use]
    pub fn hide_unreadable_keys(&self, mut answer: ApiResponse) -> ApiResponse {
        let may_read = |row: &Row| match (&row.key, row.key_encoding) {
            (None, _) => true,
            (Some(key), None) => self.check_name(Level::Read, key).is_ok(),
            // Prefixes are text, so a base64-encoded key needs the right to read all keys.
            (Some(_), Some(_)) => self.allows(Level::Read, ""),
        };
        answer.items.iter_mut().for_each(|rows| rows.retain(may_read));
        answer
    }

    /// Checks the rights on every key in a transaction of the native API.
    ///
    /// # Errors
    /// When the client may not read or write one of them.
    pub fn check_transaction(&self, transaction: &Transaction) -> Result<(), Refusal> {
        Need::of_transaction(transaction, &mut |need| self.check_need(need))
    }

    /// Completes [`Grant::check_operation`]: checks the prefix of a range and the keys of a transaction.
    ///
    /// # Errors
    /// When the client lacks a right.
    pub fn check_whole(&self, operation: &Operation) -> Result<(), Refusal> {
        match operation {
            Operation::Range { prefix, .. } => self.check(Level::Read, prefix),
            Operation::DeleteRange { prefix } => self.check(Level::Write, prefix),
            Operation::Transact(transaction) => self.check_transaction(transaction),
            _ => Ok(()),
        }
    }

    /// Checks the rights that are known before the request's body is read.
    ///
    /// # Errors
    /// When the client lacks a right.
    pub fn check_operation(&self, operation: &Operation) -> Result<(), Refusal> {
        match need(operation) {
            Requirement::On(level, name) => self.check_name(level, name),
            Requirement::Under(level, prefix) => self.check(level, prefix),
            Requirement::Somewhere(Level::Read) => {
                self.refuse_unless(self.granted.as_ref().is_none_or(Rights::has_any), Level::Read, "")
            }
            Requirement::Somewhere(level) => {
                self.refuse_unless(self.permits(Need::WriteSomewhere), level, "")
            }
        }
    }
}

/// The right that an operation needs, as far as it is known before the body is read.
enum Requirement<'a> {
    /// This level on the given name.
    On(Level, &'a str),
    /// This level on all names with the given prefix.
    Under(Level, &'a str),
    /// This level on at least one prefix: the operation has no name, or its names are checked later.
    Somewhere(Level),
}

fn need(operation: &Operation) -> Requirement<'_> {
    match operation {
        Operation::Get { key } => Requirement::On(Level::Read, key),
        Operation::Set { key, .. } | Operation::Delete { key } | Operation::Swap { key, .. } => {
            Requirement::On(Level::Write, key)
        }
        // The keys of a range, a transaction and a lease are checked later, once they are known.
        Operation::Range { .. } | Operation::Transact(_) | Operation::Lease { .. } => {
            Requirement::Somewhere(Level::Read)
        }
        Operation::OpenSession
        | Operation::Outcome { .. }
        | Operation::Cancel { .. }
        | Operation::DeleteRange { .. }
        | Operation::GrantLease { .. }
        | Operation::KeepAlive { .. }
        | Operation::Revoke { .. } => Requirement::Somewhere(Level::Write),
        Operation::Watch {
            prefix, exact: false, ..
        } => Requirement::Under(Level::Read, prefix),
        Operation::Watch { prefix: name, .. }
        | Operation::Entries { journal: name, .. }
        | Operation::Subscribe { address: name } => Requirement::On(Level::Read, name),
        Operation::Extract { server: name, .. }
        | Operation::Append { journal: name, .. }
        | Operation::RemoveJournal { journal: name }
        | Operation::Publish { address: name, .. }
        | Operation::Send { address: name, .. } => Requirement::On(Level::Write, name),
        // The reply token proves that the client received the message.
        Operation::Reply { .. } => Requirement::Somewhere(Level::Read),
        Operation::Outbox => Requirement::Under(Level::Admin, ""),
    }
}

#[cfg(test)]
mod tests {
    use kv_api::{Lifetime, Ticket};

    use super::*;

    const FILE: &str = r#"{"tokens":[
        {"name":"app","token":"app-0123456789abcdef","access":"write","prefix":"app/"},
        {"name":"app","token":"app-0123456789abcdef","access":"read"},
        {"name":"ops","token":"ops-0123456789abcdef","access":"admin"},
        {"name":"part","token":"part-0123456789abcde","access":"admin","prefix":"p/"}]}"#;

    fn grant(header: &str) -> Result<Grant, Refusal> {
        let mut headers = HeaderMap::new();
        if !header.is_empty() {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(header).unwrap());
        }
        Tokens::parse(FILE.as_bytes()).unwrap().grant(&headers)
    }

    #[test]
    fn a_token_grants_what_its_entries_say_and_nothing_more() {
        let app = grant("Bearer app-0123456789abcdef").unwrap();
        for (level, name, allowed) in [
            (Level::Write, "app/x", true),
            (Level::Write, "app", false),
            (Level::Write, "apps", false),
            (Level::Read, "other", true),
            (Level::Read, "", true),
            (Level::Write, "", false),
            (Level::Admin, "app/x", false),
        ] {
            assert_eq!(app.allows(level, name), allowed, "{level:?} {name}");
        }
        let ops = grant("bearer ops-0123456789abcdef").unwrap();
        assert!(ops.allows(Level::Admin, "") && ops.allows(Level::Write, "x"));
        let error = app.check(Level::Write, "x\n").unwrap_err();
        assert_eq!(error.status, StatusCode::FORBIDDEN);
        assert_eq!(error.sentence, r"the token `app` may not write `x\n`");
    }

    #[test]
    fn owner_depends_on_the_name_and_not_on_the_token() {
        let owner = |name: &str, token: &str| {
            let file = format!(r#"{{"tokens":[{{"name":"{name}","token":"{token}","access":"read"}}]}}"#);
            let mut headers = HeaderMap::new();
            let header = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
            headers.insert(AUTHORIZATION, header);
            Tokens::parse(file.as_bytes())
                .unwrap()
                .grant(&headers)
                .unwrap()
                .owner()
        };
        let app = owner("app", "app-0123456789abcdef");
        assert_eq!(owner("app", "renewed-0123456789abcdef"), app);
        assert_ne!(owner("ops", "app-0123456789abcdef"), app);
        assert_ne!(app, Owner::NONE);
        assert_eq!(Grant::EVERYTHING.owner(), Owner::NONE);
    }

    #[test]
    fn without_a_known_token_nothing_is_granted() {
        for header in [
            "",
            "Bearer",
            "Bearer ",
            "Bearer wrong",
            "Basic app-0123456789abcdef",
            "Bearer  app-0123456789abcdef",
            "Bearer app-0123456789abcdef0",
            "Bearer app-0123456789abcde",
            "app-0123456789abcdef",
        ] {
            assert_eq!(
                grant(header).unwrap_err().status,
                StatusCode::UNAUTHORIZED,
                "{header}"
            );
        }
        assert!(Grant::EVERYTHING.allows(Level::Admin, ""));
    }

    #[test]
    fn what_each_request_needs() {
        let (app, part) = (
            grant("Bearer app-0123456789abcdef").unwrap(),
            grant("Bearer part-0123456789abcde").unwrap(),
        );
        let get = |key: &str| Operation::Get { key: key.into() };
        let set = |key: &str| Operation::Set {
            key: key.into(),
            value: Value::empty(),
            lifetime: Lifetime::Forever,
        };
        let swap = Operation::Swap {
            key: "p".into(),
            old: Value::empty(),
            new: Value::empty(),
            lifetime: Lifetime::Forever,
        };
        let ticket = Ticket::default();
        for (operation, may_app, may_part) in [
            (get("app/k"), true, false),
            (get("p/k"), true, true),
            (set("app/k"), true, false),
            (Operation::Delete { key: "p/k".into() }, false, true),
            (swap, false, false),
            (Operation::OpenSession, true, true),
            (Operation::Outcome { ticket }, true, true),
            (Operation::Outbox, false, false),
        ] {
            assert_eq!(
                app.check_operation(&operation).is_ok(),
                may_app,
                "app {operation:?}"
            );
            assert_eq!(
                part.check_operation(&operation).is_ok(),
                may_part,
                "part {operation:?}"
            );
        }
    }

    #[test]
    fn bad_files_are_refused_without_a_word_of_their_secrets() {
        for (file, words) in [
            ("", "line 1, column 0"),
            (
                r#"{"tokens":[{"name":"a","token":123456789012345678,"access":"read"}]}"#,
                "expected",
            ),
            (
                r#"{"tokens":[{"name":"a","token":"secret-0123456789","access":"all"}]}"#,
                "expected",
            ),
            (
                r#"{"tokens":[{"name":"a","token":"secret-0123456789","access":"read","key":"x"}]}"#,
                "expected",
            ),
            (
                r#"{"tokens":[{"name":"","token":"secret-0123456789","access":"read"}]}"#,
                "token 1 has no name",
            ),
            (
                r#"{"tokens":[{"name":"a","token":"secret short","access":"read"}]}"#,
                "16 to 1024 visible",
            ),
            (
                r#"{"tokens":[{"name":"a","token":"secret with blanks in it","access":"read"}]}"#,
                "visible ASCII",
            ),
        ] {
            let error = Tokens::parse(file.as_bytes()).unwrap_err();
            assert!(error.contains(words), "{file}: {error}");
            assert!(!error.contains("secret") && !error.contains("1234567"), "{error}");
        }
        let shown = format!("{:?}", Tokens::parse(FILE.as_bytes()).unwrap());
        assert!(!shown.contains("0123456789"), "{shown}");
        assert_eq!(Tokens::parse(br#"{"tokens":[]}"#).unwrap().count(), 0);
    }
}
