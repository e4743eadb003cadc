//! A minimal bbolt reader: pages, and the B+ trees that hold the buckets.
//!
//! ```text
//! page       | id u64 | flags u16 | count u16 | overflow u32 | count elements of 16 bytes | keys and values |
//! meta page  | header of a page | magic u32 | version u32 | page size u32 | flags u32 | root u64 |
//!            | sequence u64 | free list u64 | pages u64 | transaction u64 | FNV-1a of these 56 bytes u64 |
//! branch     element: | position u32 | key size u32 | page u64 |
//! leaf       element: | flags u32 | position u32 | key size u32 | value size u32 |
//! bucket     value of a leaf's element: | root u64 | sequence u64 | if root is 0, a page |
//! ```
//!
//! Facts from bbolt 1.4, `internal/common/{meta,page,bucket}.go`. Numbers are little endian, as on all machines
//! that etcd supports but s390x. Pages 0 and 1 are meta pages, written in turn. A page continues in the `overflow` pages
//! after it, and a position counts from the start of its element. The root's leaves hold the buckets by name.

use std::io::{Read, Seek, SeekFrom};
use std::ops::RangeInclusive;

use bytes::{Buf as _, Bytes};

use crate::snapshot::Error;

pub(crate) const MAGIC: u32 = 0xED0C_DAED;
pub(crate) const VERSION: u32 = 2;
/// Valid page sizes as powers of two, from 1 KiB to 16 MiB. bbolt uses the page size of the machine.
const PAGE_SIZES: RangeInclusive<u32> = 10..=24;
pub(crate) const HEADER_BYTES: usize = 16;
const META_BYTES: usize = 64;
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Size of a bucket's header, which precedes its inline page.
pub(crate) const BUCKET_BYTES: usize = 16;
pub(crate) const BRANCH: u16 = 1;
pub(crate) const LEAF: u16 = 2;
pub(crate) const META: u16 = 4;
/// Marks a leaf element as a bucket.
pub(crate) const BUCKET: u32 = 1;
/// Maximum accepted size of a page with its overflow pages. A page holds up to four large values, and values rarely
/// exceed 10 MiB, above which etcd warns about the request size.
pub(crate) const PAGE_BYTES_MAX: usize = 64 << 20;

/// Fills the buffer from an offset of the file.
pub(crate) fn read_at(file: &mut (impl Read + Seek), offset: u64, into: &mut [u8]) -> Result<(), Error> {
    let sought = file.seek(SeekFrom::Start(offset));
    let read = sought.and_then(|_| file.read_exact(into));
    read.map_err(|source| Error::Read { offset, source })
}

/// The state of the database after one transaction.
pub(crate) struct Meta {
    page_bytes: u32,
    root: u64,
    /// The high-water mark: greater than the ID of every page.
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// Reads both meta pages, and returns the newer of those that are valid.
    pub(crate) fn find(file: &mut (impl Read + Seek)) -> Result<Self, Error> {
        let first = Self::read(file, 0)?;
        let second = match &first {
            Some(first) => Self::read(file, first.page_bytes.into())?,
            // Without a valid first meta page the page size is unknown, so look for the second meta page at each
            // possible page size.
            None => {
                let mut found = None;
                for size in PAGE_SIZES.map(|power| 1 << power) {
                    found = found.or(Self::read(file, size.into())?.filter(|meta| meta.page_bytes == size));
                }
                found
            }
        };
        let metas = [first, second].into_iter().flatten();
        metas.max_by_key(|meta| meta.transaction).ok_or(Error::NotBolt)
    }

    /// Returns `None` if there is no valid meta page at this offset.
    fn read(file: &mut (impl Read + Seek), offset: u64) -> Result<Option<Self>, Error> {
        let mut page = [0; HEADER_BYTES + META_BYTES];
        match read_at(file, offset, &mut page) {
            Err(Error::Read { source, .. }) if source.kind() == std::io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
            Ok(()) => Ok(Self::decode(&page[HEADER_BYTES..])),
        }
    }

