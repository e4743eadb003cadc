//! Virtual IPs (VIPs) for groups on plain machines: clients use one address, which the leader's machine holds. This
//! crate knows nothing of Raft: its caller decides when it may hold the addresses.
//!
//! ```text
//! addresses.rs      pure: the configured virtual IPs
//! plan.rs           pure: which interface an address belongs on, and what prevents that
//! virtual_mac.rs    pure: the virtual MAC address of a virtual IP
//! announcement.rs   pure: gratuitous ARP and neighbour advertisements
//! duplicate.rs      pure: duplicate address detection
//! connections.rs    pure: TCP connections that a moved address leaves behind
//! holder.rs         the thread that adds, renews and removes addresses
//! kernel.rs         rtnetlink and raw sockets
//! user.rs           dropping root while keeping capabilities
//! ```
//!
//! # When a process stalls
//!
//! A stopped process or a paused machine cannot remove its addresses when another member becomes leader. So each
//! address has a TTL of one second, the shortest that Linux supports, and [`follow`] renews it four times a second
//! while its member may hold it. Linux removes it 0.8 to 1.3 s after the process stopped, or later on a very busy
//! machine. Each renewal is visible to tools such as `ip monitor`. Fewer renewals would need a longer TTL, or would let
//! a busy leader lose its address.
//!
//! A leader whose lease lapses lets its addresses expire in the same way, so a late heartbeat does not make them flap.
//!
//! Until the old address expires, two machines respond for it, and neighbours may cache either MAC address. The new
//! leader therefore announces it again after that time, and then every ten seconds.

mod addresses;
mod announcement;
mod connections;
mod duplicate;
mod holder;
mod kernel;
mod plan;
mod user;
mod virtual_mac;

use std::sync::mpsc;
use std::time::Duration;

use tokio::sync::watch;

pub use addresses::{ADDRESSES_MAX, Addresses, InvalidAddresses};
pub use connections::{Connection, OwnConnections, StaleConnections};
pub use ipnet::IpNet;
pub use kernel::tcp::{connections, tickle};
pub use plan::Obstacle;
pub use user::drop_root;

use holder::Holder;
use kernel::{Kernel, Probe};

/// Checks that this machine can hold the virtual IPs: their subnets exist, they are not configured statically, and the
/// process has the capabilities. Changes nothing, except that it creates and removes an interface to test virtual MAC
/// addresses. Blocks, usually for under a millisecond, or a few with such an interface.
///
/// # Errors
/// Why the first unusable address cannot be held, and what to do about it.
pub fn check(addresses: &Addresses) -> Result<(), Obstacle> {
    let mut kernel = Kernel::open()?;
    let machine = kernel.machine(addresses.interface())?;
    for network in addresses.networks() {
        let plan = plan::plan(*network, &machine, addresses.has_own_hardware())?;
        kernel.may_change(*network)?;
        kernel::may_announce(network.addr(), plan.interface)?;
        if let Some(own) = plan.own.filter(|_| !plan.is_there) {
            kernel.create_macvlan(&own, plan.interface)?;
            kernel.remove_macvlan(&own)?;
        }
    }
    Ok(())
}

/// Checks that clients could reach this machine at the virtual IPs right now: each has an interface, which is up and has a
/// carrier. Changes nothing, so it is cheap enough to call several times a second. Blocks, usually for under a millisecond.
///
/// # Errors
/// Why the first unusable address would not be reachable, and what to do about it.
pub fn check_link(addresses: &Addresses) -> Result<(), Obstacle> {
    let mut kernel = Kernel::open()?;
    let machine = kernel.machine(addresses.interface())?;
    for network in addresses.networks() {
        // Plan without a virtual MAC address, to get the physical interface.
        let interface = plan::plan(*network, &machine, false)?.interface;
        if !kernel.has_carrier(interface)? {
            return Err(Obstacle::NoCarrier {
                address: network.addr(),
                interface: interface.name.clone(),
            });
        }
    }
    Ok(())
}

/// Probes for another machine that has one of the virtual IPs (RFC 5227; for IPv6, RFC 4861 §7.2.2). Blocks for
/// `listen`, in which it collects responses and announcements. This machine may hold the addresses meanwhile.
///
/// # Errors
/// Why the probe cannot be sent.
pub fn is_claimed(addresses: &Addresses, listen: Duration) -> Result<bool, Obstacle> {
    let machine = Kernel::open()?.machine(addresses.interface())?;
    let mut probes = Vec::new();
    for network in addresses.networks() {
        let interface = plan::plan(*network, &machine, false)?.interface;
        let probe = Probe::send(network.addr(), interface).map_err(|source| Obstacle::Announce {
            address: network.addr(),
            interface: interface.name.clone(),
            source,
        });
        probes.push(probe?);
    }
    std::thread::sleep(listen);
    Ok(probes.into_iter().any(|probe| probe.other_claimant().is_some()))
}

/// For each virtual IP, the number of frames that its interface has received. An unanswered probe says nothing while that
/// number does not rise, because the link may only send.
///
/// # Errors
/// Why an address has no interface.
pub fn received_frames(addresses: &Addresses) -> Result<Vec<u64>, Obstacle> {
    let mut kernel = Kernel::open()?;
    let machine = kernel.machine(addresses.interface())?;
    let count = |network: &IpNet| kernel.received_frames(plan::plan(*network, &machine, false)?.interface);
    addresses.networks().iter().map(count).collect()
}

/// A member's present right to the virtual IPs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// It leads with a valid lease.
    Valid,
    /// It still leads, but its lease has expired. Its addresses are neither renewed nor removed, as if the process had stalled.
    Lapsed,
    /// It does not lead.
    None,
}

/// Where [`follow`] publishes its state.
#[derive(Debug, Default)]
pub struct Reports {
    /// The addresses that this machine has.
    pub held: watch::Sender<Vec<IpNet>>,
    /// While this member leads: why clients may not reach it at one of the addresses, and what to do. Either the
    /// machine cannot take the address, or another machine has it too.
    pub alarm: watch::Sender<Option<String>>,
}

/// Holds the virtual IPs on this machine while its member leads, and removes them when it stops leading. Errors are
/// logged once and retried. A change of `addresses` takes effect within 250 ms, and does not interrupt those that stay.
///
/// `leads` is the Raft term in which this member leads, or `None`. This module's thread calls `right` before each step.
///
/// Ends after removing the addresses, when `until` resolves or the sender of `leads` is dropped. If the future is
/// dropped earlier, the addresses are removed a moment later.
///
/// At the start it removes addresses left by a killed process. Two members of one group on the same machine would
/// therefore take the addresses from each other, for up to 250 ms.
pub async fn follow(
    addresses: watch::Receiver<Addresses>,
    mut leads: watch::Receiver<Option<u64>>,
    right: impl Fn() -> Right + Send + 'static,
    reports: Reports,
    until: impl Future<Output = ()>,
) {
    let holder = Holder::new(addresses, leads.clone(), right, reports);
    // Capacity 1 is enough, because the thread re-reads all state when it wakes up.
    let (tell, told) = mpsc::sync_channel(1);
    let holding = tokio::task::spawn_blocking(move || holder.run(&told));
    tokio::pin!(until);
    loop {
        tokio::select! {
            () = &mut until => break,
            changed = leads.changed() => match changed {
                Ok(()) => drop(tell.try_send(())),
                Err(_) => break,
            }
        }
    }
    drop(tell);
    if let Err(error) = holding.await {
        tracing::error!(%error, "the virtual IP thread panicked: this machine holds no virtual IP any more");
    }
}
