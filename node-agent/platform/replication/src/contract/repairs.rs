//! Counts what a member has repaired on its disk, and tells the administrator about that disk.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::contract::health::Health;

/// How long the alarm lasts after a repair.
const ALARM_FOR: Duration = Duration::from_secs(60 * 60);
const HEALTH_PART: &str = "repair";

/// What was damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repaired {
    /// The write-ahead log.
    Log,
    /// The snapshot.
    Snapshot,
    /// One of the two copies of the member's identity.
    Identity,
    /// The content of a file that the service stores.
    Content,
    /// The replicated state, which differed from the majority's.
    State,
}

impl Repaired {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::Log,
        Self::Snapshot,
        Self::Identity,
        Self::Content,
        Self::State,
    ];

    /// The lowercase name, for metric labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Snapshot => "snapshot",
            Self::Identity => "identity",
            Self::Content => "content",
            Self::State => "state",
        }
    }
}

/// The repairs since the member started. Clones share them.
#[derive(Debug, Clone)]
pub struct Repairs {
    health: Health,
    disk: Arc<Path>,
    done: Arc<Mutex<Done>>,
}

#[derive(Debug, Default)]
struct Done {
    counts: [u64; Repaired::ALL.len()],
    last: Option<Instant>,
}

// Released programs may rely on these traits, which the lock of parking_lot lacks.
impl UnwindSafe for Repairs {}
impl RefUnwindSafe for Repairs {}

impl Repairs {
    /// Starts counting for the data directory `disk`. The alarm goes to `health`.
    #[must_use]
    pub fn new(health: Health, disk: &Path) -> Self {
        Self {
            health,
            disk: disk.into(),
            done: Arc::default(),
        }
    }

    /// Counts a repair, and raises an alarm for an hour. `damage` says what was found.
    pub fn record(&self, what: Repaired, damage: &str) {
        let mut done = self.done.lock();
        done.counts[what as usize] += 1;
        done.last = Some(Instant::now());
        let disk = self.disk.display();
        self.health.trouble(
            HEALTH_PART,
            format!("damaged data was repaired ({damage}): check the disk under {disk}, and replace it if this repeats"),
        );
    }

    /// Corrects the alarm of the last repair, which was a salvage that has lost `loss`.
    pub(crate) fn report_loss(&self, loss: &str) {
        if self.done.lock().last.is_some() {
            let disk = self.disk.display();
            self.health.trouble(
                HEALTH_PART,
                format!(
                    "disaster recovery has lost {loss}, and salvaged the rest: check the disk under {disk}"
                ),
            );
        }
    }

    /// The number of repairs of this kind.
    #[must_use]
    pub fn count(&self, what: Repaired) -> u64 {
        self.done.lock().counts[what as usize]
    }

    /// Ends the alarm if it is old enough.
    pub(crate) fn expire(&self) {
        let mut done = self.done.lock();
        if done.last.take_if(|at| at.elapsed() >= ALARM_FOR).is_some() {
            self.health.well(HEALTH_PART);
        }
    }
}
