//! The phases of one simulation: bootstrap, random faults, a bare quorum, recovery, and the rebuild of a member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use anyhow::{anyhow, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use crate::faults::{FaultCounts, Faults};
use crate::liveness::SLOW_DEADLINE;
use crate::serving::Serving;
use crate::world::{Plan, TICK, World, event, events, note_step};
use crate::{
    checks, clients, delays, leases, liveness, local, membership, probe, real_clock, rebuild, records,
    retention,
};

/// How long a group with quick disks and links may take to become healthy, in virtual time.
const HEALS_WITHIN: Duration = Duration::from_secs(60);
/// How long clients may take to end their last operations.
const ENDS_WITHIN: Duration = Duration::from_secs(60);
/// Seeds form a group at once, so its clients have written nothing yet. They get this long before the first fault.
const WARM_UP: Duration = Duration::from_millis(500);
/// The fraction of groups whose clocks are wrong from the start.
const WRONG_CLOCKS: f64 = 0.3;
/// The fraction of bootstraps and of rebuilds for which delays are drawn.
const DELAYED: f64 = 0.2;
/// The fraction of simulations that end with the rebuild of a member.
const REBUILDS: f64 = 0.5;

/// Runs one simulation, and then `check`. The error says what went wrong, and lists all events.
pub(crate) fn run<T>(
    plan: Plan,
    check: impl FnOnce(&World, FaultCounts) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let root = tempfile::tempdir()?;
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let snapshot_every = rng.random_range(20..200);
    let world = Arc::new(World::new(plan, root.path(), snapshot_every));
    let failed =
        |error: anyhow::Error| anyhow!("{error:#}\n\nwhat happened (virtual seconds):\n{}", events());
    real_clock::stopped(|| simulate(&world, &mut rng))
        .and_then(|faults| check(&world, faults))
        .map_err(failed)
}

fn simulate(world: &Arc<World>, rng: &mut StdRng) -> anyhow::Result<FaultCounts> {
    let mut simulation = Simulation::new(world, rng);
    simulation.spawn(run_clients(world.clone()));
    if world.plan.retention.is_some() {
        // These clients account for every key and for its age, so they get only the random faults.
        simulation.await_whole(HEALS_WITHIN)?;
        simulation.inject_faults()?;
        simulation.await_whole(HEALS_WITHIN)?;
    } else {
        all_phases(&mut simulation, rng)?;
    }
    world.machines.iter().for_each(|machine| machine.check_states());
    world.stop();
    let latest = simulation.sim.elapsed() + ENDS_WITHIN;
    while !simulation.step()? {
        ensure!(
            simulation.sim.elapsed() < latest,
            "some operation did not end within {ENDS_WITHIN:?}"
        );
    }
    Ok(simulation.faults.count())
}

fn all_phases(simulation: &mut Simulation<'_>, rng: &mut StdRng) -> anyhow::Result<()> {
    let world = &simulation.world.clone();
    if rng.random_bool(WRONG_CLOCKS) {
        (0..world.machines.len()).for_each(|number| simulation.faults.set_clock_wrong(number));
    }
    world.throttle_clients(true);
    if rng.random_bool(DELAYED) {
        delays::draw(&simulation.sim, world, rng);
        simulation.await_whole(SLOW_DEADLINE)?;
        delays::end(&simulation.sim, world);
    }
    world.throttle_clients(false);
    simulation.await_whole(HEALS_WITHIN)?;
    probe::store_lasting_key(simulation)?;
    simulation.inject_faults()?;

    world.throttle_clients(true);
    let is_possible = |world: &World| liveness::is_possible(world).then_some(());
    simulation.until("a quorum is repaired", HEALS_WITHIN, is_possible)?;
    liveness::run(simulation, rng)?;
    delays::end(&simulation.sim, world);
    simulation.end_faults();
    simulation.await_whole(HEALS_WITHIN)?;

    if rng.random_bool(REBUILDS) {
        if rng.random_bool(DELAYED) {
            delays::draw(&simulation.sim, world, rng);
        }
        rebuild::harm_one_member(simulation, rng)?;
        delays::end(&simulation.sim, world);
    }
    world.throttle_clients(false);
    let has_enough = |world: &World| checks::has_enough_work(world).then_some(());
    simulation.until("all kinds of clients make progress", HEALS_WITHIN, has_enough)?;
    simulation.await_whole(HEALS_WITHIN)
}

