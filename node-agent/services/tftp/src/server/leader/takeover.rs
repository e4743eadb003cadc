//! Taking over the transfers of former leaders. Clients that wait hear the new leader at once, one after the
//! other. Clients that were switched off cost next to nothing.
//!
//! Behind a Service, clients have to speak first. One that never repeats itself (GRUB after an ACK) therefore
//! needs an address that the nodes do not translate.

use std::time::Duration;

use tokio::time::Instant;
use tracing::info;

use super::Leader;
use crate::server::positions::AHEAD_MIN;
use crate::server::session::Session;
use crate::server::socket::Batch;
use crate::state::SessionRecord;
use crate::transfer::{Position, ResumeState};

/// Pause between the first packets to two clients. The first packets of a full table of sessions would not
/// fit into the send buffer at once.
const CLIENT_GAP: Duration = Duration::from_micros(20);
/// How long a client is kept at least whose silence is only guessed, from the last checkpoint in the log.
/// Nearly all clients repeat themselves after 5 s.
const RETAINED_MIN: Duration = Duration::from_secs(10);

impl Leader {
    /// Takes over every live session. What clients sent since the old leader died is read first: an
    /// ACK that waits there tells best where its client is. Then packets are sent, to the clients
    /// that were heard last first.
    pub(super) fn take_over(&mut self, batch: &mut Batch) {
        let records: Vec<_> = self
            .context
            .replica
            .local(|state| state.sessions().cloned().collect());
        let exact = self.context.position_table.is_exact_for(self.term);
        if !records.is_empty() {
            info!(
                term = self.term,
                sessions = records.len(),
                exact,
                "going on with the downloads that are under way"
            );
        }
        let known = |record: SessionRecord| (self.known(&record, exact), record);
        let mut taken: Vec<_> = records.into_iter().map(known).collect();
        taken.sort_by_key(|(known, _)| known.silent_for);
        let now = self.now();
        let mut turn = now;
        for (known, record) in taken {
            // Behind a Service the client has to speak first. A packet from here would occupy the
            // entry in the nodes' address translation that is needed to route the client to this
            // member under its own port.
            let until = match self.context.options.address_moves {
                Some(_) => Duration::MAX,
                None => turn,
            };
            turn += CLIENT_GAP;
            let session = Session::resume(&record, known, until, self.context.options.limits, now);
            self.context.options.metrics.resumed();
            self.enter(record.fixed.key, session);
        }
        if self.egress.is_lease_valid() {
            self.receive(batch);
            for key in self.keys.values().copied().collect::<Vec<_>>() {
                self.drain_outputs(key);
            }
            self.fire();
        }
    }

    /// What this member knows of a transfer, by the log and by what the old leader told.
    fn known(&self, record: &SessionRecord, exact: bool) -> ResumeState {
        let checkpoint = record.acked.map_or(Position::Unheard, Position::Acked);
        let told = self.context.position_table.get(record.id);
        let position = told.map_or(Position::Unheard, |published| Position::Acked(published.acked));
        let silent_for = match told {
            Some(published) => Instant::now().saturating_duration_since(published.since),
            None => {
                let idle_max = self.context.options.limits.idle_max;
                let now = self.context.replica.unix_ms();
                let since = Duration::from_millis(now.saturating_sub(record.heard_unix_ms));
                since.min(idle_max.saturating_sub(RETAINED_MIN))
            }
        };
        ResumeState {
            position: position.max(checkpoint),
            checkpoint,
            exact,
            ahead: told.map_or(AHEAD_MIN, |published| published.ahead()),
            silent_for,
        }
    }
}
