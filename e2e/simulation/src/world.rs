//! The shared state of one simulation.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv_server::server::simulated::Retention;
use linearizability::Operation;
use linearizability::revisions::{Call, Checked};

use crate::faults::FaultCounts;
use crate::leases::Leases;
use crate::local::Local;
use crate::member::Machine;
use crate::records::Records;
use crate::watchers::Watched;

/// What is simulated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// Three or five.
    pub(crate) members: usize,
    /// Whether members find their group through seed addresses. Otherwise `membership.rs` acts as the operator.
    pub(crate) has_seeds: bool,
    /// How long faults happen, in virtual time.
    pub(crate) lasts: Duration,
    /// Number of clients with consistent operations.
    pub(crate) clients: u64,
    /// Small limits on the MVCC history. If set, the clients of `retention.rs` replace all others.
    pub(crate) retention: Option<Retention>,
}

/// The state that all parts of a simulation share.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) machines: Vec<Arc<Machine>>,
    history: Mutex<Vec<Operation>>,
    /// What clients of etcd's API asked for.
    pub(crate) calls: Mutex<Vec<Call>>,
    pub(crate) begun: AtomicU64,
    pub(crate) local: Local,
    pub(crate) watched: Watched,
    pub(crate) records: Records,
    pub(crate) leases: Leases,
    broken: Mutex<Vec<String>>,
    stop: AtomicBool,
    /// Whether all members are up, have joined and vote, and no outbox holds a write.
    pub(crate) whole: AtomicBool,
    /// Number of leadership transfers that faults have requested. `membership` serves all pending ones with one
    /// transfer.
    pub(crate) wishes: AtomicU64,
    /// Milliseconds after which `membership` abandons its next step; 0 for the default timeout.
    pub(crate) leaves_ms: AtomicU64,
    /// When a member's clock last jumped, in virtual nanoseconds.
    pub(crate) jumped_ns: AtomicU64,
    /// Index of the leader, as `membership` saw it last; `usize::MAX` for none.
    pub(crate) leader: AtomicUsize,
    /// Each member's node id, as `membership` saw it last; 0 when it has none.
    pub(crate) node_ids: Vec<AtomicU64>,
    /// Members that must start again with an empty disk, because their node id was removed.
    pub(crate) resets: Mutex<BTreeSet<usize>>,
    pub(crate) snapshots: AtomicU64,
    /// The members' statuses, as `membership` saw them last.
    pub(crate) statuses: Mutex<Vec<Option<replication::NodeStatus>>>,
    last_ns: AtomicU64,
}

/// Virtual time at the last step, for code that runs outside of all simulated hosts.
static STEPPED_NS: AtomicU64 = AtomicU64::new(0);

/// Notes the virtual time after a step.
pub(crate) fn note_step(now: Duration) {
    STEPPED_NS.store(
        u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
        Ordering::Relaxed,
    );
}

/// Virtual milliseconds at the last step. Unlike [`clock_ns`], it may be called from inside turmoil.
pub(crate) fn stepped_ms() -> u64 {
    STEPPED_NS.load(Ordering::Relaxed) / 1_000_000
}

/// Virtual time of one step.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// Virtual nanoseconds since the simulation began. Where a member's own
/// clock has jumped, it is at most one tick ahead.
pub(crate) fn clock_ns() -> u64 {
    let stepped = STEPPED_NS.load(Ordering::Relaxed);
    turmoil::sim_elapsed().map_or(stepped, |elapsed| {
        let latest = Duration::from_nanos(stepped) + TICK;
        u64::try_from(elapsed.min(latest).as_nanos()).unwrap_or(u64::MAX)
    })
}

/// All events, which the message of a failure lists.
static EVENTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Adds an event, with its virtual time.
pub(crate) fn event(what: impl Into<String>) {
    let at = Duration::from_nanos(clock_ns());
    lock(&EVENTS).push(format!("{:>9.3} {}", at.as_secs_f64(), what.into()));
}

