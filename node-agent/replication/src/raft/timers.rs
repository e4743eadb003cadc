//! Timers and limits that openraft is configured with.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use uuid::Uuid;

use crate::contract::errors::StartError;
use crate::contract::options::Timing;
use crate::platform::AsyncRuntime;

/// The most entries in one message to a peer. Even with the largest commands the message stays
/// below its limit.
const APPEND_ENTRIES_MAX: u64 = 64;
/// Commits that may wait while a member's state is held, by a backup or a long entry. With more, the member
/// stops answering heartbeats. A busy leader makes some thousands a second.
const UNAPPLIED_COMMITS_MAX: u64 = 65_536;

/// The timers of a [`Timing`] profile, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timers {
    /// From one heartbeat to the next.
    heartbeat: u64,
    /// For how long voters promise their leader not to elect another, counted from each of their answers.
    promise: u64,
    /// How long a member waits beyond that before it stands for election: a random time between these two.
    pub(crate) election_min: u64,
    pub(crate) election_max: u64,
}

/// The environment variable with the time-outs that the benchmark `elections` measures: `lan`, `edge`, or the shortest
/// and the longest silence in milliseconds after which members stand for election, such as `150-300`. Only simulations
/// look at it, and programs that were built while it was set.
const MEASURED: &str = "QUORATE_TIME_OUTS";

#[expect(
    clippy::disallowed_methods,
    reason = "a benchmark's setting, not an option for users"
)]
fn measured() -> Option<Timers> {
    if !cfg!(simulation) && option_env!("QUORATE_TIME_OUTS").is_none() {
        return None;
    }
    let asked = std::env::var(MEASURED).ok()?;
    let range = asked.split_once('-');
    let range = range.and_then(|(min, max)| Some((min.parse().ok()?, max.parse().ok()?)));
    Some(match (asked.as_str(), range) {
        ("lan", _) => profile(Timing::Lan),
        ("edge", _) => profile(Timing::Edge),
        (_, Some((min, max))) => Timers::after_silence(min, max),
        _ => panic!("{MEASURED} is `{asked}`: a range such as 150-300, `lan` or `edge` is expected"),
    })
}

pub(crate) fn timers(timing: Timing) -> Timers {
    measured().unwrap_or_else(|| profile(timing))
}

fn profile(timing: Timing) -> Timers {
    match timing {
        Timing::Lan => Timers {
            heartbeat: 30,
            promise: 200,
            election_min: 100,
            election_max: 200,
        },
        Timing::Edge => Timers {
            heartbeat: 100,
            promise: 600,
            election_min: 300,
            election_max: 600,
        },
    }
}

impl Timers {
    /// Timers of members that stand after a silence between `min` and `max`, with two heartbeats in the shortest one, as
    /// in the Raft paper. Promises are shorter, since members hear the last heartbeat at different times.
    fn after_silence(min: u64, max: u64) -> Self {
        let promise = min * 4 / 5;
        Self {
            heartbeat: min / 2,
            promise,
            election_min: min - promise,
            election_max: max - promise,
        }
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat)
    }

    pub(crate) fn promise(&self) -> Duration {
        Duration::from_millis(self.promise)
    }

    /// The shortest promise of any profile.
    pub(crate) fn shortest_promise() -> Duration {
        timers(Timing::Lan).promise()
    }

    /// The longest promise of any profile.
    pub(crate) fn longest_promise() -> Duration {
        timers(Timing::Edge).promise()
    }

    /// The time from one heartbeat to the next, if the leader can rely on a voter for only `promise`.
    pub(crate) fn heartbeat_within(&self, promise: Duration) -> Duration {
        if promise < self.promise() {
            timers(Timing::Lan).heartbeat()
        } else {
            self.heartbeat()
        }
    }

    /// A random pause before an election.
    pub(crate) fn pause(&self) -> Duration {
        // openraft's chance comes from the seed in a simulation. It is asked for microseconds here.
        let range = Config {
            election_timeout_min: self.election_min * 1000,
            election_timeout_max: self.election_max * 1000 + 1,
            ..Config::default()
        };
        Duration::from_micros(range.new_rand_election_timeout::<AsyncRuntime>())
    }

    /// The longest silence that irregular heartbeats can make a member bear. Within five promises a group that
    /// can elect must have done so: until then the status names the old leader.
    pub(crate) fn patience_max(&self) -> Duration {
        4 * self.promise()
    }

    /// The shortest pause before an election.
    pub(crate) fn pause_min(&self) -> Duration {
        Duration::from_millis(self.election_min)
    }
}

pub(crate) fn config(timing: Timing, group: &Uuid) -> Result<Config, StartError> {
    let promise = timers(timing).promise;
    let answer_within = promise / 2 - 1;
    #[cfg(simulation)]
    let answer_within = if wal::planted::is_planted("late-answers-lost") {
        timers(timing).heartbeat
    } else {
        answer_within
    };
    let config = Config {
        cluster_name: group.to_string(),
        // `raft/elections.rs` sends the heartbeats and starts the elections. What remains of these three is how long an
        // answer to a heartbeat may take, how long one to a candidate may take, and the promise.
        heartbeat_interval: answer_within,
        election_timeout_min: promise / 2,
        election_timeout_max: promise,
        enable_heartbeat: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        // A restarted leader is elected again like any other: safe whatever its commit index says.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        // `compaction.rs` decides when a snapshot is taken and how much of the log is kept.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: APPEND_ENTRIES_MAX,
        state_machine_channel_size: Some(UNAPPLIED_COMMITS_MAX),
        // The first pauses are short, so that a restarted member is found again soon.
        backoff: "20ms 40ms 80ms ...500ms".to_owned(),
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| StartError(format!("Raft's configuration: {error}")))
}
