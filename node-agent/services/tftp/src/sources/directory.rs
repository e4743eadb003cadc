//! A directory as a file source, such as a mounted ConfigMap or volume.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;
use tftp_server::files::{ImportedFile, Skipped, import, place_below};
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

use super::Chunks;
use super::held::Hashes;
use super::inotify::DirectoryWatch;
use super::plan::SourceListing;
use crate::content::{READ_BYTES, hash_of};

/// A source directory and the result of its last scan.
pub(super) struct Directory {
    directory: PathBuf,
    prefix: String,
    found: Arc<BTreeMap<FilePath, ScannedFile>>,
    /// The directory's identity when it was last non-empty. An unmounted file system leaves an empty directory with a
    /// different inode, whereas a directory that was emptied keeps its inode.
    filled: Option<FileId>,
    /// The device and the identity of the directory that the last successful scan read.
    last: Option<(Option<u64>, String)>,
    /// Duration of the last scan.
    scan_took: Duration,
    /// The entries that the last scan skipped. They are logged again only when this list changes.
    skipped: Vec<Skipped>,
    /// The inotify watch, and the identity of the directory that it was started for. The watch is `None` where inotify
    /// is unavailable or unreliable.
    watch: Option<(Option<DirectoryWatch>, Option<FileId>)>,
}

struct ScannedFile {
    source: PathBuf,
    stamp: FileStamp,
    /// The file's hash. It is computed only once two consecutive scans find the same metadata, because until then the
    /// file may still be being written.
    content: Option<ContentHash>,
}

/// File metadata that changes whenever the file's content does.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileStamp {
    id: FileId,
    size: u64,
    modified: (i64, i64),
    /// The inode change time (`ctime`). Tools that copy files can set `modified`, but not this.
    changed: (i64, i64),
}

/// Device and inode number, which identify a file or directory independently of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileId(u64, u64);

/// The result of one scan.
#[derive(Default)]
struct Scan {
    found: BTreeMap<FilePath, ScannedFile>,
    skipped: Vec<Skipped>,
    unread: Vec<FilePath>,
    private: Hashes,
    id: Option<FileId>,
    location: String,
    is_empty: bool,
}

impl Directory {
    pub(super) fn new(directory: &Path, prefix: &str) -> Self {
        Self {
            directory: directory.to_owned(),
            prefix: prefix.to_owned(),
            found: Arc::default(),
            filled: None,
            last: None,
            scan_took: Duration::ZERO,
            skipped: Vec::new(),
            watch: None,
        }
    }

    /// Waits until the directory may have changed since the last scan: on an inotify event, or after a timeout.
    pub(super) async fn changed(&self) {
        match &self.watch {
            Some((Some(watch), watched)) => {
                tokio::select! {
                    () = watch.changed() => {}
                    () = self.directory_replaced(*watched) => {}
                    () = self.file_changed_unreported() => {}
                    () = tokio::time::sleep(RESCAN_INTERVAL) => {}
                }
                tokio::time::sleep(DEBOUNCE).await;
            }
            _ => tokio::time::sleep(POLL_INTERVAL.max(self.scan_took * SCAN_TIME_DIVISOR)).await,
        }
    }

