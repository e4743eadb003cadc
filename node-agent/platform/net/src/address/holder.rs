//! The thread that holds the virtual IPs. It is a dedicated thread because a busy service must not delay a renewal, and
//! because a change can block for long: Linux serializes network changes.

use std::net::IpAddr;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use base::error_chain;
use ipnet::IpNet;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::address::addresses::Addresses;
use crate::address::announcement::Announcing;
use crate::address::duplicate::{Probing, Step};
use crate::address::kernel::{self, Kernel, Probe};
use crate::address::plan::{Interface, Machine, Obstacle, left_over, plan};
use crate::address::virtual_mac::MacvlanInterface;
use crate::address::{Reports, Right};

/// Interval between renewals of a virtual IP's one-second TTL. Linux removes the address no earlier than 0.98 s after a
/// renewal (`ADDRCONF_TIMER_FUZZ_MINUS`), so this thread may be up to 0.7 s late.
const RENEWAL: Duration = Duration::from_millis(250);

/// For how long the kernel keeps a virtual IP that is not renewed.
const TTL: Duration = Duration::from_secs(1);

/// If reading the machine's state took this long, the kernel may have expired an address meanwhile, so the state is
/// read again.
const STALL_MIN: Duration = Duration::from_millis(500);

/// Polling interval while a new leader waits for its leader lease, which takes milliseconds.
const LEASE_POLL: Duration = Duration::from_millis(50);

pub(crate) struct Holder<R> {
    addresses: Addresses,
    /// The configured addresses, which [`Holder::reconfigure`] copies into `addresses`.
    wanted: watch::Receiver<Addresses>,
    leads: watch::Receiver<Option<u64>>,
    right: R,
    /// When the virtual IPs were last added or renewed.
    renewed: Option<Instant>,
    reports: Reports,
    virtual_ips: Vec<VirtualIp>,
    /// Raft term in which the virtual IPs were last added or renewed.
    term: Option<u64>,
    /// Whether the machine is known to hold no virtual IP, neither from this process nor from a killed one.
    is_released: bool,
    /// Errors of the last attempt, which are already logged: at most two per address.
    known: Vec<String>,
    /// Why this machine could not acquire a virtual IP in the last attempt.
    untaken: Option<String>,
}

/// State of one virtual IP.
struct VirtualIp {
    network: IpNet,
    held: Option<Assignment>,
}

struct Assignment {
    interface: Interface,
    announcing: Announcing,
    /// Why the last announcement of the address failed.
    unannounced: Option<Obstacle>,
    probing: Probing,
    /// The probe whose responses are being collected.
    probe: Option<Probe>,
}

impl<R: Fn() -> Right> Holder<R> {
    pub(crate) fn new(
        wanted: watch::Receiver<Addresses>,
        leads: watch::Receiver<Option<u64>>,
        right: R,
        reports: Reports,
    ) -> Self {
        let addresses = wanted.borrow().clone();
        let networks = addresses.networks().iter();
        let virtual_ips = networks.map(|network| VirtualIp {
            network: *network,
            held: None,
        });
        Self {
            virtual_ips: virtual_ips.collect(),
            addresses,
            wanted,
            leads,
            right,
            renewed: None,
            reports,
            term: None,
            is_released: false,
            known: Vec::new(),
            untaken: None,
        }
    }

    /// Manages the virtual IPs until the sender of `told` is dropped. The sender signals each change of leader.
    pub(crate) fn run(mut self, told: &Receiver<()>) {
        loop {
            let woken = match self.look() {
                Some(pause) => told.recv_timeout(pause),
                None => told.recv().map_err(RecvTimeoutError::from),
            };
            if woken == Err(RecvTimeoutError::Disconnected) {
                self.release();
                return self.publish();
            }
        }
    }

    /// Does the work that is due. Returns the time until the next run, or `None` to wait for a change of leader.
    fn look(&mut self) -> Option<Duration> {
        self.reconfigure();
        let lingers = |holder: &Self| {
            (holder.right)() != Right::None && holder.renewed.is_some_and(|renewed| now() - renewed < TTL)
        };
        let pause = self.hold().or_else(|| lingers(self).then_some(LEASE_POLL));
        if pause.is_none() {
            self.release();
        }
        self.publish();
        pause.or_else(|| self.leads.borrow().is_some().then_some(LEASE_POLL))
    }

