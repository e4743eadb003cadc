//! The leader's path for outgoing packets.

use replication::Lease;
use tftp_core::state::SessionKey;

use crate::tftp::nat::Routes;
use crate::tftp::socket::ServerSocket;

/// Sends packets to clients, but only while this member holds the leader lease.
pub(super) struct Egress {
    pub(super) socket: ServerSocket,
    lease: Lease,
    pub(super) routes: Routes,
}

impl Egress {
    pub(super) fn new(socket: ServerSocket, lease: Lease) -> Self {
        Self {
            socket,
            lease,
            routes: Routes::default(),
        }
    }

    pub(super) fn is_lease_valid(&self) -> bool {
        self.lease.is_valid()
    }

    /// Sends packets of `segment` bytes each; the last may be shorter. Checks the lease again, as the last chance to
    /// notice that this process was paused and has lost leadership.
    pub(super) fn send(&self, key: SessionKey, contents: &[u8], segment: usize) {
        if self.lease.is_valid()
            && let Some(to) = self.routes.send(key, contents, segment)
        {
            self.socket.send(to.peer(), to.local(), contents, segment);
        }
    }
}
