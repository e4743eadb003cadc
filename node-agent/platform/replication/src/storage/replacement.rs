//! The only way in which a member gives up its identity, log and snapshot: it replaces them, and keeps the former ones.
//!
//! The new files are built in `recovery.partial`. Renaming that directory to `recovery.staged` commits the replacement,
//! and a start after a crash completes it. The former files end up in a complete data directory of their own.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use base::atomic::{self, Fsync};
use uuid::Uuid;

use crate::storage::data_dir::{DataDir, QUARANTINE};
use crate::storage::legacy;

/// The subdirectory for former data that the member's present group may lack. Quorate never deletes it. It holds
/// complete data directories, named by the UUID of their group.
pub const SET_ASIDE_DIR: &str = "set-aside";
/// The subdirectory for former data that is kept until the member has caught up. Its data directories are named by the
/// UUID of the group that has to provide the data.
pub(crate) const QUARANTINED_DIR: &str = "quarantined";

const PARTIAL_DIR: &str = "recovery.partial";
const STAGED_DIR: &str = "recovery.staged";
/// The files that belong to an identity, besides the quarantine markers. The service's own files stay in place.
pub(crate) const MEMBER_FILES: [&str; 5] = ["snapshot", "log", "boot.json", "member.json", "identity.json"];
/// Maximum number of kept data directories of one name.
const KEPT_MAX: usize = 100;

/// How long the former files are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Until the member has caught up with a leader of this group; see `member/caught_up.rs`.
    UntilCaughtUpWith(Uuid),
    /// Until the administrator deletes them. They hold data of this group.
    SetAside(Uuid),
}

/// The files that will replace a member's. Dropping it before [`Replacement::commit`] changes nothing.
pub(crate) struct Replacement {
    data: DataDir,
    /// Where to write the new files.
    pub(crate) new: DataDir,
}

impl Replacement {
    pub(crate) fn begin(data: &DataDir) -> io::Result<Self> {
        finish(data)?;
        let new = DataDir::open(&data.path().join(PARTIAL_DIR))?;
        Ok(Self {
            data: data.clone(),
            new,
        })
    }

    /// Puts the new files in place. Blocks.
    pub(crate) fn commit(self, keep: Keep) -> io::Result<()> {
        self.stage(keep)?;
        finish(&self.data)
    }

    fn stage(&self, keep: Keep) -> io::Result<()> {
        let root = self.data.path();
        if names(root)?.iter().any(|name| is_member_file(name)) {
            let kept = keep.unused_path(root)?;
            tracing::warn!(path = %root.join(&kept).display(), "this member keeps its former data");
            let copy = self.new.path().join(kept);
            copy_tree(root, &copy, true)?;
            atomic::sync_parent(&copy, Fsync::Yes)?;
            sync(self.new.path())?;
        }
        atomic::rename(self.new.path(), &root.join(STAGED_DIR), Fsync::Yes)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        remove_scratch(self.new.path()).ok();
    }
}

impl Keep {
    fn unused_path(self, root: &Path) -> io::Result<PathBuf> {
        let name = match self {
            Self::UntilCaughtUpWith(group) => format!("{QUARANTINED_DIR}/{group}"),
            Self::SetAside(group) => format!("{SET_ASIDE_DIR}/{group}"),
        };
        let numbered = (2..=KEPT_MAX).map(|number| format!("{name}.{number}"));
        let unused = std::iter::once(name.clone())
            .chain(numbered)
            .find(|name| !root.join(name).exists());
        let crowded = || io::Error::other(format!("there are {KEPT_MAX} copies of {name}: move some away"));
        unused.map(PathBuf::from).ok_or_else(crowded)
    }
}

/// Completes a committed replacement, and discards one that was not committed. Blocks.
pub(crate) fn finish(data: &DataDir) -> io::Result<()> {
    remove_scratch(&data.path().join(PARTIAL_DIR))?;
    while let Some((from, to)) = next_move(data.path())? {
        perform(&from, &to)?;
    }
    remove_scratch(&data.path().join(STAGED_DIR))
}

