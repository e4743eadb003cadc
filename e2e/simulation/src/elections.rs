//! Simulated elections: the failover time after the leader is killed, and the stability of leadership while all members
//! are alive.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use replication::simulation::voting_messages;
use turmoil::Sim;

use crate::membership;
use crate::world::{Plan, TICK, World, note_step};

/// Timeout for reaching a state, in virtual time.
const DEADLINE: Duration = Duration::from_secs(60);
/// One-way latency in the Raft paper's cluster, where a request, its disk write and its response took about 15 ms.
pub(crate) const PAPER_LATENCY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(8));
/// The leader dies at a random moment between two heartbeats. No profile has a longer pause between them.
const HEARTBEAT_MAX_MS: u64 = 100;
/// `membership` polls the group at least this often.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(400);

/// A latency at which a response arrives after the next heartbeat of the `lan` profile is due.
const SLOW_LATENCY: (Duration, Duration) = (Duration::from_millis(18), Duration::from_millis(22));
/// The length of a stall: longer than a leader lease, and shorter than any election timeout.
const STALL: Duration = Duration::from_millis(215);
/// Number of stalls, alternating between the leader and its followers.
const STALLS: usize = 20;

/// The lengths of a sick follower's outages, and how often each is repeated.
const OUTAGES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(3),
    Duration::from_secs(8),
];
const FLAPS: usize = 6;
/// The longest election timeout of `lan`, and time for a second round.
const FAILOVER_MAX: Duration = Duration::from_millis(1500);

/// A group in virtual time without the usual clients.
pub(crate) struct Group<'a> {
    pub(crate) sim: Sim<'a>,
    pub(crate) world: Arc<World>,
}

impl Group<'_> {
    pub(crate) fn new(members: usize, seed: u64, root: &Path, latency: (Duration, Duration)) -> Self {
        let plan = Plan {
            seed,
            members,
            has_seeds: false,
            lasts: Duration::ZERO,
            clients: 0,
            retention: None,
        };
        let world = Arc::new(World::new(plan, root, 1000));
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000))
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(240 * 3600))
            .min_message_latency(latency.0)
            .max_message_latency(latency.1)
            .tcp_capacity(4096)
            .build();
        for machine in &world.machines {
            let machine = machine.clone();
            sim.host(machine.name.clone(), move || machine.clone().live());
        }
        let shared = world.clone();
        sim.client("membership", async move { membership::keep(shared).await });
        Self { sim, world }
    }

    pub(crate) fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.sim
                .step()
                .map_err(|error| anyhow!("a member ended: {error}"))?;
            note_step(self.sim.elapsed());
        }
        Ok(())
    }

    /// Waits until `found` finds something.
    pub(crate) fn until<T>(&mut self, what: &str, found: impl Fn(&World) -> Option<T>) -> anyhow::Result<T> {
        let latest = self.sim.elapsed() + DEADLINE;
        loop {
            if let Some(found) = found(&self.world) {
                return Ok(found);
            }
            ensure!(self.sim.elapsed() < latest, "{what}: not within {DEADLINE:?}");
            self.pass(TICK)?;
        }
    }

    /// Waits until all members are up and vote, and returns the leader.
    pub(crate) fn whole(&mut self) -> anyhow::Result<usize> {
        self.world.whole.store(false, Ordering::Relaxed);
        self.until("the group is whole", |world| {
            let leader = world.machines.iter().position(|machine| machine.serves())?;
            world.whole.load(Ordering::Relaxed).then_some(leader)
        })
    }

    /// Holds all traffic of these members for a while, and then delivers it at once.
    fn hold(&mut self, members: &[usize], time: Duration) -> anyhow::Result<()> {
        let names: Vec<_> = self.world.machines.iter().map(|machine| &machine.name).collect();
        let mut pairs = Vec::new();
        for member in members {
            for other in (0..names.len()).filter(|other| other != member) {
                pairs.push((names[*member].clone(), names[other].clone()));
            }
        }
        for (one, other) in &pairs {
            self.sim.hold(one.as_str(), other.as_str());
        }
        // A stall does not stop what a member has sent already.
        let stalled = Vec::from_iter(pairs.iter().map(|(one, _)| self.sim.lookup(one.as_str())));
        self.sim.links(|links| {
            let sent = links
                .flatten()
                .filter(|sent| stalled.contains(&sent.pair().0.ip()));
            sent.for_each(turmoil::SentRef::deliver);
        });
        self.pass(time)?;
        for (one, other) in &pairs {
            self.sim.release(one.as_str(), other.as_str());
        }
        Ok(())
    }
}

