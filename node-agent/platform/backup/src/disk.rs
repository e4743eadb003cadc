//! Atomic, durable file operations for archives in a directory.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use base::atomic::{FileMode, Fsync, StagedFile, parent, sync_parent};
use futures::TryStreamExt;
use tokio::io::AsyncWriteExt;

use super::chunks::Chunks;

/// Writes a file atomically, and creates its parent directories. Only the owner may read it, because a backup holds
/// secrets.
pub(super) async fn write_file(file: &Path, chunks: Chunks<'_>) -> io::Result<()> {
    write_beside(file, chunks).await?.commit(file, Fsync::IfSupported)
}

/// Writes and fsyncs what may become `file`, for its only writer. Removes what a killed one has left.
pub async fn stage(file: &Path, chunks: Chunks<'_>) -> io::Result<StagedFile> {
    remove_partials_of(file);
    write_beside(file, chunks).await
}

async fn write_beside(file: &Path, mut chunks: Chunks<'_>) -> io::Result<StagedFile> {
    let dir = parent(file);
    create_dirs(dir)?;
    // Use a random name, so that two concurrent writers of the same file do not share a temporary file.
    let temporary = file.with_added_extension(format!("{:08x}{PARTIAL}", rand::random::<u32>()));
    let (staged, out) = StagedFile::create_new(temporary, FileMode::OwnerOnly)?;
    let mut out = tokio::fs::File::from_std(out);
    while let Some(chunk) = chunks.try_next().await? {
        out.write_all(&chunk).await?;
    }
    // Tokio writes in the background. Only `flush` reports that the last write failed; `sync_all` does not.
    out.flush().await?;
    out.sync_all().await?;
    Ok(staged)
}

/// Fails if an archive's `place` is a directory that does not exist, such as one on a file system that is not mounted.
/// A URL passes.
pub fn expect_directory(place: &str) -> anyhow::Result<()> {
    anyhow::ensure!(
        place.contains("://") || !matches!(Path::new(place).try_exists(), Ok(false)),
        "the directory {place} does not exist: mount or create it"
    );
    Ok(())
}

/// Removes a file durably. A file that does not exist counts as removed.
#[expect(
    clippy::disallowed_methods,
    reason = "retention and --remove decide this under the archive's lock"
)]
pub(super) fn remove_file(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(file, Fsync::IfSupported)),
    }
}

/// Lists the names in a directory. A missing directory counts as empty.
pub(super) fn list(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
    names.filter_map(Result::transpose).collect()
}

/// Removes the temporary files that killed writers left in `dir`, if `is_ours` accepts the final name. This only frees
/// space, so errors are ignored.
#[expect(clippy::disallowed_methods, reason = "a partial file is no backup")]
pub(super) fn remove_partials(dir: &Path, is_ours: impl Fn(&str) -> bool) {
    for name in list(dir).unwrap_or_default() {
        let parts = name.strip_suffix(PARTIAL).and_then(|name| name.rsplit_once('.'));
        if parts.is_some_and(|(file, random)| u32::from_str_radix(random, 16).is_ok() && is_ours(file)) {
            fs::remove_file(dir.join(name)).ok();
        }
    }
}

/// Removes the temporary files that killed writers of `file` left.
pub(super) fn remove_partials_of(file: &Path) {
    remove_partials(parent(file), |name| file.file_name() == Some(name.as_ref()));
}

fn create_dirs(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.exists();
    let missing: Vec<_> = dir.ancestors().take_while(is_missing).collect();
    if let Some(existing) = missing.last().map(|first| parent(first)) {
        let table = |path| fs::read_to_string(path).unwrap_or_default();
        let (listed, mounted) = (table("/etc/fstab"), table("/proc/self/mounts"));
        if let Some(point) = unmounted(&existing.canonicalize()?, &listed, &mounted) {
            return Err(io::Error::other(format!(
                "{point} is in /etc/fstab, but not mounted: mount it, or create the directory yourself"
            )));
        }
    }
    fs::create_dir_all(dir)?;
    missing
        .into_iter()
        .try_for_each(|dir| sync_parent(dir, Fsync::IfSupported))
}

/// The mount point above `dir` that the table `listed` has and `mounted` lacks. Both have the format of fstab(5). A backup
/// there would be on the machine's own disk, and hidden once the share is back.
fn unmounted(dir: &Path, listed: &str, mounted: &str) -> Option<String> {
    let points = |table: &str| {
        let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
        let points = entries.filter_map(|line| line.split_whitespace().nth(1));
        let points = points.map(|point| point.replace(r"\040", " "));
        points
            .filter(|point| dir.starts_with(point))
            .max_by_key(|point| Path::new(point).components().count())
    };
    let (wanted, present) = points(listed).zip(points(mounted))?;
    (!Path::new(&present).starts_with(&wanted)).then_some(wanted)
}

/// File name suffix of temporary files.
const PARTIAL: &str = ".partial";

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};

    use super::super::chunks::from_bytes;
    use super::*;

    #[tokio::test]
    async fn failed_write_leaves_the_old_file_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a/b/kv.backup");
        write_file(&file, from_bytes("old".into())).await.unwrap();
        let broken = from_bytes("new".into()).chain(stream::iter([Err(io::Error::other("broke off"))]));
        write_file(&file, broken.boxed()).await.unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), b"old");
        assert_eq!(list(parent(&file)).unwrap(), ["kv.backup"]);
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

    #[test]
    fn directory_is_not_created_below_a_share_that_is_not_mounted() {
        let listed = "/dev/a / ext4\n# nas:/old /srv nfs\nnas:/b\t/mnt/my\\040nas/ nfs defaults 0 0\n";
        let find = |dir: &str, mounted: &str| unmounted(Path::new(dir), listed, mounted);
        let root = "/dev/a / ext4 rw 0 0\n";
        assert_eq!(find("/mnt/my nas/boot", root).as_deref(), Some("/mnt/my nas/"));
        assert_eq!(
            find(
                "/mnt/my nas",
                &format!("{root}nas:/b /mnt/my\\040nas nfs rw 0 0\n")
            ),
            None
        );
        assert_eq!(find("/mnt/my nas2", root).or(find("/srv", root)), None);
    }
}