    /// Waits until a different directory is at this path, for example after a mount. inotify does not report that.
    async fn directory_replaced(&self, watched: Option<FileId>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let metadata = tokio::fs::metadata(&self.directory).await.ok();
            if metadata.map(|metadata| FileId(metadata.dev(), metadata.ino())) != watched {
                return;
            }
        }
    }

    /// Polls file metadata until a known file has changed. This covers what inotify misses: writes through a hard link
    /// outside the directory, a bind mount or a memory map.
    async fn file_changed_unreported(&self) {
        let mut pause = POLL_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let (found, began) = (Arc::clone(&self.found), Instant::now());
            let is_same =
                |found: &ScannedFile| FileStamp::of(&found.source).is_ok_and(|stamp| stamp == found.stamp);
            let compared = tokio::task::spawn_blocking(move || found.values().all(is_same));
            if !compared.await.unwrap_or(false) {
                return;
            }
            pause = POLL_INTERVAL.max(began.elapsed() * COMPARE_TIME_DIVISOR);
        }
    }

    /// Starts watching the directory, unless a working watch exists. Restarts the watch if the directory was replaced.
    async fn ensure_watch(&mut self) {
        let id = FileId::of(&self.directory).ok();
        if let Some((watch, watched)) = &self.watch
            && *watched == id
            && !watch.as_ref().is_some_and(DirectoryWatch::is_over)
        {
            return;
        }
        // Drop the old watch first, so that it does not count towards the kernel's limit.
        self.watch = None;
        let directory = self.directory.clone();
        let started = tokio::task::spawn_blocking(move || DirectoryWatch::start(&directory)).await;
        let watch = started.context("watching").flatten().inspect_err(|error| {
let reason = format!("{error:#}");
            tracing::info!(directory = %self.directory.display(), reason, "cannot watch a source directory for changes; polling it instead");
});
        self.watch = Some((watch.ok(), id));
    }

    /// Scans the directory. Only new and changed files are read and hashed. Of the `uploads`, those that are private in the
    /// directory are listed as they are in the group.
    pub(super) async fn scan(&mut self, uploads: Hashes) -> SourceListing {
        self.ensure_watch().await;
        let began = Instant::now();
        let (directory, prefix, known) = (self.directory.clone(), self.prefix.clone(), self.found.clone());
        let scan = move || scan(&directory, &prefix, &known)?.with_private(&directory, &prefix, uploads);
        let outcome = tokio::task::spawn_blocking(scan).await;
        self.scan_took = began.elapsed();
        let scan = match outcome.context("scanning the directory").flatten() {
            Ok(scan) => scan,
            Err(error) => {
                return SourceListing {
                    trouble: Some(format!("{error:#}")),
                    uncertainty: Some("it could not be read".to_owned()),
                    ..SourceListing::default()
                };
            }
        };
        self.log_skipped(&scan);
        let uncertainty = (scan.is_empty && self.filled != scan.id).then(|| {
            format!(
                "the directory {} is empty: is a mount missing? If not, `quorate-agent files accept SOURCE` removes the imported files",
                self.directory.display()
            )
        });
        if !scan.is_empty {
            self.filled = scan.id;
        }
        let device = scan.id.map(|id| id.0);
        let previous = self.last.replace((device, scan.location.clone()));
        let previous = previous.filter(|(former, _)| *former == device && !scan.found.is_empty());
        self.found = Arc::new(scan.found);
        let found = self.found.iter().map(|(path, file)| (path.clone(), file.content));
        let private = scan.private.into_iter().map(|(path, hash)| (path, Some(hash)));
        let count = scan.unread.len();
        let trouble =
            |first| format!("{count} of its files or directories cannot be read, including {first}");
        SourceListing {
            files: found.chain(private).collect(),
            trouble: scan.unread.first().map(trouble),
            unread: scan.unread.into_iter().collect(),
            uncertainty,
            location: Some(scan.location),
            succeeds: previous.map(|(_, location)| location),
        }
    }

    fn log_skipped(&mut self, scan: &Scan) {
        if self.skipped == scan.skipped {
            return;
        }
        for Skipped { source, reason } in scan.skipped.iter().take(SKIPPED_SHOWN_MAX) {
            tracing::warn!(file = ?source, reason, "skipped a file of a source directory: the file is not imported");
        }
        if let Some(more @ 1..) = scan.skipped.len().checked_sub(SKIPPED_SHOWN_MAX) {
            tracing::warn!(
                directory = %self.directory.display(),
                "skipped {more} more files of a source directory, which are not logged one by one"
            );
        }
        self.skipped.clone_from(&scan.skipped);
    }

    /// Opens a file that the last scan found.
    pub(super) async fn open(&self, path: &FilePath) -> anyhow::Result<(Chunks, Option<u64>)> {
        let found = self.found.get(path);
        let found = found.context("the last scan did not find the file")?;
        let (directory, source) = (self.directory.clone(), found.source.clone());
        let opened = base::blocking(move || open_beneath(&directory, &source)).await;
        let file = opened
            .flatten()
            .with_context(|| format!("opening {}", found.source.display()))?;
        let bytes = ReaderStream::with_capacity(tokio::fs::File::from_std(file), READ_BYTES);
        Ok((bytes.err_into().boxed(), Some(found.stamp.size)))
    }

    /// Reads those of the files that are small. It leaves out unreadable ones, whose error [`Directory::open`] returns.
    pub(super) async fn read_small(&self, paths: &[&FilePath]) -> Vec<Bytes> {
        let found = paths.iter().filter_map(|path| self.found.get(*path));
        let small = found.filter(|found| found.stamp.size <= SMALL_BYTES_MAX);
        let sources = Vec::from_iter(small.map(|found| found.source.clone()));
        let directory = self.directory.clone();
        let read = move |source: PathBuf| {
            let (file, mut bytes) = (open_beneath(&directory, &source).ok()?, Vec::new());
            file.take(SMALL_BYTES_MAX).read_to_end(&mut bytes).ok()?;
            Some(Bytes::from(bytes))
        };
        base::blocking(|| sources.into_iter().filter_map(read).collect())
            .await
            .unwrap_or_default()
    }
}

