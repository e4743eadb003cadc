//! Reads what earlier versions have written into an archive. Pure.
//!
//! Nothing is converted in place, because an archive's files are immutable. These gaps need no code of their own:
//!
//! | an earlier archive lacks | so |
//! |---|---|
//! | the checksum of a JSON file | `checked_json.rs` has nothing to compare |
//! | the file's name in a salt | the file opens under any name |
//! | the succession | all backups share one turn, within which `history.rs` sorts them by time |
//! | the file of a timeline's head | `continuous/heads.rs` takes the head from the timeline's marker |

/// The mark of a segment that ends without a chain. It reads like one of a log whose hash has not begun.
pub(crate) const UNCHAINED_SEGMENT: &[u8; 8] = b"QRLOGS01";

/// Whether a timeline whose end the succession lacks has outlived a backup of another timeline. Only the times can tell.
pub(crate) const fn outlives(timeline_until_ms: u64, backup_taken_ms: u64) -> bool {
    timeline_until_ms > backup_taken_ms
}
