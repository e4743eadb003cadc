//! Resumes a download after a failover. See "A new leader" in the module documentation of `transfer.rs`.

use std::time::Duration;

use super::{DownloadParams, End, Limits, Output, Position, ResumeState, Transfer};

/// The first timeout of a resumed transfer. It is short because the client has already waited for the failover.
const RESUMED_TIMEOUT: Duration = Duration::from_millis(250);
/// The assumed maximum duration of a failover. That much idle time is not counted against the client.
const TAKEOVER_MAX: Duration = Duration::from_secs(2);
/// A duplicate ACK that arrives this long after the last block is the client's own retransmission, not a response to an
/// older block.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(200);
/// Delay between two blocks while a new leader probes for the client's position. It lets a client that acknowledges
/// every block read one and flush its socket.
pub(super) const WALK_GAP: Duration = Duration::from_millis(1);
/// Blocks sent per [`WALK_GAP`] while probing for the position of a client with a window. Such a client expects bursts,
/// so only the rate is limited.
const WALK_WINDOW_BLOCKS: u16 = 8;
/// When probing for the position of a client without a window, the second pass covers this many times as many blocks as
/// the first.
const WALK_GROWTH: u64 = 4;

/// The blocks that a new leader has yet to send while it probes for the client's position (an inclusive range).
#[derive(Debug, Clone, Copy)]
pub(super) struct Walk {
    pub(super) next: u64,
    pub(super) end: u64,
}

fn is_data(output: &Output) -> bool {
    matches!(output, Output::SendData { .. })
}

impl Transfer {
    /// Resumes a download that a previous leader started, and immediately sends what the client may be waiting for.
    pub fn resume(terms: DownloadParams, limits: Limits, known: ResumeState, now: Duration) -> Self {
        let mut transfer = Self::new(terms, limits, now);
        transfer.committed = known.checkpoint.max(transfer.start());
        transfer.proposed = transfer.committed;
        transfer.position = known
            .position
            .max(known.checkpoint)
            .min(Position::Acked(transfer.last_block));
        transfer.sent = transfer.acked();
        transfer.ceiling = transfer.send_limit();
        if known.exact {
            transfer.ceiling = transfer.window_end();
        } else {
            transfer.maybe_sent_to = transfer.ceiling;
        }
        transfer.resent = true;
        transfer.is_unheard = true;
        transfer.ahead = known.ahead;
        transfer.idle_at = now + limits.idle_max.saturating_sub(known.silent_for);
        if transfer.position != Position::Unheard {
            transfer.timer.hurry(RESUMED_TIMEOUT);
        }
        transfer.count_former_retransmissions(known.silent_for);
        match transfer.position {
            _ if now >= transfer.idle_at => transfer.close(End::Idle),
            Position::Unheard if terms.one_oack => transfer.retransmit_at = now + transfer.first_timeout(),
            Position::Unheard if terms.has_oack => transfer.send_first(now),
            Position::Acked(block) if block == transfer.last_block => transfer.close(End::Complete),
            _ if transfer.committed == Position::Unheard => transfer.checkpoint(now),
            _ => {
                transfer.checkpoint_if_due(now);
                transfer.send_again(now);
            }
        }
        transfer
    }

    /// Whether the client has sent nothing since this leader resumed the transfer.
    pub fn is_unheard(&self) -> bool {
        self.is_unheard
    }

    /// Time since the client's last packet.
    pub fn silent_for(&self, now: Duration) -> Duration {
        (now + self.limits.idle_max).saturating_sub(self.idle_at)
    }

    /// Whether the client may be gone: it has not acknowledged the last packets, or has never responded to this leader.
    pub fn is_client_silent(&self) -> bool {
        self.is_unheard || self.retransmissions > 0
    }

    /// Whether this leader knows the client's exact position. After a failover, the client may have more blocks than it
    /// has acknowledged to this leader. The position is therefore exact only once the client has acknowledged
    /// everything that a previous leader can have sent.
    pub fn is_position_exact(&self) -> bool {
        self.acked() >= self.maybe_sent_to
    }

