//! The backup that `quorate-agent restore --into` puts into an empty data directory.
//!
//! The member bootstraps its group from it, and then removes it. So a restore happens once, and nothing that is left in a
//! file or on a command line can repeat it.

use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use base::StateFile;
use base::atomic::Fsync;
use serde::{Deserialize, Serialize};

use crate::data_dir::DataDir;

const FOLDER: &str = "restore";
/// Holds `null` until the backup is complete and verified.
const RECORD: &str = "restore.json";

/// What the command has put into a data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Staged {
    /// See [`backup::describe`].
    #[serde(default)]
    pub backup: String,
    /// The backup and the selected moment, in words; `None` for a single file.
    pub source: Option<String>,
    /// See [`backup::archive_id`]; `None` for a single file.
    pub archive: Option<String>,
    /// Whether the group's configuration in the backup is dropped.
    pub without_config: bool,
}

/// The path of the backup in a data directory.
pub fn backup_file(data_dir: &Path) -> PathBuf {
    data_dir.join(FOLDER).join("backup")
}

impl Staged {
    /// What a starting member must restore. Fails after a command that has not finished, since an empty group would
    /// otherwise take the place of the restored one.
    pub(crate) fn find(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let folder = data_dir.join(FOLDER);
        if replication::has_trace_of_group(data_dir) {
            // A trace may be that of an interrupted bootstrap, so it does not prove that the folder can go.
            return Ok(None);
        }
        let staged = StateFile::<Option<Self>>::new(&folder, RECORD).read()?.flatten();
        ensure!(
            staged.is_some() || !folder.try_exists()?,
            "`quorate-agent restore --into` has not finished: run it again, or remove {} to start without a backup",
            folder.display()
        );
        Ok(staged)
    }
}

/// Removes the backup from a data directory whose group exists.
#[expect(clippy::disallowed_methods, reason = "it is a copy")]
pub(crate) fn discard(data_dir: &Path) {
    fs::remove_dir_all(data_dir.join(FOLDER)).ok();
}

/// A data directory that the command fills.
#[derive(Debug)]
pub struct Staging {
    dir: DataDir,
    /// The user and group of the member, which may not be those of the command.
    owner: (u32, u32),
}

impl Staging {
    /// What an earlier command has left in the directory. Fails if a restore would overwrite anything else there.
    pub fn inspect(data_dir: &Path) -> anyhow::Result<Option<Staged>> {
        ensure!(
            !replication::has_trace_of_group(data_dir),
            "{} has the data of a group, which a restore never overwrites: move it away on all members first",
            data_dir.display()
        );
        let folder = data_dir.join(FOLDER);
        let record = StateFile::<Option<Staged>>::new(&folder, RECORD).read()?;
        ensure!(
            record.is_some() || !fs::read_dir(&folder).is_ok_and(|mut entries| entries.next().is_some()),
            "{} has other files, and the member would remove them after the restore: move them elsewhere",
            folder.display()
        );
        Ok(record.flatten())
    }

    /// Locks the directory. Fails if a member runs there, or if [`Self::inspect`] does.
    pub fn begin(data_dir: &Path) -> anyhow::Result<Self> {
        Self::inspect(data_dir)?;
        let absolute = std::path::absolute(data_dir)?;
        let nearest = absolute.ancestors().find_map(|dir| fs::metadata(dir).ok());
        let owner = nearest
            .map(|found| (found.uid(), found.gid()))
            .unwrap_or_default();
        let staging = Self {
            dir: DataDir::take(data_dir)?,
            owner,
        };
        let folder = data_dir.join(FOLDER);
        fs::create_dir_all(&folder)?;
        // An earlier command's backup is about to be overwritten.
        StateFile::new(&folder, RECORD).write(&None::<Staged>, Fsync::Yes)?;
        Ok(staging)
    }

    /// Makes the backup count.
    pub fn finish(self, staged: &Staged) -> anyhow::Result<()> {
        rustix::fs::syncfs(fs::File::open(self.dir.path())?)?;
        let record = StateFile::new(&self.dir.path().join(FOLDER), RECORD);
        record.write(staged, Fsync::Yes).context("recording the restore")
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Only root may give files away, and another user's files are already its own.
        give(self.dir.path(), self.owner).ok();
    }
}

fn give(path: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| give(&entry?.path(), (user, group)))?;
    }
    lchown(path, Some(user), Some(group))
}
