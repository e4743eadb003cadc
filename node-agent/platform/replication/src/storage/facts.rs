//! What a group's log says about the group itself: its format and its clocks. Since log format 13.

use serde::{Deserialize, Serialize};

/// The kernel's random ID for one boot of one machine.
pub(crate) type BootId = [u8; 16];

/// The group's facts. Log entries and snapshots store them with postcard. The default stands for a log without any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Facts {
    /// The log format that every member must read. It never decreases.
    pub(crate) format: u32,
    /// The group's wall time minus the log's clock.
    pub(crate) wall_offset_ms: i64,
    /// The last leader's boot, and the log's clock minus that machine's uptime, in microseconds.
    pub(crate) boot: Option<(BootId, i64)>,
}

/// The two times of a command, in milliseconds since the Unix epoch. They are equal unless wall clocks have been set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The log's clock, which drives TTLs.
    pub(crate) clock_ms: u64,
    /// The group's wall time, for people and restores.
    pub(crate) wall_ms: u64,
}

impl Stamp {
    pub(crate) const fn new(clock_ms: u64, wall_offset_ms: i64) -> Self {
        Self {
            clock_ms,
            wall_ms: clock_ms.saturating_add_signed(wall_offset_ms),
        }
    }

    pub(crate) const fn wall_offset_ms(self) -> i64 {
        self.wall_ms.wrapping_sub(self.clock_ms).cast_signed()
    }
}
