//! The server's state machine for one download: which packet to send when (RFC 1350, 2347, 7440).
//!
//! Pure: it holds no file data, reads no clock and sends nothing. The driver reports events through
//! [`Transfer::handle`], drains [`Transfer::poll_output`], and calls again at [`Transfer::deadline`]. Times are
//! durations since an arbitrary epoch, which must be the same for all calls.
//!
//! # Blocks
//!
//! Blocks are numbered from 1 in 64 bits. Block `k` starts at offset `(k - 1) * block_size`, and the last one is
//! shorter than `block_size`, possibly empty. Only the low 16 bits appear on the wire. An ACK refers to the one block
//! in `acked..=acked + 32_767` with these low bits, if that block can have been sent; any other ACK is stale or invalid
//! and is ignored. To keep this true across a failover, nothing is sent beyond `checkpoint + 32_767 - window_size`,
//! where the checkpoint is a position that a quorum has committed ([`Output::Checkpoint`],
//! [`Input::CheckpointCommitted`]).
//!
//! # The handshake is a checkpoint
//!
//! After an OACK, DATA 1 waits until the client's ACK of it is committed (checkpoint 0). A new leader must know for
//! certain whether the client has seen the OACK, because a wrong guess either way corrupts the download. A client that
//! missed the OACK takes DATA 1 as a response without options and expects the wrong block size. And curl, on a late
//! OACK, restarts at block 1 and writes the same bytes twice. This certainty costs one commit per transfer.
//!
//! # Loss
//!
//! - A duplicate ACK triggers no send (RFC 1123 §4.2.3.1, Sorcerer's Apprentice). Only new ACKs and the timer do.
//! - RFC 7440 §4: an ACK inside the window means that the next block was lost, and the next window starts there. Two
//!   ACKs do not indicate loss: one that is exactly a window after the previous ACK, and the first one after a
//!   retransmission, which may acknowledge a duplicate block while the rest is in flight. Loss of a window's first
//!   block shows as a duplicate of the last ACK; that counts once per window, and never in lockstep mode.
//! - An unresponsive client gets its window twice more, and then only the next block, with exponential backoff. A live
//!   client acknowledges that block, or retransmits and gets an immediate response. A client that was switched off
//!   therefore costs only a few packets.
//! - A client acknowledges only full windows, so shrinking the window after a loss would make it wait for its own
//!   timeout. Instead, a window is sent in bursts, one per round trip. The burst size halves on loss and grows by one
//!   per round trip (RFC 7440 §6, RFC 8085 §3.1).
//! - Until the peer has responded once, only the first packet is sent, with at most three retransmissions, because its
//!   address may be forged.
//!
//! # A new leader
//!
//! [`Transfer::resume`] sends one block immediately, because GRUB never retransmits an ACK and curl does so only after
//! 72 s (5 s with `--max-time`). Most clients respond to that block wherever they are. The known position may be a few
//! blocks stale, so the client may be ahead. Clients differ in how they treat an unexpected block. tftp-hpa, curl and
//! busybox respond only to their last block and the next one. UEFI and iPXE acknowledge the last block that they have.
//! GRUB acknowledges the old block by its own number. The new leader therefore probes for the client's position, which
//! this module calls the *walk*:
//!
//! - Candidate blocks are sent in ascending order, without skipping any, until an ACK shows progress. Every client thus
//!   receives the one block that it responds to, and old firmware that stores any block gets no hole.
//! - In lockstep mode the candidates are 1 ms apart. tftp-hpa flushes its socket buffer on an unexpected block, so in a
//!   burst it would discard the right candidate with the wrong ones.
//! - Blocks that the client accepts during the walk are correct and in order, so the walk does no harm if the position
//!   was exact.
//! - The walk covers as many blocks as the client can have read since its position was published
//!   ([`ResumeState::ahead`]). It runs twice, because a candidate may be lost. After that the client gets only the next
//!   block, and finally nothing until it sends a packet: most unresponsive clients are switched off.
//! - Idle time under previous leaders ([`ResumeState::silent_for`]) counts towards both the retransmission limit and
//!   the idle timeout.
//! - An ACK ahead of the known position is accepted, up to the last block that the old leader can have sent. An ACK of
//!   exactly the known position resumes normal sending from there; if it turns out to be stale, the timer restarts the
//!   walk. The position never decreases.
//!
//! While only the OACK is in flight there is no walk: no DATA has been sent, so the OACK is retransmitted. After a
//! planned leadership transfer the position is exact, and one window is sent, as after a timeout.
//!
//! atftp aborts on a second OACK. For such clients ([`DownloadParams::one_oack`]) the OACK is retransmitted only when
//! the request arrives again, or after a longer wait than the client's own timeout: atftp retransmits its ACK or its
//! request after 5 s. A new leader that does not know whether the OACK was acknowledged waits in the same way.
//!
//! Trade-off: firmware that stores any block it receives (U-Boot of 2018) gets a hole in the file if a block of the
//! walk is lost.

