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

use futures::FutureExt as _;
use futures::future::BoxFuture;
use net::front::ConnectionLimit;
use replication::{Replica, ServeError, Shutdown};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

pub use admin::{Activities, HubAdmin, HubAdminError, Imported, Registration};
pub use backup::BackupKey;
pub use counters::{Metrics, StatusCounters};
pub use settings::{Configure, LiveSettings};
pub use tls::Tls;

use accept::Acceptor;
use adc_core::state::{AdcState, Class, Limits, Order, OrderError, folded};
use adc_core::vault::Vault;
use counters::Counters;
use peer_client::PeerClient;
use settings::WorkerShared;
use worker::{TO_HUB_MAX, WorkerHandle};

/// Maximum number of worker threads when their number is derived from the CPU count.
const THREADS_MAX: usize = 8;

/// What the server needs beside its replica.
pub struct Options {
    /// The TCP address for clients.
    pub listen: SocketAddr,
    /// A socket already bound to `listen`. The parent process holds it, so that the port stays open during a failover.
    pub socket: Option<std::net::TcpListener>,
    /// The hub's options.
    pub live: watch::Receiver<Arc<LiveSettings>>,
    /// Receives the certificate that the hub has made, while it serves that one.
    pub own_certificate: watch::Sender<Option<Tls>>,
    /// Carries out `+set` on the leader. Without it the command is refused.
    pub configure: Option<Configure>,
    /// Encrypts passwords at rest. Without it, no account can be registered.
    pub vault: Option<Arc<Vault>>,
    /// Counters of this member for Prometheus.
    pub metrics: Metrics,
}

/// Runs the hub on this member until shutdown is requested.
pub fn serve(
    options: Options,
    replica: Replica<AdcState>,
    until: Shutdown,
) -> BoxFuture<'static, Result<(), ServeError>> {
    // The box keeps the server's code in this crate, instead of compiling it again in the caller's.
    async move {
        let live = options.live.clone();
        let counters = Arc::new(Counters::new(options.metrics.clone()));
        let first = live.borrow().clone();
        let common = WorkerShared::new(first.clone(), first.tls.clone(), counters.clone());
        let (to_hub, from_workers) = mpsc::channel(TO_HUB_MAX);
        let workers = (0..threads(first.settings.limits.threads.into()))
            .map(|number| WorkerHandle::start(number, common.clone(), to_hub.clone()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| ServeError(format!("starting a thread for connections: {error}")))?;
        drop(to_hub);
        let (ready, is_ready) = watch::channel(false);
        let orders = workers.iter().map(|worker| worker.orders.clone()).collect();
        let limit = ConnectionLimit::new(0, 0);
        first.set_limit(&limit);
        let acceptor = Acceptor::new(limit.clone(), replica.clone(), counters.clone(), orders, is_ready);
        let health = replica.health();
        let (link, from_peers) = PeerClient::new(replica.clone(), options.configure.clone());
        let parts = hub::Parts {
            replica,
            link,
            from_peers,
            workers,
            from_workers,
            live: live.clone(),
            vault: options.vault.clone(),
            own_certificate: options.own_certificate.clone(),
            counters,
            ready,
            tasks: TaskTracker::new(),
        };
        let serving = async { tokio::join!(acceptor.run(&options), settings::follow(live, &limit, health)) };
        tokio::select! {
            _ = serving => {}
            () = hub::run(parts, &until) => {}
        }
        Ok(())
    }
    .boxed()
}

/// Expands an operator's order into the orders to propose.
fn orders_for(
    replica: &Replica<AdcState>,
    class: Class,
    order: Order,
    limits: &Limits,
) -> Result<Vec<Order>, OrderError> {
    let orders = replica.local(|state| state.orders_for(class, order, limits))?;
    Ok(Order::linked(orders))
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

fn threads(configured: usize) -> usize {
    match configured {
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
            "keyprint": tls.map(Tls::keyprint),
        })
    })
}
