//! Netascii conversions (RFC 1350 §1, RFC 764 via RFC 854). Content is converted once and the result is stored as a
//! file, so that a block's offset follows from its number and `tsize` is exact.
//!
//! A conversion can be recreated at any time, so it is neither fsynced nor kept across a restart.

use tftp_core::netascii;
use tftp_core::state::ContentHash;

use super::checksums::ContentHasher;
use super::writer::TempFile;
use super::{BlobKey, CHUNK_BYTES, ContentError, ContentStore};

/// Converts the content to netascii and returns the converted length. Blocks.
pub(super) fn derive(store: &ContentStore, hash: ContentHash) -> Result<u64, ContentError> {
    let key = BlobKey::Raw(hash);
    let file = store.open_file(&key)?;
    let mut temp = TempFile::create(store.temp_path())?;
    let (mut input, mut output, mut hasher) = (Vec::new(), Vec::new(), ContentHasher::default());
    for index in 0..=store.size(&hash).ok_or(ContentError::Missing(hash))? / CHUNK_BYTES {
        store.read_verified(&key, &file, index, &mut input)?;
        output.clear();
        netascii::encode(&input, &mut output);
        hasher.update(&output);
        temp.write(&output)?;
    }
    let length = hasher.length;
    let target = store.netascii_path(&hash);
    temp.rename_into(&target)?;
    store.forget(&BlobKey::Netascii(hash));
    store.set_checksums(BlobKey::Netascii(hash), hasher.finish().1);
    Ok(length)
}
