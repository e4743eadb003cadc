//! Broadcast lines that are in no user's queue yet. Lines that arrive during a broadcast are joined into one chunk,
//! which is cheaper to write and takes only one slot in each of thousands of queues.

use bytes::Bytes;

/// If so many bytes wait, they are put into the users' queues at once.
const PENDING_BYTES_MAX: usize = 64 << 10;

/// Broadcast lines, in order.
#[derive(Debug, Default)]
pub(super) struct Pending {
    chunks: Vec<Bytes>,
    bytes: usize,
    count: u64,
}

impl Pending {
    /// Adds `count` lines. Returns whether the buffer is full.
    pub(super) fn add(&mut self, lines: Bytes, count: u32) -> bool {
        self.bytes += lines.len();
        self.count += u64::from(count);
        self.chunks.push(lines);
        self.bytes >= PENDING_BYTES_MAX
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Takes all lines as one chunk, with their count.
    pub(super) fn take(&mut self) -> Option<(Bytes, u64)> {
        let Self { chunks, count, .. } = std::mem::take(self);
        match &chunks[..] {
            [] => None,
            [one] => Some((one.clone(), count)),
            several => Some((several.concat().into(), count)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_lines_become_one_chunk_in_order() {
        let mut pending = Pending::default();
        assert!(pending.take().is_none() && pending.is_empty());
        let one = Bytes::from_static(b"BMSG AAAB a\n");
        assert!(!pending.add(one.clone(), 1));
        let (lines, count) = pending.take().unwrap();
        assert_eq!((lines.as_ptr(), count), (one.as_ptr(), 1), "it is not copied");
        pending.add(one, 1);
        pending.add(Bytes::from_static(b"IQUI AAAB\nIQUI AAAC\n"), 2);
        let (lines, count) = pending.take().unwrap();
        assert_eq!(
            (&lines[..], count),
            (&b"BMSG AAAB a\nIQUI AAAB\nIQUI AAAC\n"[..], 3)
        );
        assert!(pending.is_empty());
        assert!(
            pending.add(vec![b'\n'; PENDING_BYTES_MAX].into(), 1),
            "no more may wait"
        );
    }
}
