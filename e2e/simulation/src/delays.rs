//! Lasting delays of disks and links, under which a group must still work.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::world::{World, event};

/// The longest flush and the longest round trip of a group, in milliseconds. One of each is drawn.
const FLUSHES_MS: [u64; 5] = [0, 0, 150, 400, 1000];
const ROUND_TRIPS_MS: [u64; 5] = [4, 4, 40, 150, 500];
/// The longest one-way latency of a link without a fault.
pub(crate) const QUICK_LINK: Duration = Duration::from_millis(8);

/// Draws a flush time for each disk, and a round trip for each link.
pub(crate) fn draw(sim: &Sim<'_>, world: &World, rng: &mut StdRng) {
    let flush_ms = FLUSHES_MS[rng.random_range(0..FLUSHES_MS.len())];
    let round_trip_ms = ROUND_TRIPS_MS[rng.random_range(0..ROUND_TRIPS_MS.len())];
    // Half of the disks and links have the longest delay.
    let mut up_to = |most: u64| Duration::from_millis(most.min(rng.random_range(0..=2 * most)));
    let (mut flushes, mut round_trips) = (Vec::new(), Vec::new());
    for machine in &world.machines {
        let flush = up_to(flush_ms);
        machine.slow_disk(flush);
        flushes.push(flush);
    }
    for (a, b) in world.links() {
        let round_trip = up_to(round_trip_ms);
        sim.set_link_latency(a, b, round_trip / 2);
        round_trips.push(round_trip);
    }
    event(format!(
        "flushes take {flushes:?}, and round trips {round_trips:?}"
    ));
}

/// Makes all disks and links quick.
pub(crate) fn end(sim: &Sim<'_>, world: &World) {
    for machine in &world.machines {
        machine.slow_disk(Duration::ZERO);
    }
    for (a, b) in world.links() {
        sim.set_link_latency(a, b, Duration::ZERO);
        sim.set_link_max_message_latency(a, b, QUICK_LINK);
    }
}
