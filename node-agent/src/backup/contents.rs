//! The content of a TFTP group's files, which a backup names by SHA-256 and does not hold.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use futures::{StreamExt, TryStreamExt, stream};
use replication::{Backup, State as _};
use sha2::{Digest, Sha256};
use tftp::state::{ContentHash, TftpState};

use super::pieces::{Pieces, drain};
use super::storage::file_pieces;

/// One content that a backup needs.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) bytes: u64,
    /// The path of a file that has it, for messages.
    pub(super) path: String,
}

/// The content of all files of a TFTP group. Other services have none.
pub(super) fn contents(backup: &Backup) -> anyhow::Result<BTreeMap<ContentHash, Content>> {
    if backup.header.service != TftpState::SERVICE {
        return Ok(BTreeMap::new());
    }
    let state = TftpState::read(&mut *backup.state.open())?;
    let all = state.files().map(|(path, version)| {
        let content = Content {
            bytes: version.size,
            path: path.to_string(),
        };
        (version.content, content)
    });
    Ok(all.collect())
}

/// The same bytes; if they are not those of this hash, they end with an error.
pub(super) fn exactly(hash: ContentHash, pieces: Pieces) -> Pieces {
    let checked = stream::try_unfold(
        (pieces, Sha256::new()),
        move |(mut pieces, mut hasher)| async move {
            match pieces.try_next().await? {
                Some(piece) => {
                    hasher.update(&piece);
                    Ok(Some((piece, (pieces, hasher))))
                }
                None if ContentHash(hasher.finalize().into()) == hash => Ok(None),
                None => Err(io::Error::other(format!(
                    "the bytes do not have the SHA-256 {hash}"
                ))),
            }
        },
    );
    checked.boxed()
}

/// Reads a file, and fails unless it has this hash.
pub(super) async fn verify_file(hash: ContentHash, file: &Path) -> io::Result<()> {
    drain(exactly(hash, file_pieces(tokio::fs::File::open(file).await?))).await
}

/// The largest state of a TFTP group that is read into memory, in bytes: more than any has without its content.
pub(super) const STATE_BYTES_MAX: usize = 2 << 30;
