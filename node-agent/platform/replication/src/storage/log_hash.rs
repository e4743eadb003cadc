//! The running hash of a group's log. Since log format 14.
//!
//! An index and a term do not identify a history: a group whose disks were all reverted uses both again. Snapshots, backups
//! and archived segments therefore carry this hash. It detects accidents, and is no signature.

use serde::{Deserialize, Serialize};

use crate::storage::codec;
use crate::storage::types::Proposal;

/// The log format whose entry begins the hash.
const LOG_HASH_FORMAT: u32 = 14;

/// A hash of all commands and configurations up to a log index. The default stands for a log before format 14.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LogHash(pub u64);

/// A log index in one history of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPoint {
    /// The index of the last entry.
    pub index: u64,
    /// The hash after that entry.
    pub hash: LogHash,
}

impl LogHash {
    /// Whether the log has reached format 14.
    #[must_use]
    pub const fn has_begun(self) -> bool {
        self.0 != 0
    }

    /// The hash after the entry `index`. It begins with the entry that commits format 14, so that all members begin at the
    /// same index. Write probes do not count, so an idle group keeps its hash.
    pub(crate) fn after(self, index: u64, proposal: &Proposal) -> Self {
        let counts = if self.has_begun() {
            codec::is_command(proposal.payload())
                || matches!(codec::decode_config(proposal), Ok(Some((follows, _))) if follows != codec::PROBE_FOLLOWS)
        } else {
            matches!(codec::decode_facts(proposal), Ok(Some(facts)) if facts.format >= LOG_HASH_FORMAT)
        };
        if !counts {
            return self;
        }
        // A cryptographic hash of a large value would delay Raft's only thread.
        let entry = u64::from(crc32c::crc32c(proposal.payload()));
        Self(mix(mix(self.0 ^ index) ^ entry).max(1))
    }
}

/// The finalizer of `SplitMix64`. It is a bijection, so equal later entries never cancel a difference.
const fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::config::ConfigVersion;
    use crate::storage::facts::Facts;

    fn facts(format: u32) -> Proposal {
        codec::facts_proposal(&Facts {
            format,
            ..Facts::default()
        })
    }

    fn hash(log: &[Proposal]) -> LogHash {
        let step = |hash: LogHash, (index, entry)| hash.after(index, entry);
        (1..).zip(log).fold(LogHash::default(), step)
    }

    #[test]
    fn hash_begins_with_format_14_and_follows_only_commands_and_configurations() {
        let command = |text: &str| codec::proposal(5, text.as_bytes());
        let config = |follows| codec::config_proposal(follows, &ConfigVersion::default());
        assert!(!hash(&[facts(13), command("a"), config(0)]).has_begun());
        let with = |entry| hash(&[facts(14), entry, command("b")]);
        // Snapshots, backups and segments store this value.
        assert_eq!(with(command("a")), LogHash(0x1ef3_1f01_6e97_ef8a));
        assert_ne!(with(command("a")), with(command("c")));
        assert_ne!(with(config(0)), with(config(1)));
        assert_eq!(with(config(codec::PROBE_FOLLOWS)), with(facts(14)));
    }
}
