//! A member's data directory and the small JSON files in it. The member's identity is stored beside its log, and is
//! discarded together with it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use base::atomic::{self, FileMode, Fsync};
use base::is_disk_full;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use wal::Durability;

use crate::contract::group::Identity;
use crate::storage::bootstrap_plan::BootstrapPlan;

/// The content of `identity.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredIdentity {
    #[serde(flatten)]
    pub(crate) identity: Identity,
    /// True while this member is bootstrapping the group and has not written the first log entry; a restart then
    /// completes the bootstrap. Afterwards it stays false, so that a member that lost its log can never bootstrap the
    /// group again.
    #[serde(default, rename = "founding")]
    pub(crate) is_bootstrapping: bool,
}

/// The content of `boot.json`: how the last run ended. It decides whether an unsynced log can be trusted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Boot {
    boot_id: String,
    durability: String,
    clean: bool,
}

/// The content of `recovery.json`: a disaster recovery step that needs Raft stopped, and so runs at the next start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "camelCase")]
pub(crate) enum RecoveryStep {
    /// The member with this identity becomes the only voter of a new group.
    Recover { member: Identity },
    /// Disaster recovery has replaced this member's group: move its data aside, so that it can join the new group.
    SetAside { member: Identity },
}

/// Prefix of the names of the files that mark a data directory as being in quarantine.
pub(crate) const QUARANTINE: &str = "quarantine.";

/// The data directory of one member.
///
/// ```text
/// identity.json   group UUID and node id        log/       the write-ahead log
/// boot.json       machine boot, clean or not    snapshot   the newest snapshot
/// service.json    name of the service
/// quarantine.*    the identity must not be used; see `member/quarantine.rs`
/// followed.json   the group that an edge cache follows
/// founding.json   the bootstrap plan; removed once the group exists
/// recovery.json   a disaster recovery step to run at the next start
/// ```
#[derive(Debug, Clone)]
pub(crate) struct DataDir {
    path: PathBuf,
}

impl DataDir {
    /// Creates the directory if it is missing.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        Ok(Self {
            path: path.to_owned(),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Directory of the write-ahead log.
    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    /// Whether a member has stored its identity in the directory at `path`.
    pub(crate) fn has_identity(path: &Path) -> bool {
        path.join("identity.json").exists()
    }

    /// Reads the stored identity; none on an empty disk.
    pub(crate) fn identity(&self) -> io::Result<Option<StoredIdentity>> {
        self.read("identity.json")
    }

    /// Stores the identity and syncs it.
    pub(crate) fn set_identity(&self, stored: &StoredIdentity) -> io::Result<()> {
        self.write("identity.json", stored)
    }

    /// Removes the identity. The next start deletes the log and the snapshot.
    pub(crate) fn forget_identity(&self) -> io::Result<()> {
        self.forget("identity.json")
    }

    /// The service whose state is stored here; `None` if no member has run here, or the last one recorded no name.
    pub(crate) fn service(&self) -> io::Result<Option<String>> {
        self.read("service.json")
    }

    pub(crate) fn set_service(&self, service: &str) -> io::Result<()> {
        self.write("service.json", &service)
    }

    /// The group that an edge cache follows; `None` until a member has reported it.
    pub(crate) fn followed_group(&self) -> io::Result<Option<Uuid>> {
        self.read("followed.json")
    }

    pub(crate) fn set_followed_group(&self, group: Uuid) -> io::Result<()> {
        self.write("followed.json", &group)
    }

    /// The bootstrap plan that this member has accepted; `None` if there is none, or the member has joined a group
    /// since.
    pub(crate) fn bootstrap_plan(&self) -> io::Result<Option<BootstrapPlan>> {
        self.read("founding.json")
    }

    /// Stores the bootstrap plan durably.
    pub(crate) fn set_bootstrap_plan(&self, plan: &BootstrapPlan) -> io::Result<()> {
        self.write("founding.json", plan)
    }

    /// Removes the bootstrap plan. This must happen before the identity from that plan is ever discarded: a member that
    /// has voted must not start from the plan a second time.
    pub(crate) fn forget_bootstrap_plan(&self) -> io::Result<()> {
        self.forget("founding.json")
    }

