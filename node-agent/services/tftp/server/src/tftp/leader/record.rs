//! Replicates download progress. Checkpoints and closed sessions go to a quorum; exact positions are published
//! without acknowledgement.

use std::time::Duration;

use tftp_core::state::{Command, SessionId};
use tracing::info;

use super::{Done, Leader, PUBLISH_INTERVAL, PUBLISH_INTERVAL_MAX, PUBLISH_INTERVAL_PER_CLIENT};
use crate::requests::positions;
use crate::tftp::volatile::is_volatile;

/// Maximum number of positions in one message.
const POSITIONS_PER_MESSAGE_MAX: usize = 8192;

impl Leader {
    /// Removes a download from the quorum's memory or the log.
    pub(super) fn close(&mut self, id: SessionId) {
        if is_volatile(id) {
            self.context.replica.volatile().remove(self.term, id.0);
        } else {
            self.closing.push(id);
        }
    }

    /// Proposes the pending checkpoints and closed sessions. At most one batch of each kind is in flight.
    pub(super) fn propose(&mut self) {
        if !self.checkpoint_runs && !self.checkpoints.is_empty() {
            self.checkpoint_runs = true;
            let positions: Vec<_> = std::mem::take(&mut self.checkpoints).into_iter().collect();
            let command = Command::Checkpoint {
                positions: positions.clone(),
            };
            let replica = self.context.replica.clone();
            self.start_job(async move { Done::Checkpointed(positions, replica.propose(command).await) });
        }
        if !self.close_runs && !self.closing.is_empty() && self.now() >= self.close_at {
            self.close_runs = true;
            let (ids, sessions) = (self.closing.clone(), std::mem::take(&mut self.closing));
            let (command, replica) = (Command::Close { sessions }, self.context.replica.clone());
            self.start_job(async move { Done::Closed(ids, replica.propose(command).await) });
        }
    }

    /// Publishes the changed client positions to the other members, at a limited rate.
    pub(super) fn publish_positions(&mut self) {
        let now = self.now();
        if self.unpublished.is_empty() || now < self.next_publish_at() {
            return;
        }
        self.published_at = now;
        let mut acked = Vec::with_capacity(self.unpublished.len());
        for key in self.unpublished.drain(..) {
            if let Some(session) = self.sessions.get_mut(&key)
                && let Some(block) = session.acked()
            {
                session.unpublished = false;
                session.published = Some(block);
                self.context.position_table.note(session.id, block);
                acked.push((session.id, block));
            }
        }
        for part in acked.chunks(POSITIONS_PER_MESSAGE_MAX) {
            self.context
                .replica
                .tell(positions::message(part.to_vec(), false));
        }
    }

    /// The earliest time at which positions may be published again.
    pub(super) fn next_publish_at(&self) -> Duration {
        let clients = u32::try_from(self.unpublished.len()).unwrap_or(u32::MAX);
        let interval = PUBLISH_INTERVAL.max(PUBLISH_INTERVAL_PER_CLIENT.saturating_mul(clients));
        self.published_at + interval.min(PUBLISH_INTERVAL_MAX)
    }

    /// Publishes the clients' positions when this leader stops serving. They are marked as exact only if both hold:
    /// - This leader will send no more packets. If only its lease has expired, it may resume in the same term.
    /// - This leader knows the exact positions itself. After a very short term it may not have heard from its clients.
    ///
    /// A successor that trusted inexact positions would never find the clients that are further ahead.
    pub(super) fn publish_final_positions(&mut self, is_over: bool) {
        self.metrics.sessions(0);
        let acked: Vec<_> = self
            .sessions
            .values()
            .filter(|session| session.has_newer_position())
            .filter_map(|session| Some((session.id, session.acked()?)))
            .collect();
        info!(
            term = self.term,
            sessions = self.sessions.len(),
            "this member stops serving downloads; the next leader resumes them"
        );
        // Record the positions locally too: if only the lease has expired, this member may resume in the same term.
        for (id, block) in &acked {
            self.context.position_table.note(*id, *block);
        }
        // Send all positions in a single message. With several messages, the one marked as final could arrive although
        // another was dropped.
        let mut sessions = self.sessions.values();
        let is_exact = is_over && sessions.all(|session| session.transfer.is_position_exact());
        self.context.replica.tell(positions::message(acked, is_exact));
    }
}
