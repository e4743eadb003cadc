//! The store's part of point-in-time recovery.

use replication::{CarryOver, Credentials, LogTime, Recoverable, State, StateChange};

use crate::auth::ROOT;
use crate::{Command, KvState};

impl KvState {
    /// Records a change if [`Recoverable::apply_and_describe`] is running.
    pub(crate) fn note_change(&mut self, change: impl FnOnce() -> StateChange) {
        if let Some(changes) = &mut self.described {
            changes.push(change());
        }
    }

    /// Whether the key belongs to a lease.
    #[must_use]
    pub fn is_leased(&self, key: &[u8]) -> bool {
        self.leases.lease_of(key) != 0
    }
}

impl Recoverable for KvState {
    fn apply_and_describe(&mut self, at: LogTime, command: Command) -> Vec<StateChange> {
        let auth = (self.auth.revision, self.auth.is_enabled);
        self.described = Some(Vec::new());
        self.apply(at, command);
        if auth != (self.auth.revision, self.auth.is_enabled) {
            self.note_change(|| StateChange::Other("changed users, roles or authentication".to_owned()));
        }
        self.described.take().unwrap_or_default()
    }

    fn client_revision(&self) -> Option<u64> {
        Some(self.revision)
    }

    fn apply_up_to(&mut self, at: LogTime, Command::Batch(requests): Command, revision: u64) {
        self.expire(at);
        for request in requests {
            if self.revision < revision {
                self.apply_request(at, request);
            }
        }
    }

    fn requires_login(&self) -> bool {
        self.auth.is_enabled
    }

    /// A store that required authentication keeps requiring it.
    fn carry_over(&self) -> Option<CarryOver<Self>> {
        let latest = self.auth.clone();
        Some(Box::new(move |earlier| {
            let mut auth = (*latest).clone();
            auth.is_enabled |= earlier.auth.is_enabled;
            if auth.is_enabled && !auth.is_root(ROOT) {
                return Err(
                    "this moment requires authentication, and the latest users include no `root`".to_owned(),
                );
            }
            if auth != *earlier.auth {
                *earlier = std::mem::take(earlier).with_auth(auth);
            }
            Ok(Vec::new())
        }))
    }

    fn credentials(&self) -> Credentials {
        let users = self.auth.users.iter().map(|(name, user)| {
            (
                format!("the user {name}"),
                postcard::to_allocvec(&(&user.password, &user.roles)),
            )
        });
        let roles = self
            .auth
            .roles
            .iter()
            .map(|(name, role)| (format!("the role {name}"), postcard::to_allocvec(role)));
        let named = users
            .chain(roles)
            .map(|(name, bytes)| (name, bytes.unwrap_or_default()));
        named
            .chain(
                self.auth
                    .is_enabled
                    .then(|| ("authentication of users".to_owned(), Vec::new())),
            )
            .collect()
    }
}