    /// Whether an ACK with this number is plausible for this transfer.
    pub fn can_be_at(&self, number: u16) -> bool {
        !self.closed && self.block_of(number) <= self.ceiling
    }

    /// Records a packet from the client, which restarts the idle timeout.
    pub(super) fn hear(&mut self, now: Duration) {
        self.idle_at = now + self.limits.idle_max;
        if std::mem::take(&mut self.is_unheard) {
            self.retransmissions = 0;
            self.timer.hurry(RESUMED_TIMEOUT);
        }
    }

    /// Whether a duplicate ACK shows that the client is waiting for data. That is so while this leader probes for the
    /// client's position. It is also so if the client was unresponsive and the ACK is too late to be a response to the
    /// last blocks. Any other duplicate ACK triggers no send (RFC 1123 §4.2.3.1).
    pub(super) fn is_waiting_client(&self, now: Duration) -> bool {
        let response_time = self.timer.round_trip().unwrap_or_default() * 2;
        let is_late = now >= self.sent_at + RESPONSE_TIME_MAX.max(response_time);
        self.walk.is_some() || (self.is_client_silent() && is_late)
    }

    /// Accounts for the retransmissions that previous leaders presumably sent during `silent_for`, and backs off
    /// accordingly. Failovers thus do not increase the traffic to an unresponsive client. At least one more packet is
    /// always sent.
    fn count_former_retransmissions(&mut self, silent_for: Duration) {
        let mut rest = silent_for.saturating_sub(TAKEOVER_MAX);
        while rest >= self.timer.timeout() && self.retransmissions + 1 < self.retransmissions_max() {
            rest -= self.timer.timeout();
            self.timer.back_off();
            self.retransmissions += 1;
        }
    }

    /// Whether DATA is queued but not yet sent. That happens when a client's packet arrives before the new leader has
    /// started sending.
    pub(super) fn has_unsent(&self) -> bool {
        self.outputs.iter().any(is_data)
    }

    /// Cancels queued DATA, because the client's ACK determines which blocks it needs.
    pub(super) fn forget_unsent(&mut self) {
        if self.has_unsent() {
            self.outputs.retain(|output| !is_data(output));
            self.restart_at(self.acked());
        }
    }

    /// The last block that is sent without waiting for an ACK: the end of the window, or the last block of the probe
    /// for the client's position.
    pub(super) fn reach(&self) -> u64 {
        if !self.is_unheard && self.is_position_exact() {
            return self.window_end();
        }
        let window = u64::from(self.terms.window_size);
        // The client may have received one more window whose ACK was lost. A client without a window then acknowledges
        // its last block again. A client with a window may ignore every block that it already has, so probe far enough
        // to reach a new one.
        let deaf = if window == 1 { 1 } else { 2 * window };
        let growth = if window == 1 && self.walk_pass > 0 {
            WALK_GROWTH
        } else {
            1
        };
        (self.acked() + deaf + self.ahead * growth)
            .min(self.ceiling.max(self.acked() + deaf))
            .min(self.send_limit())
    }

    /// Sends the next blocks of the probe for the client's position. If the position is uncertain, the first block is
    /// sent alone, because most clients respond to it.
    pub(super) fn step(&mut self, walk: Walk, now: Duration) {
        let most = if self.is_position_exact() {
            self.burst
        } else if walk.next == self.acked() + 1 {
            1
        } else {
            self.burst.min(WALK_WINDOW_BLOCKS)
        };
        let count = (walk.end + 1 - walk.next).min(u64::from(most));
        self.push_data(walk.next, count, now);
        let next = walk.next + count;
        self.walk = Some(Walk { next, ..walk });
        self.retransmit_at = now
            + if next <= walk.end {
                WALK_GAP * u32::from(most.div_ceil(WALK_WINDOW_BLOCKS))
            } else {
                self.timer.timeout()
            };
    }
}
