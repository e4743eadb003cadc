//! Checks that only one member serves clients at a time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::world::{TICK, World};

/// Members report once per tick whether they may serve, so two may appear to serve for a moment during a failover.
const SEEN_MAX: Duration = Duration::from_millis(5);
/// The check is suspended for this long after a clock jump. That member believes that the leader's lease has expired,
/// whereas a real one would have been paused for that time.
const NOT_AFTER_JUMP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Serving {
    /// How long several members have served at the same time.
    together: Duration,
}

impl Serving {
    /// To be called once a tick.
    pub(crate) fn check(&mut self, world: &World, now: Duration) {
        let jumped = Duration::from_nanos(world.jumped_ns.load(Ordering::Relaxed));
        let serving = world.machines.iter().filter(|machine| machine.serves());
        let names: Vec<_> = serving.map(|machine| machine.name.as_str()).collect();
        if names.len() < 2 || now < jumped + NOT_AFTER_JUMP {
            self.together = Duration::ZERO;
            return;
        }
        self.together += TICK;
        if self.together > SEEN_MAX {
            world.broke(format!("{} serve at the same time", names.join(" and ")));
        }
    }
}
