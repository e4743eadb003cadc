//! Files that survive a power cut, and that have their name only when they are complete.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use futures::TryStreamExt;
use tokio::io::AsyncWriteExt;

use super::pieces::Pieces;

/// Writes a file, and the directories that lead to it. Only its owner may read it, because a backup holds secrets.
pub(super) async fn write_file(file: &Path, mut pieces: Pieces) -> io::Result<()> {
    let dir = directory_of(file);
    create_dirs(dir)?;
    // Two writers of one file must not share the temporary one.
    let partial = Partial(file.with_added_extension(format!("{:08x}{PARTIAL}", rand::random::<u32>())));
    let mut options = tokio::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut out = options.open(&partial.0).await?;
    while let Some(piece) = pieces.try_next().await? {
        out.write_all(&piece).await?;
    }
    // Tokio writes in the background. Only `flush` reports that the last write failed; `sync_all` does not.
    out.flush().await?;
    out.sync_all().await?;
    rename(&partial.0, file)
}

/// Renames a file within its directory, durably.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_dir(directory_of(to))
}

/// Removes a file durably. A file that does not exist counts as removed.
pub(super) fn remove_file(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_dir(directory_of(file))),
    }
}

/// The names in a directory. One that does not exist has none.
pub(super) fn list(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
    names.filter_map(Result::transpose).collect()
}

/// Removes what killed writers left in `dir` of the files whose names `is_ours` accepts. This only frees space, so
/// errors are ignored.
pub(super) fn remove_partials(dir: &Path, is_ours: impl Fn(&str) -> bool) {
    for name in list(dir).unwrap_or_default() {
        let parts = name.strip_suffix(PARTIAL).and_then(|name| name.rsplit_once('.'));
        if parts.is_some_and(|(file, random)| u32::from_str_radix(random, 16).is_ok() && is_ours(file)) {
            fs::remove_file(dir.join(name)).ok();
        }
    }
}

/// Removes what killed writers of `file` left.
pub(super) fn remove_partials_of(file: &Path) {
    remove_partials(directory_of(file), |name| file.file_name() == Some(name.as_ref()));
}

/// A temporary file. It is removed also when the write is cancelled.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        fs::remove_file(&self.0).ok();
    }
}

fn directory_of(file: &Path) -> &Path {
    let parent = file.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn create_dirs(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing: Vec<_> = dir.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(dir)?;
    missing
        .into_iter()
        .try_for_each(|dir| sync_dir(directory_of(dir)))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    // Some network and FUSE file systems cannot sync a directory, and a drop folder cannot be opened.
    let impossible = [
        ErrorKind::InvalidInput,
        ErrorKind::Unsupported,
        ErrorKind::PermissionDenied,
    ];
    match File::open(dir).and_then(|dir| dir.sync_all()) {
        Err(error) if impossible.contains(&error.kind()) => Ok(()),
        synced => synced,
    }
}

/// How the names of temporary files end.
const PARTIAL: &str = ".partial";

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};

    use super::super::pieces::of;
    use super::*;

    #[tokio::test]
    async fn failed_write_leaves_the_old_file_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a/b/kv.backup");
        write_file(&file, of("old".into())).await.unwrap();
        let broken = of("new".into()).chain(stream::iter([Err(io::Error::other("broke off"))]));
        write_file(&file, broken.boxed()).await.unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"old");
        assert_eq!(list(directory_of(&file)).unwrap(), ["kv.backup"]);
    }

    #[test]
    fn only_our_own_partial_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let kept = ["kv.backup", "kv.backup.old.partial", "other.0123abcd.partial"];
        for name in kept.iter().chain(&["kv.backup.0123abcd.partial"]) {
            fs::write(dir.path().join(name), "").unwrap();
        }
        remove_partials_of(&dir.path().join("kv.backup"));
        let mut left = list(dir.path()).unwrap();
        left.sort();
        assert_eq!(left, kept);
    }
}
