//! The disaster recovery steps that change a data directory. They run at startup, before anything else reads it.
//!
//! `recovery.json` is removed last, so a start after a crash either repeats the step or completes it.

use std::collections::BTreeMap;
use std::io;

use base::blocking;
use tracing::warn;
use uuid::Uuid;
use wal::Wal;

use crate::contract::errors::{StartError, start_error};
use crate::contract::group::Identity;
use crate::contract::lineage::recovered_id;
use crate::contract::state::State;
use crate::member::disk_checks::check_service;
use crate::member::options::NodeOptions;
use crate::member::remains::Cause;
use crate::platform::Platform;
use crate::raft::state_machine::{Applied, Machine};
use crate::storage::blob::spill::Spill;
use crate::storage::codec;
use crate::storage::data_dir::{DataDir, RecoveryStep, StoredIdentity};
use crate::storage::log_store::READ_BYTES_MAX;
use crate::storage::replacement::{self, Keep, Replacement};
use crate::storage::snapshot::{SnapshotFile, StateView};
use crate::storage::types::MemberNode;

/// The prefix of the alarm after a failed recovery. The member then continues in its old group.
pub const RECOVERY_FAILED: &str = "disaster recovery failed";

/// How much disaster recovery adds to the surviving member's Raft term. The lost members may have reached higher terms,
/// and the Kubernetes integration refuses a leader whose term is below one that was published.
pub(crate) const TERM_MARGIN: u64 = 1000;

/// Runs the step that the previous run stored in `recovery.json`, if any. Returns an alarm for the member's status.
pub(crate) async fn take_pending_step<S: State>(options: &NodeOptions) -> Result<Option<String>, StartError> {
    // Ignore the error here: the normal startup opens the directory next, and reports it.
    let Ok(data) = DataDir::open(&options.data_dir) else {
        return Ok(None);
    };
    replacement::finish(&data).map_err(start_error("cannot put the member's new files in place"))?;
    let Some(pending) = data.pending().map_err(start_error("cannot read recovery.json"))? else {
        return Ok(None);
    };
    check_service(&data, S::SERVICE)?;
    let own = MemberNode {
        name: options.name.clone(),
        peer_address: options.peer_advertise.clone(),
        admin_address: options.admin_advertise.clone(),
    };
    let now_ms = Platform::current().unix_ms();
    let step = blocking(move || {
        let alarm = match pending {
            RecoveryStep::Recover { member } => recover::<S>(&data, member, own, now_ms)?,
            RecoveryStep::SetAside { member } => Cause::Replaced.mark(&data, member).map(|()| None)?,
        };
        data.forget_pending()?;
        Ok(alarm)
    });
    let taken: io::Result<_> = step.await.flatten();
    taken.map_err(start_error("cannot finish disaster recovery"))
}

fn holds(data: &DataDir, member: Identity) -> io::Result<bool> {
    Ok(data.identity()?.is_some_and(|stored| stored.identity == member))
}

fn recover<S: State>(
    data: &DataDir,
    old: Identity,
    own: MemberNode,
    now_ms: u64,
) -> io::Result<Option<String>> {
    if !holds(data, old)? {
        return Ok(None);
    }
    // Catch errors and panics. This may be the only copy of the data, so the member must still start if the disk is full
    // or an entry cannot be applied.
    let staging = std::panic::AssertUnwindSafe(|| stage::<S>(data, old, own, now_ms));
    let staged = std::panic::catch_unwind(staging)
        .unwrap_or_else(|_| Err(io::Error::other("a log entry cannot be applied")));
    let Err(error) =
        staged.and_then(|(replacement, new)| replacement.commit(Keep::UntilCaughtUpWith(new.group_id)))
    else {
        return Ok(None);
    };
    replacement::finish(data)?;
    Ok(holds(data, old)?.then(|| failure(&error)))
}

/// The alarm after a failed recovery.
pub(crate) fn failure(error: &impl std::fmt::Display) -> String {
    format!("{RECOVERY_FAILED}, and the data is unchanged: {error}")
}

