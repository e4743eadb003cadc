//! Loss recovery of a download: gaps and timeouts.

use std::time::Duration;

use super::takeover::Walk;
use super::{AMBIGUITY_MAX, End, Position, Transfer};

/// Maximum retransmissions to a peer that has never responded. Its address may be forged (RFC 8085 §3.1,
/// amplification).
const FIRST_RETRANSMISSIONS_MAX: u32 = 3;
/// How many times an unresponsive client is sent the whole window again (or, after a failover, all probe blocks). After
/// that it gets only the next block.
const FULL_RETRANSMISSIONS: u32 = 2;
/// Minimum wait before an unsolicited OACK retransmission to a client that may abort on it. atftp retransmits its own
/// packet after 5 s, or after the timeout (RFC 2349) that it requested.
const ONE_OACK_WAIT: Duration = Duration::from_secs(5);
/// Added to [`ONE_OACK_WAIT`], because the client's retransmission may be delayed.
const ONE_OACK_MARGIN: Duration = Duration::from_secs(1);

impl Transfer {
    /// The last block that may be sent before another checkpoint is committed. The limit keeps 16-bit ACK numbers
    /// unambiguous after a failover; see "Blocks" in `transfer.rs`.
    pub(super) fn send_limit(&self) -> u64 {
        match self.committed {
            Position::Unheard => 0,
            Position::Acked(block) => self
                .last_block
                .min(block + AMBIGUITY_MAX - u64::from(self.terms.window_size)),
        }
    }

    /// Whether a duplicate ACK means that the first block of the window was lost. Any other loss produces an ACK that
    /// advances.
    ///
    /// A duplicate counts once per window, and only if it arrives late enough to be a response to that window. A
    /// duplicate created by the network arrives sooner.
    pub(super) fn is_gap_at_window_start(&self, now: Duration) -> bool {
        let is_response = self
            .timer
            .round_trip()
            .is_some_and(|trip| now.saturating_sub(self.window_at) >= trip / 2);
        let under_way = self.sent > self.acked() + 1;
        self.terms.window_size > 1
            && is_response
            && under_way
            && !self.resent
            && self.gap != Some(self.acked())
    }

    /// Restarts the window after the last ACK, whose next block was lost, and halves the burst size.
    pub(super) fn handle_gap(&mut self) {
        self.gap = Some(self.acked());
        self.restart_at(self.acked());
        self.burst = (self.burst / 2).max(1);
        self.bursts_since_ack = 0;
    }

    /// How long to wait for the ACK of the OACK.
    pub(super) fn first_timeout(&self) -> Duration {
        if self.terms.one_oack {
            let patience = self.terms.timeout.unwrap_or_default().max(ONE_OACK_WAIT);
            return self.timer.timeout().max(patience + ONE_OACK_MARGIN);
        }
        self.timer.timeout()
    }

    /// Maximum number of retransmissions without a response.
    pub(super) fn retransmissions_max(&self) -> u32 {
        match self.position {
            Position::Unheard => self.limits.retransmissions_max.min(FIRST_RETRANSMISSIONS_MAX),
            Position::Acked(_) => self.limits.retransmissions_max,
        }
    }

    /// Handles the expiry of the retransmission timer.
    pub(super) fn handle_timeout(&mut self, now: Duration) {
        let waits_for_oack = self.position == Position::Unheard && self.terms.has_oack;
        if !waits_for_oack && self.sent == self.acked() && self.walk.is_none() {
            // No packet is in flight. The transfer is waiting for a commit, so this does not count against the client.
            return self.checkpoint(now);
        }
        if self.retransmissions >= self.retransmissions_max() {
            if self.is_unheard {
                // The client may be further ahead than this leader knows, and ignore everything sent so far. Stop
                // sending until it sends a packet.
                self.retransmit_at = Duration::MAX;
                return;
            }
            return self.close(End::GaveUp {
                retransmissions: self.retransmissions,
            });
        }
        self.retransmissions += 1;
        self.timer.back_off();
        self.burst = (self.burst / 2).max(1);
        self.timed = None;
        self.resent = true;
        if waits_for_oack {
            self.send_first(now);
        } else {
            self.send_again(now);
        }
    }

    /// Retransmits from the last ACK. If the client cannot be further ahead, sends one window. Otherwise probes for the
    /// client's position (the walk). A client that has been unresponsive for long gets only the next block.
    ///
    /// The first timeout after progress always sends a plain window, because losing that window is more likely than
    /// losing every ACK of a probe.
    pub(super) fn send_again(&mut self, now: Duration) {
        let plain_first = self.retransmissions == 1 && self.walk.is_none() && !self.is_unheard;
        self.walk = None;
        self.restart_at(self.acked());
        let next = self.acked() + 1;
        // A new leader's first send counts as a retransmission of what the old leader sent.
        let sent_again = self.retransmissions + u32::from(self.is_unheard);
        if sent_again > FULL_RETRANSMISSIONS && next <= self.window_end() {
            self.push_data(next, 1, now);
            self.retransmit_at = now + self.timer.timeout();
            return;
        }
        let end = self.reach();
        if plain_first || end <= self.window_end() {
            return self.fill(now);
        }
        self.walk_pass += 1;
        self.step(Walk { next, end }, now);
    }
}
