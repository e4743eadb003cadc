//! Tracks which source each file came from, so that a source replaces and removes only its own files. Pure.

use replication::LogTime;

use super::{FileLimits, FileVersion, NewFile, Outcome, TftpState};
use crate::path::FilePath;

impl TftpState {
    /// The source that a file came from. `None` if a client put the file, or it does not exist.
    #[must_use]
    pub fn origin(&self, path: &FilePath) -> Option<&str> {
        self.origins.get(path).map(String::as_str)
    }

    /// All files that came from sources, sorted by path, each with its source's name.
    pub fn sourced(&self) -> impl Iterator<Item = (&FilePath, &FileVersion, &str)> {
        let origins = self.origins.iter();
        origins.filter_map(|(path, source)| Some((path, self.files.get(path)?, source.as_str())))
    }

    /// Whether the file exists, and did not come from `source`.
    pub(super) fn is_of_another(&self, path: &FilePath, source: &str) -> bool {
        self.files.contains_key(path) && self.origin(path) != Some(source)
    }

    pub(super) fn change_from(
        &mut self,
        at: LogTime,
        source: &str,
        (mut put, remove): (Vec<NewFile>, &[FilePath]),
        limits: FileLimits,
    ) -> Outcome {
        put.retain(|file| !self.is_of_another(&file.path, source));
        let paths: Vec<_> = put.iter().map(|file| file.path.clone()).collect();
        let outcome = self.put(at, put, limits);
        if matches!(outcome, Outcome::Put { .. }) {
            let origins = paths.into_iter().map(|path| (path, source.to_owned()));
            self.origins.extend(origins);
            for path in remove {
                self.remove_from(at, source, path);
            }
        }
        outcome
    }

    pub(super) fn remove_from(&mut self, at: LogTime, source: &str, path: &FilePath) -> Outcome {
        if self.origin(path) == Some(source) {
            self.remove(at, path)
        } else {
            Outcome::OfAnother
        }
    }
}
