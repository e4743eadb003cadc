//! The names of the group's files that an edge cache does not hold. No rule or template may take such a file for absent,
//! also after a restart without the WAN link, so the names are stored.

use std::collections::BTreeSet;
use std::path::Path;

use base::StateFile;
use base::atomic::Fsync;
use parking_lot::Mutex;
use tftp_core::path::FilePath;

#[derive(Debug)]
pub(in crate::files) struct Uncached {
    file: StateFile<BTreeSet<FilePath>>,
    /// `None` while the stored names are damaged. Any file may then be one of the group's.
    names: Mutex<Option<BTreeSet<FilePath>>>,
}

impl Uncached {
    /// Reads the stored names. Blocks.
    pub(super) fn open(dir: &Path) -> Self {
        let file = StateFile::new(dir, "uncached.json");
        let names = file.read().inspect_err(|error| {
            tracing::warn!(%error, "this edge cache serves no fallback until it has its group's file list");
        });
        Self {
            names: Mutex::new(names.ok().map(Option::unwrap_or_default)),
            file,
        }
    }

    pub(super) fn contains(&self, path: &FilePath) -> bool {
        self.names
            .lock()
            .as_ref()
            .is_none_or(|names| names.contains(path))
    }

    /// Adds `names`, or replaces the former ones if they come from the group's whole list.
    pub(super) async fn note(&self, mut names: BTreeSet<FilePath>, is_whole: bool) {
        match &*self.names.lock() {
            _ if is_whole => {}
            Some(former) => names.extend(former.iter().cloned()),
            None => return,
        }
        let (file, former) = (self.file.clone(), self.names.lock().replace(names.clone()));
        if former.as_ref() != Some(&names)
            && let Err(error) = base::blocking(move || file.write(&names, Fsync::No))
                .await
                .flatten()
        {
            tracing::warn!(%error, "cannot store the names of the files that this edge cache lacks");
        }
    }
}
