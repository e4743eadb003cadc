//! The hub's options that may change while it runs.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use adc_core::peer::Setting;
use adc_core::session::{Nat, Settings};
use adc_core::state::{BanTarget, Limits};
use net::front::ConnectionLimit;
use replication::Health;
use tokio::sync::watch;

use super::counters::Counters;
use super::tls::{CERTIFICATE, Tls};

/// The options that take effect without a restart. Every number must be positive, unless its field documents a meaning for 0.
#[derive(Debug, Clone)]
pub struct LiveSettings {
    /// Limits that the replicated state enforces. `exact_nicks` must not change while the hub runs.
    pub limits: Limits,
    /// Settings shared by all client sessions.
    pub settings: Settings,
    /// Maximum number of connections of this member at the same time.
    pub connections_max: u32,
    /// Maximum number of connections of one address at the same time; 0: no limit.
    pub connections_per_address_max: u32,
    /// Maximum number of bytes of a line that a client sends. Longer lines are dropped. A change applies to new connections.
    pub line_bytes_max: usize,
    /// Maximum number of bytes queued for sending to one user. The limit grows to 4 KiB times the hub's user count if
    /// that is more.
    pub send_queue_bytes_max: usize,
    /// A user that reads nothing for this long is disconnected.
    pub slow_reader_max: Duration,
    /// Idle time after which a user is sent an empty keep-alive line. A dead connection is closed after about the same
    /// time.
    pub keep_alive: Duration,
    /// Number of chat history lines sent to each user at login.
    pub history_lines_on_join: usize,
    /// Networks of load balancers, whose connections start with a PROXY header.
    pub proxies: Vec<BanTarget>,
    /// The certificate for `adcs://`. Without it the hub makes its own, if it has a vault.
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
