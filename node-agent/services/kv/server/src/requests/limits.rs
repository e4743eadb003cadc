//! The options of the request layer that may change while the member runs.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Reloadable;
use kv_core::Policy;
use tokio::sync::watch;

use crate::requests::access::Tokens;
use crate::requests::budget::Budget;
use crate::requests::metrics::Metrics;

/// The options that take effect without a restart.
#[derive(Debug, Clone)]
pub struct LiveSettings {
    /// Maximum size of a value, in bytes.
    pub value_bytes_max: usize,
    /// Storage quota, in bytes.
    pub quota_bytes: u64,
    /// Maximum number of client connections.
    pub connections_max: usize,
    /// How long past its timeout a client waits for an undecided write before the response is `unknown`.
    pub doubt: Duration,
    /// Conflict policies for offline writes, by key prefix. The longest matching prefix applies.
    pub policies: Vec<(String, Policy)>,
    /// The clients' tokens. Without them, every client has all rights.
    pub tokens: Option<Reloadable<Tokens>>,
    /// The options of etcd's API.
    pub etcd: Arc<EtcdSettings>,
}

/// The options for which etcd has flags.
#[derive(Debug, Clone)]
pub struct EtcdSettings {
    /// How long a revision stays readable after the next one was written; `None` until a client compacts it.
    pub history_kept_for: Option<Duration>,
    /// Maximum size of the old revisions, in bytes; `None` derives it from the quota.
    pub history_bytes_max: Option<u64>,
    /// Maximum number of comparisons, and of operations per branch, in one transaction.
    pub transaction_ops_max: usize,
    /// Interval of progress notifications on an idle watch that requested them.
    pub progress_interval: Duration,
    /// The template of each member's client URL, with `{name}`, `{host}` and `{port}`.
    pub client_url: Option<String>,
    /// The origins that browsers may call the JSON gateway from; `*` stands for all.
    pub cors_origins: Vec<String>,
    /// How long a user's token is valid after the login; `None` until the password changes.
    pub user_token_ttl: Option<Duration>,
    /// If there are any, a client's certificate must be valid for one of these host names or IP addresses.
    pub allowed_client_hostnames: Vec<String>,
    /// The revocation lists of the client CAs. Only the value at the start counts.
    pub client_crl_file: Option<PathBuf>,
    /// The plain HTTP port for metrics and probes. Only the value at the start counts.
    pub metrics_listen: Option<SocketAddr>,
}

impl Default for EtcdSettings {
    fn default() -> Self {
        Self {
            history_kept_for: Some(crate::requests::history::KEPT_FOR),
            history_bytes_max: None,
            transaction_ops_max: 128,
            progress_interval: Duration::from_secs(1),
            client_url: None,
            cors_origins: Vec::new(),
            user_token_ttl: None,
            allowed_client_hostnames: Vec::new(),
            client_crl_file: None,
            metrics_listen: None,
        }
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
        let sized_for = if is_edge_cache { 0 } else { live.quota_bytes };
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
        self.live.borrow().value_bytes_max
    }

    /// Storage quota, in bytes.
    #[must_use]
    pub fn quota_bytes(&self) -> u64 {
        self.live.borrow().quota_bytes
    }

    /// How long past its timeout a client waits for an undecided write before the response is `unknown`.
    #[must_use]
    pub fn doubt(&self) -> Duration {
        self.live.borrow().doubt
    }

    /// The options of etcd's API.
    #[must_use]
    pub fn etcd(&self) -> Arc<EtcdSettings> {
        self.live.borrow().etcd.clone()
    }

    /// Signals each change of the options.
    pub(crate) fn changes(&self) -> watch::Receiver<LiveSettings> {
        self.live.subscribe()
    }

    /// The conflict policy of the longest prefix that matches `key`.
    pub(crate) fn policy_of(&self, key: &str) -> Policy {
        let live = self.live.borrow();
        let fitting = live
            .policies
            .iter()
            .filter(|(prefix, _)| key.starts_with(prefix.as_str()));
        let longest = fitting.max_by_key(|(prefix, _)| prefix.len());
        longest.map(|(_, policy)| *policy).unwrap_or_default()
    }
}