async fn run_clients(world: Arc<World>) {
    if let Some(limits) = world.plan.retention {
        return retention::run(&world, limits).await;
    }
    clients::run(&world).await;
    records::end(&world).await;
    local::run(&world).await;
    leases::end(&world).await;
}

/// A running simulation. Each step restarts the members that are due, and checks the invariants.
pub(crate) struct Simulation<'a> {
    pub(crate) sim: Sim<'a>,
    pub(crate) world: Arc<World>,
    faults: Faults,
    serving: Serving,
    /// Number of client hosts.
    clients: usize,
}

impl Simulation<'_> {
    fn new(world: &Arc<World>, rng: &mut StdRng) -> Self {
        let mut sim = turmoil::Builder::new()
            .rng_seed(rng.random())
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000))
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(24 * 3600))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(rng.random_range(1..12)))
            .tcp_capacity(4096)
            // turmoil never frees the port of a refused connection.
            .ephemeral_ports(8000..=u16::MAX)
            .enable_random_order()
            .build();
        for machine in &world.machines {
            let machine = machine.clone();
            sim.host(machine.name.clone(), move || machine.clone().live());
        }
        sim.client("membership", membership::keep(world.clone()));
        Self {
            sim,
            world: world.clone(),
            faults: Faults::new(world.clone(), rng),
            serving: Serving::default(),
            clients: 0,
        }
    }

    /// Runs `client` on a host of its own.
    pub(crate) fn spawn(&mut self, client: impl Future<Output = ()> + 'static) {
        self.clients += 1;
        self.sim.client(format!("client-{}", self.clients), async {
            client.await;
            Ok(())
        });
    }

    /// Cuts a member's power for `time`.
    pub(crate) fn power_off(&mut self, number: usize, time: Duration) {
        event(format!("{} loses power", self.world.machines[number].name));
        let until = self.sim.elapsed().saturating_add(time);
        self.faults.crash(&mut self.sim, number, true, until);
    }

    /// Like [`Simulation::power_off`], and the member loses its disk.
    pub(crate) fn empty_disk(&mut self, number: usize, time: Duration) {
        event(format!("{} loses its disk", self.world.machines[number].name));
        let until = self.sim.elapsed() + time;
        self.faults.crash_and_empty(&mut self.sim, number, until);
    }

    pub(crate) fn pass(&mut self, time: Duration) -> anyhow::Result<()> {
        let until = self.sim.elapsed() + time;
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Waits until `found` finds something.
    pub(crate) fn until<T>(
        &mut self,
        what: &str,
        within: Duration,
        found: impl Fn(&World) -> Option<T>,
    ) -> anyhow::Result<T> {
        let latest = self.sim.elapsed() + within;
        loop {
            if let Some(found) = found(&self.world) {
                return Ok(found);
            }
            ensure!(
                self.sim.elapsed() < latest,
                "not within {within:?}: {what}\n{}",
                self.world.statuses()
            );
            self.step()?;
        }
    }

    fn await_whole(&mut self, within: Duration) -> anyhow::Result<()> {
        self.world.whole.store(false, Ordering::Relaxed);
        let is_whole = |world: &World| world.whole.load(Ordering::Relaxed).then_some(());
        self.until("the group is whole", within, is_whole)?;
        event("the group is whole");
        Ok(())
    }

    fn inject_faults(&mut self) -> anyhow::Result<()> {
        if self.world.plan.has_seeds {
            self.pass(WARM_UP)?;
        }
        let ends = self.sim.elapsed() + self.world.plan.lasts;
        while self.sim.elapsed() < ends {
            self.step()?;
            let now = self.sim.elapsed();
            self.faults.step(&mut self.sim, now);
        }
        self.end_faults();
        Ok(())
    }

    fn end_faults(&mut self) {
        event("these faults are over");
        let now = self.sim.elapsed();
        self.faults.end(&mut self.sim, now);
    }

    /// Returns whether all clients have ended.
    fn step(&mut self) -> anyhow::Result<bool> {
        let stepped = self.sim.step();
        let finished = stepped.map_err(|error| anyhow!("a member or client ended: {error}"))?;
        let now = self.sim.elapsed();
        note_step(now);
        self.serving.check(&self.world, now);
        let broken = self.world.broken();
        ensure!(broken.is_empty(), "{}", broken.join("\n"));
        self.faults.revive(&mut self.sim, now);
        Ok(finished)
    }
}
