//! Resets the TCP connections that a virtual IP leaves behind when it moves. The member that holds the address reports
//! its connections to the others, and the next holder tickles their clients (see `net::address::Connection`).

use std::net::IpAddr;
use std::time::Duration;

use net::address::{Connection, IpNet, OwnConnections, StaleConnections};
use prometheus::{IntGauge, Registry};
use replication::Node;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::warn;

/// How often the holder lists its connections. One that is younger than this when the machine fails is not reset.
const LIST_INTERVAL: Duration = Duration::from_millis(500);

/// Registers the gauge that [`reset`] sets.
pub(super) fn gauge(registry: &Registry) -> prometheus::Result<IntGauge> {
    let help = "TCP connections at a virtual IP that this member would reset if it took over.";
    let gauge = IntGauge::new("quorate_virtual_ip_tracked_connections", help)?;
    registry.register(Box::new(gauge.clone()))?;
    Ok(gauge)
}

/// Follows `held`, the virtual IPs that this machine has. Never returns.
pub(super) async fn reset(node: &Node, mut held: watch::Receiver<Vec<IpNet>>, tracked: IntGauge) {
    let (mut told, mut tick) = (node.told(), tokio::time::interval(LIST_INTERVAL));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut own, mut stale) = (OwnConnections::default(), StaleConnections::default());
    let (mut before, mut has_failed) = (Vec::<IpAddr>::new(), false);
    loop {
        tracked.set(stale.count().try_into().unwrap_or(i64::MAX));
        tokio::select! {
            message = told.recv() => {
                // The next full report makes up for messages that were dropped.
                if let Ok(message) = message {
                    stale.hear(Instant::now().into_std(), Connection::decode(&message));
                }
                continue;
            }
            Ok(()) = held.changed() => tick.reset(),
            _ = tick.tick(), if !before.is_empty() => {}
        }
        let addresses = Vec::from_iter(held.borrow_and_update().iter().map(IpNet::addr));
        let due = stale.due(&addresses);
        // An address that was just released is listed once more, so that a planned move misses no connection.
        let listed = [std::mem::replace(&mut before, addresses.clone()), addresses].concat();
        let work = move || (net::address::tickle(&due), net::address::connections(&listed));
        let Ok((tickled, connections)) = spawn_blocking(work).await else {
            continue;
        };
        let reported = connections.map(|connections| {
            let news = own.news(Instant::now().into_std(), connections);
            Connection::encode(&news).for_each(|message| node.tell(message.into()));
        });
        let result = tickled.and(reported);
        if let (Err(error), false) = (&result, has_failed) {
            warn!(%error, "cannot list or reset the virtual IP's connections: clients may notice a failover late");
        }
        has_failed = result.is_err();
    }
}
