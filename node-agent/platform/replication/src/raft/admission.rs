//! A leader admits new data only while a quorum's logs have room for it.
//!
//! The last part of each log is kept for the deletions by which a full store recovers. Only the leader knows what an entry
//! does, so followers report their room in each heartbeat response.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver as _;

use crate::contract::group::NodeId;
use crate::raft::delays::ReportedRoom;
use crate::raft::running::Running;
use crate::storage::space::Reservation;
use crate::storage::types::is_quorum;
use crate::transport::proto::LogRoom;

impl Running {
    /// What this member tells its leader.
    pub(crate) fn log_room(&self) -> Option<LogRoom> {
        self.wal.bytes_until_full().map(|data_bytes| LogRoom {
            data_bytes,
            needs_smaller_state: self.space.is_stuck(),
        })
    }

    /// Reserves log space for a command of this size; `None` if this member's disk, or a quorum's, is too full.
    pub(crate) fn reserve_command(&self, bytes: usize) -> Option<Reservation> {
        self.followers_take_data()
            .then(|| self.space.reserve_command(bytes))?
    }

    /// Whether a command would be admitted, and none has been refused since this member's disk became full.
    pub(crate) fn takes_commands(&self) -> bool {
        self.followers_take_data() && self.space.takes_commands()
    }

    /// Whether this member's log, or a quorum's, stays full until the state becomes smaller.
    pub(crate) fn needs_smaller_state(&self) -> bool {
        self.space.is_stuck() || self.needs_follower(|reported| reported.room.needs_smaller_state)
    }

    fn followers_take_data(&self) -> bool {
        !self.needs_follower(|ReportedRoom { room, stored }| {
            self.wal.bytes_after(stored) + self.space.reserved_bytes() >= room.data_bytes
        })
    }

    /// Whether some followers are `short` of room, and the others that respond are no quorum with this leader.
    fn needs_follower(&self, short: impl Fn(ReportedRoom) -> bool) -> bool {
        let rooms = self.delays.rooms().into_iter();
        let is_short =
            BTreeMap::<NodeId, bool>::from_iter(rooms.map(|(id, room)| (id, room.is_some_and(&short))));
        is_short.values().any(|is_short| *is_short) && {
            let members = self
                .raft
                .server_metrics()
                .borrow_watched()
                .membership_config
                .clone();
            !is_quorum(&members, |voter| {
                *voter == self.identity.node_id || is_short.get(voter) == Some(&false)
            })
        }
    }
}
