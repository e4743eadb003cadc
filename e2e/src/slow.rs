//! Slow disks, slow links and starved CPUs.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::Signal;

use crate::machines::Machines;
use crate::process::signal;
use crate::wan::{LinkQuality, WanLink};

/// The command that runs `program` with each flush delayed, and no other system call. It keeps the process ID.
#[must_use]
pub fn with_slow_disk(program: PathBuf, flush: Duration) -> Vec<OsString> {
    let strace = format!(
        "strace -D -fqq --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_exit={}ms",
        flush.as_millis()
    );
    strace
        .split(' ')
        .map(Into::into)
        .chain([program.into()])
        .collect()
}

/// Puts this round trip between any two of the first three machines.
pub fn slow_links(machines: &Machines, round_trip: Duration) -> anyhow::Result<Vec<WanLink>> {
    // A round trip passes two links twice.
    let quality = LinkQuality {
        loss: 0.0,
        delay: round_trip / 4,
        seed: 0,
    };
    (1..=3)
        .map(|number| machines.add_wan_link(number, quality))
        .collect()
}

/// How long the process is paused, and how long it then runs.
const CYCLE: [(Signal, Duration); 2] = [
    (Signal::STOP, Duration::from_millis(180)),
    (Signal::CONT, Duration::from_millis(20)),
];

/// Starves one process at a time by pausing it again and again, until it is dropped. That needs neither cgroups nor a busy
/// machine.
pub struct Throttle(Arc<Mutex<Option<u32>>>);

impl Throttle {
    /// Starts with this process, if any.
    #[must_use]
    pub fn start(pid: Option<u32>) -> Self {
        crate::admin::expect_slow_members();
        let target = Arc::new(Mutex::new(pid));
        let watched = Arc::downgrade(&target);
        std::thread::spawn(move || {
            for (next, pause) in CYCLE.into_iter().cycle() {
                let Some(target) = watched.upgrade() else { return };
                target.lock().inspect(|pid| drop(signal(*pid, next)));
                drop(target);
                std::thread::sleep(pause);
            }
        });
        Self(target)
    }

    /// Lets the present process run, and throttles this one instead.
    pub fn follow(&self, pid: Option<u32>) {
        let mut target = self.0.lock();
        std::mem::replace(&mut *target, pid).inspect(|pid| drop(signal(*pid, Signal::CONT)));
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.follow(None);
    }
}

/// Pauses a process for this long.
pub fn pause(process: &crate::process::Process, time: Duration) -> anyhow::Result<()> {
    crate::admin::expect_slow_members();
    process.signal(Signal::STOP)?;
    std::thread::sleep(time);
    process.signal(Signal::CONT)
}
