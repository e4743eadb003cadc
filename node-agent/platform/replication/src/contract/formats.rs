//! The log formats that this build speaks.
//!
//! A new kind of log entry needs a new format. Raise [`LOG_FORMAT`], and propose such an entry only once
//! [`Replica::group_format`](crate::Replica::group_format) has reached the new number.
//!
//! New rules apply before an entry is written, so that no old entry gets a new meaning. The log's format and its clock
//! never decrease.

/// The newest format of log entries and snapshots that this build reads.
pub const LOG_FORMAT: u32 = 19;

/// The format that every member and edge cache must read. A leader commits it before it serves, so a service may use all
/// features up to this format. Stored data of older formats still opens.
pub const FORMAT_FLOOR: u32 = 15;

/// The error for a peer below [`FORMAT_FLOOR`]. Both sides show it, so `peer` must identify it for both, as in `node 3`.
#[must_use]
pub fn below_floor(peer: &str) -> String {
    format!(
        "{peer} is too old, because it does not read log format {FORMAT_FLOOR}: first roll all members and edge caches to \
         the release that reads that format (commit 6086a0ca), or stop them all and upgrade them together"
    )
}

/// The format that a leader commits, given that of its log and the newest ones that all members and edge caches read.
pub(crate) fn next_format(logged: u32, members: u32, caches: u32) -> u32 {
    members.min(caches).max(logged).max(FORMAT_FLOOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_is_format_15_and_its_error_names_both_upgrade_paths() {
        assert_eq!(FORMAT_FLOOR, 15);
        let error = below_floor("node 3");
        assert!(
            error.contains("6086a0ca") && error.contains("upgrade them together"),
            "{error}"
        );
    }

    #[test]
    fn next_format_waits_for_members_and_caches_but_the_floor_does_not() {
        assert_eq!(next_format(6, 15, 0), 15);
        assert_eq!(next_format(15, 15, 16), 15);
        assert_eq!(next_format(15, 16, 15), 15);
        assert_eq!(next_format(15, 16, 16), 16);
        assert_eq!(next_format(16, 15, 0), 16);
    }
}