/// The next rename of a committed replacement. It follows from the files alone, so that a crash loses no progress.
fn next_move(root: &Path) -> io::Result<Option<(PathBuf, PathBuf)>> {
    let staged = root.join(STAGED_DIR);
    for parent in [QUARANTINED_DIR, SET_ASIDE_DIR] {
        if let Some(name) = names(&staged.join(parent))?.pop() {
            let copy = staged.join(parent).join(&name);
            return Ok(Some(
                match names(root)?.into_iter().find(|name| is_member_file(name)) {
                    Some(former) => (root.join(&former), copy.join(former)),
                    None => (copy, root.join(parent).join(name)),
                },
            ));
        }
    }
    let Some(new) = MEMBER_FILES.into_iter().find(|name| staged.join(name).exists()) else {
        return Ok(None);
    };
    Ok(Some(if root.join(new).exists() {
        (
            root.join(new),
            legacy::kept_before_recovery(&root.join(SET_ASIDE_DIR), new),
        )
    } else {
        (staged.join(new), root.join(new))
    }))
}

fn perform(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(atomic::parent(to))?;
    atomic::rename(from, to, Fsync::Yes)?;
    atomic::sync_parent(from, Fsync::Yes)
}

fn is_member_file(name: &str) -> bool {
    MEMBER_FILES.contains(&name) || name.starts_with(QUARANTINE)
}

/// The sorted names in a directory; none if it does not exist.
pub(crate) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Copies the service's files without doubling their disk usage. Those in subdirectories are never modified in place,
/// so they become hard links. The top-level files are small.
fn copy_tree(from: &Path, to: &Path, is_top: bool) -> io::Result<()> {
    let skipped = [
        SET_ASIDE_DIR,
        QUARANTINED_DIR,
        PARTIAL_DIR,
        "recovery.json",
        "lost+found",
    ];
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for name in names(from)? {
        if is_top && (is_member_file(&name) || skipped.contains(&&*name)) {
            continue;
        }
        let (source, target) = (from.join(&name), to.join(&name));
        let copied = fs::symlink_metadata(&source).and_then(|found| {
            if found.is_dir() {
                copy_tree(&source, &target, false)
            } else if found.is_file() && (is_top || fs::hard_link(&source, &target).is_err()) {
                fs::copy(&source, &target).and_then(|_| sync(&target))
            } else {
                Ok(())
            }
        });
        // The running service may have removed the file. One that is unreadable stays where it is.
        copied.or_else(|error| {
            if wal::is_damage(&error) {
                Ok(())
            } else {
                Err(error)
            }
        })?;
    }
    sync(to)
}

#[expect(
    clippy::disallowed_methods,
    reason = "a replacement's directory holds only copies, or has been emptied"
)]
fn remove_scratch(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_keeps_the_former_files_wherever_a_crash_interrupts_it() {
        let former = [
            "identity.json",
            "log/1",
            "snapshot",
            "quarantine.x",
            "outbox",
            "content/a",
        ];
        let write = |root: &Path, names: &[&str], text: &str| {
            for path in names.iter().map(|name| root.join(name)) {
                fs::create_dir_all(atomic::parent(&path)).unwrap();
                fs::write(path, text).unwrap();
            }
        };
        let read = |root: &Path| former.map(|name| fs::read_to_string(root.join(name)).unwrap_or_default());
        for moves in 0..=7 {
            let directory = tempfile::tempdir().unwrap();
            let (root, data) = (directory.path(), DataDir::open(directory.path()).unwrap());
            write(root, &former, "old");
            let replacement = Replacement::begin(&data).unwrap();
            write(replacement.new.path(), &former[..2], "new");
            replacement.stage(Keep::SetAside(Uuid::nil())).unwrap();
            for _ in 0..moves {
                let (from, to) = next_move(root).unwrap().unwrap();
                perform(&from, &to).unwrap();
            }
            finish(&data).unwrap();
            assert_eq!(read(root), ["new", "new", "", "", "old", "old"]);
            assert_eq!(
                read(&root.join(SET_ASIDE_DIR).join(Uuid::nil().to_string())),
                ["old"; 6]
            );
        }
    }
}
