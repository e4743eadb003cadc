//! The hub's options that may change while it runs.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use front::ConnectionLimit;
use replication::Health;
use tokio::sync::watch;

use super::counters::Counters;
use super::tls::{CERTIFICATE, Tls};
use crate::peer::Setting;
use crate::session::{Nat, Policy, Settings};
use crate::state::{BanTarget, Limits};

/// The options that take effect without a restart. Each field means the same as in [`Options`](super::Options).
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "`Options` documents each field")]
pub struct LiveSettings {
    /// `exact_nicks` must not change while the hub runs.
    pub limits: Limits,
    pub settings: Settings,
    pub connections_max: u32,
    pub connections_per_address_max: u32,
    /// Applies to new connections only.
    pub line_bytes_max: usize,
    pub send_queue_bytes_max: usize,
    pub slow_reader_max: Duration,
    pub keep_alive: Duration,
    pub history_lines_on_join: usize,
    pub proxies: Vec<BanTarget>,
    pub tls: Option<Tls>,
}

impl LiveSettings {
    pub(super) fn for_workers(&self, counters: Arc<Counters>) -> WorkerShared {
        WorkerShared {
            settings: Arc::new(self.settings.clone()),
            rules: Rules {
                line_bytes_max: self.line_bytes_max,
                queue_bytes_max: self.send_queue_bytes_max,
                slow_reader_max: self.slow_reader_max,
                keep_alive: self.keep_alive,
            },
            tls: self.tls.clone(),
            proxies: self.proxies.clone(),
            nat: Arc::default(),
            counters,
        }
    }

    pub(super) fn set_limit(&self, limit: &ConnectionLimit) {
        let connections_max = usize::try_from(self.connections_max).unwrap_or(usize::MAX);
        limit.set(connections_max, self.connections_per_address_max);
    }
}

/// Shows or changes options for the owner with this nick, and returns the response for that owner. `None` means that
/// this member cannot act as the leader now, so that the request is retried.
pub type Configure =
    Arc<dyn Fn(String, Setting) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> + Send + Sync>;

/// Optional inputs of a hub. Start from [`Extras::default`], and set the fields.
#[derive(Clone)]
#[non_exhaustive]
pub struct Extras {
    /// The addresses that only the leader's machine holds. Their users are told to reconnect when the leader changes.
    pub virtual_ips: watch::Receiver<Vec<IpAddr>>,
    /// The rights of each class, and the filters.
    pub policy: watch::Receiver<Arc<Policy>>,
    /// Receives the certificate that the hub has made, while it serves that one.
    pub own_certificate: watch::Sender<Option<Tls>>,
    /// Carries out `+set` on the leader. Without it the command is refused.
    pub configure: Option<Configure>,
    /// Encrypts passwords instead of the fixed key in the options.
    pub vault: Option<Arc<crate::vault::Vault>>,
}

impl Default for Extras {
    fn default() -> Self {
        Self {
            virtual_ips: watch::channel(Vec::new()).1,
            policy: watch::channel(Arc::default()).1,
            own_certificate: watch::Sender::new(None),
            configure: None,
            vault: None,
        }
    }
}

/// Keeps the connection limit current, and reloads the current certificate's files. Never returns.
pub(super) async fn follow(
    mut live: watch::Receiver<Arc<LiveSettings>>,
    limit: &ConnectionLimit,
    health: Health,
) {
    loop {
        let current = live.borrow_and_update().clone();
        current.set_limit(limit);
        health.well(CERTIFICATE);
        let reload = async {
            if let Some(tls) = &current.tls {
                tls.follow(health.clone()).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            Ok(()) = live.changed() => {}
            () = reload => {}
        }
    }
}

/// Settings and counters shared by all connections of a member.
#[derive(Debug)]
pub(super) struct WorkerShared {
    pub(super) settings: Arc<Settings>,
    pub(super) rules: Rules,
    pub(super) tls: Option<Tls>,
    /// Networks of load balancers, whose connections start with a PROXY header.
    pub(super) proxies: Vec<BanTarget>,
    pub(super) nat: Arc<Nat>,
    pub(super) counters: Arc<Counters>,
}

impl WorkerShared {
    /// Whether this is the address of a load balancer.
    pub(super) fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies.iter().any(|network| network.holds(address))
    }
}

/// Limits that each connection keeps to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    pub(super) line_bytes_max: usize,
    pub(super) queue_bytes_max: usize,
    pub(super) slow_reader_max: Duration,
    pub(super) keep_alive: Duration,
}
