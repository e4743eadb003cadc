//! A member's data directory and the small JSON files in it. The member's identity is stored beside its log, and only
//! `replacement.rs` takes them away.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::atomic::{self, FileMode, Fsync};
use base::{StateFile, is_disk_full};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use wal::Durability;

use crate::contract::group::Identity;
use crate::storage::bootstrap_plan::BootstrapPlan;
use crate::storage::inventory::Roster;
use crate::storage::types::millis;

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

/// The content of `member.json`: a second copy of the facts that a member needs to repair its other files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberRecord {
    pub(crate) identity: Identity,
    pub(crate) service: String,
    pub(crate) roster: Roster,
    /// The index of a committed entry that the log has fsynced. It reveals a log that has lost its end.
    pub(crate) log_reaches: Option<u64>,
}

/// The content of `promise.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PromiseLimit {
    limit_ms: u64,
}

/// A JSON object with a checksum, because a flipped digit is still valid JSON.
#[derive(Serialize, Deserialize)]
struct Checked<T> {
    #[serde(flatten)]
    value: T,
    /// CRC-32C of the object without this field. Files from before log format 7 lack it.
    crc: Option<u32>,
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
    /// Disaster recovery has replaced this member's group: quarantine its data, so that it can join the new group.
    SetAside { member: Identity },
}

/// Prefix of the names of the files that mark a data directory as being in quarantine.
pub(crate) const QUARANTINE: &str = "quarantine.";

/// Whether `data_dir` holds any of a group's data, even if that is damaged or in quarantine.
#[must_use]
pub fn has_trace_of_group(data_dir: &Path) -> bool {
    let traces = ["identity.json", "member.json", "log", "snapshot", "quarantined"];
    traces
        .iter()
        .any(|name| data_dir.join(name).try_exists().unwrap_or(true))
}

/// The data directory of one member.
///
/// ```text
/// identity.json   group UUID and node id        log/       the write-ahead log
/// boot.json       machine boot, clean or not    snapshot   the newest snapshot
/// service.json    name of the service
/// member.json     copies of the identity and the membership
/// quarantined/, set-aside/   former data directories; see `replacement.rs`
/// quarantine.*    the identity must not be used; see `member/quarantine.rs`
/// promise.json    how long to withhold votes after a restart; only while the group is slow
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
        self.read_checked("identity.json")
    }

    /// Stores the identity and syncs it.
    pub(crate) fn set_identity(&self, stored: &StoredIdentity) -> io::Result<()> {
        self.write_checked("identity.json", stored)
    }

    /// Reads `member.json`; none if it is missing or damaged.
    pub(crate) fn record(&self) -> Option<MemberRecord> {
        self.read_checked("member.json").ok().flatten()
    }

    pub(crate) fn set_record(&self, record: &MemberRecord) -> io::Result<()> {
        self.write_checked("member.json", record)
    }

    /// The service whose state is stored here; `None` if no member has run here, or the last one recorded no name.
    pub(crate) fn service(&self) -> io::Result<Option<String>> {
        self.read("service.json")
    }

    pub(crate) fn set_service(&self, service: &str) -> io::Result<()> {
        self.write("service.json", &service)
    }

    /// The longest promise that this member may have given; `None` if that of the timing profiles applies.
    pub(crate) fn promise_limit(&self) -> io::Result<Option<Duration>> {
        let stored = self.read_checked::<PromiseLimit>("promise.json")?;
        Ok(stored.map(|stored| Duration::from_millis(stored.limit_ms)))
    }

    /// Stores or removes the limit durably.
    pub(crate) fn set_promise_limit(&self, limit: Option<Duration>) -> io::Result<()> {
        match limit.map(millis) {
            Some(limit_ms) => self.write_checked("promise.json", &PromiseLimit { limit_ms }),
            None => self.forget("promise.json"),
        }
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

    #[expect(
        clippy::disallowed_methods,
        reason = "these files hold plans and marks, not data"
    )]
    fn forget(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) => Ok(()),
            Ok(()) => File::open(&self.path)?.sync_all(),
        }
    }

    /// Whether the log may have lost its tail: it was not fsynced, and the machine has rebooted since. If `boot.json` is
    /// damaged, the last run is assumed to have had the `configured` durability.
    pub(crate) fn log_may_be_short(&self, configured: Durability) -> io::Result<bool> {
        match self.read::<Boot>("boot.json") {
            Ok(None) => Ok(false),
            Ok(Some(boot)) if boot.durability == "strict" => Ok(false),
            Ok(Some(boot)) if boot.durability == "relaxed" => {
                Ok(!boot.clean && boot.boot_id != current_boot_id())
            }
            Err(error) if !wal::is_damage(&error) => Err(error),
            _ => Ok(configured == Durability::Relaxed),
        }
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
            // here. An outdated file would make the member distrust its log after a reboot.
            Err(error) if is_disk_full(&error) && (is_strict || clean) => self.forget("boot.json"),
            written => written,
        }
    }

    fn read_checked<T: Serialize + for<'de> Deserialize<'de>>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(Checked { value, crc }) = self.read::<Checked<T>>(name)? else {
            return Ok(None);
        };
        if crc.is_some() && crc != Some(crc32c::crc32c(&serde_json::to_vec(&value)?)) {
            let message = format!("{} is damaged: wrong checksum", self.path.join(name).display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(Some(value))
    }

    fn write_checked(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let crc = Some(crc32c::crc32c(&serde_json::to_vec(value)?));
        self.write(name, &Checked { value, crc })
    }

    fn read<T: for<'de> Deserialize<'de>>(&self, name: &str) -> io::Result<Option<T>> {
        Ok(StateFile::<T>::new(&self.path, name).read()?)
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let (target, temporary) = (self.path.join(name), self.path.join(format!("{name}.tmp")));
        let bytes = serde_json::to_vec(value)?;
        atomic::write(&target, temporary, &bytes, FileMode::Default, Fsync::Yes)
    }
}

/// The kernel's id of this boot. It is empty on systems without one, where a reboot is then never noticed.
pub(crate) fn current_boot_id() -> String {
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
    fn flipped_bit_never_yields_another_identity() {
        let directory = tempfile::tempdir().unwrap();
        let (data, file) = (
            DataDir::open(directory.path()).unwrap(),
            directory.path().join("identity.json"),
        );
        data.set_identity(&stored()).unwrap();
        let bytes = fs::read(&file).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            fs::write(&file, bytes).unwrap();
            assert!(
                !data.identity().is_ok_and(|found| found != Some(stored())),
                "{bit}"
            );
        }
    }

    #[test]
    fn only_a_relaxed_unclean_log_of_another_boot_may_be_short() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        data.mark(Durability::Relaxed, false).unwrap();
        assert!(
            !data.log_may_be_short(Durability::Strict).unwrap(),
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
            assert_eq!(
                data.log_may_be_short(Durability::Strict).unwrap(),
                short,
                "{boot:?}"
            );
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
        assert!(data.log_may_be_short(Durability::Strict).unwrap());
        fill_disk();
        data.mark(Durability::Relaxed, true).unwrap();
        assert!(!data.log_may_be_short(Durability::Strict).unwrap());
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
