//! The file in which a member keeps the baseline of a directory source; see `drift.rs`.

use std::io;
use std::path::{Path, PathBuf};

use base::atomic::Fsync;
use base::{blocking, small_file};

use super::held::Hashes;

/// The first byte of the file. The rest is the map from paths to hashes, in postcard.
const FORMAT: u8 = 1;

/// Reads a baseline. A missing or unreadable file gives `None`, which is safe: the member then trusts none of its files
/// that differ from the group's.
pub(super) async fn load(file: PathBuf) -> Option<Hashes> {
    let bytes = blocking(move || std::fs::read(file)).await.ok()?.ok()?;
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}

/// Replaces the stored baseline.
pub(super) async fn store(file: &Path, baseline: &Hashes) -> io::Result<()> {
    let bytes = postcard::to_extend(baseline, vec![FORMAT]).map_err(io::Error::other)?;
    let file = file.to_owned();
    let write = move || {
        file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        small_file::replace(&file, &bytes, Fsync::Yes)
    };
    blocking(write).await?
}
