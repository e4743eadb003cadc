//! What the leader tells the other members: checkpoints and ended sessions through the log,
//! exact positions beside it.

use std::time::Duration;

use futures::FutureExt as _;
use tracing::info;

use super::{Done, Leader, PUBLISH_INTERVAL, PUBLISH_INTERVAL_MAX, PUBLISH_INTERVAL_PER_CLIENT};
use crate::server::positions;
use crate::server::session::Session;
use crate::state::Command;

/// Limit of positions in one message.
const POSITIONS_PER_MESSAGE_MAX: usize = 8192;

impl Leader {
    /// Proposes what has gathered: one batch of checkpoints and one of closed sessions at a time.
    pub(super) fn propose(&mut self) {
        if !self.checkpoint_runs && !self.checkpoints.is_empty() {
            self.checkpoint_runs = true;
            let positions: Vec<_> = std::mem::take(&mut self.checkpoints).into_iter().collect();
            let replica = self.context.replica.clone();
            let job = async move {
                let result = replica
                    .propose(Command::Checkpoint {
                        positions: positions.clone(),
                    })
                    .await;
                Done::Checkpointed(positions, result)
            };
            self.jobs.push(job.boxed());
        }
        if !self.close_runs && !self.closing.is_empty() && self.now() >= self.close_at {
            self.close_runs = true;
            let sessions = std::mem::take(&mut self.closing);
            let replica = self.context.replica.clone();
            let job = async move {
                let result = replica
                    .propose(Command::Close {
                        sessions: sessions.clone(),
                    })
                    .await;
                Done::Closed(sessions, result)
            };
            self.jobs.push(job.boxed());
        }
    }

    /// Tells the other members how far the clients are, not more often than they can use it.
    pub(super) fn tell(&mut self) {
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

    /// When the other members are to be told how far the clients are.
    pub(super) fn next_publish_at(&self) -> Duration {
        let clients = u32::try_from(self.unpublished.len()).unwrap_or(u32::MAX);
        let interval = PUBLISH_INTERVAL.max(PUBLISH_INTERVAL_PER_CLIENT.saturating_mul(clients));
        self.published_at + interval.min(PUBLISH_INTERVAL_MAX)
    }

    /// Tells the other members the last positions of the clients. They are marked as
    /// exact under two conditions:
    /// - This leader sends nothing after them. If only its lease ran out, it may serve on in the same term.
    /// - It knew itself where its clients are. One that led for a moment may not have heard them yet.
    ///
    /// A successor that took other positions for exact would never find clients that are further.
    pub(super) fn publish_final_positions(&mut self, is_over: bool) {
        self.context.options.metrics.sessions(0);
        let acked: Vec<_> = self
            .sessions
            .values()
            .filter(|session| session.has_newer_position())
            .filter_map(|session| Some((session.id, session.acked()?)))
            .collect();
        info!(
            term = self.term,
            sessions = self.sessions.len(),
            "this member stops serving downloads"
        );
        // Noted here too, since this member may lead on in the same term when only its lease had run out.
        for (id, block) in &acked {
            self.context.position_table.note(*id, *block);
        }
        // One message, since one of several might be dropped: the last words must not
        // come without the positions.
        let is_exact = is_over && self.sessions.values().all(Session::is_position_exact);
        self.context.replica.tell(positions::message(acked, is_exact));
    }
}