mod events;
mod recovery;
mod rtt;
mod takeover;

use std::collections::VecDeque;
use std::time::Duration;

pub use events::{DownloadParams, End, Input, Limits, Output, Position, ResumeState};
use rtt::RetransmitTimer;
use takeover::{WALK_GAP, Walk};

/// Half the range of 16-bit block numbers, minus one. Two blocks at most this far apart have distinct numbers and an
/// unambiguous order.
const AMBIGUITY_MAX: u64 = 32_767;
/// Blocks between two checkpoints: a quarter of [`AMBIGUITY_MAX`], so that a slow commit
/// rarely stalls the transfer.
const CHECKPOINT_INTERVAL: u64 = 8_192;
/// Number of times that a slow transfer commits its position to the Raft log per `idle_max`. After a restart of all
/// members, the last such checkpoint is the only record of how long the client has been idle.
const CHECKPOINTS_PER_IDLE_TIME: u32 = 4;
/// Maximum gap between two bursts of one window. It must be far below 1 s: after waiting that long for the rest of a
/// window, a client may time out and acknowledge only the part that it has.
const BURST_GAP_MAX: Duration = Duration::from_millis(10);
/// Retry interval for committing a checkpoint (the client's position) while the transfer is blocked on it.
const CHECKPOINT_RETRY: Duration = Duration::from_secs(1);
/// The 16-bit wire number of a block: block 65,536 wraps to 0.
#[expect(clippy::cast_possible_truncation, reason = "the wire carries the low 16 bits")]
pub fn wire_number(block: u64) -> u16 {
    block as u16
}

/// The state machine of one download. The module documentation describes its rules.
#[derive(Debug)]
pub struct Transfer {
    terms: DownloadParams,
    limits: Limits,
    last_block: u64,
    position: Position,
    /// The last checkpoint that a quorum has stored.
    committed: Position,
    /// The last checkpoint that was requested, and when.
    proposed: Position,
    proposed_at: Duration,
    /// The last block that is in flight or acknowledged. A retransmission moves it back.
    sent: u64,
    /// The last block that this leader ever sent.
    sent_ever: u64,
    /// The highest block that any leader can have sent.
    ceiling: u64,
    /// The highest block that a previous leader may have sent, and that the client may therefore have.
    maybe_sent_to: u64,
    /// The blocks still to be sent while a new leader probes for the client's position (the walk); `None` if it is not
    /// probing.
    walk: Option<Walk>,
    walk_pass: u32,
    /// Whether the blocks in flight are retransmissions, in which case an early ACK does not indicate loss.
    resent: bool,
    /// The last ACK that was treated as a sign of loss.
    gap: Option<u64>,
    /// When the first block of the current window was sent.
    window_at: Duration,
    burst: u16,
    bursts_since_ack: u16,
    timer: RetransmitTimer,
    /// A block that was sent only once, with its send time. Its ACK yields a round-trip sample.
    timed: Option<(u64, Duration)>,
    retransmissions: u32,
    retransmit_at: Duration,
    /// When the next burst of the window is due.
    burst_at: Option<Duration>,
    /// When DATA was last sent.
    sent_at: Duration,
    /// When the transfer ends unless the client sends a packet.
    idle_at: Duration,
    /// Whether this transfer was resumed after a failover and the client has sent nothing since.
    is_unheard: bool,
    /// How many blocks the client may be beyond its last published position; see [`ResumeState::ahead`].
    ahead: u64,
    closed: bool,
    outputs: VecDeque<Output>,
}

