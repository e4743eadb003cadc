//! Errors of putting and reading files.

use std::collections::BTreeSet;

use replication::{NodeId, ProposeError};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::FetchError;
use crate::content::ContentError;

/// Why a put failed.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// The sender's stream failed.
    #[error("file was not received: {0}")]
    Receive(String),
    /// The received size differs from the declared size.
    #[error("received {received} bytes, but the sender declared {declared}")]
    SizeDiffers {
        /// Bytes that the sender declared.
        declared: u64,
        /// Bytes that were received.
        received: u64,
    },
    /// The file would exceed the limit on the total content size.
    #[error(
        "file is too large: only {free} of {content_bytes_max} bytes of storage are free; remove files or raise contentBytesMax"
    )]
    TooLarge {
        /// The limit on the total content size, in bytes.
        content_bytes_max: u64,
        /// Bytes still available under that limit.
        free: u64,
    },
    /// The group has reached its limit on the number of files.
    #[error("the group would have more than {files_max} files; remove some or raise filesMax")]
    TooManyFiles {
        /// Maximum number of files in the group.
        files_max: u32,
    },
    /// The received data does not match the expected hash.
    #[error("the file has the SHA-256 {found}, expected {expected}")]
    HashDiffers {
        /// The expected SHA-256.
        expected: ContentHash,
        /// The SHA-256 of the received data.
        found: ContentHash,
    },
    /// A file source (synced directory or URL) tried to replace a file that a client or another source had stored.
    #[error(
        "a file of that name exists and does not belong to this source: a client or another entry of `sources` \
         stored it"
    )]
    OfAnother,
    /// The name belongs to the file source that the text names.
    #[error("{0}")]
    OfSource(String),
    /// The file exists, and the upload may not overwrite it.
    #[error("a file of that name already exists, and this upload may not overwrite it")]
    Exists,
    /// A faulty template or table would replace a better one, or take files away from devices.
    /// The text says what is wrong with it.
    #[error("{0}")]
    Faulty(String),
    /// Writing to this member's disk failed.
    #[error("the file's content could not be stored on this member's disk")]
    Store(#[source] ContentError),
    /// No quorum stored the content in time. The file is unchanged.
    #[error("no majority stored the content in time, only members {holders:?}: {failures}")]
    NoQuorum {
        /// Members that hold the content.
        holders: BTreeSet<NodeId>,
        /// The errors of the other members.
        failures: String,
    },
    /// This member is not the leader, or the proposal failed. After [`ProposeError::OutcomeUnknown`] the put may still
    /// have succeeded.
    #[error("could not commit the file to the Raft log")]
    Propose(#[source] ProposeError),
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum GetError {
    /// The file does not exist in this member's state.
    #[error("there is no file {0}")]
    NotFound(FilePath),
    /// This member lacks the file's content and could not fetch it from a peer.
    #[error("content of the file could not be fetched from another member")]
    Fetch(#[source] FetchError),
}
