//! Watches a directory for changes with inotify, on file systems where that is reliable.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use notify::{Config, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::Notify;

/// Magic numbers (statfs(2)) of local file systems, on which inotify sees all changes: ext2 to ext4, XFS, Btrfs, ZFS,
/// F2FS, tmpfs and overlayfs.
const LOCAL: [i64; 7] = [
    0xef53,
    0x5846_5342,
    0x9123_683e,
    0x2fc1_2fc1,
    0xf2f5_2010,
    0x0102_1994,
    0x794c_7630,
];

/// Watches a directory and everything below it.
pub(super) struct DirectoryWatch {
    changed: Arc<Notify>,
    is_over: Arc<AtomicBool>,
    _watcher: RecommendedWatcher,
}

impl DirectoryWatch {
    /// Starts watching. Blocks while the subdirectories are listed.
    ///
    /// # Errors
    /// When the file system is not local, or the kernel's limit on watches is reached.
    pub(super) fn start(directory: &Path) -> anyhow::Result<Self> {
        let kind = rustix::fs::statfs(directory)
            .context("reading the file system type")?
            .f_type;
        ensure!(
            LOCAL.contains(&kind),
            "the file system is not local, so inotify would miss changes by other machines"
        );
        let (changed, is_over) = (Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));
        let (wake, end, root) = (changed.clone(), is_over.clone(), directory.to_owned());
        let handler = move |event: notify::Result<notify::Event>| {
            if ends_watch(&event, &root) {
                end.store(true, Ordering::Release);
            }
            // Any event or error triggers a scan, which finds out what changed.
            wake.notify_one();
        };
        // Exclude read events, which the scans themselves would cause.
        let kinds = EventKindMask::CORE | EventKindMask::ACCESS_CLOSE;
        let config = Config::default()
            .with_event_kinds(kinds)
            .with_follow_symlinks(false);
        let mut watcher = RecommendedWatcher::new(handler, config)?;
        watcher.watch(directory, RecursiveMode::Recursive)?;
        Ok(Self {
            changed,
            is_over,
            _watcher: watcher,
        })
    }

    /// Whether changes may go unreported from now on, so that a new watch is needed.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Waits until something has changed since the last call.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// Whether the inotify watch must be recreated after this event, because it may now miss changes. A new subdirectory is
/// not watched if the event queue overflowed or the limit on watches was reached. A removed root loses its watch, and a
/// replacement with the same inode would go unnoticed.
fn ends_watch(event: &notify::Result<notify::Event>, root: &Path) -> bool {
    let Ok(event) = event else { return true };
    event.need_rescan() || event.kind.is_remove() && event.paths.iter().any(|path| path == root)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn writes_are_reported_and_scans_are_not() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("below")).unwrap();
        std::fs::write(root.path().join("below/a"), "a").unwrap();
        let watch = DirectoryWatch::start(root.path()).unwrap();
        tftp_server::files::import(root.path()).unwrap();
        std::fs::read(root.path().join("below/a")).unwrap();
        assert!(watch.changed().now_or_never().is_none());
        for text in ["b", "c"] {
            std::fs::write(root.path().join("below/a"), text).unwrap();
            watch.changed().await;
        }
    }

    #[tokio::test]
    async fn watch_ends_with_its_directory() {
        let root = tempfile::tempdir().unwrap();
        let watch = DirectoryWatch::start(root.path()).unwrap();
        std::fs::remove_dir(root.path()).unwrap();
        watch.changed().await;
        assert!(watch.is_over());
    }

    #[test]
    fn watch_ends_when_it_may_have_missed_a_folder() {
        let (root, event) = (Path::new("/boot"), notify::Event::new(notify::EventKind::Other));
        assert!(!ends_watch(&Ok(event.clone()), root));
        assert!(ends_watch(&Ok(event.set_flag(notify::event::Flag::Rescan)), root));
        assert!(ends_watch(
            &Err(notify::Error::new(notify::ErrorKind::MaxFilesWatch)),
            root
        ));
    }

    #[test]
    fn file_system_without_reliable_events_is_refused() {
        let error = DirectoryWatch::start(Path::new("/proc")).err().unwrap();
        assert!(error.to_string().contains("other machines"), "{error}");
    }
}