fn stage<S: State>(
    data: &DataDir,
    old: Identity,
    own: MemberNode,
    now_ms: u64,
) -> io::Result<(Replacement, Identity)> {
    let applied = Applied::<S>::new();
    if let Some(snapshot) = SnapshotFile::new(data.path()).open()? {
        applied.clone().prepare(&snapshot).map_err(io::Error::other)?();
    }
    let (log, _) = Wal::open(&data.log(), wal::Options::default()).map_err(io::Error::other)?;
    apply_whole_log(&log, &*applied, &mut Spill::beside(&data.log()))?;
    let term = log.vote().map_or(0, |vote| vote.term);
    drop(log);
    let replacement = Replacement::begin(data)?;
    let identity = write_successor(&replacement.new, &*applied, (old.group_id, term), own, now_ms)?;
    Ok((replacement, identity))
}

/// Writes the files of the only member of a new group, which has the state `applied`. It succeeds the group `old`, which
/// had reached `term`.
pub(crate) fn write_successor(
    new: &DataDir,
    applied: &dyn Machine,
    (old, term): (Uuid, u64),
    own: MemberNode,
    now_ms: u64,
) -> io::Result<Identity> {
    let (last, term) = (applied.position().0.map_or(0, |id| id.index), term + TERM_MARGIN);
    // The new group's log indexes start at the current time in microseconds, as after a restore. The lost members may
    // have used indexes beyond this member's last one, and those must not be reused.
    let StateView { clock_ms, facts, .. } = applied.view();
    let start_ms = now_ms
        .max(clock_ms.saturating_add_signed(facts.wall_offset_ms))
        .max(last / 1000 + 1);
    let index = start_ms * 1000;
    applied.count_from(index);
    let identity = Identity {
        group_id: recovered_id(old, start_ms),
        node_id: index + 1,
    };
    let (old_view, voters) = (applied.view(), BTreeMap::from([(identity.node_id, own)]));
    let mut view = StateView::of_new_group(index, clock_ms, (old_view.config, old_view.state), voters)?;
    (view.facts, view.log_hash) = (facts, old_view.log_hash);

    SnapshotFile::new(new.path()).replace(&view)?;
    let (log, _) = Wal::open(&new.log(), wal::Options::default()).map_err(io::Error::other)?;
    let vote = wal::Vote {
        term,
        node: identity.node_id,
        committed: false,
    };
    // The callback can ignore the result: if writing the vote fails, the flush below fails too.
    log.save_vote(vote, Box::new(drop))?;
    log.flush()?;
    drop(log);
    new.set_identity(&StoredIdentity {
        identity,
        is_bootstrapping: false,
    })?;
    warn!(
        from_group = %old, last, group = %identity.group_id,
        "disaster recovery: this member becomes a new group, with itself as the only member"
    );
    Ok(identity)
}

/// Applies every entry after the snapshot. This includes entries that are not known here to
/// be committed: the leader may have committed and acknowledged them without notifying this follower.
fn apply_whole_log(log: &Wal, machine: &dyn Machine, spill: &mut Spill) -> io::Result<()> {
    let mut next = machine.position().0.map_or(0, |id| id.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        let entries = log.entries(next..end, READ_BYTES_MAX)?;
        if entries.first().map(|entry| entry.position.index) != Some(next) {
            return Err(io::Error::other(format!("the log lacks entry {next}")));
        }
        spill.take(|| apply(&entries, machine))?;
        next += entries.len() as u64;
    }
    Ok(())
}

