//! The compressed user list (ADC-EXT, ZLIF): chunks that are compressed once and concatenated for each login.
//!
//! Raw DEFLATE chunks (RFC 1951) can be concatenated in any order if each ends on a byte boundary and refers to nothing
//! before itself. A two-byte header and a trailer with the checksum of all lines then make them a zlib stream (RFC
//! 1950).

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::{Compress, Compression, FlushCompress, Status};

/// First bytes of a zlib stream: deflate, a window of 32 KiB, no dictionary.
const HEAD: &[u8] = &[0x78, 0x9c];
/// The last line of the stream, which ends the compression. Some clients stop decompressing at this line,
/// others at the end of the stream.
const LAST_LINE: &[u8] = b"IZOF\n";
/// Header of the block that holds the last line: a final, stored block of five bytes.
const LAST_HEAD: &[u8] = &[1, 5, 0, 0xfa, 0xff];
/// The modulus of Adler-32.
const ADLER_BASE: u64 = 65_521;

/// Compressed lines, to be put into a stream with others.
#[derive(Debug, Clone)]
pub(super) struct Packed {
    deflated: Bytes,
    length: usize,
    checksum: Checksum,
}

/// Adler-32 (RFC 1950, 8.2). Two checksums can be joined into that of both texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Checksum {
    a: u64,
    b: u64,
}

impl Checksum {
    const EMPTY: Self = Self { a: 1, b: 0 };

    fn of(bytes: &[u8]) -> Self {
        // Chunk size, in bytes, for which the sums cannot overflow.
        const AT_ONCE: usize = 1 << 20;
        let mut sum = Self::EMPTY;
        for part in bytes.chunks(AT_ONCE) {
            for byte in part {
                sum.a += u64::from(*byte);
                sum.b += sum.a;
            }
            sum.a %= ADLER_BASE;
            sum.b %= ADLER_BASE;
        }
        sum
    }

    /// Combines two checksums: the result covers the bytes of `self`, followed by `length` bytes whose checksum is
    /// `next`.
    const fn then(self, next: Self, length: usize) -> Self {
        // Adler-32's sum `a` starts at 1. The first part's contribution to `a` is added to the sum `b` once for each
        // byte of the second part.
        let above = self.a + ADLER_BASE - 1;
        Self {
            a: (above + next.a) % ADLER_BASE,
            b: (self.b + next.b + above % ADLER_BASE * (length as u64 % ADLER_BASE)) % ADLER_BASE,
        }
    }

    fn bytes(self) -> [u8; 4] {
        // Both are below 2^16.
        u32::try_from(self.b << 16 | self.a)
            .unwrap_or_default()
            .to_be_bytes()
    }
}

impl Packed {
    pub(super) fn new(lines: &[u8]) -> Self {
        // Use the fastest level. Higher levels compress better, but at this level compressing takes far less time than
        // sending the output.
        let mut compress = Compress::new(Compression::fast(), false);
        let mut deflated = Vec::with_capacity(lines.len() / 2 + 64);
        loop {
            let taken = usize::try_from(compress.total_in()).unwrap_or(usize::MAX);
            let rest = lines.get(taken..).unwrap_or_default();
            let status = compress.compress_vec(rest, &mut deflated, FlushCompress::Sync);
            // If the output buffer is not full, the compressor has written everything, including the end of the block.
            if !matches!(status, Ok(Status::Ok | Status::BufError)) || deflated.len() < deflated.capacity() {
                break;
            }
            deflated.reserve(lines.len() / 4 + 64);
        }
        Self {
            deflated: deflated.into_boxed_slice().into_vec().into(),
            length: lines.len(),
            checksum: Checksum::of(lines),
        }
    }

    /// Bytes of the lines before compression.
    pub(super) const fn length(&self) -> usize {
        self.length
    }
}

/// Builds the zlib stream of these chunks, with `IZOF` as its last line.
pub(super) fn stream<'a>(chunks: impl Iterator<Item = &'a Packed>) -> Vec<Bytes> {
    let mut stream = vec![Bytes::from_static(HEAD)];
    let mut checksum = Checksum::EMPTY;
    for chunk in chunks {
        checksum = checksum.then(chunk.checksum, chunk.length);
        stream.push(chunk.deflated.clone());
    }
    checksum = checksum.then(Checksum::of(LAST_LINE), LAST_LINE.len());
    let mut end = BytesMut::from(LAST_HEAD);
    end.put_slice(LAST_LINE);
    end.put_slice(&checksum.bytes());
    stream.push(end.freeze());
    stream
}

#[cfg(test)]
mod tests {
    use flate2::{Decompress, FlushDecompress};
    use proptest::prelude::*;

    use super::*;

    /// Decompresses a stream that is followed by other bytes. Returns the output and the number of bytes consumed.
    fn unpacked(stream: &[u8]) -> (Vec<u8>, usize) {
        let mut inflate = Decompress::new(true);
        let mut plain = Vec::with_capacity(1 << 20);
        let status = inflate
            .decompress_vec(stream, &mut plain, FlushDecompress::Finish)
            .unwrap();
        assert_eq!(status, Status::StreamEnd);
        (plain, usize::try_from(inflate.total_in()).unwrap())
    }

    #[test]
    fn lists_become_a_good_deal_smaller() {
        let lines: String = (0..256)
            .map(|user| {
                format!("BINF AAA{user:04} IDAAAAAAAAAAAAAAAAAAAA NIuser{user} SL5 FS5 SS12345 SUTCP4,UDP4\n")
            })
            .collect();
        let packed = Packed::new(lines.as_bytes());
        assert!(
            packed.deflated.len() * 4 < lines.len(),
            "{}",
            packed.deflated.len()
        );
        let plain = [lines.as_bytes(), LAST_LINE].concat();
        assert!(unpacked(&stream([&packed].into_iter()).concat()).0 == plain);
    }

    proptest! {
        #[test]
        fn chunks_in_any_order_are_one_stream(
            chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..3000), 0..6),
            rest in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let packed: Vec<Packed> = chunks.iter().map(|chunk| Packed::new(chunk)).collect();
            let whole = stream(packed.iter()).concat();
            let sent = [whole.clone(), rest].concat();
            let plain = [&chunks.concat()[..], LAST_LINE].concat();
            prop_assert_eq!(unpacked(&sent), (plain, whole.len()));
        }
    }
}