/// Lists the files, and hashes each changed file whose metadata has been stable since the previous scan. Does blocking
/// I/O.
fn scan(directory: &Path, prefix: &str, known: &BTreeMap<FilePath, ScannedFile>) -> anyhow::Result<Scan> {
    let id = || FileId::of(directory).with_context(|| format!("reading {}", directory.display()));
    let before = id()?;
    let entries = import(directory)?;
    let is_empty = std::fs::read_dir(directory)?.next().is_none();
    let location = location(directory)?;
    ensure!(
        id()? == before,
        "the directory {} was mounted or unmounted during the scan for files to import",
        directory.display()
    );
    let named = |name: &str| FilePath::try_new(&format!("{prefix}/{name}"));
    // An entry without a valid name cannot have been imported, so it need not be reported as unread.
    let unread = entries.unread.iter().filter_map(|name| named(name).ok());
    let mut scan = Scan {
        skipped: entries.skipped,
        unread: unread.collect(),
        id: Some(before),
        location,
        is_empty,
        ..Scan::default()
    };
    for ImportedFile { path, source, .. } in entries.files {
        let path = match named(path.as_str()) {
            Ok(path) => path,
            Err(error) => {
                scan.skip(source, error.to_string());
                continue;
            }
        };
        match ScannedFile::at(directory, &source, known.get(&path)) {
            Ok(found) => {
                scan.found.insert(path, found);
            }
            // The file was removed during the scan. Treat it as already gone.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                scan.skip(source, error.to_string());
                scan.unread.push(path);
            }
        }
    }
    Ok(scan)
}

/// Identifies a directory across reboots and mounts, which change the device number. The root of each new file system
/// has the same inode number, but another creation time.
///
/// # Errors
/// When the directory's metadata cannot be read.
pub(crate) fn location(directory: &Path) -> io::Result<String> {
    // Each pod has a directory of its own for the same ConfigMap.
    if directory.join("..data").is_symlink() {
        return Ok("ConfigMap".to_owned());
    }
    let metadata = std::fs::metadata(directory)?;
    let created = metadata.created().unwrap_or(UNIX_EPOCH);
    let created = created.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(format!("{}-{}", metadata.ino(), created.as_nanos()))
}

impl Scan {
    fn with_private(mut self, directory: &Path, prefix: &str, mut uploads: Hashes) -> anyhow::Result<Self> {
        let (root, mut places) = (std::fs::canonicalize(directory)?, BTreeSet::new());
        uploads.retain(|path, _| {
            let place = place_below(prefix, path).filter(|_| !self.found.contains_key(path));
            let place = place.map(|place| root.join(place));
            // Only a file that is certainly gone may be removed from the group.
            let is_gone = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
            place.is_some_and(|place| !place.symlink_metadata().is_err_and(is_gone) && places.insert(place))
        });
        self.skipped.retain(|skipped| !places.contains(&skipped.source));
        self.private = uploads;
        Ok(self)
    }

    fn skip(&mut self, source: PathBuf, reason: String) {
        self.skipped.push(Skipped { source, reason });
    }
}

impl ScannedFile {
    fn at(directory: &Path, source: &Path, before: Option<&Self>) -> io::Result<Self> {
        let stamp = FileStamp::of(source)?;
        let content = match before {
            Some(before) if before.stamp == stamp && before.content.is_some() => before.content,
            Some(before) if before.stamp == stamp => Some(hash_of(open_beneath(directory, source)?)?),
            _ => None,
        };
        Ok(Self {
            source: source.to_owned(),
            stamp,
            content,
        })
    }
}

