//! Why a file could not be read or written.

use std::io;

/// Why a file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The reader failed.
    #[error("reading the file at byte {offset}")]
    Read {
        /// Offset in the file, in bytes.
        offset: u64,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a bbolt database, or both of its meta pages are corrupt.
    #[error("the file is not an etcd snapshot: it has no valid bbolt header")]
    NotBolt,
    /// The file is a bbolt database, but not etcd's.
    #[error("the file is not an etcd snapshot: its database has no bucket `{bucket}`")]
    NotEtcd {
        /// The missing bucket, which every etcd creates.
        bucket: &'static str,
    },
    /// The file is truncated or has trailing data.
    #[error("the file is truncated or has trailing data: it has {bytes} bytes, expected {expected}")]
    WrongLength {
        /// Length of the file.
        bytes: u64,
        /// Length of the database plus its checksum.
        expected: u64,
    },
    /// The database does not match the SHA-256 after it.
    #[error("the file is damaged: its SHA-256 does not match the checksum at its end")]
    WrongSum,
    /// A page of the database is damaged or too long.
    #[error("cannot read page {page} of the database: {reason}")]
    ReadPage {
        /// Number of the page.
        page: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A record of etcd is damaged.
    #[error("cannot read the record at byte {offset}: {reason}")]
    ReadRecord {
        /// Offset in the file, in bytes.
        offset: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
}

/// Why a file could not be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The revision is too large for etcd.
    #[error("etcd has no revision {revision}: its maximum is 2^63 - 1")]
    InvalidRevision {
        /// The revision of the store.
        revision: u64,
    },
    /// A key violates a requirement of etcd or of [`SnapshotFile`](crate::snapshot::SnapshotFile).
    #[error("cannot write the key of revision {revision}: {reason}")]
    InvalidKey {
        /// The key's modification revision.
        revision: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// There are more users or roles than the file can hold.
    #[error("cannot write more than 65,535 users or roles")]
    TooManyUsers,
    /// The iterator yielded different keys on its second pass.
    #[error("cannot write the snapshot file: the keys changed between the two passes over them")]
    ChangedKeys,
}