impl Transfer {
    /// Starts a newly negotiated download. The first output is the OACK, or DATA 1.
    pub fn open(terms: DownloadParams, limits: Limits, now: Duration) -> Self {
        let mut transfer = Self::new(terms, limits, now);
        transfer.committed = transfer.start();
        transfer.proposed = transfer.committed;
        transfer.send_first(now);
        transfer
    }

    /// Handles an event that occurred at `now`.
    pub fn handle(&mut self, input: Input, now: Duration) {
        if self.closed {
            return;
        }
        match input {
            Input::Ack(number) => self.handle_ack(number, now),
            Input::PeerError { code } => self.close(self.end_of_error(code)),
            Input::RepeatedRequest if self.position == Position::Unheard => {
                self.hear(now);
                self.push_first();
                if self.terms.one_oack {
                    self.retransmit_at = now + self.first_timeout();
                }
            }
            Input::RepeatedRequest => {}
            Input::Deadline => self.handle_deadline(now),
            Input::CheckpointCommitted(block) => self.handle_committed(Position::Acked(block), now),
        }
    }

    /// Returns the next action for the driver. Call it until it returns `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When the driver must pass [`Input::Deadline`]. It changes with each input, and is `Duration::MAX` once closed.
    pub fn deadline(&self) -> Duration {
        if self.closed {
            return Duration::MAX;
        }
        self.burst_at
            .unwrap_or(Duration::MAX)
            .min(self.retransmit_at)
            .min(self.idle_at)
    }

    /// The client's acknowledged position, which the leader publishes to the followers.
    pub fn position(&self) -> Position {
        self.position
    }

    fn new(terms: DownloadParams, limits: Limits, now: Duration) -> Self {
        assert!(
            terms.block_size > 0 && terms.window_size > 0,
            "negotiation gives positive sizes"
        );
        assert!(
            u64::from(terms.window_size) <= CHECKPOINT_INTERVAL,
            "negotiation caps the window"
        );
        assert!(
            terms.window_size == 1 || terms.has_oack,
            "a window must have been agreed on"
        );
        assert!(terms.has_oack || !terms.one_oack, "one_oack requires an OACK");
        Self {
            terms,
            limits,
            last_block: terms.length / u64::from(terms.block_size) + 1,
            position: Position::Unheard,
            committed: Position::Unheard,
            proposed: Position::Unheard,
            proposed_at: now,
            sent: 0,
            sent_ever: 0,
            ceiling: 0,
            maybe_sent_to: 0,
            walk: None,
            walk_pass: 0,
            resent: false,
            gap: None,
            window_at: now,
            burst: terms.window_size,
            bursts_since_ack: 0,
            timer: RetransmitTimer::new(terms.timeout),
            timed: None,
            retransmissions: 0,
            retransmit_at: now,
            burst_at: None,
            sent_at: now,
            idle_at: now + limits.idle_max,
            is_unheard: false,
            ahead: 0,
            closed: false,
            outputs: VecDeque::new(),
        }
    }

    /// The initial checkpoint. Without an OACK, DATA 1 is the first packet and needs no commit.
    fn start(&self) -> Position {
        if self.terms.has_oack {
            Position::Unheard
        } else {
            Position::Acked(0)
        }
    }

