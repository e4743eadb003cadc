//! Resumes the previous leader's downloads after a failover. Waiting clients get a packet immediately, slightly
//! staggered. Clients that were switched off get only a few packets.
//!
//! Behind a Kubernetes Service the client must send first. A client that never retransmits (GRUB after an ACK) can
//! therefore resume only if it uses a server address without NAT.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tftp_core::state::SessionRecord;
use tftp_core::transfer::{Position, ResumeState};
use tokio::time::Instant;
use tracing::info;

use super::Leader;
use crate::requests::positions::AHEAD_MIN;
use crate::tftp::session::Session;
use crate::tftp::socket::Batch;
use crate::tftp::volatile::{self, Download};

/// Delay between resuming one download and the next after a failover. Without it, the first packets of a full session
/// table would overflow the send buffer.
const CLIENT_GAP: Duration = Duration::from_micros(20);
/// Minimum time for which a session is kept when its idle time is only estimated from the last checkpoint. Nearly all
/// live clients retransmit within 5 s.
const RETAINED_MIN: Duration = Duration::from_secs(10);

impl Leader {
    /// Resumes every live session. Datagrams that queued up since the old leader failed are read first, because a
    /// queued ACK gives the client's exact position. Then packets are sent, to the most recently active clients first.
    pub(super) fn take_over(&mut self, batch: &mut Batch, rows: &BTreeMap<u64, Bytes>) {
        let replica = &self.context.replica;
        let records = replica.local(|state| state.sessions().cloned().collect());
        let (records, replaced) = volatile::newest(rows, records);
        replaced.into_iter().for_each(|id| self.close(id));
        let exact = self.context.position_table.is_exact_for(self.term);
        if !records.is_empty() {
            info!(
                term = self.term,
                sessions = records.len(),
                exact,
                "resuming the running downloads"
            );
        }
        let known = |download: Download| (self.known(&download.record, exact), download);
        let mut taken: Vec<_> = records.into_iter().map(known).collect();
        taken.sort_by_key(|(known, _)| known.silent_for);
        let now = self.now();
        let mut turn = now;
        for (known, Download { record, inline }) in taken {
            // Behind a Kubernetes Service, wait for the client to send first. A packet from this member would create a
            // conntrack entry on the node, and NAT would then have to change the client's source port.
            let until = match self.context.options.address_moves {
                Some(_) => Duration::MAX,
                None => turn,
            };
            turn += CLIENT_GAP;
            let limits = self.context.settings().patience();
            let mut session = Session::resume((record.id, record.fixed), known, until, limits, now);
            session.inline = inline;
            self.metrics.resumed();
            self.enter(session);
        }
        if self.egress.is_lease_valid() {
            self.receive(batch);
            for key in self.keys.values().copied().collect::<Vec<_>>() {
                self.drain_outputs(key);
            }
            self.fire();
        }
    }

    /// Combines a download's last checkpoint with the last position that the old leader published.
    fn known(&self, record: &SessionRecord, exact: bool) -> ResumeState {
        let checkpoint = record.acked.map_or(Position::Unheard, Position::Acked);
        let told = self.context.position_table.get(record.id);
        let position = told.map_or(Position::Unheard, |published| Position::Acked(published.acked));
        let silent_for = match told {
            Some(published) => Instant::now().saturating_duration_since(published.since),
            None => {
                let idle_max = self.context.settings().patience().idle_max;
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
