//! A temporary file for the blobs of a state that is built without a log: in a replay, a salvage or an import.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cell::{CACHED_BYTES_MAX, Place};
use super::scope;

/// Moves new blobs into a file without a name, which ends with the last of them. What it cannot write stays in memory.
#[derive(Debug)]
pub struct Spill {
    directory: PathBuf,
    /// A small state needs no file.
    cache_room: usize,
    file: Option<Arc<File>>,
    end: u64,
    has_failed: bool,
}

impl Spill {
    /// A spill whose file will be on the volume of `path`.
    #[must_use]
    pub fn beside(path: &Path) -> Self {
        Self {
            directory: path.with_file_name("."),
            cache_room: CACHED_BYTES_MAX,
            file: None,
            end: 0,
            has_failed: false,
        }
    }

    /// Runs `change`, and moves the blobs that it has created out of memory.
    pub fn take<T>(&mut self, change: impl FnOnce() -> T) -> T {
        let (result, created) = scope::changing(change);
        for cell in created.cells {
            let bytes = cell.copies.lock().bytes.clone().unwrap_or_default();
            if let Some(left) = self.cache_room.checked_sub(bytes.len()) {
                self.cache_room = left;
            } else if !self.has_failed {
                match self.append(&bytes) {
                    Ok(place) => cell.move_to(place, false),
                    Err(error) => {
                        self.has_failed = true;
                        self.warn(&error);
                    }
                }
            }
        }
        result
    }

    /// Another file without a name, on the same volume.
    pub(crate) fn new_file(&self) -> io::Result<File> {
        tempfile::tempfile_in(&self.directory)
    }

    /// Says why the process needs more memory than its sizing rule allows.
    pub(crate) fn warn(&self, error: &io::Error) {
        let directory = self.directory.display();
        tracing::warn!(%directory, %error, "cannot write a temporary file, so the values stay in memory");
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<Place> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => Arc::new(self.new_file()?),
        };
        let offset = self.end;
        self.file.insert(file.clone()).write_all_at(bytes, offset)?;
        self.end += bytes.len() as u64;
        Ok(Place { file, offset })
    }
}
