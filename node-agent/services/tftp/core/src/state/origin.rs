//! Tracks which source each file came from, so that a source replaces and removes only its own files. Pure.

use std::collections::BTreeMap;

use replication::{LogTime, RestoreError};

use super::{FileVersion, NewFile, Outcome, TftpState};
use crate::path::FilePath;

/// Maps each file that came from a source to that source's name. Files that clients have put have no entry.
#[derive(Debug, Default)]
pub(super) struct Origins(pub(super) BTreeMap<FilePath, String>);

impl Origins {
    /// Forgets which source the file came from, because the file was put or removed.
    pub(super) fn forget(&mut self, path: &FilePath) {
        self.0.remove(path);
    }

    /// Encodes the map as the last part of a snapshot. `None` if no file came from a source.
    pub(super) fn snapshot(&self) -> Option<Vec<u8>> {
        let encoded = || postcard::to_allocvec(&self.0).expect("a map of strings always serialises");
        (!self.0.is_empty()).then(encoded)
    }

    /// The inverse of [`Origins::snapshot`].
    pub(super) fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        postcard::from_bytes(bytes)
            .map(Self)
            .map_err(|error| RestoreError {
                reason: format!("the files' sources do not decode: {error}"),
            })
    }
}

impl TftpState {
    /// The source that a file came from. `None` if a client put the file, or it does not exist.
    #[must_use]
    pub fn origin(&self, path: &FilePath) -> Option<&str> {
        self.origins.0.get(path).map(String::as_str)
    }

    /// All files that came from sources, sorted by path, each with its source's name.
    pub fn sourced(&self) -> impl Iterator<Item = (&FilePath, &FileVersion, &str)> {
        let origins = self.origins.0.iter();
        origins.filter_map(|(path, source)| Some((path, self.files.get(path)?, source.as_str())))
    }

    pub(super) fn put_from(
        &mut self,
        at: LogTime,
        source: String,
        file: NewFile,
        files_max: u32,
        content_bytes_max: u64,
    ) -> Outcome {
        if self.files.contains_key(&file.path) && self.origin(&file.path) != Some(&source) {
            return Outcome::OfAnother;
        }
        let path = file.path.clone();
        let outcome = self.put(at, vec![file], files_max, content_bytes_max);
        if matches!(outcome, Outcome::Put { .. }) {
            self.origins.0.insert(path, source);
        }
        outcome
    }

    pub(super) fn change_from(
        &mut self,
        at: LogTime,
        source: &str,
        (mut put, remove): (Vec<NewFile>, &[FilePath]),
        (files_max, content_bytes_max): (u32, u64),
    ) -> Outcome {
        put.retain(|file| !self.files.contains_key(&file.path) || self.origin(&file.path) == Some(source));
        let paths: Vec<_> = put.iter().map(|file| file.path.clone()).collect();
        let outcome = self.put(at, put, files_max, content_bytes_max);
        if matches!(outcome, Outcome::Put { .. }) {
            let origins = paths.into_iter().map(|path| (path, source.to_owned()));
            self.origins.0.extend(origins);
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