    /// Adopts a changed configuration, and removes the virtual IPs that it no longer has.
    fn reconfigure(&mut self) {
        let wanted = self.wanted.borrow().clone();
        if wanted == self.addresses {
            return;
        }
        let has_same_mac = wanted.has_own_hardware() == self.addresses.has_own_hardware();
        let stays = |ip: &VirtualIp| has_same_mac && wanted.networks().contains(&ip.network);
        let (mut kept, gone): (Vec<_>, Vec<_>) = self.virtual_ips.drain(..).partition(stays);
        let gone = gone.iter().filter(|ip| ip.held.is_some());
        if let Err(obstacle) = remove(&Vec::from_iter(gone.map(|ip| ip.network))) {
            let error = error_chain(&obstacle);
            warn!(
                error,
                "cannot remove a former virtual IP; it expires within two seconds"
            );
        }
        for &network in wanted.networks() {
            if kept.iter().all(|ip| ip.network != network) {
                kept.push(VirtualIp { network, held: None });
            }
        }
        (self.virtual_ips, self.addresses) = (kept, wanted);
    }

    fn publish(&self) {
        let held = self.virtual_ips.iter().filter(|ip| ip.held.is_some());
        let held: Vec<_> = held.map(|ip| ip.network).collect();
        send_if_new(&self.reports.held, held);
        let duplicates = self.virtual_ips.iter().filter_map(|ip| {
            let held = ip.held.as_ref()?;
            held.probing.alarm(ip.network.addr())
        });
        let alarms: Vec<_> = self.untaken.clone().into_iter().chain(duplicates).collect();
        send_if_new(
            &self.reports.alarm,
            (!alarms.is_empty()).then(|| alarms.join("; ")),
        );
    }

    /// Adds, renews and announces the virtual IPs. Returns the time until the next run, or `None` if this member may
    /// not hold them.
    ///
    /// It checks the lease before each step, because an announcement from a process that stalled meanwhile would draw
    /// clients away from the new leader.
    fn hold(&mut self) -> Option<Duration> {
        let may_hold = || ((self.right)() == Right::Valid).then_some(());
        may_hold()?;
        self.is_released = false;
        let term = *self.leads.borrow();
        if std::mem::replace(&mut self.term, term) != term {
            // The Raft term has changed, so announce the addresses again: another member may have led and announced
            // them in between.
            self.virtual_ips.iter_mut().for_each(|ip| ip.held = None);
        }
        let mut obstacles = Vec::new();
        let began = now();
        let mut around = look_around(&self.addresses);
        if began.elapsed() > STALL_MIN {
            around = look_around(&self.addresses);
        }
        match around {
            Ok((mut kernel, machine)) => {
                self.renewed = Some(now());
                for ip in &mut self.virtual_ips {
                    may_hold()?;
                    let own = self.addresses.has_own_hardware();
                    obstacles.extend(ip.put(&mut kernel, &machine, own).err());
                }
            }
            Err(obstacle) => {
                obstacles.push(obstacle);
                self.virtual_ips.iter_mut().for_each(|ip| ip.held = None);
            }
        }
        for ip in &mut self.virtual_ips {
            may_hold()?;
            ip.announce();
            ip.probe();
        }
        let untaken = obstacles.first().map(|obstacle| error_chain(obstacle));
        self.untaken = untaken.map(|why| format!("the leader cannot take its virtual IP: {why}"));
        let held = self.virtual_ips.iter().filter_map(|ip| ip.held.as_ref());
        let unannounced = held.clone().filter_map(|held| held.unannounced.as_ref());
        let all: Vec<_> = obstacles
            .iter()
            .chain(unannounced)
            .map(|obstacle| error_chain(obstacle))
            .collect();
        for new in all.iter().filter(|obstacle| !self.known.contains(obstacle)) {
            warn!(
                error = new,
                "clients may be unable to reach the leader at its virtual IP; retrying"
            );
        }
        self.known = all;
        let next = held.map(|held| held.announcing.next()).min();
        Some(next.map_or(RENEWAL, |next| next.saturating_duration_since(now()).min(RENEWAL)))
    }

