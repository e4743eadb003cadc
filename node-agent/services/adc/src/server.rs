//! The front: the part of a member that serves clients over TCP. Either every member accepts clients, or only the
//! leader. No other part of the crate opens sockets.

mod accept;
mod admin;
mod backup;
mod batcher;
mod counters;
mod events;
mod hub;
mod id_map;
mod peer_client;
mod relays;
mod render;
mod roster;
mod settings;
mod tls;
mod worker;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use front::ConnectionLimit;
use futures::future::BoxFuture;
use replication::{Feature, Replica, ServeError, Service, Shutdown};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

pub use admin::{Activities, HubAdmin, HubAdminError, Imported, Registration};
pub use backup::BackupKey;
pub use counters::{Metrics, StatusCounters};
pub use settings::{Configure, Extras, LiveSettings};
pub use tls::Tls;

use crate::session::Settings;
use crate::state::{AdcState, BanTarget, Class, Limits, Order, OrderError, folded};
use crate::vault::{KEY_BYTES, Vault};
use accept::Acceptor;
use counters::Counters;
use peer_client::PeerClient;
use worker::{TO_HUB_MAX, WorkerHandle};

/// Maximum number of worker threads when their number is derived from the CPU count.
const THREADS_MAX: usize = 8;

/// Options of the ADC hub service. Every number must be positive, unless its field documents a meaning for 0.
#[derive(Debug)]
pub struct Options {
    /// The TCP address for clients.
    pub listen: SocketAddr,
    /// A socket already bound to `listen`. The parent process holds it, so that the port stays open during a failover.
    pub socket: Option<std::net::TcpListener>,
    /// An additional TCP address at which clients reach this particular member.
    pub member_listen: Option<SocketAddr>,
    /// Whether only the leader accepts clients.
    pub leader_only: bool,
    /// Limits that the replicated state enforces.
    pub limits: Limits,
    /// Settings shared by all client sessions.
    pub settings: Settings,
    /// Maximum number of connections of this member at the same time.
    pub connections_max: u32,
    /// Maximum number of connections of one address at the same time; 0: no limit.
    pub connections_per_address_max: u32,
    /// Maximum number of bytes of a line that a client sends. Longer lines are dropped.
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
    /// The key that encrypts passwords at rest. Without it, no account can be registered.
    pub password_key: Option<PasswordKey>,
    /// Networks of load balancers, whose connections start with a PROXY header.
    pub proxies: Vec<BanTarget>,
    /// The certificate for `adcs://`. Without it the hub makes its own, if it has a `password_key`.
    pub tls: Option<Tls>,
    /// Number of worker threads that serve connections; 0: one per CPU, at most 8.
    pub threads: usize,
    /// Counters of this member for Prometheus.
    pub metrics: Metrics,
}

impl Options {
    fn live(&self) -> LiveSettings {
        LiveSettings {
            limits: self.limits,
            settings: self.settings.clone(),
            connections_max: self.connections_max,
            connections_per_address_max: self.connections_per_address_max,
            line_bytes_max: self.line_bytes_max,
            send_queue_bytes_max: self.send_queue_bytes_max,
            slow_reader_max: self.slow_reader_max,
            keep_alive: self.keep_alive,
            history_lines_on_join: self.history_lines_on_join,
            proxies: self.proxies.clone(),
            tls: self.tls.clone(),
        }
    }
}

/// The key that encrypts passwords at rest.
#[derive(Clone)]
pub struct PasswordKey(pub [u8; KEY_BYTES]);

impl std::fmt::Debug for PasswordKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordKey(secret)")
    }
}

/// The ADC hub, as a service that is replicated by Raft.
pub struct Adc;

impl Service for Adc {
    type Options = Options;
    type State = AdcState;

    async fn serve(options: Options, replica: Replica<AdcState>, until: Shutdown) -> Result<(), ServeError> {
        let live = watch::channel(Arc::new(options.live())).1;
        Self::serve_with(options, live, replica, until).await
    }
}

