//! The disaster recovery steps that change a data directory. They run at startup, before anything else reads it.
//!
//! Each step builds its result in a separate directory, and commits it by renaming that directory. `recovery.json` is
//! removed last. A start after a crash therefore either repeats the step or completes it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use base::atomic::{self, Fsync};
use base::blocking;
use tracing::warn;
use wal::Wal;

use crate::contract::errors::{StartError, start_error};
use crate::contract::group::Identity;
use crate::contract::lineage::recovered_id;
use crate::contract::state::State;
use crate::member::disk_checks::check_service;
use crate::member::options::NodeOptions;
use crate::platform::Platform;
use crate::raft::state_machine::{Applied, Machine};
use crate::storage::codec;
use crate::storage::data_dir::{DataDir, RecoveryStep, StoredIdentity};
use crate::storage::snapshot::{SnapshotFile, StateView};
use crate::storage::types::MemberNode;

/// The subdirectory in which a member keeps its old data after disaster recovery has replaced its group. It holds a
/// complete data directory for each replaced group, named by that group's UUID.
pub const SET_ASIDE_DIR: &str = "set-aside";

/// The prefix of the alarm after a failed recovery. The member then continues in its old group.
pub const RECOVERY_FAILED: &str = "disaster recovery failed";

/// The directory in which a step builds its result.
const PARTIAL_DIR: &str = "recovery.partial";
/// The directory with the new group's files, once they are complete.
const STAGED_DIR: &str = "recovery.staged";
/// The files that a recovery replaces. The service's own files stay as they are.
const MEMBER_FILES: [&str; 3] = ["snapshot", "log", "identity.json"];

/// How much disaster recovery adds to the surviving member's Raft term. The lost members may have reached higher terms,
/// and the Kubernetes integration refuses a leader whose term is below one that was published.
const TERM_MARGIN: u64 = 1000;
/// Bytes of log entries that are in memory at a time while the log is applied.
const READ_BYTES_MAX: usize = 2 << 20;

/// Runs the step that the previous run stored in `recovery.json`, if any. Returns an alarm for the member's status.
pub(crate) async fn take_pending_step<S: State>(options: &NodeOptions) -> Result<Option<String>, StartError> {
    // Ignore the error here: the normal startup opens the directory next, and reports it.
    let Ok(data) = DataDir::open(&options.data_dir) else {
        return Ok(None);
    };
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
            RecoveryStep::SetAside { member } => set_aside(&data, member)?,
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
    let (partial, staged) = (data.path().join(PARTIAL_DIR), data.path().join(STAGED_DIR));
    if !staged.exists() {
        if !holds(data, old)? {
            return Ok(None);
        }
        remove(&partial)?;
        // Catch errors and panics. This may be the only copy of the data, so the member must still start if the disk is
        // full or an entry cannot be applied.
        let staging = std::panic::AssertUnwindSafe(|| stage::<S>(data, &partial, old, own, now_ms));
        let built = std::panic::catch_unwind(staging)
            .unwrap_or_else(|_| Err(io::Error::other("a log entry cannot be applied")));
        if let Err(error) = built.and_then(|()| fs::rename(&partial, &staged)) {
            remove(&partial)?;
            return Ok(Some(format!(
                "{RECOVERY_FAILED}, and the data is unchanged: {error}"
            )));
        }
        sync(data.path())?;
    }
    // `boot.json` describes the old log. With relaxed durability it would make the member distrust the new one.
    remove(&data.path().join("boot.json"))?;
    for name in MEMBER_FILES {
        if staged.join(name).exists() {
            remove(&data.path().join(name))?;
            atomic::rename(&staged.join(name), &data.path().join(name), Fsync::Yes)?;
        }
    }
    remove(&staged)?;
    Ok(None)
}

/// Writes the files of the new group's only member into the directory `to`.
fn stage<S: State>(data: &DataDir, to: &Path, old: Identity, own: MemberNode, now_ms: u64) -> io::Result<()> {
    let applied = Applied::<S>::new();
    if let Some(snapshot) = SnapshotFile::new(data.path()).open()? {
        applied.clone().prepare(&snapshot).map_err(io::Error::other)?();
    }
    let (log, _) = Wal::open(&data.log(), wal::Options::default()).map_err(io::Error::other)?;
    let last = apply_whole_log(&log, &*applied)?;
    let term = log.vote().map_or(0, |vote| vote.term) + TERM_MARGIN;
    drop(log);

    // The new group's log indexes start at the current time in microseconds, as after a restore. The lost members may
    // have used indexes beyond this member's last one, and those must not be reused.
    let start_ms = now_ms.max(applied.view().clock_ms).max(last / 1000 + 1);
    let index = start_ms * 1000;
    applied.count_from(index);
    let identity = Identity {
        group_id: recovered_id(old.group_id, start_ms),
        node_id: index + 1,
    };
    let (old_view, voters) = (applied.view(), BTreeMap::from([(identity.node_id, own)]));
    let view = StateView::of_new_group(
        index,
        old_view.clock_ms,
        (old_view.config, old_view.state),
        voters,
    )?;

    let new = DataDir::open(to)?;
    SnapshotFile::new(to).replace(&view)?;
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
        from_group = %old.group_id, last, group = %identity.group_id,
        "disaster recovery: this member becomes a new group, with itself as the only member"
    );
    Ok(())
}

