//! Bugs of the state that can be planted, to see that the simulation finds them. Compiled with
//! `--cfg simulation` only.

use replication::LogTime;
use replication::simulation::{Bug, is_planted};

use crate::{Change, Command, Key, KvState, OfflineWrite};

/// Bugs of the state that can be planted.
pub const BUGS: &[Bug] = &[
    ("no-deduplication", "A repeated request is carried out again."),
    (
        "outbox-replayed-twice",
        "Writes that a member remembered without a quorum are merged again when they arrive again.",
    ),
    (
        "lease-leaves-key",
        "A lease that ends leaves one of its keys behind.",
    ),
    (
        "marks-not-in-snapshot",
        "Snapshots lack the marks of how much of each server's log was handed out.",
    ),
    ("leases-not-in-snapshot", "Snapshots lack the leases."),
    ("journals-not-in-snapshot", "Snapshots lack the journals."),
    (
        "revision-for-each-key",
        "Each key that a transaction changes gets a revision of its own.",
    ),
    (
        "compaction-drops-value",
        "A compaction drops a value from before its revision that is still the newest one.",
    ),
];

/// Called before a command is applied; returns the command to apply instead.
pub(crate) fn before(state: &mut KvState, at: LogTime, command: Command) -> Command {
    let Command::Batch(mut requests) = command;
    for request in &mut requests {
        // A request without a session acts each time it is ordered.
        if request.session != 0 && is_planted("no-deduplication") {
            request.session = 0;
        }
        match &mut request.change {
            Change::Merge { member, remembered } if is_planted("outbox-replayed-twice") => {
                state.merges.merged.remove(member);
                remembered.iter_mut().for_each(forget_request);
            }
            Change::MergeFor { member, remembered } if is_planted("outbox-replayed-twice") => {
                state.merges.merged.remove(member);
                remembered.iter_mut().for_each(|(_, one)| forget_request(one));
            }
            Change::Compact { revision } => {
                let stale = state.keyspace.iter().find(|(_, item)| item.revision < *revision);
                if let Some(key) = stale.map(|(key, _)| key.clone())
                    && is_planted("compaction-drops-value")
                {
                    state.keyspace.remove(&key);
                }
            }
            _ => {}
        }
    }
    let ending: Vec<u64> = state.leases.ids().collect();
    for lease in ending {
        if let Some(key) = first_expired_key(state, lease, at)
            && is_planted("lease-leaves-key")
        {
            state.leases.unbind(&key);
        }
    }
    Command::Batch(requests)
}

/// Called before a change gets its revision.
pub(crate) fn before_revision(state: &mut KvState) {
    let is_shared = state.shared_revision == Some(state.revision);
    if is_shared && is_planted("revision-for-each-key") {
        state.shared_revision = None;
    }
}

/// Makes a remembered write one whose original request was never ordered.
fn forget_request(remembered: &mut OfflineWrite) {
    remembered.session = 0;
}

/// The first key of a lease that is over at this time.
fn first_expired_key(state: &KvState, lease: u64, at: LogTime) -> Option<Key> {
    let (_, ends_ms, mut keys) = state.leases.get(lease)?;
    (ends_ms <= at.unix_ms).then(|| keys.next().cloned()).flatten()
}

/// Called with the state that was read from a snapshot; returns it as if the snapshot had lacked a part.
pub(crate) fn restored(mut state: KvState) -> KvState {
    if is_planted("marks-not-in-snapshot") {
        state.logs = Default::default();
    }
    if is_planted("leases-not-in-snapshot") {
        state.leases = Default::default();
    }
    if is_planted("journals-not-in-snapshot") {
        state.journals = Default::default();
    }
    state
}
