//! Hashes local files, and names a profile's files by their content.

use std::io::{self, Read};

use sha2::{Digest as _, Sha256};
use tftp_core::state::ContentHash;
use tftp_server::boot::inventory::is_name_character;
use tftp_server::boot::route::DIGEST_CHARS;

/// Size of the buffer for reading a local file.
pub(crate) const READ_BYTES: usize = 256 << 10;
/// Maximum characters of a file's own name that its stored name keeps.
const NAME_CHARS_MAX: usize = 40;

/// Reads the file to its end, which blocks.
pub(crate) fn hash_of(mut file: impl Read) -> io::Result<ContentHash> {
    let (mut digest, mut chunk) = (Sha256::new(), vec![0; READ_BYTES]);
    while let length @ 1.. = file.read(&mut chunk)? {
        digest.update(&chunk[..length]);
    }
    Ok(ContentHash(digest.finalize().into()))
}

/// A file's name in a profile's directory. It changes with the content, so that a new version replaces no file that a
/// booting machine still needs.
pub(crate) fn stored_name(content: ContentHash, name: &str) -> String {
    let own = name.chars().filter(|character| is_name_character(*character));
    let own = String::from_iter(own.take(NAME_CHARS_MAX));
    format!("{}-{own}", &content.to_string()[..DIGEST_CHARS])
}