pub(crate) fn events() -> String {
    lock(&EVENTS).join("\n")
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Figures of one simulation.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) operations: usize,
    pub(crate) unknown: usize,
    pub(crate) never: usize,
    pub(crate) accepted_alone: u64,
    /// Numbers of watched changes, extracted records and journal entries.
    pub(crate) watched: usize,
    pub(crate) records: usize,
    pub(crate) entries: usize,
    /// Number of leases that expired.
    pub(crate) leases: usize,
    /// What clients of etcd's API did.
    pub(crate) etcd: Checked,
    pub(crate) lives: i64,
    pub(crate) faults: FaultCounts,
    pub(crate) snapshots: u64,
    /// Hash of everything that the clients saw. The same seed must give the same one.
    pub(crate) digest: u32,
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            operations,
            unknown,
            never,
            accepted_alone,
            watched,
            records,
            entries,
            leases,
            etcd,
            lives,
            faults,
            snapshots,
            digest,
        } = self;
        write!(
            f,
            "{operations} operations ({unknown} unknown, {never} timed out or refused), {accepted_alone} accepted alone, \
             {watched} changes watched, {records} records handed out, {entries} entries, {leases} leases ended, {etcd}, {} faults, {} votes lost, {} voters restarted, {} pauses, {} disks damaged, {lives} lives, snapshot of entry {snapshots}, digest {digest:08x}",
            faults.faults, faults.lost_votes, faults.restarted_voters, faults.stalls, faults.damaged_disks,
        )
    }
}

impl World {
    /// A world whose members keep their files in `root`.
    pub(crate) fn new(plan: Plan, root: &Path, snapshot_every: u64) -> Self {
        let machines = (0..plan.members).map(|number| Machine::new(number, root, plan, snapshot_every));
        Self {
            plan,
            machines: machines.collect(),
            local: Local::new(plan.members),
            watched: Watched::default(),
            records: Records::default(),
            leases: Leases::default(),
            history: Mutex::default(),
            calls: Mutex::default(),
            begun: AtomicU64::new(0),
            broken: Mutex::default(),
            stop: AtomicBool::new(false),
            whole: AtomicBool::new(false),
            wishes: AtomicU64::new(0),
            leaves_ms: AtomicU64::new(0),
            jumped_ns: AtomicU64::new(0),
            leader: AtomicUsize::new(usize::MAX),
            node_ids: (0..plan.members).map(|_| AtomicU64::new(0)).collect(),
            resets: Mutex::default(),
            snapshots: AtomicU64::new(0),
            statuses: Mutex::default(),
            last_ns: AtomicU64::new(0),
        }
    }

    /// Virtual nanoseconds. No two calls return the same, so that operations have an order.
    pub(crate) fn now(&self) -> u64 {
        let elapsed = clock_ns();
        let last = self.last_ns.load(Ordering::Relaxed);
        let now = elapsed.max(last + 1);
        self.last_ns.store(now, Ordering::Relaxed);
        now
    }

    /// Notes that a member's clock jumps now.
    pub(crate) fn note_jump(&self) {
        self.jumped_ns.store(clock_ns(), Ordering::Relaxed);
    }

    /// The names of all pairs of members.
    pub(crate) fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = || self.machines.iter().map(|machine| machine.name.as_str());
        names().flat_map(move |a| names().filter(move |b| a < *b).map(move |b| (a, b)))
    }

    /// One line for each member.
    pub(crate) fn statuses(&self) -> String {
        Vec::from_iter(lock(&self.statuses).iter().map(|status| format!("{status:?}"))).join("\n")
    }

    /// Makes clients send few requests, so that a long phase takes little CPU time.
    pub(crate) fn throttle_clients(&self, is_throttled: bool) {
        for machine in &self.machines {
            machine.is_throttled.store(is_throttled, Ordering::Relaxed);
        }
    }

    /// Tells the clients to end.
    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Reports a guarantee violation that a client found, which ends the simulation.
    pub(crate) fn broke(&self, how: String) {
        lock(&self.broken).push(how);
    }

    pub(crate) fn broken(&self) -> Vec<String> {
        lock(&self.broken).clone()
    }

    pub(crate) fn note(&self, operation: Operation) {
        lock(&self.history).push(operation);
    }

    pub(crate) fn history(&self) -> Vec<Operation> {
        lock(&self.history).clone()
    }
}
