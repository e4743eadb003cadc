//! What a new leader does until it has heard the client. See "A new leader" at the head of `transfer.rs`.

use std::time::Duration;

use super::{DownloadParams, End, Limits, Output, Position, ResumeState, Transfer};

/// The first time-out of a resumed transfer: the client has waited long enough already.
const RESUMED_TIMEOUT: Duration = Duration::from_millis(250);
/// What a change of leader takes at most: a client that was silent for no longer may
/// have waited for a leader.
const TAKEOVER_MAX: Duration = Duration::from_secs(2);
/// An ACK that is repeated so long after the last block is a client's own repetition, and not its
/// answer to an older block.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(200);
/// Between two steps of the walk: time enough for a lockstep client to read a block and empty its socket.
pub(super) const WALK_GAP: Duration = Duration::from_millis(1);
/// Blocks per [`WALK_GAP`] to a client with a window: it expects bursts, so only the rate is bounded.
const WALK_WINDOW_BLOCKS: u16 = 8;
/// How much longer the second walk to a lockstep client is.
const WALK_GROWTH: u64 = 4;

/// The walk upward from a position that may be old.
#[derive(Debug, Clone, Copy)]
pub(super) struct Walk {
    pub(super) next: u64,
    pub(super) end: u64,
}

fn is_data(output: &Output) -> bool {
    matches!(output, Output::SendData { .. })
}

impl Transfer {
    /// A transfer that another leader began. Sends at once what the client may wait for.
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

    /// Whether this leader has heard nothing of the client since it took the transfer over.
    pub fn is_unheard(&self) -> bool {
        self.is_unheard
    }

    /// For how long nothing has come from the client.
    pub fn silent_for(&self, now: Duration) -> Duration {
        (now + self.limits.idle_max).saturating_sub(self.idle_at)
    }

    /// Whether what is sent now may go to a client that is gone: it has not answered the last
    /// packets, or never this leader.
    pub fn is_client_silent(&self) -> bool {
        self.is_unheard || self.retransmissions > 0
    }

    /// Whether the client has nothing beyond its position but what this leader sent: a client that was
    /// taken over may be further, and answers old blocks all the same, until it has acknowledged all that a
    /// former leader can have sent.
    pub fn is_position_exact(&self) -> bool {
        self.acked() >= self.maybe_sent_to
    }

    /// Whether an ACK with this number can be the client's.
    pub fn can_be_at(&self, number: u16) -> bool {
        !self.closed && self.block_of(number) <= self.ceiling
    }

    /// Notes that the client has sent something.
    pub(super) fn hear(&mut self, now: Duration) {
        self.idle_at = now + self.limits.idle_max;
        if std::mem::take(&mut self.is_unheard) {
            self.retransmissions = 0;
            self.timer.hurry(RESUMED_TIMEOUT);
        }
    }

    /// Whether the client can only mean that it waits when it repeats its last ACK: this leader has not heard
    /// it yet, or the last blocks were sent so long ago that this is no answer to them. Else a repeated ACK
    /// sends nothing (RFC 1123 §4.2.3.1).
    pub(super) fn is_waiting_client(&self, now: Duration) -> bool {
        let response_time = self.timer.round_trip().unwrap_or_default() * 2;
        let is_late = now >= self.sent_at + RESPONSE_TIME_MAX.max(response_time);
        self.walk.is_some() || (self.is_client_silent() && is_late)
    }

    /// Counts the retransmissions that former leaders will have made to a client that was silent for so long,
    /// and lengthens the time-out accordingly. So a silent client gets no more packets because leaders
    /// change. The next packet is sent in any case.
    fn count_former_retransmissions(&mut self, silent_for: Duration) {
        let mut rest = silent_for.saturating_sub(TAKEOVER_MAX);
        while rest >= self.timer.timeout() && self.retransmissions + 1 < self.retransmissions_max() {
            rest -= self.timer.timeout();
            self.timer.back_off();
            self.retransmissions += 1;
        }
    }

    /// Whether some DATA was not sent yet. That is so when a client is heard before its new
    /// leader has begun to send.
    pub(super) fn has_unsent(&self) -> bool {
        self.outputs.iter().any(is_data)
    }

    /// Takes back DATA that was not sent yet: what the client says decides which blocks it needs.
    pub(super) fn forget_unsent(&mut self) {
        if self.has_unsent() {
            self.outputs.retain(|output| !is_data(output));
            self.restart_at(self.acked());
        }
    }

    /// The last block that is sent without waiting for an ACK: the end of the window, or of a walk.
    pub(super) fn reach(&self) -> u64 {
        if !self.is_unheard && self.is_position_exact() {
            return self.window_end();
        }
        let window = u64::from(self.terms.window_size);
        // One more window than the client has acknowledged may have arrived, and its ACK been lost. A
        // lockstep client answers its last block again. A client with a window may ignore all blocks that it
        // has, and answer only the next one.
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

    /// Sends the next candidates of the walk. Where the position is not sure, the first one is sent
    /// alone: most clients answer it.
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
