//! Converts the compressed blocks of a gossip message between chitchat's format and the wire format. Pure.
//!
//! ```text
//!  1 byte   2 bytes, little-endian   length bytes         1 byte
//! | kind   | length                 | data         | ... | kind=0 |
//! ```
//! Kind 1 is a compressed block, and kind 2 an uncompressed one. chitchat compresses with zstd. On the wire, blocks are
//! compressed with DEFLATE (RFC 1951), because the previous release reads nothing else. Received blocks may have
//! either compression, so that the next release can send zstd.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// Appends chitchat's `blocks` to `wire`, recompressed with DEFLATE. `None` if they are malformed.
pub(crate) fn to_wire(blocks: &[u8], wire: &mut Vec<u8>) -> Option<()> {
    convert(blocks, wire, |compressed| {
        let data = zstd::bulk::decompress(compressed, BLOCK_BYTES_MAX).ok()?;
        Some(match deflate(&data) {
            Some(deflated) => (COMPRESSED, deflated),
            None => (UNCOMPRESSED, data),
        })
    })
}

/// Appends the received `blocks` to `message` uncompressed, for chitchat to read. `None` if they are malformed, or
/// exceed [`BLOCKS_MAX`] or [`BLOCK_BYTES_MAX`].
pub(crate) fn from_wire(blocks: &[u8], message: &mut Vec<u8>) -> Option<()> {
    convert(blocks, message, |compressed| {
        // DEFLATE has no magic number, so its data may start like zstd's.
        let data = match compressed.starts_with(&ZSTD_MAGIC) {
            true => zstd::bulk::decompress(compressed, BLOCK_BYTES_MAX).ok(),
            false => None,
        };
        Some((UNCOMPRESSED, data.or_else(|| inflate(compressed))?))
    })
}

/// Copies `blocks` to `output`. `replace` returns the new kind and data of each compressed block.
fn convert(
    mut blocks: &[u8],
    output: &mut Vec<u8>,
    replace: impl Fn(&[u8]) -> Option<(u8, Vec<u8>)>,
) -> Option<()> {
    for _ in 0..=BLOCKS_MAX {
        let (&kind, rest) = blocks.split_first()?;
        if kind == END {
            output.push(END);
            return Some(());
        }
        let (length, rest) = rest.split_first_chunk()?;
        let (data, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        let (kind, data) = match kind {
            COMPRESSED => replace(data)?,
            UNCOMPRESSED => (kind, data.to_vec()),
            _ => return None,
        };
        output.push(kind);
        output.extend(u16::try_from(data.len()).ok()?.to_le_bytes());
        output.extend(data);
        blocks = rest;
    }
    None
}

/// `None` if compression would make `data` longer.
fn deflate(data: &[u8]) -> Option<Vec<u8>> {
    let mut deflated = Vec::with_capacity(data.len());
    let mut compressor = Compress::new(Compression::default(), false);
    let status = compressor.compress_vec(data, &mut deflated, FlushCompress::Finish);
    (status.ok()? == Status::StreamEnd).then_some(deflated)
}

fn inflate(compressed: &[u8]) -> Option<Vec<u8>> {
    let mut data = Vec::with_capacity(BLOCK_BYTES_MAX);
    let status = Decompress::new(false).decompress_vec(compressed, &mut data, FlushDecompress::Finish);
    (status.ok()? == Status::StreamEnd).then_some(data)
}

/// The first bytes of a zstd frame (RFC 8878 §3.1.1).
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

const END: u8 = 0;
const COMPRESSED: u8 = 1;
const UNCOMPRESSED: u8 = 2;

/// Maximum number of blocks in a message. Members write blocks of 16 KiB, so this allows 2 KiB for each of
/// [`MEMBERS_MAX`](crate::gossip::MEMBERS_MAX) members.
const BLOCKS_MAX: usize = 32;

/// Maximum size of a block after decompression: the largest value of its length field.
const BLOCK_BYTES_MAX: usize = u16::MAX as usize;

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &[u8] = b"served-0 served-1 served-2 served-0 served-1 served-2 ";

    /// [`TEXT`] in DEFLATE, as the previous release sends and expects it.
    const DEFLATED: [u8; 21] = [
        43, 78, 45, 42, 75, 77, 209, 53, 80, 40, 134, 48, 12, 97, 12, 35, 24, 3, 155, 20, 0,
    ];

    fn stream(blocks: &[(u8, &[u8])]) -> Vec<u8> {
        let mut stream = Vec::new();
        for (kind, data) in blocks {
            stream.push(*kind);
            stream.extend(u16::try_from(data.len()).unwrap().to_le_bytes());
            stream.extend(*data);
        }
        stream.push(END);
        stream
    }

    fn received(wire: &[u8]) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        from_wire(wire, &mut message).map(|()| message)
    }

    #[test]
    fn received_deflate_blocks_reach_chitchat_uncompressed() {
        let wire = stream(&[(COMPRESSED, &DEFLATED), (UNCOMPRESSED, b"x")]);
        let expected = stream(&[(UNCOMPRESSED, TEXT), (UNCOMPRESSED, b"x")]);
        assert_eq!(received(&wire), Some(expected));
        for length in 0..wire.len() {
            assert_eq!(received(&wire[..length]), None, "{length} bytes");
        }
    }

    #[test]
    fn received_zstd_blocks_are_read_up_to_the_size_limit() {
        let wire = |data: &[u8]| stream(&[(COMPRESSED, &zstd::bulk::compress(data, 0).unwrap())]);
        assert_eq!(received(&wire(TEXT)), Some(stream(&[(UNCOMPRESSED, TEXT)])));
        assert_eq!(received(&wire(&vec![0; BLOCK_BYTES_MAX + 1])), None);
    }

    #[test]
    fn zstd_blocks_are_sent_as_deflate_unless_that_is_longer() {
        for (data, kind) in [(TEXT, COMPRESSED), (b"x", UNCOMPRESSED)] {
            let mut wire = Vec::new();
            let compressed = zstd::bulk::compress(data, 0).unwrap();
            to_wire(&stream(&[(COMPRESSED, &compressed)]), &mut wire).unwrap();
            assert_eq!(wire[0], kind);
            assert_eq!(received(&wire), Some(stream(&[(UNCOMPRESSED, data)])));
        }
    }

    #[test]
    fn decompressed_size_is_limited() {
        let blocks = |count| stream(&vec![(COMPRESSED, &DEFLATED[..]); count]);
        assert!(received(&blocks(BLOCKS_MAX)).is_some());
        assert!(received(&blocks(BLOCKS_MAX + 1)).is_none());

        let zeros = |bytes| stream(&[(COMPRESSED, &deflate(&vec![0; bytes]).unwrap())]);
        assert!(received(&zeros(BLOCK_BYTES_MAX)).is_some());
        assert!(received(&zeros(BLOCK_BYTES_MAX + 1)).is_none());
    }
}