    fn acked(&self) -> u64 {
        self.position.block()
    }

    fn window_end(&self) -> u64 {
        (self.acked() + u64::from(self.terms.window_size)).min(self.send_limit())
    }

    fn send_first(&mut self, now: Duration) {
        if self.terms.has_oack {
            self.timed = (!self.resent).then_some((0, now));
            self.push_first();
            self.retransmit_at = now + self.first_timeout();
        } else {
            self.fill(now);
        }
    }

    /// Queues the first packet (the OACK or DATA 1) without changing any timer.
    fn push_first(&mut self) {
        if self.outputs.contains(&Output::SendOack) {
            return; // It is already queued.
        }
        self.outputs.push_back(if self.terms.has_oack {
            Output::SendOack
        } else {
            Output::SendData { first: 1, count: 1 }
        });
    }

    fn end_of_error(&self, code: u16) -> End {
        match code {
            0 => End::ClientFinishedEarly { code },
            // RFC 2347: ERROR 8 declines the OACK. UEFI uses that to query only the file size.
            8 if self.terms.has_oack && self.acked() == 0 => End::ClientFinishedEarly { code },
            _ => End::ClientError { code },
        }
    }

    fn handle_ack(&mut self, number: u16, now: Duration) {
        let block = self.block_of(number);
        if block > self.ceiling {
            return; // No leader can have sent that block.
        }
        let waits = self.has_unsent() || self.is_waiting_client(now);
        self.hear(now);
        let position = Position::Acked(block);
        // ACK 0 is valid only in response to an OACK.
        let means_something = block > 0 || self.terms.has_oack;
        if position > self.position && means_something {
            self.forget_unsent();
            self.handle_progress(block, now);
        } else if waits && position == self.position {
            self.forget_unsent();
            self.walk = None;
            self.restart_at(self.acked());
            self.fill(now);
        } else if position == self.position && self.is_gap_at_window_start(now) {
            self.handle_gap();
            self.fill(now);
        }
    }

    /// Expands a 16-bit ACK number to the full block number in `acked..=acked + 65_535`. A stale ACK yields a result
    /// beyond `acked + 32_767`. That also exceeds `ceiling`, so the caller ignores the ACK.
    fn block_of(&self, number: u16) -> u64 {
        self.acked() + u64::from(number.wrapping_sub(wire_number(self.acked())))
    }

    fn handle_progress(&mut self, block: u64, now: Duration) {
        if let Some((timed, at)) = self.timed
            && timed == block
        {
            self.timer.measured(now.saturating_sub(at));
        }
        self.timed = self.timed.filter(|&(timed, _)| timed > block);
        let window = u64::from(self.terms.window_size);
        let window_full = block == self.acked() + window;
        let all_came = block == self.sent;
        let gap = window > 1 && block < self.sent && !window_full && !self.resent;
        if self.resent {
            // Expect duplicates of this ACK, one for each retransmitted block that the client already had.
            self.gap = Some(block);
        }
        self.position = Position::Acked(block);
        self.sent = self.sent.max(block);
        // A new leader may read a queued ACK before it has sent anything. Cancel the pending OACK then, because atftp
        // aborts on a second one.
        self.outputs.retain(|output| *output != Output::SendOack);
        self.walk = None;
        self.walk_pass = 0;
        self.retransmissions = 0;
        self.resent = false;
        if gap {
            self.handle_gap();
        } else if window_full || all_came {
            self.burst = self
                .burst
                .saturating_add(self.bursts_since_ack)
                .min(self.terms.window_size);
        }
        self.bursts_since_ack = 0;
        self.burst_at = None;
        if block == self.last_block {
            return self.close(End::Complete);
        }
        self.checkpoint_if_due(now);
        self.fill(now);
    }

