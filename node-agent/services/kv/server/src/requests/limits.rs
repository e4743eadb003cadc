//! The options of the request layer that may change while the member runs.

use std::sync::Arc;
use std::time::Duration;

use base::Reloadable;
use kv_core::Policy;
use operator_api::config::{KvConflictPolicy, KvSettings};
use tokio::sync::watch;

use crate::requests::access::{AdminTokens, Entry, Tokens};
use crate::requests::budget::Budget;
use crate::requests::metrics::Metrics;
use crate::requests::quota::Quota;

/// The options in force, and what is derived or loaded from them. A change closes no connection.
#[derive(Debug, Clone)]
pub struct LiveSettings {
    /// The options as they are declared. Of addresses and `tls`, only the values at the start count.
    pub settings: Arc<KvSettings>,
    /// How much the store may hold on this member.
    pub quota: Quota,
    /// The clients' tokens. Without them, every client has all rights.
    pub tokens: Option<Reloadable<Tokens>>,
    /// The CAs of which clients need a certificate.
    pub client_cas: Option<net::front::ClientCas>,
    /// Whether the store is closed.
    pub entry: Entry,
    /// The group's admin tokens. Only the value at the start counts.
    pub admin: Option<Arc<dyn AdminTokens>>,
}

impl LiveSettings {
    /// Maximum number of client connections.
    pub(crate) fn connections_max(&self) -> usize {
        self.settings.limits.connections_max as usize
    }
}

/// Limits that the API servers (native and etcd) need while they read requests and write responses. Clones share them.
#[derive(Clone)]
pub struct RequestLimits {
    live: watch::Sender<LiveSettings>,
    /// Memory shared by all request bodies. Its size follows from the quota at the start.
    pub bodies: Budget,
    /// Memory shared by all responses; sized likewise.
    pub responses: Budget,
}

impl RequestLimits {
    pub(crate) fn new(live: &LiveSettings, is_edge_cache: bool, metrics: &Metrics) -> Self {
        // An edge cache has no quota and runs on a small machine, so it gets the smallest budgets.
        let sized_for = if is_edge_cache { 0 } else { live.quota.scale };
        Self {
            live: watch::Sender::new(live.clone()),
            bodies: Budget::of_bodies(sized_for, metrics.bodies.clone()),
            responses: Budget::of_responses(sized_for, metrics.responses.clone()),
        }
    }

    pub(crate) fn set(&self, live: &LiveSettings) {
        self.live.send_replace(live.clone());
    }

    /// Maximum size of a value, in bytes.
    #[must_use]
    pub fn value_bytes_max(&self) -> usize {
        self.live.borrow().settings.limits.value_bytes_max.in_memory()
    }

    /// How much the store may hold.
    #[must_use]
    pub fn quota(&self) -> Quota {
        self.live.borrow().quota
    }

    /// How long past its timeout a client waits for an undecided write before the response is `unknown`.
    #[must_use]
    pub fn doubt(&self) -> Duration {
        Duration::from_secs(self.live.borrow().settings.limits.unknown_after_seconds.into())
    }

    /// The options as they are declared.
    #[must_use]
    pub fn settings(&self) -> Arc<KvSettings> {
        self.live.borrow().settings.clone()
    }

    /// Signals each change of the options.
    pub(crate) fn changes(&self) -> watch::Receiver<LiveSettings> {
        self.live.subscribe()
    }

    /// The conflict policy of the longest prefix that matches `key`.
    pub(crate) fn policy_of(&self, key: &str) -> Policy {
        let live = self.live.borrow();
        let rules = live.settings.conflicts.iter();
        let longest = rules
            .filter(|rule| key.starts_with(&rule.prefix))
            .max_by_key(|rule| rule.prefix.len());
        match longest.map(|rule| rule.policy).unwrap_or_default() {
            KvConflictPolicy::Arrival => Policy::Arrival,
            KvConflictPolicy::Base => Policy::Base,
            KvConflictPolicy::Latest => Policy::Latest,
            KvConflictPolicy::KeepQuorum => Policy::KeepQuorum,
        }
    }
}