    fn decode(mut meta: &[u8]) -> Option<Self> {
        let sum = fnv1a(&meta[..META_BYTES - 8]);
        let (magic, version, page_bytes) = (meta.get_u32_le(), meta.get_u32_le(), meta.get_u32_le());
        let (_flags, root, _sequence) = (meta.get_u32_le(), meta.get_u64_le(), meta.get_u64_le());
        let (_free, pages, transaction) = (meta.get_u64_le(), meta.get_u64_le(), meta.get_u64_le());
        let is_size = page_bytes.is_power_of_two() && PAGE_SIZES.contains(&page_bytes.ilog2());
        let is_valid = magic == MAGIC && version == VERSION && meta.get_u64_le() == sum && is_size;
        // Reject a page count that implies more than 2^63 bytes, because no file is that long.
        (is_valid && pages < (1 << 63) / u64::from(page_bytes)).then_some(Self {
            page_bytes,
            root,
            pages,
            transaction,
        })
    }

    /// Length of the database in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages * u64::from(self.page_bytes)
    }

    /// Whether a file of this length can be a member's database file, which etcd preallocates beyond the used pages.
    pub(crate) fn can_fill(&self, file_bytes: u64) -> bool {
        file_bytes >= self.bytes() && file_bytes.is_multiple_of(self.page_bytes.into())
    }
}

/// FNV-1a with 64 bits.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3)
    })
}

/// The pages of a database.
pub(crate) struct Database<R> {
    file: R,
    meta: Meta,
}

impl<R: Read + Seek> Database<R> {
    /// Wraps a database file, which must be at least as long as `meta` says.
    pub(crate) const fn new(file: R, meta: Meta) -> Self {
        Self { file, meta }
    }

    pub(crate) fn into_file(self) -> R {
        self.file
    }

    /// Finds the bucket of this name.
    pub(crate) fn bucket(&mut self, name: &'static str) -> Result<Bucket, Error> {
        let mut found = None;
        self.each_of_tree(self.meta.root, |entry| {
            if entry.is_bucket && entry.key == name {
                found = Some(entry.bucket()?);
            }
            Ok(())
        })?;
        found.ok_or(Error::NotEtcd { bucket: name })
    }

    /// Visits all entries of a bucket in key order. A nested bucket is an error, because etcd creates none.
    pub(crate) fn each(
        &mut self,
        bucket: Bucket,
        mut visit: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let visit = |entry: Entry| match entry.is_bucket {
            true => Err(damaged(entry.page, "it has an unexpected nested bucket")),
            false => visit(entry),
        };
        match bucket {
            Bucket::Tree { root } => self.each_of_tree(root, visit),
            Bucket::Inline(page) => page.each(&mut Bytes::new(), visit),
        }
    }

    fn each_of_tree(
        &mut self,
        root: u64,
        mut visit: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // Count the visited pages to detect a cycle in a corrupt file: a valid tree contains each page at most once.
        let mut unseen = self.meta.pages;
        let (mut ahead, mut last) = (vec![root], Bytes::new());
        while let Some(id) = ahead.pop() {
            let page = self.page(id)?;
            let children = if page.is_leaf { 0 } else { page.count as u64 };
            unseen = unseen
                .checked_sub(page.overflow + children)
                .ok_or_else(|| damaged(id, "it leads to more pages than there are"))?;
            if page.is_leaf {
                page.each(&mut last, &mut visit)?;
            } else {
                let elements = page.elements().chunks_exact(ELEMENT_BYTES);
                ahead.extend(elements.rev().map(|element| (&element[8..]).get_u64_le()));
            }
        }
        Ok(())
    }

    fn page(&mut self, id: u64) -> Result<Page, Error> {
        if id >= self.meta.pages {
            return Err(damaged(id, "it is beyond the end"));
        }
        let offset = id * u64::from(self.meta.page_bytes);
        let mut bytes = vec![0; self.meta.page_bytes as usize];
        read_at(&mut self.file, offset, &mut bytes)?;
        let (own_id, overflow) = ((&bytes[..]).get_u64_le(), (&bytes[12..]).get_u32_le());
        if own_id != id {
            return Err(damaged(id, "its header has the wrong page ID"));
        }
        if u64::from(overflow) >= self.meta.pages - id {
            return Err(damaged(id, "it extends beyond the end"));
        }
        if overflow > 0 {
            let all_bytes = bytes.len().saturating_mul((overflow as usize).saturating_add(1));
            if all_bytes > PAGE_BYTES_MAX {
                return Err(damaged(id, "it is longer than 64 MiB"));
            }
            bytes.resize(all_bytes, 0);
            read_at(&mut self.file, offset, &mut bytes)?;
        }
        Page::decode(id, offset, bytes.into())
    }
}