    fn handle_committed(&mut self, checkpoint: Position, now: Duration) {
        self.committed = self
            .committed
            .max(checkpoint)
            .min(Position::Acked(self.last_block));
        self.proposed = self.proposed.max(self.committed);
        if self.committed > self.position {
            // The committed position can exceed `ceiling` only after a failover, when the log has a later position than
            // this leader knew.
            self.ceiling = self.ceiling.max(self.committed.block());
            self.handle_progress(self.committed.block(), now);
        } else if self.walk.is_none() {
            self.fill(now);
        }
    }

    fn handle_deadline(&mut self, now: Duration) {
        if now >= self.idle_at {
            self.close(End::Idle);
        } else if self.burst_at.is_some_and(|at| now >= at) {
            self.burst_at = None;
            self.fill(now);
        } else if now >= self.retransmit_at {
            match self.walk {
                Some(walk) if walk.next <= walk.end => self.step(walk, now),
                _ => self.handle_timeout(now),
            }
        }
    }

    /// Treats everything after `block` as not yet sent.
    fn restart_at(&mut self, block: u64) {
        self.sent = block;
        self.burst_at = None;
        self.timed = None;
    }

    /// Sends the next burst of blocks. It stops at the end of the window, or when it gets too far ahead of the last
    /// committed position.
    fn fill(&mut self, now: Duration) {
        if self.burst_at.is_some_and(|at| now < at) {
            return;
        }
        let end = self.window_end();
        if self.sent < end {
            let count = (end - self.sent).min(u64::from(self.burst));
            if self.sent == self.acked() {
                self.window_at = now;
            }
            let sent_before = self.sent_ever;
            self.push_data(self.sent + 1, count, now);
            self.bursts_since_ack = self.bursts_since_ack.saturating_add(1);
            // Measure the round trip only for the last block of a window. A client acknowledges an earlier block only
            // after a timeout.
            let expects_ack =
                self.sent == self.acked() + u64::from(self.terms.window_size) || self.sent == self.last_block;
            if self.sent > sent_before && expects_ack {
                self.timed = Some((self.sent, now));
            }
            let pause = self.timer.round_trip().unwrap_or(WALK_GAP).min(BURST_GAP_MAX);
            self.burst_at = (self.sent < end).then(|| now + pause);
        }
        let waits_for_commit = self.sent == self.acked();
        self.retransmit_at = now
            + if waits_for_commit {
                CHECKPOINT_RETRY
            } else {
                self.timer.timeout()
            };
    }

    fn push_data(&mut self, first: u64, count: u64, now: Duration) {
        let last = first + count - 1;
        assert!(
            first > self.acked() && last <= self.send_limit(),
            "every ACK must mean one block"
        );
        let count = u16::try_from(count).expect("a window has at most 65,535 blocks");
        self.outputs.push_back(Output::SendData { first, count });
        self.sent_at = now;
        self.sent = self.sent.max(last);
        self.sent_ever = self.sent_ever.max(last);
        self.ceiling = self.ceiling.max(last);
    }

    fn checkpoint_if_due(&mut self, now: Duration) {
        let due = match self.proposed {
            Position::Unheard => self.position > Position::Unheard,
            Position::Acked(proposed) => {
                let is_old = now >= self.proposed_at + self.limits.idle_max / CHECKPOINTS_PER_IDLE_TIME;
                self.acked() - proposed >= CHECKPOINT_INTERVAL || (is_old && self.acked() > proposed)
            }
        };
        if due {
            self.checkpoint(now);
        }
    }

    fn checkpoint(&mut self, now: Duration) {
        self.proposed = self.position;
        self.proposed_at = now;
        self.outputs.push_back(Output::Checkpoint(self.acked()));
        self.retransmit_at = now + CHECKPOINT_RETRY;
    }

    fn close(&mut self, end: End) {
        self.closed = true;
        self.walk = None;
        self.outputs.clear();
        self.outputs.push_back(Output::Closed(end));
    }
}

#[cfg(test)]
mod tests;
