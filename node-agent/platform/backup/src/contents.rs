//! The content of a group's files. A backup file only refers to it, by SHA-256.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;
use std::{fmt, io};

use futures::{StreamExt, TryStreamExt, stream};
use replication::{Backup, FileContent, Replay};
use sha2::{Digest, Sha256};

use super::chunks::{Chunks, drain};
use super::decoder::{has_files, replay_of};
use super::storage::file_chunks;

/// The SHA-256 of a file's content. Its 64 lowercase hexadecimal digits are the content's name in an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContentDigest(pub(super) [u8; 32]);

impl fmt::Display for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for ContentDigest {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let digest = Self(hex::FromHex::from_hex(text)?);
        anyhow::ensure!(
            digest.to_string() == text,
            "the file digest `{text}` is not in lower case"
        );
        Ok(digest)
    }
}

/// File content that a backup refers to.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) bytes: u64,
    /// The path of one file with this content, for messages.
    pub(super) path: String,
}

/// The file content that a backup refers to.
pub(super) fn contents(backup: &Backup) -> anyhow::Result<BTreeMap<ContentDigest, Content>> {
    match has_files(&backup.header.service) {
        true => Ok(replayed_contents(&replay_of(backup)?)),
        false => Ok(BTreeMap::new()),
    }
}

/// The content that the files of a replayed state refer to.
pub(super) fn replayed_contents(replay: &Replay) -> BTreeMap<ContentDigest, Content> {
    let keyed = |FileContent { path, sha256, bytes }| (ContentDigest(sha256), Content { bytes, path });
    replay.contents().into_iter().map(keyed).collect()
}

/// Passes a stream through, and ends it with an error unless its SHA-256 is `hash`.
pub(super) fn verify_digest(hash: ContentDigest, chunks: Chunks<'_>) -> Chunks<'_> {
    let checked = stream::try_unfold(
        (chunks, Sha256::new()),
        move |(mut chunks, mut hasher)| async move {
            match chunks.try_next().await? {
                Some(chunk) => {
                    hasher.update(&chunk);
                    Ok(Some((chunk, (chunks, hasher))))
                }
                None if ContentDigest(hasher.finalize().into()) == hash => Ok(None),
                None => Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the content does not match its SHA-256 {hash}"),
                )),
            }
        },
    );
    checked.boxed()
}

/// Reads a file, and fails unless it has this hash.
pub(super) async fn verify_file(hash: ContentDigest, file: &Path) -> io::Result<()> {
    drain(verify_digest(
        hash,
        file_chunks(tokio::fs::File::open(file).await?),
    ))
    .await
}

/// Size limit for a TFTP backup that is read into memory. No group's state reaches it, since it excludes file content.
pub(super) const STATE_BYTES_MAX: usize = 2 << 30;
