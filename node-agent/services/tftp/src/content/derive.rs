//! Netascii conversions (RFC 1350 §1, RFC 764 via RFC 854). Content is converted once and the result is stored as a
//! file, so that a block's offset follows from its number and `tsize` is exact.
//!
//! A conversion can be recreated at any time, so it is neither fsynced nor kept across a restart.

use std::fs::File;
use std::io::Read;

use super::writer::TempFile;
use super::{CHUNK_BYTES, ContentError, ContentStore};
use crate::netascii;
use crate::state::ContentHash;

/// Converts the content to netascii and returns the converted length. Blocks.
pub(super) fn derive(store: &ContentStore, hash: ContentHash) -> Result<u64, ContentError> {
    let source = store.raw_path(&hash);
    let mut file = File::open(&source).map_err(|error| store.read_error(hash, &source, error))?;
    let mut temp = TempFile::create(store.temp_path())?;
    let mut input = vec![0; usize::try_from(CHUNK_BYTES).unwrap_or(usize::MAX)];
    let mut output = Vec::with_capacity(2 * input.len());
    let mut length = 0;
    loop {
        let read = file
            .read(&mut input)
            .map_err(|error| ContentError::io("read", &source, error))?;
        if read == 0 {
            break;
        }
        output.clear();
        netascii::encode(&input[..read], &mut output);
        temp.write(&output)?;
        length += output.len() as u64;
    }
    let target = store.netascii_path(&hash);
    temp.rename_into(&target)?;
    Ok(length)
}
