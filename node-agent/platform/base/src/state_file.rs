//! A small JSON file in a data directory. Reading it tells a file that is absent from one that is damaged.

use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::atomic::Fsync;
use crate::small_file;

/// The place of a file that holds one `T` as JSON. It has no checksum, so a change that leaves a valid `T` goes unnoticed.
#[derive(Debug, Clone)]
pub struct StateFile<T> {
    path: PathBuf,
    content: PhantomData<fn() -> T>,
}

/// A state file exists, but its value is unknown. It may have said anything, so it must not count as absent.
#[derive(Debug)]
pub struct DamagedFile {
    path: PathBuf,
    cause: io::Error,
}

impl<T> StateFile<T> {
    /// Names the file, without touching the disk.
    #[must_use]
    pub fn new(data_dir: &Path, name: &str) -> Self {
        Self {
            path: data_dir.join(name),
            content: PhantomData,
        }
    }

    /// The file's path, for messages.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the value; `None` only if the file does not exist. Blocks.
    ///
    /// # Errors
    /// When the file cannot be read, or holds no `T`.
    pub fn read(&self) -> Result<Option<T>, DamagedFile>
    where
        T: DeserializeOwned,
    {
        let damaged = |cause| DamagedFile {
            path: self.path.clone(),
            cause,
        };
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(damaged)?,
        };
        let value = serde_json::from_slice(&bytes).map(Some);
        value.map_err(|error| damaged(io::Error::new(ErrorKind::InvalidData, error)))
    }

    /// Replaces the file as [`small_file::replace`] does. Blocks.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, value: &T, fsync: Fsync) -> io::Result<()>
    where
        T: Serialize,
    {
        small_file::replace(&self.path, &serde_json::to_vec(value)?, fsync)
    }
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.cause.kind() {
            ErrorKind::InvalidData => "damaged",
            _ => "unreadable",
        };
        write!(formatter, "{} is {state}: {}", self.path.display(), self.cause)
    }
}

impl std::error::Error for DamagedFile {}

/// An error of the operating system stays as it is, because its number tells a bad disk from a missing permission.
impl From<DamagedFile> for io::Error {
    fn from(damaged: DamagedFile) -> Self {
        match damaged.cause.kind() {
            ErrorKind::InvalidData => Self::new(ErrorKind::InvalidData, damaged),
            _ => damaged.cause,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_absent_until_it_is_written_as_compact_json() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::<Vec<u8>>::new(dir.path(), "state.json");
        assert_eq!(file.read().unwrap(), None);
        file.write(&vec![1, 2], Fsync::No).unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), "[1,2]");
        assert_eq!(file.read().unwrap(), Some(vec![1, 2]));
    }

    #[test]
    fn file_without_a_value_is_damaged_and_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::<Vec<u8>>::new(dir.path(), "state.json");
        for text in ["", "[1,", "null", "{}"] {
            fs::write(file.path(), text).unwrap();
            let error = io::Error::from(file.read().unwrap_err());
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{text}");
            assert!(error.to_string().contains("state.json is damaged"), "{error}");
        }
    }

    #[test]
    fn unreadable_file_keeps_the_error_of_the_operating_system() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::<Vec<u8>>::new(dir.path(), "state.json");
        fs::create_dir(file.path()).unwrap();
        let damaged = file.read().unwrap_err();
        assert!(
            damaged.to_string().contains("state.json is unreadable"),
            "{damaged}"
        );
        assert!(io::Error::from(damaged).raw_os_error().is_some());
    }
}