    /// Whether the directory has a file with this name.
    pub(crate) fn has_mark(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    /// Creates an empty file, and syncs the directory.
    pub(crate) fn set_mark(&self, name: &str) -> io::Result<()> {
        File::create(self.path.join(name))?;
        File::open(&self.path)?.sync_all()
    }

    /// The disaster recovery step to run at the next start, if any.
    pub(crate) fn pending(&self) -> io::Result<Option<RecoveryStep>> {
        self.read("recovery.json")
    }

    /// Stores the step and syncs it.
    pub(crate) fn set_pending(&self, pending: &RecoveryStep) -> io::Result<()> {
        self.write("recovery.json", pending)
    }

    pub(crate) fn forget_pending(&self) -> io::Result<()> {
        self.forget("recovery.json")
    }

    fn forget(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) => Ok(()),
            Ok(()) => File::open(&self.path)?.sync_all(),
        }
    }

    /// Deletes the identity, the log and the snapshot. Only the service's own files remain, and a bootstrap plan that
    /// was accepted since. The identity is deleted first: a crash in between must not leave an identity without its
    /// log.
    pub(crate) fn give_up(&self) -> io::Result<()> {
        for file in ["identity.json", "boot.json", "service.json", "snapshot"] {
            self.forget(file)?;
        }
        for entry in fs::read_dir(&self.path)? {
            if let Some(mark) = entry?
                .file_name()
                .to_str()
                .filter(|name| name.starts_with(QUARANTINE))
            {
                self.forget(mark)?;
            }
        }
        match fs::remove_dir_all(self.log()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Whether the log may have lost its tail: it was not fsynced, and the machine has rebooted since.
    pub(crate) fn log_may_be_short(&self) -> io::Result<bool> {
        let boot: Option<Boot> = self.read("boot.json")?;
        Ok(boot.is_some_and(|boot| {
            boot.durability == "relaxed" && !boot.clean && boot.boot_id != current_boot_id()
        }))
    }

    /// Records in `boot.json` that a run starts (`clean` is false), or has ended with everything fsynced (true).
    ///
    /// On a full disk, this fails only for the start of a run with relaxed durability.
    pub(crate) fn mark(&self, durability: Durability, clean: bool) -> io::Result<()> {
        let is_strict = durability == Durability::Strict;
        let boot = Boot {
            boot_id: current_boot_id(),
            durability: if is_strict { "strict" } else { "relaxed" }.to_owned(),
            clean,
        };
        let stored = self.read::<Boot>("boot.json").ok().flatten();
        if stored.is_some_and(|stored| stored == boot || (is_strict && stored.durability == "strict")) {
            return Ok(());
        }
        match self.write("boot.json", &boot) {
            // The disk is full, so delete `boot.json` instead. Without the file the log is trusted, which is correct
            // here. An outdated file would make the member discard its data after a reboot.
            Err(error) if is_disk_full(&error) && (is_strict || clean) => self.forget("boot.json"),
            written => written,
        }
    }

    fn read<T: for<'de> Deserialize<'de>>(&self, name: &str) -> io::Result<Option<T>> {
        let path = self.path.join(name);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} is damaged: {error}", path.display()),
            )
        })
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let (target, temporary) = (self.path.join(name), self.path.join(format!("{name}.tmp")));
        let bytes = serde_json::to_vec(value)?;
        atomic::write(&target, temporary, &bytes, FileMode::Default, Fsync::Yes)
    }
}

/// The kernel's id of this boot. It is empty on systems without one, where a reboot is then never noticed.
fn current_boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .map(|id| id.trim().to_owned())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> StoredIdentity {
        let identity = Identity {
            group_id: Uuid::from_u128(7),
            node_id: 3,
        };
        StoredIdentity {
            identity,
            is_bootstrapping: false,
        }
    }

    #[test]
    fn identity_has_a_stable_format() {
        assert_eq!(
            serde_json::to_string(&stored()).unwrap(),
            r#"{"groupId":"00000000-0000-0000-0000-000000000007","nodeId":3,"founding":false}"#
        );
    }

    #[test]
    fn giving_up_leaves_an_empty_disk() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        assert_eq!(data.identity().unwrap(), None);
        data.set_identity(&stored()).unwrap();
        fs::create_dir(data.log()).unwrap();
        assert_eq!(data.identity().unwrap(), Some(stored()));
        data.give_up().unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn only_a_relaxed_unclean_log_of_another_boot_may_be_short() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        data.mark(Durability::Relaxed, false).unwrap();
        assert!(
            !data.log_may_be_short().unwrap(),
            "the machine is still up: the page cache has it all"
        );
        let other = |durability: &str, clean| Boot {
            boot_id: "other".into(),
            durability: durability.into(),
            clean,
        };
        for (boot, short) in [
            (other("relaxed", false), true),
            (other("relaxed", true), false),
            (other("strict", false), false),
        ] {
            data.write("boot.json", &boot).unwrap();
            assert_eq!(data.log_may_be_short().unwrap(), short, "{boot:?}");
        }
    }

    #[test]
    fn a_clean_stop_on_a_full_disk_leaves_a_trusted_log() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        let running = Boot {
            boot_id: "other".into(),
            durability: "relaxed".into(),
            clean: false,
        };
        data.write("boot.json", &running).unwrap();
        let fill_disk =
            || std::os::unix::fs::symlink("/dev/full", directory.path().join("boot.json.tmp")).unwrap();
        fill_disk();
        assert!(is_disk_full(&data.mark(Durability::Relaxed, false).unwrap_err()));
        assert!(data.log_may_be_short().unwrap());
        fill_disk();
        data.mark(Durability::Relaxed, true).unwrap();
        assert!(!data.log_may_be_short().unwrap());
    }

    #[test]
    fn a_damaged_identity_is_an_error_and_not_an_empty_disk() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        fs::write(directory.path().join("identity.json"), "{").unwrap();
        assert!(
            data.identity()
                .unwrap_err()
                .to_string()
                .contains("identity.json is damaged")
        );
    }

    #[test]
    fn pending_step_has_a_stable_format() {
        let member = Identity {
            group_id: Uuid::from_u128(7),
            node_id: 3,
        };
        let identity = r#"{"groupId":"00000000-0000-0000-0000-000000000007","nodeId":3}"#;
        for (pending, step) in [
            (RecoveryStep::Recover { member }, "recover"),
            (RecoveryStep::SetAside { member }, "setAside"),
        ] {
            let text = format!(r#"{{"step":"{step}","member":{identity}}}"#);
            assert_eq!(serde_json::to_string(&pending).unwrap(), text);
        }
    }
}