impl Adc {
    /// Like [`Service::serve`], with the settings of `live` instead of those in `options`. Each new value takes effect
    /// at once, and disconnects no user.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub async fn serve_with(
        options: Options,
        live: watch::Receiver<Arc<LiveSettings>>,
        replica: Replica<AdcState>,
        until: Shutdown,
    ) -> Result<(), ServeError> {
        Self::serve_with_extras(options, live, Extras::default(), replica, until).await
    }

    /// Like [`Adc::serve_with`], with further inputs.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn serve_with_extras(
        options: Options,
        live: watch::Receiver<Arc<LiveSettings>>,
        extras: Extras,
        replica: Replica<AdcState>,
        until: Shutdown,
    ) -> BoxFuture<'static, Result<(), ServeError>> {
        Box::pin(async move {
            let counters = Arc::new(Counters::new(options.metrics.clone()));
            let common = Arc::new(live.borrow().for_workers(counters.clone()));
            let (to_hub, from_workers) = mpsc::channel(TO_HUB_MAX);
            let workers = (0..threads(&options))
                .map(|number| WorkerHandle::start(number, common.clone(), to_hub.clone()))
                .collect::<Result<Vec<_>, _>>()
                .map_err(|error| ServeError(format!("starting a thread for connections: {error}")))?;
            drop(to_hub);
            let (ready, is_ready) = watch::channel(false);
            let orders = workers.iter().map(|worker| worker.orders.clone()).collect();
            let limit = ConnectionLimit::new(0, 0);
            live.borrow().set_limit(&limit);
            let acceptor = Acceptor::new(limit.clone(), replica.clone(), counters.clone(), orders, is_ready);
            let health = replica.health();
            let (link, from_peers) = PeerClient::new(replica.clone(), extras.configure.clone());
            let parts = hub::Parts {
                replica,
                link,
                from_peers,
                workers,
                from_workers,
                live: live.clone(),
                vault: extras
                    .vault
                    .clone()
                    .or_else(|| Some(Arc::new(Vault::new(&options.password_key.as_ref()?.0)))),
                extras,
                counters,
                ready,
                tasks: TaskTracker::new(),
            };
            let serving =
                async { tokio::join!(acceptor.run(&options), settings::follow(live, &limit, health)) };
            tokio::select! {
                _ = serving => {}
                () = hub::run(parts, &until) => {}
            }
            Ok(())
        })
    }
}

/// Why a command is refused during a rolling upgrade.
const NOT_UPGRADED: &str = "this is possible once all members of the hub are upgraded";

/// Fails if a member could not read this order.
fn check_format(replica: &Replica<AdcState>, order: &Order) -> Result<(), OrderError> {
    let is_newest = matches!(order, Order::PutBot(_) | Order::RenameAccount { .. });
    if order.is_extended() && !replica.supports(Feature::HubModeration)
        || is_newest && !replica.supports(Feature::HubBots)
    {
        return Err(OrderError::Invalid(NOT_UPGRADED));
    }
    Ok(())
}

/// Expands an operator's order into the orders to propose, in a log format that every member reads.
fn orders_for(
    replica: &Replica<AdcState>,
    class: Class,
    order: Order,
    limits: &Limits,
) -> Result<Vec<Order>, OrderError> {
    check_format(replica, &order)?;
    let orders = replica.local(|state| state.orders_for(class, order, limits))?;
    Ok(if replica.supports(Feature::BanLinks) {
        Order::linked(orders)
    } else {
        orders
    })
}

/// Builds the order that renames an account. A password is encrypted for its nick, so it is encrypted again.
fn renaming(
    replica: &Replica<AdcState>,
    vault: Option<&Vault>,
    (nick, new_nick): (String, String),
    limits: &Limits,
) -> Result<Order, OrderError> {
    let key = folded(&nick, limits);
    let former = replica.local(|state| state.account(&key).map(|account| account.password.clone()));
    let former = former.ok_or_else(|| OrderError::NotFound(format!("account {nick}")))?;
    let password = vault.filter(|vault| !vault.keys().is_locked).and_then(|vault| {
        let password = vault.open(&key, &former).ok()?;
        Some(vault.seal(&folded(&new_nick, limits), &password, rand::random()))
    });
    let password = password.ok_or(OrderError::Invalid("the account's password cannot be decrypted"))?;
    Ok(Order::RenameAccount {
        nick,
        new_nick,
        former,
        password,
    })
}

fn threads(options: &Options) -> usize {
    match options.threads {
        0 => std::thread::available_parallelism()
            .map_or(1, std::num::NonZero::get)
            .min(THREADS_MAX),
        threads => threads,
    }
}

/// Returns this member's hub details for the status page.
pub fn detail(
    replica: &Replica<AdcState>,
    member_address: Option<SocketAddr>,
    tls: Option<&Tls>,
    shown: &StatusCounters,
) -> serde_json::Value {
    replica.local(|state| {
        serde_json::json!({
            "memberAddress": member_address.map(|address| address.to_string()),
            "users": state.users().len(),
            "memberUsers": shown.own_users(),
            "keptPlaces": state.orphans(),
            "connections": shown.connections(),
            "deliveredLines": shown.delivered(),
            "registeredUsers": state.accounts().len(),
            "bans": state.bans().len(),
            "topic": state.topic(),
            "keyprint": tls.map(Tls::keyprint),
        })
    })
}
