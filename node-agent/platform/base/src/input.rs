//! The source of a hand-edited text, such as a tokens file: a file, or a copy in memory.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::{read_text, strip_bom};

/// A text that is read from a file, or that the group's configuration holds.
#[derive(Clone, PartialEq, Eq)]
pub enum TextInput {
    /// A file on this machine, which may change.
    File(PathBuf),
    /// A fixed text.
    Memory {
        /// What to call the text in messages.
        name: String,
        /// The content. It may hold secrets, so it is never displayed.
        text: Arc<str>,
    },
}

impl TextInput {
    /// Reads the text, and applies [`strip_bom`].
    ///
    /// # Errors
    /// When the file cannot be read, or has more than `file_bytes_max` bytes.
    pub fn read(&self, file_bytes_max: u64) -> io::Result<Vec<u8>> {
        match self {
            Self::Memory { text, .. } => Ok(strip_bom(text.as_bytes().to_vec())),
            Self::File(path) => match fs::metadata(path)?.len() {
                bytes if bytes > file_bytes_max => Err(io::Error::new(
                    io::ErrorKind::FileTooLarge,
                    format!("{self} has {bytes} bytes, but the limit is {file_bytes_max}"),
                )),
                _ => read_text(path),
            },
        }
    }
}

impl From<&Path> for TextInput {
    fn from(path: &Path) -> Self {
        Self::File(path.to_owned())
    }
}

impl fmt::Display for TextInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Memory { name, .. } => f.write_str(name),
        }
    }
}

impl fmt::Debug for TextInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TextInput({self})")
    }
}
