//! Where a copy of a server's log lies in that log.

use std::sync::Arc;

use crate::Refusal;

/// How the lines of a copy get their positions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum LogPosition {
    /// The copy has no position, so its content must show that it continues the known log.
    #[default]
    Unknown,
    /// The copy is a part of a file.
    File {
        /// A name that the file keeps when it is rotated, and that no other file of the server ever has.
        identity: Arc<str>,
        /// The number of bytes that precede the copy in the file.
        offset: u64,
    },
    /// Each line begins with an RFC 3339 timestamp, or belongs to the line before it.
    Timestamps {
        /// The number of lines that have the copy's first timestamp and precede the copy. If it is unknown, the lines with
        /// that timestamp are not extracted from this copy.
        offset: Option<u64>,
    },
}

impl LogPosition {
    /// Builds the position from a request's `file`, `timestamps` and `offset` parameters.
    ///
    /// # Errors
    /// If they do not go together.
    pub fn new(file: Option<Arc<str>>, timestamps: bool, offset: Option<u64>) -> Result<Self, Refusal> {
        let sentence = match (file, timestamps, offset) {
            (None, false, None) => return Ok(Self::Unknown),
            (None, true, offset) => return Ok(Self::Timestamps { offset }),
            (Some(identity), ..) if identity.is_empty() => "`file` is empty: it must identify the log's file",
            (Some(identity), false, Some(offset)) => return Ok(Self::File { identity, offset }),
            (Some(_), false, None) => {
                "`file` needs `offset`: the number of bytes that precede the copy, 0 for a whole file"
            }
            (Some(_), true, _) => "`file` and `timestamps` both give the position: leave one of them out",
            (None, false, Some(_)) => "`offset` needs `file` or `timestamps`",
        };
        Err(Refusal::bad(sentence))
    }
}