impl FileStamp {
    fn of(file: &Path) -> io::Result<Self> {
        let metadata = std::fs::symlink_metadata(file)?;
        Ok(Self {
            id: FileId(metadata.dev(), metadata.ino()),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

impl FileId {
    fn of(directory: &Path) -> io::Result<Self> {
        let metadata = std::fs::metadata(directory)?;
        Ok(Self(metadata.dev(), metadata.ino()))
    }
}

/// Opens a scanned file, unless a symbolic link has appeared on its path since; such a link could lead outside
/// `directory`.
fn open_beneath(directory: &Path, source: &Path) -> io::Result<File> {
    let root = std::fs::canonicalize(directory)?;
    let inside = source
        .strip_prefix(&root)
        .map_err(|_| io::Error::other("the file is no longer inside the source directory"))?;
    let directory = rustix::fs::openat(CWD, &root, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    // The scan resolved all links in this path, so any link found now was created afterwards.
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    let file = File::from(openat2(directory, inside, flags, Mode::empty(), resolve)?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("the file is no longer a regular file"));
    }
    Ok(file)
}

/// The largest file that is imported in a batch.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// How often a directory is scanned when inotify cannot be used.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause between polling scans is at least this many times a scan's duration, so that scanning takes at most about
/// 1/20 of the time.
const SCAN_TIME_DIVISOR: u32 = 20;

/// The pause between metadata checks of a watched directory is at least this many times a check's duration, so that
/// checking takes at most about 1/200 of the time.
const COMPARE_TIME_DIVISOR: u32 = 200;

/// How often a watched directory is scanned anyway, because inotify does not report mounts below it.
const RESCAN_INTERVAL: Duration = Duration::from_secs(300);

/// Delay between a change and the scan. Changes come in bursts, for example while an archive is unpacked.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Maximum number of skipped entries that are logged by name.
const SKIPPED_SHOWN_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use futures::TryStreamExt;

    use super::*;

    /// Scans twice, because the first scan computes no hashes. Returns the name and content of each file.
    async fn scan(directory: &mut Directory) -> Vec<(String, String)> {
        directory.scan(Hashes::new()).await;
        let listing = directory.scan(Hashes::new()).await;
        let mut found = Vec::new();
        for (path, content) in listing.files {
            let opened = directory.open(&path).await.unwrap();
            let chunks: Vec<_> = opened.0.try_collect().await.unwrap();
            let bytes = chunks.concat();
            assert_eq!(content, Some(ContentHash::of(&bytes)), "{path}");
            found.push((path.as_str().to_owned(), String::from_utf8(bytes).unwrap()));
        }
        found
    }

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
            .collect()
    }

    /// Installs the next version of a ConfigMap the way the kubelet does.
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    fn swap(root: &Path, version: &str, files: &[(&str, &str)]) {
        let made = root.join(format!("..{version}"));
        fs::create_dir(&made).unwrap();
        for (name, text) in files {
            fs::write(made.join(name), text).unwrap();
        }
        symlink(format!("..{version}"), root.join("..data_tmp")).unwrap();
        let before = fs::read_link(root.join("..data")).ok();
        fs::rename(root.join("..data_tmp"), root.join("..data")).unwrap();
        for (name, _) in files {
            let link = root.join(name);
            if !link.is_symlink() {
                symlink(Path::new("..data").join(name), link).unwrap();
            }
        }
        if let Some(before) = before {
            fs::remove_dir_all(root.join(before)).unwrap();
        }
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    async fn mounted_config_map_is_followed_through_its_swaps() {
        let root = tempfile::tempdir().unwrap();
        let mut directory = Directory::new(root.path(), "boot");
        swap(root.path(), "1", &[("a", "one"), ("b", "two")]);
        assert_eq!(
            scan(&mut directory).await,
            pairs(&[("boot/a", "one"), ("boot/b", "two")])
        );
        swap(root.path(), "2", &[("a", "uno"), ("b", "two")]);
        assert_eq!(
            scan(&mut directory).await,
            pairs(&[("boot/a", "uno"), ("boot/b", "two")])
        );
        swap(root.path(), "3", &[("a", "uno")]);
        fs::remove_file(root.path().join("b")).unwrap();
        assert_eq!(scan(&mut directory).await, pairs(&[("boot/a", "uno")]));
    }

    #[tokio::test]
    async fn file_is_hashed_when_two_scans_agree() {
        let root = tempfile::tempdir().unwrap();
        let mut directory = Directory::new(root.path(), "");
        let path = FilePath::try_new("a").unwrap();
        fs::write(root.path().join("a"), "half").unwrap();
        assert_eq!(
            directory.scan(Hashes::new()).await.files[&path],
            None,
            "seen once"
        );
        fs::write(root.path().join("a"), "half and half").unwrap();
        assert_eq!(
            directory.scan(Hashes::new()).await.files[&path],
            None,
            "it is still being written"
        );
        assert!(directory.scan(Hashes::new()).await.files[&path].is_some());
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    async fn links_do_not_lead_outside() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(outside.path().join("secret"), "secret").unwrap();
        fs::write(root.path().join("a"), "a").unwrap();
        symlink(outside.path().join("secret"), root.path().join("leak")).unwrap();
        let mut directory = Directory::new(root.path(), "");
        assert_eq!(scan(&mut directory).await, pairs(&[("a", "a")]));
        // A link that is created between the scan and the read is not followed either.
        fs::remove_file(root.path().join("a")).unwrap();
        symlink(outside.path().join("secret"), root.path().join("a")).unwrap();
        assert!(directory.open(&FilePath::try_new("a").unwrap()).await.is_err());
    }

    #[tokio::test]
    async fn write_through_a_hard_link_outside_is_noticed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(root.path().join("a"), "old").unwrap();
        let mut directory = Directory::new(root.path(), "");
        assert_eq!(scan(&mut directory).await, pairs(&[("a", "old")]));
        fs::hard_link(root.path().join("a"), outside.path().join("link")).unwrap();
        fs::write(outside.path().join("link"), "newer").unwrap();
        let noticed = tokio::time::timeout(RESCAN_INTERVAL / 10, directory.changed());
        noticed.await.unwrap();
        assert_eq!(scan(&mut directory).await, pairs(&[("a", "newer")]));
    }

    #[tokio::test]
    async fn directory_that_cannot_be_read_takes_nothing_away() {
        let root = tempfile::tempdir().unwrap();
        let listing = Directory::new(&root.path().join("gone"), "")
            .scan(Hashes::new())
            .await;
        assert!(listing.trouble.unwrap().contains("gone"));
        assert!(listing.uncertainty.is_some());
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    async fn emptied_directory_is_told_from_one_that_lacks_its_mount() {
        let root = tempfile::tempdir().unwrap();
        let served = root.path().join("served");
        let fill = || {
            fs::create_dir(&served).unwrap();
            fs::write(served.join("a"), "a").unwrap();
        };
        fill();
        let mut directory = Directory::new(&served, "");
        assert_eq!(directory.scan(Hashes::new()).await.uncertainty, None);
        fs::remove_file(served.join("a")).unwrap();
        assert_eq!(
            directory.scan(Hashes::new()).await.uncertainty,
            None,
            "the directory was emptied"
        );
        // A different, empty directory now has this path, as after an unmount.
        fs::rename(&served, root.path().join("before")).unwrap();
        fs::create_dir(&served).unwrap();
        assert!(directory.scan(Hashes::new()).await.uncertainty.is_some());
        // A new leader has no earlier scan to compare with.
        assert!(
            Directory::new(&served, "")
                .scan(Hashes::new())
                .await
                .uncertainty
                .is_some()
        );
        // The kubelet mounts an empty ConfigMap like any other.
        swap(&served, "1", &[]);
        assert_eq!(directory.scan(Hashes::new()).await.uncertainty, None);
    }

    #[tokio::test]
    async fn file_that_changed_with_equal_size_and_time_is_imported_again() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("a");
        let times = fs::FileTimes::new().set_modified(UNIX_EPOCH);
        let changed = || {
            let metadata = fs::metadata(&file).unwrap();
            (metadata.ctime(), metadata.ctime_nsec())
        };
        let write = |text: &str| {
            let before = file.exists().then(changed);
            // File system timestamps may have a resolution of several milliseconds.
            while before == file.exists().then(changed) {
                fs::write(&file, text).unwrap();
                let opened = File::options().write(true).open(&file).unwrap();
                opened.set_times(times).unwrap();
            }
        };
        write("one");
        let mut directory = Directory::new(root.path(), "");
        assert_eq!(scan(&mut directory).await, pairs(&[("a", "one")]));
        write("two");
        assert_eq!(scan(&mut directory).await, pairs(&[("a", "two")]));
    }

    #[tokio::test]
    async fn name_that_is_too_long_with_its_prefix_keeps_no_other_out() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("x".repeat(200)), "").unwrap();
        fs::write(root.path().join("a"), "a").unwrap();
        let prefix = "p".repeat(400);
        let mut directory = Directory::new(root.path(), &prefix);
        assert_eq!(
            scan(&mut directory).await,
            pairs(&[(&format!("{prefix}/a"), "a")])
        );
    }
}
