//! What requests and puts have shown about templates: recent faults, and which files are templates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum number of files with a recent fault. The alarm names only a few anyway.
const RECENT_MAX: usize = 64;
/// How long a fault that does not recur stays in the alarm, unless its files change.
const RECENT_AGE_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of templates that are watched although no rule names them, and of known forms of included names.
pub(super) const LEARNED_MAX: usize = 1024;

/// Paths, each with its file's version; `None` if it had no file.
type Versions = Vec<(FilePath, Option<u64>)>;

#[derive(Debug, Default)]
pub(super) struct Faults {
    recent: Mutex<BTreeMap<FilePath, Fault>>,
    /// Files that were rendered or included.
    learned: Mutex<BTreeSet<FilePath>>,
    /// Files that the present profiles include.
    pub(super) of_profiles: Mutex<BTreeSet<FilePath>>,
    /// How the names start and end under which templates include files.
    includes: Mutex<BTreeSet<(String, String)>>,
    /// Notified when a fault is reported.
    pub(super) reported: Notify,
}

#[derive(Debug)]
struct Fault {
    reason: String,
    files: Versions,
    seen: Instant,
}

impl Faults {
    /// Records a fault of `path`, which lasts until one of `files` changes.
    pub(super) fn report(&self, path: &FilePath, reason: String, files: Versions) {
        let mut recent = self.recent.lock();
        if recent.len() < RECENT_MAX || recent.contains_key(path) {
            let seen = Instant::now();
            recent.insert(path.clone(), Fault { reason, files, seen });
            self.reported.notify_one();
        }
    }

    /// The reasons of the faults that still last.
    pub(super) fn lasting(&self, state: &TftpState) -> Vec<String> {
        let is_unchanged = |(path, version): &(FilePath, Option<u64>)| {
            state.lookup(path).map(|file| file.version) == *version
        };
        let mut recent = self.recent.lock();
        recent
            .retain(|_, fault| fault.seen.elapsed() < RECENT_AGE_MAX && fault.files.iter().all(is_unchanged));
        recent.values().map(|fault| fault.reason.clone()).collect()
    }

    /// Records that these files are templates.
    pub(super) fn learn<'a>(&self, templates: impl Iterator<Item = &'a FilePath>) {
        let mut learned = self.learned.lock();
        for path in templates {
            if learned.len() < LEARNED_MAX && !learned.contains(path) {
                learned.insert(path.clone());
            }
        }
    }

    /// Records that templates include files whose names start and end like this.
    pub(super) fn learn_includes<'a>(&self, forms: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut includes = self.includes.lock();
        for (start, end) in
            forms.map(|(start, end)| (start.trim_start_matches('/'), end.trim_start_matches('/')))
        {
            // A name without a constant part would fit every file.
            if includes.len() < LEARNED_MAX && start.len() + end.len() > 0 {
                includes.insert((start.to_owned(), end.to_owned()));
            }
        }
    }

    /// Whether a template may include `path`. A name may be relative to any directory.
    pub(super) fn may_be_included(&self, path: &FilePath) -> bool {
        let fits =
            |(start, end): &(String, String)| path.as_str().contains(start) && path.as_str().ends_with(end);
        self.includes.lock().iter().any(fits)
    }

    pub(super) fn has_learned(&self, path: &FilePath) -> bool {
        self.learned.lock().contains(path) || self.of_profiles.lock().contains(path)
    }

    /// The learned templates that still exist. The others are forgotten.
    pub(super) fn learned(&self, state: &TftpState) -> Vec<FilePath> {
        let mut learned = self.learned.lock();
        learned.retain(|path| state.lookup(path).is_some());
        let of_profiles = self.of_profiles.lock();
        let included = of_profiles
            .difference(&learned)
            .filter(|path| state.lookup(path).is_some());
        learned.iter().chain(included).cloned().collect()
    }
}