/// Kills the leader of five members `times` times, and prints each failover time.
pub(crate) fn measure(times: u64, seed: u64) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut group = Group::new(5, seed, root.path(), PAPER_LATENCY);
    for _ in 0..times {
        group.whole()?;
        group.pass(Duration::from_millis(rng.random_range(0..HEARTBEAT_MAX_MS)))?;
        let serving = |world: &World| world.machines.iter().position(|machine| machine.serves());
        let leader = serving(&group.world).context("the leader lost its lease")?;
        let machine = group.world.machines[leader].clone();
        let (died, messages) = (group.sim.elapsed(), voting_messages());
        group.sim.crash(machine.name.as_str());
        machine.close();
        machine.disk.cut(&mut || true);
        group.until("another member leads", serving)?;
        let missed = group.sim.elapsed() - died;
        println!("{} {}", missed.as_millis(), voting_messages() - messages);
        group.sim.bounce(machine.name.as_str());
        // By then no status poll from before the kill is in flight.
        group.pass(POLL_INTERVAL_MAX)?;
    }
    Ok(())
}

/// Stalls the leader and its followers alternately. No member dies, so none may start an election.
pub(crate) fn stall_members(seed: u64) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let mut group = Group::new(3, seed, root.path(), SLOW_LATENCY);
    let leader = group.whole()?;
    let followers: Vec<_> = (0..3).filter(|member| *member != leader).collect();
    let messages = voting_messages();
    for time in 0..STALLS {
        let (who, stalled) = if time % 2 == 0 {
            ("its leader", vec![leader])
        } else {
            ("the followers", followers.clone())
        };
        group.hold(&stalled, STALL)?;
        if time % 2 == 1 {
            // When the followers resume, their election timeouts have expired and the heartbeats wait in their sockets.
            for follower in &stalled {
                group.world.machines[*follower].jump(STALL);
            }
        }
        group.pass(Duration::from_secs(1))?;
        ensure!(
            voting_messages() == messages,
            "a member stood for election after {who} had stalled for {STALL:?}"
        );
    }
    println!("no election started while members stalled {STALLS} times");
    Ok(())
}

/// Lets the link of one follower come and go, and then cuts the leader's power. The failover must be as quick as ever.
pub(crate) fn sicken_follower(seed: u64) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let mut group = Group::new(3, seed, root.path(), PAPER_LATENCY);
    for outage in OUTAGES {
        let leader = group.whole()?;
        for _ in 0..FLAPS {
            group.hold(&[(leader + 1) % 3], outage)?;
            group.pass(Duration::from_secs(1))?;
        }
        let machine = group.world.machines[leader].clone();
        ensure!(machine.serves(), "a sick follower has cost the leader its lease");
        let died = group.sim.elapsed();
        group.sim.crash(machine.name.as_str());
        machine.close();
        machine.disk.cut(&mut || true);
        group.until("another member leads", |world| {
            world.machines.iter().position(|machine| machine.serves())
        })?;
        let took = group.sim.elapsed() - died;
        ensure!(
            took < FAILOVER_MAX,
            "the failover took {took:?}, after a follower's outages of {outage:?}"
        );
        group.sim.bounce(machine.name.as_str());
        group.pass(POLL_INTERVAL_MAX)?;
    }
    println!("no sick follower delayed a failover");
    Ok(())
}
