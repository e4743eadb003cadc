//! Reads what earlier versions have stored and this one no longer writes. Pure.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use crate::storage::facts::Facts;
use crate::storage::log_hash::LogHash;

/// A snapshot's header in the newest layout: its position, the facts, whether the state starts with a configuration, and the
/// log's hash.
pub(crate) type SnapshotHeader<H> = (H, Facts, bool, LogHash);

/// The marks of older snapshots. Their headers end early:
///
/// | mark | the header has | the state starts with |
/// |---|---|---|
/// | `QRSNAP01` | the position | |
/// | `QRSNAP02` | the position | the configuration |
/// | `QRSNAP03` | the position | the configuration and the data keys |
/// | `QRSNAP04` | all but the hash | what the header says |
pub(crate) const SNAPSHOT_MARKS: [&[u8; 8]; 4] = [b"QRSNAP01", b"QRSNAP02", b"QRSNAP03", b"QRSNAP04"];

/// Reads the header of a snapshot with one of [`SNAPSHOT_MARKS`].
pub(crate) fn snapshot_header<H: DeserializeOwned>(
    mark: &[u8; 8],
    header: &[u8],
) -> postcard::Result<SnapshotHeader<H>> {
    let ((position, facts, has_config), rest) = if mark == b"QRSNAP04" {
        postcard::take_from_bytes(header)?
    } else {
        let (position, rest) = postcard::take_from_bytes(header)?;
        ((position, Facts::default(), mark != b"QRSNAP01"), rest)
    };
    // The checksum does not cover the mark, and one flipped bit turns the newest mark into an older one.
    match rest {
        [] => Ok((position, facts, has_config, LogHash::default())),
        _ => Err(postcard::Error::DeserializeBadEncoding),
    }
}

/// Whether the state in a backup of this format starts with the group's configuration. Formats 1 and 2 are 5 and 6 without
/// the log's hash and the wall offset, and formats 3 and 4 lack only the hash. Missing fields are zero.
pub(crate) const fn backup_has_config(format: u32) -> bool {
    format.is_multiple_of(2)
}

/// Where the file `name` is set aside if a staged recovery names no place for it, as up to log format 6.
pub(crate) fn kept_before_recovery(set_aside: &Path, name: &str) -> PathBuf {
    set_aside.join("before-recovery").join(name)
}

/// Whether the file `name` belongs to a group that was never bootstrapped. Up to log format 6, a seed with a bootstrap plan
/// stored the first snapshot before its identity.
pub(crate) fn is_of_unborn_group(name: &str, has_bootstrap_plan: bool) -> bool {
    name == "snapshot" && has_bootstrap_plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_snapshot_headers_get_the_fields_that_they_lack() {
        let read = |mark, header: &[u8]| {
            let (position, facts, has_config, hash) = snapshot_header::<u8>(mark, header).unwrap();
            assert_eq!((position, hash), (9, LogHash::default()));
            (facts.format, facts.wall_offset_ms, has_config)
        };
        assert_eq!(read(b"QRSNAP01", b"\x09"), (0, 0, false));
        assert_eq!(read(b"QRSNAP02", b"\x09"), (0, 0, true));
        assert_eq!(read(b"QRSNAP03", b"\x09"), (0, 0, true));
        assert_eq!(read(b"QRSNAP04", b"\x09\x0d\x03\0\x01"), (13, -2, true));
    }
}
