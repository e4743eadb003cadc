//! Checksums of the single chunks of a blob. With the SHA-256 alone, a client would wait for the hash of a whole image
//! before its first block.

use std::fs::File;
use std::io::{self, Read as _};

use sha2::{Digest, Sha256};
use tftp_core::state::ContentHash;

use super::CHUNK_BYTES;

/// Computes a blob's SHA-256, and the CRC-32C of each chunk.
#[derive(Debug, Default)]
pub(super) struct ContentHasher {
    sha256: Sha256,
    crcs: Vec<u32>,
    pub(super) length: u64,
}

impl ContentHasher {
    /// Hashes the rest of a file. Blocks.
    pub(super) fn of_file(file: &File) -> io::Result<Self> {
        let (mut hasher, mut chunk) = (Self::default(), Vec::new());
        while file.take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
            hasher.update(&chunk);
            chunk.clear();
        }
        Ok(hasher)
    }

    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        self.sha256.update(bytes);
        while !bytes.is_empty() {
            let within = self.length % CHUNK_BYTES;
            let room = usize::try_from(CHUNK_BYTES - within).unwrap_or(usize::MAX);
            let (part, rest) = bytes.split_at(room.min(bytes.len()));
            let before = self.crcs.pop_if(|_| within > 0).unwrap_or(0);
            self.crcs.push(crc32c::crc32c_append(before, part));
            self.length += part.len() as u64;
            bytes = rest;
        }
    }

    pub(super) fn finish(self) -> (ContentHash, Vec<u32>) {
        (ContentHash(self.sha256.finalize().into()), self.crcs)
    }
}

/// The file format: each CRC in little endian. It needs no checksum of its own, because the SHA-256 decides a mismatch.
pub(super) fn encode(crcs: &[u32]) -> Vec<u8> {
    crcs.iter().flat_map(|crc| crc.to_le_bytes()).collect()
}

pub(super) fn decode(bytes: &[u8]) -> Vec<u32> {
    bytes
        .as_chunks()
        .0
        .iter()
        .copied()
        .map(u32::from_le_bytes)
        .collect()
}