/// Applies every entry after the snapshot, and returns the last index. This includes entries that are not known here to
/// be committed: the leader may have committed and acknowledged them without notifying this follower.
fn apply_whole_log(log: &Wal, machine: &dyn Machine) -> io::Result<u64> {
    let mut next = machine.position().0.map_or(0, |id| id.index + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        let entries = log.entries(next..end, READ_BYTES_MAX)?;
        if entries.first().map(|entry| entry.position.index) != Some(next) {
            return Err(io::Error::other(format!("the log lacks entry {next}")));
        }
        for entry in entries {
            let payload = codec::decode(&entry.payload)
                .map_err(|error| io::Error::other(format!("log entry {next}: {error}")))?;
            machine.apply(codec::log_id(entry.position), &payload)?;
            next += 1;
        }
    }
    Ok(next.saturating_sub(1))
}

/// Saves a copy of the data directory, then discards the identity. The service's own files also stay in place, so the
/// new group gets the file content and the queued offline writes that only this member has.
pub(crate) fn set_aside(data: &DataDir, old: Identity) -> io::Result<Option<String>> {
    let all = data.path().join(SET_ASIDE_DIR);
    let kept = all.join(old.group_id.to_string());
    if !holds(data, old)? {
        return Ok(None);
    }
    if !kept.exists() {
        let partial = data.path().join(PARTIAL_DIR);
        remove(&partial)?;
        let skipped = [SET_ASIDE_DIR, PARTIAL_DIR, "recovery.json", "lost+found"];
        copy_tree(data.path(), &partial, &skipped)?;
        fs::create_dir_all(&all)?;
        atomic::rename(&partial, &kept, Fsync::Yes)?;
        sync(data.path())?;
    }
    data.give_up()?;
    Ok(Some(format!(
        "disaster recovery has replaced this member's group, and it waits to join the new one; its former data is in {}",
        kept.display()
    )))
}

/// Copies a data directory without doubling its disk usage. The snapshot and the files in subdirectories are never
/// modified in place, so they become hard links. The other top-level files are small, and are copied. `skipped` lists
/// names to leave out, and is non-empty only at the top level.
fn copy_tree(from: &Path, to: &Path, skipped: &[&str]) -> io::Result<()> {
    fs::create_dir(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        let (source, target) = (entry.path(), to.join(&name));
        if skipped.iter().any(|skipped| name == *skipped) {
            continue;
        }
        let may_link = skipped.is_empty() || name == "snapshot";
        if kind.is_dir() {
            copy_tree(&source, &target, &[])?;
        } else if kind.is_file() && !(may_link && fs::hard_link(&source, &target).is_ok()) {
            fs::copy(&source, &target)?;
            sync(&target)?;
        }
    }
    sync(to)
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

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
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), MEMBER_FILES.len());
    }

    #[test]
    fn recovery_keeps_uncommitted_entries_wherever_a_crash_interrupts_it() {
        // The crash happens after this many operations: the commit of the staged files, then each file's removal and
        // move.
        for operations in 0..=1 + 2 * MEMBER_FILES.len() {
            let directory = tempfile::tempdir().unwrap();
            let data = survivor(directory.path());
            let (partial, staged) = (data.path().join(PARTIAL_DIR), data.path().join(STAGED_DIR));
            stage::<Ledger>(&data, &partial, OLD, MemberNode::default(), NOW_MS).unwrap();
            if operations > 0 {
                fs::rename(&partial, &staged).unwrap();
            }
            for operation in 0..operations.saturating_sub(1) {
                let name = MEMBER_FILES[operation / 2];
                match operation % 2 {
                    0 => remove(&data.path().join(name)).unwrap(),
                    _ => fs::rename(staged.join(name), data.path().join(name)).unwrap(),
                }
            }
            // The second start is one after a crash just before `recovery.json` was removed.
            for now_ms in [NOW_MS, NOW_MS + 1] {
                let alarm = recover::<Ledger>(&data, OLD, MemberNode::default(), now_ms).unwrap();
                assert_eq!(alarm, None, "{operations}");
                assert_recovered(&data);
            }
        }
    }

    #[test]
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
        let alarm = set_aside(&data, OLD).unwrap().unwrap();
        assert_eq!(set_aside(&data, OLD).unwrap(), None);
        assert!(data.identity().unwrap().is_none() && !data.log().exists());
        let kept = data.path().join(SET_ASIDE_DIR).join(OLD.group_id.to_string());
        assert!(alarm.ends_with(kept.to_str().unwrap()), "{alarm}");
        let kept = DataDir::open(&kept).unwrap();
        recover::<Ledger>(&kept, OLD, MemberNode::default(), NOW_MS).unwrap();
        assert_recovered(&kept);
    }
}
