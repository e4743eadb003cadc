//! Addresses that follow the leader of a group on plain machines: clients know one address, and the leader's
//! machine has it. This crate knows nothing of Raft: its caller says who may hold the addresses.
//!
//! ```text
//! addresses.rs      pure: what a group is given
//! plan.rs           pure: where an address belongs, and what is in its way
//! hardware.rs       pure: a hardware address that moves with an address
//! announcement.rs   pure: what neighbours are told, and when
//! duplicate.rs      pure: probes for another machine that has an address
//! holder.rs         the thread that looks, acts and waits
//! kernel.rs         rtnetlink, and the sockets that announcements leave from
//! user.rs           capabilities for a process that is not root
//! ```
//!
//! # When a process stands still
//!
//! A stopped process or a paused machine cannot remove its addresses, while another member begins to lead.
//! So an address lives for one second, the shortest time that Linux knows, and [`follow`] renews it four
//! times a second while its member may hold it. Linux removes it 0.8 to 1.3 s after the process stopped, or
//! later on a very busy machine. Linux reports each renewal to programs such as `ip monitor`. Fewer renewals
//! would need a longer lifetime, or would let a busy leader lose its address.
//!
//! Until then two machines answer for the address, and neighbours may believe either. Therefore the new
//! leader announces it again after that time, and every ten seconds from then on.

mod addresses;
mod announcement;
mod duplicate;
mod hardware;
mod holder;
mod kernel;
mod plan;
mod user;

use std::sync::mpsc;

use ipnet::IpNet;
use tokio::sync::watch;

pub use addresses::{ADDRESSES_MAX, Addresses, InvalidAddresses};
pub use plan::Obstacle;
pub use user::go_on_as;

use holder::Holder;
use kernel::Kernel;

/// Whether this machine can hold the addresses: their networks are there, nobody configured them by hand, and
/// the process has the capabilities. Changes nothing, but for an interface that it makes and removes if the addresses have
/// hardware addresses of their own. Blocks, mostly for less than a millisecond, and with such an interface for some more.
///
/// # Errors
/// What is in the way of the first address that cannot be held, and what to do about it.
pub fn check(addresses: &Addresses) -> Result<(), Obstacle> {
    let mut kernel = Kernel::open()?;
    let machine = kernel.machine(addresses.interface())?;
    for network in addresses.networks() {
        let plan = plan::plan(*network, &machine, addresses.has_own_hardware())?;
        kernel.may_change(*network)?;
        kernel::may_announce(network.addr(), plan.interface)?;
        if let Some(own) = plan.own.filter(|_| !plan.is_there) {
            kernel.make(&own, plan.interface)?;
            kernel.unmake(&own)?;
        }
    }
    Ok(())
}

/// Gives this machine the addresses while its member leads, and takes them away when it no longer does. What
/// goes wrong is logged once and tried again.
///
/// `leads` is the term in which this member leads, and none while it follows. `may_hold` says whether it
/// leads and its lease is valid right now; a thread of this crate asks it before each step. `held` gets the
/// addresses that the machine has.
///
/// Ends when `until` does or the sender of `leads` is gone, after the addresses are removed. If it is dropped
/// before, they are removed as well, a moment later.
///
/// At first it removes what a killed process has left on the machine. Two members of one group on the same
/// machine would therefore take the addresses from each other, for up to a quarter of a second.
pub async fn follow(
    addresses: Addresses,
    leads: watch::Receiver<Option<u64>>,
    may_hold: impl Fn() -> bool + Send + 'static,
    held: watch::Sender<Vec<IpNet>>,
    until: impl Future<Output = ()>,
) {
    let alarm = watch::Sender::default();
    follow_reporting(addresses, leads, may_hold, Reports { held, alarm }, until).await;
}

/// Where [`follow_reporting`] publishes its state.
#[derive(Debug, Default)]
pub struct Reports {
    /// The addresses that this machine has.
    pub held: watch::Sender<Vec<IpNet>>,
    /// While this member leads: why clients may not reach it at one of the addresses, and what to do. Either the
    /// machine cannot take the address, or another machine has it too.
    pub alarm: watch::Sender<Option<String>>,
}

/// As [`follow`], and also reports what needs the administrator.
pub async fn follow_reporting(
    addresses: Addresses,
    mut leads: watch::Receiver<Option<u64>>,
    may_hold: impl Fn() -> bool + Send + 'static,
    reports: Reports,
    until: impl Future<Output = ()>,
) {
    let holder = Holder::new(addresses, leads.clone(), may_hold, reports);
    // Room for one: whoever wakes up looks at everything.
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
        tracing::error!(%error, "this machine holds no address of the group any more, because of a bug");
    }
}
