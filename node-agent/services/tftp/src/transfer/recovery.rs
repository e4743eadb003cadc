//! What a transfer does when something was lost: gaps and time-outs.

use std::time::Duration;

use super::takeover::Walk;
use super::{AMBIGUITY_MAX, End, Position, Transfer};

/// Retransmissions to a peer that never answered: its address may be forged (RFC 8085 §3.1, amplification).
const FIRST_RETRANSMISSIONS_MAX: u32 = 3;
/// How often all that a silent client can be waiting for is sent again. After that it
/// gets the next block only.
const FULL_RETRANSMISSIONS: u32 = 2;
/// The shortest wait before an OACK is repeated unasked to a client that may not bear it: atftp repeats its
/// own packet after 5 s, or after the time-out (RFC 2349) that it asked for.
const ONE_OACK_WAIT: Duration = Duration::from_secs(5);
/// Added to [`ONE_OACK_PATIENCE`], since such a client's packet may be late.
const ONE_OACK_MARGIN: Duration = Duration::from_secs(1);

impl Transfer {
    /// The last block that may be sent: see "Blocks" at the head of `transfer.rs`.
    pub(super) fn send_limit(&self) -> u64 {
        match self.committed {
            Position::Unheard => 0,
            Position::Acked(block) => self
                .last_block
                .min(block + AMBIGUITY_MAX - u64::from(self.terms.window_size)),
        }
    }

    /// Whether a repeated ACK says that the first block of the window was lost: the one
    /// gap that shows no progress.
    ///
    /// It counts once per window, and only when it can be an answer to the window: one that the link merely
    /// repeated follows its original sooner.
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

    /// The block after the last ACK was lost: the window starts there again, more slowly.
    pub(super) fn handle_gap(&mut self) {
        self.gap = Some(self.acked());
        self.restart_at(self.acked());
        self.burst = (self.burst / 2).max(1);
        self.bursts_since_ack = 0;
    }

    /// How long to wait for an answer to the OACK.
    pub(super) fn first_timeout(&self) -> Duration {
        if self.terms.one_oack {
            let patience = self.terms.timeout.unwrap_or_default().max(ONE_OACK_WAIT);
            return self.timer.timeout().max(patience + ONE_OACK_MARGIN);
        }
        self.timer.timeout()
    }

    /// Retransmissions without an answer before the server falls silent.
    pub(super) fn retransmissions_max(&self) -> u32 {
        match self.position {
            Position::Unheard => self.limits.retransmissions_max.min(FIRST_RETRANSMISSIONS_MAX),
            Position::Acked(_) => self.limits.retransmissions_max,
        }
    }

    /// No answer came in time.
    pub(super) fn handle_timeout(&mut self, now: Duration) {
        let waits_for_oack = self.position == Position::Unheard && self.terms.has_oack;
        if !waits_for_oack && self.sent == self.acked() && self.walk.is_none() {
            // Nothing is under way: only a commit is missing, and the client is not to blame.
            return self.checkpoint(now);
        }
        if self.retransmissions >= self.retransmissions_max() {
            if self.is_unheard {
                // The client may be further than this leader knows, and ignore all that it was sent. Nothing
                // more is sent until it speaks.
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

    /// Sends again from the last ACK: one window when that is all the client can have, else a round of the
    /// walk; and the next block only, when the client has been silent for long.
    ///
    /// Right after progress one plain window comes first: most likely that was lost, and not the ACKs
    /// of all that a walk sent.
    pub(super) fn send_again(&mut self, now: Duration) {
        let plain_first = self.retransmissions == 1 && self.walk.is_none() && !self.is_unheard;
        self.walk = None;
        self.restart_at(self.acked());
        let next = self.acked() + 1;
        // What a new leader sends first counts as a repetition of what the old one has sent.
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
