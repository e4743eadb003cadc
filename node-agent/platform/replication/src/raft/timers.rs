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
/// Maximum number of commits that may queue while a backup or a slow entry locks the state. Beyond that, the member
/// stops responding to heartbeats. A busy leader commits a few thousand times a second.
const UNAPPLIED_COMMITS_MAX: u64 = 65_536;

/// The longest promise: that of `edge`, doubled four times. It bounds how long a dead leader delays a failover.
pub(crate) const PROMISE_MAX: Duration = Duration::from_millis(9600);
/// The leader's lease is this fraction of the time for which voters promise to elect no other leader. The rest allows
/// for clock drift.
pub(crate) const LEASE_MARGIN: f64 = 0.9;
/// How long the target of a leadership transfer waits for the leader's last entries to reach its disk, in milliseconds.
const TRANSFER_FLUSH_WAIT_MS: u64 = 10_000;
/// The length of openraft's own lease, in milliseconds: longer than any contact timeout. See `raft/votes.rs`.
const OPENRAFT_LEASE_MS: u64 = 60_000;

/// The timers of a [`Timing`] profile, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timers {
    /// The interval between heartbeats.
    heartbeat: u64,
    /// How long after each response a voter promises not to elect another leader, at least.
    promise: u64,
    /// After the promise has expired, a member waits a random time between these two values before it campaigns.
    pub(crate) election_min: u64,
    pub(crate) election_max: u64,
}

/// The environment variable that overrides the timeouts for the benchmark `elections`: `lan`, `edge`, or a range of
/// election timeouts in milliseconds, such as `150-300`. It is read only by simulations, and by binaries that were
/// built while it was set.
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
    /// Builds the timers for an election timeout between `min` and `max`. Two heartbeats fit in the shortest timeout,
    /// as in the Raft paper. A voter's promise to elect no other leader is shorter than `min`, because members receive
    /// the last heartbeat at different times.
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

    /// The shortest time, over all timing profiles, for which a voter promises to elect no other leader.
    pub(crate) fn shortest_promise() -> Duration {
        timers(Timing::Lan).promise()
    }

    /// The longest time, over all timing profiles, for which a voter promises to elect no other leader.
    pub(crate) fn longest_promise() -> Duration {
        timers(Timing::Edge).promise()
    }

    /// The heartbeat interval that renews the lease in time. `promise` is the shortest time for which any voter
    /// promises to elect no other leader.
    pub(crate) fn heartbeat_within(&self, promise: Duration) -> Duration {
        if promise < self.promise() {
            timers(Timing::Lan).heartbeat()
        } else {
            self.heartbeat()
        }
    }

    /// A random pause before an election.
    pub(crate) fn pause(&self) -> Duration {
        // Use openraft's random numbers, which a simulation seeds. The range is scaled to microseconds.
        let range = Config {
            election_timeout_min: self.election_min * 1000,
            election_timeout_max: self.election_max * 1000 + 1,
            ..Config::default()
        };
        Duration::from_micros(range.new_rand_election_timeout::<AsyncRuntime>())
    }

    /// The upper limit of the adaptive election timeout. It must stay below five times `promise`, because the status
    /// then reports that the group has no leader.
    pub(crate) fn patience_max(&self) -> Duration {
        4 * self.promise()
    }

    /// The shortest pause before an election.
    pub(crate) fn pause_min(&self) -> Duration {
        Duration::from_millis(self.election_min)
    }
}

pub(crate) fn config(timing: Timing, group: &Uuid) -> Result<Config, StartError> {
    let config = Config {
        cluster_name: group.to_string(),
        // `raft/elections.rs` sends the heartbeats and starts the elections, and `raft/network.rs` sets the deadlines.
        heartbeat_interval: timers(timing).promise / 2,
        election_timeout_min: TRANSFER_FLUSH_WAIT_MS,
        election_timeout_max: OPENRAFT_LEASE_MS,
        enable_heartbeat: false,
        enable_elect: false,
        // With both disabled, a tick would only wake an idle member 50 times a second.
        enable_tick: false,
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(false),
        // A restarted leader must be elected again, which is safe whatever its commit index is.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        // `compaction.rs` decides when a snapshot is taken and how much of the log is kept.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: APPEND_ENTRIES_MAX,
        state_machine_channel_size: Some(UNAPPLIED_COMMITS_MAX),
        // The first retries are quick, so that a restarted member is reached again soon.
        backoff: Some("20ms 40ms 80ms ...500ms".to_owned()),
        ..Config::default()
    };
    config
        .validate()
        .map_err(|error| StartError(format!("Raft's configuration: {error}")))
}
