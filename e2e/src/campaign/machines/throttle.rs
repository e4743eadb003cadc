//! Starves a process of CPU time by pausing it again and again, which needs neither cgroups nor a busy machine.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::Signal;

use crate::kv::load::lock;
use crate::process::signal;

/// How long the process is paused, and how long it then runs.
const CYCLE: [(Signal, Duration); 2] = [
    (Signal::STOP, Duration::from_millis(180)),
    (Signal::CONT, Duration::from_millis(20)),
];

/// Throttles one process at a time, until it is dropped.
pub(super) struct Throttle(Arc<Mutex<Option<u32>>>);

impl Throttle {
    pub(super) fn start(pid: Option<u32>) -> Self {
        let target = Arc::new(Mutex::new(pid));
        let watched = Arc::downgrade(&target);
        std::thread::spawn(move || {
            for (next, pause) in CYCLE.into_iter().cycle() {
                let Some(target) = watched.upgrade() else { return };
                lock(&target).inspect(|pid| drop(signal(*pid, next)));
                drop(target);
                std::thread::sleep(pause);
            }
        });
        Self(target)
    }

    /// Lets the present process run, and throttles this one instead.
    pub(super) fn follow(&self, pid: Option<u32>) {
        let mut target = lock(&self.0);
        std::mem::replace(&mut *target, pid).inspect(|pid| drop(signal(*pid, Signal::CONT)));
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.follow(None);
    }
}
