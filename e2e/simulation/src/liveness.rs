//! The liveness phase: only a quorum with intact disks is healed, and it must serve.
//!
//! Faults that always end would hide a deadlock of two members which the third resolves. So the other members stay
//! dead, slow or half connected, and the quorum's own disks and links may be slow.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::phases::Simulation;
use crate::world::{World, event};
use crate::{delays, probe};

/// A deadline only tells a livelock from slow progress. With the longest delays, one election takes 5 s.
pub(crate) const SLOW_DEADLINE: Duration = Duration::from_secs(180);
/// Flush time and one-way latency of a slow member outside the quorum, in milliseconds.
const OUTSIDER_DELAY_MS: std::ops::Range<u64> = 200..1500;
/// How long a member of the quorum is down when it restarts, in milliseconds.
const DOWN_MS: std::ops::Range<u64> = 50..2000;

/// Whether a quorum has intact disks.
pub(crate) fn is_possible(world: &World) -> bool {
    2 * intact(world).len() > world.machines.len()
}

fn intact(world: &World) -> Vec<usize> {
    let all = 0..world.machines.len();
    all.filter(|number| world.machines[*number].is_intact()).collect()
}

/// Runs the phase, and leaves its faults in place. Requires [`is_possible`].
pub(crate) fn run(simulation: &mut Simulation<'_>, rng: &mut StdRng) -> anyhow::Result<()> {
    let world = simulation.world.clone();
    let mut quorum = intact(&world);
    quorum.shuffle(rng);
    quorum.truncate(world.machines.len() / 2 + 1);
    let others = Vec::from_iter((0..world.machines.len()).filter(|number| !quorum.contains(number)));
    event(format!("only members {quorum:?} are healed"));
    delays::draw(&simulation.sim, &world, rng);
    for other in &others {
        impair(simulation, *other, rng);
    }
    let leader = probe::await_service(simulation, &quorum)?;
    upset(simulation, &quorum, leader, others[0], rng)?;
    probe::await_service(simulation, &quorum).map(drop)
}

/// Gives a member outside the quorum a lasting fault.
fn impair(simulation: &mut Simulation<'_>, number: usize, rng: &mut StdRng) {
    let world = simulation.world.clone();
    let machine = &world.machines[number];
    let links = world.links().filter(|(a, b)| [*a, *b].contains(&&*machine.name));
    match rng.random_range(0..4) {
        0 => {
            let delay = Duration::from_millis(rng.random_range(OUTSIDER_DELAY_MS));
            event(format!(
                "the disk and the links of {} take {delay:?}",
                machine.name
            ));
            machine.slow_disk(delay);
            links.for_each(|(a, b)| simulation.sim.set_link_latency(a, b, delay));
        }
        1 => {
            for (a, b) in links {
                if let Some((from, to)) = [(a, b), (b, a)].get(rng.random_range(0..4)) {
                    event(format!("nothing gets from {from} to {to}"));
                    simulation.sim.partition_oneway(*from, *to);
                }
            }
        }
        _ => simulation.power_off(number, Duration::MAX),
    }
}

/// Makes the quorum elect a leader again.
fn upset(
    simulation: &mut Simulation<'_>,
    quorum: &[usize],
    leader: usize,
    outsider: usize,
    rng: &mut StdRng,
) -> anyhow::Result<()> {
    let down = Duration::from_millis(rng.random_range(DOWN_MS));
    let followers = quorum.iter().copied().filter(|number| *number != leader);
    let (restarted, transfers) = match rng.random_range(0..4) {
        0 => (vec![leader], false),
        1 => (quorum.to_vec(), false),
        2 => (Vec::new(), true),
        _ => (followers.collect(), true),
    };
    for number in restarted {
        simulation.power_off(number, down);
    }
    if transfers {
        let world = &simulation.world;
        let (from, to) = (&world.machines[leader], &world.machines[outsider]);
        event(format!("{} hands over to {}", from.name, to.name));
        let to = world.node_ids[outsider].load(std::sync::atomic::Ordering::Relaxed);
        from.spawn(move |inside| Box::pin(async move { drop(inside.node.transfer(Some(to)).await) }));
    }
    simulation.pass(down)
}