    /// Removes all virtual IPs from this machine, including those left by a killed process.
    fn release(&mut self) {
        if std::mem::replace(&mut self.is_released, true) {
            return;
        }
        if let Err(obstacle) = remove(self.addresses.networks()) {
            warn!(
                error = error_chain(&obstacle),
                "cannot remove the virtual IPs; they expire within two seconds"
            );
        }
        for ip in &mut self.virtual_ips {
            if ip.held.take().is_some() {
                info!(address = %ip.network, "this machine released a virtual IP");
            }
        }
        self.known.clear();
        (self.untaken, self.renewed) = (None, None);
    }
}

impl VirtualIp {
    fn put(&mut self, kernel: &mut Kernel, machine: &Machine, own: bool) -> Result<(), Obstacle> {
        let before = self.held.take();
        let plan = plan(self.network, machine, own)?;
        for stray in &plan.remove {
            kernel.remove(stray)?;
        }
        let interface = match &plan.own {
            Some(own) if !plan.is_there => kernel.create_macvlan(own, plan.interface)?,
            _ => plan.interface.clone(),
        };
        kernel.put(self.network, &interface, &plan)?;
        // Add the routing rule on every renewal, because network managers remove rules that they did not create. Ignore
        // errors: the rule matters only after this process is killed.
        kernel.suppress_port_unreachable(self.network.addr()).ok();
        let address = self.network;
        if let Some(held) = before {
            if plan.is_there && held.interface == interface {
                self.held = Some(held);
                return Ok(());
            }
            warn!(
                %address,
                interface = interface.name,
                "added a virtual IP again: this process had stalled, or another process removed it"
            );
        } else {
            info!(%address, interface = interface.name, "this machine acquired a virtual IP");
        }
        self.held = Some(Assignment {
            interface,
            announcing: Announcing::new(now()),
            unannounced: None,
            probing: Probing::new(now()),
            probe: None,
        });
        Ok(())
    }

    fn announce(&mut self) {
        let address = self.network.addr();
        if let Some(held) = &mut self.held
            && held.announcing.next() <= now()
        {
            held.unannounced = kernel::announce(address, &held.interface).err();
            held.announcing.sent(address, now());
        }
    }

    fn probe(&mut self) {
        let Some(held) = &mut self.held else { return };
        match held.probing.step(now()) {
            // Ignore a failure to send the probe. The same cause also prevents announcements, and is logged there.
            Some(Step::Send) => held.probe = Probe::send(self.network.addr(), &held.interface).ok(),
            Some(Step::Collect) => {
                let claimant = held.probe.take().and_then(Probe::other_claimant);
                held.probing.heard(claimant, now());
            }
            None => {}
        }
    }
}

fn send_if_new<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|published| std::mem::replace(published, value) != *published);
}

fn look_around(addresses: &Addresses) -> Result<(Kernel, Machine), Obstacle> {
    let mut kernel = Kernel::open()?;
    let machine = kernel.machine(addresses.interface())?;
    Ok((kernel, machine))
}

/// Tries to remove all addresses from whichever interface has them, and returns the first error.
fn remove(addresses: &[IpNet]) -> Result<(), Obstacle> {
    let mut kernel = Kernel::open()?;
    for address in addresses {
        if let IpAddr::V4(address) = address.addr() {
            kernel.remove_macvlan(&MacvlanInterface::of(address))?;
        }
    }
    let machine = kernel.machine(None)?;
    let removed = left_over(addresses, &machine)
        .into_iter()
        .map(|present| kernel.remove(present));
    let removed = removed.fold(Ok(()), Result::and);
    for address in addresses {
        // Ignore errors: the routing rule that suppresses ICMP errors is harmless once its address is gone.
        kernel.allow_port_unreachable(address.addr()).ok();
    }
    removed
}

#[expect(clippy::disallowed_methods, reason = "this is the driver")]
fn now() -> Instant {
    Instant::now()
}