/// Where the entries of a bucket are.
pub(crate) enum Bucket {
    /// In a tree of pages.
    Tree { root: u64 },
    /// In a page embedded in the bucket's value. bbolt does this for small buckets.
    Inline(Page),
}

/// A page with its overflow pages, or the page of an inline bucket.
pub(crate) struct Page {
    /// The page ID, for error messages. For an inline bucket, it is the ID of the enclosing page.
    id: u64,
    /// Offset in the file.
    offset: u64,
    is_leaf: bool,
    /// Number of elements.
    count: usize,
    /// Number of overflow pages.
    overflow: u64,
    bytes: Bytes,
}

impl Page {
    fn decode(id: u64, offset: u64, bytes: Bytes) -> Result<Self, Error> {
        let Some(mut header) = bytes.get(8..HEADER_BYTES) else {
            return Err(damaged(id, "a bucket is truncated"));
        };
        let (kind, count, overflow) = (header.get_u16_le(), header.get_u16_le(), header.get_u32_le());
        let count = usize::from(count);
        if !matches!(kind, BRANCH | LEAF) {
            return Err(damaged(id, "it is neither a branch nor a leaf"));
        }
        if bytes.len() < HEADER_BYTES + count * ELEMENT_BYTES {
            return Err(damaged(id, "it has more elements than bytes"));
        }
        Ok(Self {
            id,
            offset,
            is_leaf: kind == LEAF,
            count,
            overflow: overflow.into(),
            bytes,
        })
    }

    fn elements(&self) -> &[u8] {
        &self.bytes[HEADER_BYTES..][..self.count * ELEMENT_BYTES]
    }

    /// Visits the entries of a leaf. `last` must hold the preceding key, and is updated to the page's last key.
    fn each(&self, last: &mut Bytes, mut visit: impl FnMut(Entry) -> Result<(), Error>) -> Result<(), Error> {
        let elements = self.elements();
        // Keys and values must not overlap, which bounds their total size by that of the page.
        let mut end = HEADER_BYTES + elements.len();
        for (index, mut element) in elements.chunks_exact(ELEMENT_BYTES).enumerate() {
            let flags = element.get_u32_le();
            let position = element.get_u32_le() as usize;
            let (key_bytes, value_bytes) = (element.get_u32_le() as usize, element.get_u32_le() as usize);
            let key_at = (HEADER_BYTES + index * ELEMENT_BYTES).saturating_add(position);
            let value_at = key_at.saturating_add(key_bytes);
            let value_end = value_at.saturating_add(value_bytes);
            if key_at < end || value_end > self.bytes.len() {
                return Err(damaged(self.id, "an element has an invalid position"));
            }
            end = value_end;
            let key = self.bytes.slice(key_at..value_at);
            if key <= *last {
                return Err(damaged(self.id, "its keys are out of order"));
            }
            last.clone_from(&key);
            visit(Entry {
                key,
                value: self.bytes.slice(value_at..value_end),
                offset: self.offset + value_at as u64,
                page: self.id,
                is_bucket: flags & BUCKET != 0,
            })?;
        }
        Ok(())
    }
}

/// A key with its value, or a bucket with its name.
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// Offset of the value in the file.
    pub(crate) offset: u64,
    page: u64,
    is_bucket: bool,
}

impl Entry {
    fn bucket(&self) -> Result<Bucket, Error> {
        let Some((root, _)) = self.value.split_first_chunk() else {
            return Err(damaged(self.page, "a bucket is truncated"));
        };
        match u64::from_le_bytes(*root) {
            0 => {
                let inside = self.value.slice(BUCKET_BYTES.min(self.value.len())..);
                let page = Page::decode(self.page, self.offset + BUCKET_BYTES as u64, inside)?;
                match page.is_leaf {
                    true => Ok(Bucket::Inline(page)),
                    false => Err(damaged(self.page, "an inline bucket has a branch page")),
                }
            }
            root => Ok(Bucket::Tree { root }),
        }
    }
}

fn damaged(page: u64, reason: &'static str) -> Error {
    Error::ReadPage { page, reason }
}
