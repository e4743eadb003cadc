//! The login history: the sessions that have ended, so that operators can look up and ban users who have left.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Activity, ActivityKind, AdcState, Class, User};
use crate::message::{Cid, Sid};

/// Maximum number of sessions in the login history, about 12 MiB. The oldest ones are dropped.
pub(super) const VISITS_MAX: usize = 50_000;
/// How long a session may outlast its retention, in milliseconds. One log entry then removes many.
const EXPIRY_DELAY_MS: u64 = 60_000;

/// A session that has ended. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    /// The SID that the user had.
    pub sid: Sid,
    /// The user's client id.
    pub cid: Cid,
    /// The nick as the user wrote it.
    pub nick: Arc<str>,
    /// The nick as [`super::folded`] returns it.
    pub folded_nick: String,
    /// The address that the client connected from.
    pub address: IpAddr,
    /// The rights that the user came in with.
    pub class: Class,
    /// When the user came in, in milliseconds since the Unix epoch.
    pub since_unix_ms: u64,
    /// When the user left, in milliseconds since the Unix epoch.
    pub until_unix_ms: u64,
    /// How the session ended, such as `left` or `kicked by ann`.
    pub ending: Arc<str>,
}

impl AdcState {
    /// The login history, in the order of departure.
    pub fn visits(&self) -> impl DoubleEndedIterator<Item = &Visit> {
        self.extension.iter().flat_map(|extension| &extension.visits)
    }

    /// How long the login history keeps a session, in milliseconds; `None` if the hub has no login history yet.
    #[must_use]
    pub fn visits_for_ms(&self) -> Option<u64> {
        Some(self.extension.as_ref()?.visits_for_ms)
    }

    pub(super) fn keep_visits(&mut self, for_ms: u64) {
        self.extend().visits_for_ms = for_ms;
        self.expire_visits();
    }

    pub(super) fn end_visit(&mut self, user: &User, ending: &str) {
        let ending: Arc<str> = ending.into();
        self.publish(Activity::of(ActivityKind::Departure, user, ending.clone()));
        let Some(extension) = self
            .extension
            .as_mut()
            .filter(|extension| extension.visits_for_ms > 0)
        else {
            return;
        };
        if extension.visits.len() == VISITS_MAX {
            extension.visits.pop_front();
        }
        extension.visits.push_back(Visit {
            sid: user.sid,
            cid: user.cid,
            nick: user.nick.clone(),
            folded_nick: user.folded_nick.clone(),
            address: user.address,
            class: user.class,
            since_unix_ms: user.since_unix_ms,
            until_unix_ms: self.now_ms,
            ending,
        });
    }

    pub(super) fn has_expired_visits(&self, unix_ms: u64) -> bool {
        let oldest = self.visits().next().zip(self.visits_for_ms());
        oldest.is_some_and(|(visit, for_ms)| visit.is_older(for_ms, unix_ms.saturating_sub(EXPIRY_DELAY_MS)))
    }

    pub(super) fn expire_visits(&mut self) {
        if let Some(extension) = &mut self.extension {
            let for_ms = extension.visits_for_ms;
            let expired = extension
                .visits
                .partition_point(|visit| visit.is_older(for_ms, self.now_ms));
            extension.visits.drain(..expired);
        }
    }
}

impl Visit {
    const fn is_older(&self, age_ms: u64, unix_ms: u64) -> bool {
        self.until_unix_ms.saturating_add(age_ms) <= unix_ms
    }
}
