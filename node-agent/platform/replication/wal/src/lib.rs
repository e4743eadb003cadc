//! A segmented write-ahead log for one Raft member: entries, votes, truncations, purges and the commit index
//! in one stream of records. It knows nothing of Raft's rules, of openraft or of async.
//!
//! # Few writes
//!
//! A commit of 300 bytes costs about one 4 KiB page. Segments are preallocated with zeros, so an append changes no
//! metadata. (Large batches gain little from that, so their segments are only allocated.)
//! All waiting callers share one write and one fsync (group commit), which also carries the commit index.
//! Obsolete segments are recycled by renaming, unless a caller of [`Wal::locate`] still holds one. `writer` is the only thread that writes batches, and `preparer` is the
//! thread that has the next segment ready.
//!
//! Writes go through the page cache. With `O_DIRECT`, a put by a single client cost three members 23 to 25 KiB of disk
//! writes instead of 15 to 17, used more CPU time, and was no faster.
//!
//! # What is on the disk
//!
//! ```text
//! segment 7 (complete)                segment 8 (being written)            segment 9 (prepared)
//! | header | batch 41 | batch 42 | 0 | header | batch 43 | batch 44 | 0 ... | header | 0 ... |
//!
//! batch:  | batch header: number, oldest segment needed, synced mark, commit index | record | record | ...
//! ```
//!
//! The modules `record` and `segment` define the bytes. A batch is the data of one write, and is recovered either
//! completely or not at all. Batches are numbered without gaps across segments. A segment is written only after its
//! predecessor is completely fsynced. Its first batch repeats the vote and the purge mark, so that older segments can
//! be deleted.
//!
//! # Torn or corrupt
//!
//! Recovery reads batches until one fails its checks, at offset `bad`. That batch is either *torn* (the power failed
//! during the write, so it was never acknowledged) or *corrupt* (it was stored, and other members may rely on it).
//! Discarding a torn batch is correct; discarding a corrupt one loses votes and entries. A disk may persist the
//! sectors of an unsynced write in any order, so valid records after `bad` prove nothing by themselves. Only data
//! written *after an fsync that covered `bad`* proves corruption:
//!
//! 1. Every batch header records up to which offset its segment was fsynced when the batch was written: the *synced
//!    mark*. If a valid batch header after `bad` (each multiple of 8 is tried) has a mark beyond `bad`, the log is
//!    corrupt. Unless [`Options::may_have_gaps`] is set, any such header suffices.
//! 2. If a later segment has a valid batch whose number is not the next one, or that follows a segment without
//!    batches, the log is corrupt.
//! 3. If a segment is missing, in the middle or from the last batch's *oldest segment needed* on, the log is corrupt.
//! 4. If a segment header is invalid, the log is corrupt, because a file is renamed only after its header is fsynced.
//! 5. If a file cannot be read, or is truncated where a batch could follow, the log is corrupt.
//! 6. Otherwise the batch is torn, and is discarded as a whole.
//!
//! A corrupt log does not open. [`Salvage`] reads what is left of it.
//!
//! Nothing follows the last acknowledged batch, so damage to it looks like a torn write until the next batch is
//! written. A clean close therefore writes one more batch, with a mark that covers all acknowledged batches and the
//! flag *closed*. With [`Durability::Relaxed`], the mark advances only when a segment is complete, at [`Wal::flush`],
//! at purges that free segments, and at close. A power failure may then discard many batches.
//!
//! No mark can reveal that the last segment's file was deleted, unless a prepared segment followed it.
//!
//! After an unclean stop and before any new write, the bytes after the last complete batch are zeroed and fsynced, and
//! prepared segments get a new salt. No part of a torn batch can thus become valid later. Recovery also fsyncs what it
//! has read, because a killed process may have left unsynced writes. The log relies on the disk not damaging a sector
//! that is rewritten with the same bytes and more after them.
//!
//! # Failures
//!
//! A failed write or fsync fails the log permanently ([`Wal::failed`]): the kernel may have dropped the pages that it
//! could not write, so a retry would acknowledge lost data.
//!
//! A full disk is not fatal, because the current and the prepared segment have their blocks. [`Wal::space`] reports
//! when no further segment can be prepared. Once those two are used up, appends fail with
//! [`std::io::ErrorKind::StorageFull`], and a reserve remains for votes, truncations and purges. If thousands of votes
//! exhaust that reserve too, the log fails.
//!
//! Copy-on-write file systems (btrfs, ZFS) need new blocks even for an overwrite. Segments are flagged so that btrfs
//! writes in place. If a write still finds no space, the writer waits for it, and [`Wal::space`] is [`Space::Full`]
//! meanwhile.

mod disk;
mod handle;
mod index;
mod outline;
#[cfg(simulation)]
pub mod planted;
mod preparer;
mod record;
mod recovery;
mod salvage;
mod scrub;
mod segment;
mod shared;
#[cfg(any(test, simulation))]
#[cfg_attr(not(test), expect(dead_code, reason = "some of it is for tests only"))]
mod sim;
#[cfg(simulation)]
pub mod simulation;
#[cfg(test)]
mod tests;
mod types;
mod wal;
mod writer;

pub use disk::is_damage;
pub use outline::{Outline, Run};
pub use salvage::Salvage;
pub use types::{
    Done, Durability, ENTRY_BYTES_MAX, Entry, OpenError, Options, PayloadPlace, Position, QUEUE_BYTES_MAX,
    Recovered, Room, Space, Stats, Vote,
};
pub use wal::Wal;
