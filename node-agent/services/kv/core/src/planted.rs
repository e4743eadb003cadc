//! Deliberate bugs that the simulation can enable, to prove that its checkers find them. Compiled only with
//! `--cfg simulation`.

use replication::LogTime;
use replication::simulation::{Bug, is_planted};

use crate::{Change, Command, Key, KvState, OfflineWrite};

/// The name and description of each bug that can be planted in the store.
pub const BUGS: &[Bug] = &[
    ("no-deduplication", "A retried request is applied again."),
    (
        "outbox-replayed-twice",
        "Offline writes are merged again when they are resent.",
    ),
    (
        "lease-leaves-key",
        "An expired lease leaves one of its keys behind.",
    ),
    (
        "marks-not-in-snapshot",
        "Snapshots lack the extraction progress of server logs.",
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
        // A request without a session is not deduplicated.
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

/// Detaches an offline write from its original request, so that the session cannot deduplicate it.
fn forget_request(remembered: &mut OfflineWrite) {
    remembered.session = 0;
}

/// The first key of a lease, if the lease has expired at `at`.
fn first_expired_key(state: &KvState, lease: u64, at: LogTime) -> Option<Key> {
    let (_, ends_ms, mut keys) = state.leases.get(lease)?;
    (ends_ms <= at.unix_ms).then(|| keys.next().cloned()).flatten()
}

/// Called with a state that was read from a snapshot. Clears the section that a planted bug omits.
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