/// Applies entries without Raft.
pub(crate) fn apply(entries: &[wal::Entry], machine: &dyn Machine) -> io::Result<()> {
    for entry in entries {
        if entry.position.index > machine.position().0.map_or(0, |id| id.index + 1) {
            machine.skip_lost_entries();
        }
        let payload = codec::decode(&entry.payload)
            .map_err(|error| io::Error::other(format!("log entry {}: {error}", entry.position.index)))?;
        machine.apply(codec::log_id(entry.position), &payload)?;
    }
    drop(machine.take_garbage());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::replaces;
    use crate::storage::types::EntryPayload;
    use crate::tests::Ledger;

    const NOW_MS: u64 = 1_800_000_000_000;
    const OLD: Identity = Identity {
        group_id: Uuid::from_u128(7),
        node_id: 2,
    };

    /// The directory of a follower in term 5 that holds two entries and knows only the first to be committed.
    fn survivor(path: &Path) -> DataDir {
        let data = DataDir::open(path).unwrap();
        let (log, _) = Wal::open(&data.log(), wal::Options::default()).unwrap();
        let position = |index| wal::Position {
            term: 5,
            node: 1,
            index,
        };
        let entries = (0..).zip(["committed", "held"]).map(|(index, line)| {
            let command = postcard::to_allocvec(line).unwrap();
            wal::Entry {
                position: position(index),
                payload: codec::encode(&EntryPayload::Normal(codec::proposal(1, &command))),
            }
        });
        let vote = wal::Vote {
            term: 5,
            node: 1,
            committed: true,
        };
        log.save_vote(vote, Box::new(drop)).unwrap();
        log.append(entries.collect(), Box::new(drop)).unwrap();
        log.save_committed(Some(position(0)));
        log.flush().unwrap();
        let stored = StoredIdentity {
            identity: OLD,
            is_bootstrapping: false,
        };
        data.set_identity(&stored).unwrap();
        data
    }

    fn assert_recovered(data: &DataDir) {
        let new = data.identity().unwrap().unwrap().identity;
        assert!(replaces(new.group_id, OLD), "{new:?}");
        let snapshot = SnapshotFile::new(data.path()).open().unwrap().unwrap();
        assert_eq!(snapshot.meta.last_log_id.unwrap().index, NOW_MS * 1000);
        let voters: Vec<_> = snapshot.meta.last_membership.membership().voter_ids().collect();
        assert_eq!(voters, [new.node_id]);
        let ledger = Ledger::read(&mut *snapshot.state.open()).unwrap();
        assert_eq!(ledger.lines, ["committed", "held"]);
        let (log, _) = Wal::open(&data.log(), wal::Options::default()).unwrap();
        assert_eq!((log.last(), log.vote().unwrap().term), (None, 5 + TERM_MARGIN));
    }

    #[test]
    fn recovery_keeps_uncommitted_entries_and_runs_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let data = survivor(directory.path());
        // The second start is one after a crash just before `recovery.json` was removed.
        for now_ms in [NOW_MS, NOW_MS + 1] {
            assert_eq!(
                recover::<Ledger>(&data, OLD, MemberNode::default(), now_ms).unwrap(),
                None
            );
            assert_recovered(&data);
        }
    }

    #[test]
    fn recovery_that_an_older_version_has_staged_is_completed() {
        let directory = tempfile::tempdir().unwrap();
        let data = survivor(directory.path());
        let (staged, _) = stage::<Ledger>(&data, OLD, MemberNode::default(), NOW_MS).unwrap();
        fs::rename(staged.new.path(), data.path().join("recovery.staged")).unwrap();
        replacement::finish(&data).unwrap();
        assert_recovered(&data);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    fn failed_recovery_leaves_the_member_as_it_was() {
        let directory = tempfile::tempdir().unwrap();
        let data = survivor(directory.path());
        fs::write(data.path().join("snapshot"), "damaged").unwrap();
        let alarm = recover::<Ledger>(&data, OLD, MemberNode::default(), NOW_MS).unwrap();
        assert!(alarm.unwrap().starts_with(RECOVERY_FAILED));
        assert!(holds(&data, OLD).unwrap());
        fs::remove_file(data.path().join("snapshot")).unwrap();
        recover::<Ledger>(&data, OLD, MemberNode::default(), NOW_MS).unwrap();
        assert_recovered(&data);
    }

    #[test]
    fn data_that_is_set_aside_is_a_whole_data_directory() {
        let directory = tempfile::tempdir().unwrap();
        let data = survivor(directory.path());
        Replacement::begin(&data)
            .unwrap()
            .commit(Keep::SetAside(OLD.group_id))
            .unwrap();
        assert!(data.identity().unwrap().is_none() && !data.log().exists());
        let kept = data
            .path()
            .join(crate::SET_ASIDE_DIR)
            .join(OLD.group_id.to_string());
        let kept = DataDir::open(&kept).unwrap();
        recover::<Ledger>(&kept, OLD, MemberNode::default(), NOW_MS).unwrap();
        assert_recovered(&kept);
    }
}
