//! One read transfer, seen from the server: which packet to send when (RFC 1350, 2347, 7440).
//!
//! Pure. It owns no bytes, reads no clock and sends nothing: the driver tells it what happened by
//! [`Transfer::handle`], drains [`Transfer::poll_output`], and calls again at [`Transfer::deadline`]. Times
//! are durations since any epoch, the same for all calls.
//!
//! # Blocks
//!
//! Blocks are counted from 1 in 64 bits; block `k` holds the bytes from `(k - 1) * block_size`, and the last
//! one is shorter than `block_size`, perhaps empty. On the wire only the low 16 bits appear. A 16-bit ACK
//! means the one block in `acked..=acked + 32_767` that has these low bits, if that block can have been sent;
//! anything else is old or nonsense and is ignored. For this to hold after a change of leader too, nothing is
//! sent beyond `checkpoint + 32_767 - window_size`, where the checkpoint is a position that a quorum has
//! stored ([`Output::Checkpoint`], [`Input::CheckpointCommitted`]).
//!
//! # The handshake is a checkpoint
//!
//! After an OACK, DATA 1 waits until a quorum knows that the client acknowledged it (checkpoint 0). A new
//! leader must know this for certain, because both mistakes destroy the download: a client that has not seen
//! the OACK takes DATA 1 for an answer without options and reads blocks of the wrong size; and curl, when an
//! OACK comes late, starts to count from block 1 again and writes the same bytes twice. One commit per
//! transfer buys that certainty.
//!
//! # Loss
//!
//! - A repeated ACK sends nothing (RFC 1123 §4.2.3.1, Sorcerer's Apprentice); only new ACKs and the timer do.
//! - RFC 7440 §4: an ACK inside the window says that the block after it was lost; the next window starts
//!   there. An ACK exactly one window after the previous one is no such sign, nor is the first ACK after a
//!   retransmission: the client may have acknowledged a block that it had twice, and the rest is under way.
//!   When the first block of a window is lost, the sign is a repetition of the last ACK; it is heeded once
//!   per window, and never in lockstep.
//! - A client that says nothing gets its window twice more, and then only the next block, at growing
//!   intervals: whoever is there answers that, or repeats itself and is answered at once. So one that was
//!   switched off costs a handful of packets.
//! - A client acknowledges a window only when it is full, so to shrink the window after loss would make it
//!   wait for its own time-out. Instead a window is sent in bursts, one per round trip: bursts halve on loss
//!   and grow by one per round trip (RFC 7440 §6, RFC 8085 §3.1).
//! - Until the peer has answered once, only the first packet is sent, at most three times
//!   again: its address may be forged.
//!
//! # A new leader
//!
//! [`Transfer::resume`] sends at once, since GRUB never repeats an ACK and curl does so after 72 s (5 s with
//! `--max-time`): one block, which most clients answer wherever they are. The position that it knows may be
//! some blocks old, and then the client is ahead. What clients do with a block they do not expect differs:
//! tftp-hpa, curl and busybox answer only the last block they have and the next one, and are deaf to all
//! others; UEFI and iPXE acknowledge the last block they have; GRUB acknowledges the old block by its own
//! number. So:
//!
//! - candidates are walked upward, one by one, never skipping one, until an ACK shows progress.
//!   Each deaf client thus hears the one block that it understands, and old firmware that stores
//!   whatever comes gets no hole;
//! - lockstep candidates are a millisecond apart, not in one burst: tftp-hpa empties its socket buffer
//!   whenever it sees an unexpected block, and would throw away the right candidate with the wrong ones;
//! - what the client accepts during the walk is in order and correct, so an exact
//!   position loses nothing by it;
//! - the walk is as long as the client can have come since its position was told ([`Known::ahead`]). It is
//!   repeated once, since a candidate may be lost. After that the client gets the next block only, then
//!   nothing, and has to speak first: most that say nothing are switched off;
//! - how long the client was silent under former leaders counts ([`Known::silent_for`]), for the packets that
//!   it still gets and for the time after which it is forgotten;
//! - an ACK ahead of the known position is accepted, up to the last block that the old leader can have sent.
//!   An ACK of exactly the known position starts plainly from there; if that leads nowhere (it was an old
//!   one), the timer walks again. The position never moves back.
//!
//! While only the OACK is under way there is no walk, only the OACK again: DATA was not sent yet, see above.
//! A planned hand-over knows the position exactly and sends one window, as any time-out would.
//!
//! atftp takes a second OACK for an error and ends. To a client like it ([`Terms::one_oack`]) the OACK is
//! repeated only when it asks again, or has been silent for longer than it ever is: it repeats its ACK, or
//! its request if it missed the OACK, after 5 s. A new leader that does not know whether the OACK was
//! acknowledged waits for that too.
//!
//! Given up for this: firmware so old that it stores whatever block comes (U-Boot of 2018) gets a hole if the
//! link loses a block of the walk.

mod events;
mod recovery;
mod rtt;
mod takeover;

use std::collections::VecDeque;
use std::time::Duration;

pub use events::{DownloadParams, End, Input, Limits, Output, Outstanding, Position, ResumeState};
use rtt::RetransmitTimer;
use takeover::{WALK_GAP, Walk};

#[doc(hidden)]
pub use crate::compat::transfer::*;

/// Half of the 16-bit block numbers, less one: two blocks that are no further apart than this have different
/// numbers, and it is clear which one is later.
const AMBIGUITY_MAX: u64 = 32_767;
/// Blocks between two checkpoints: a quarter of [`AMBIGUITY_MAX`], so that a slow commit
/// rarely stalls the transfer.
const CHECKPOINT_INTERVAL: u64 = 8_192;
/// Checkpoints that a slow transfer makes within `idle_max`, after which a silent client is forgotten. When
/// all members were restarted, the last checkpoint tells them for how long the client has been silent.
const CHECKPOINTS_PER_IDLE_TIME: u32 = 4;
/// The longest pause between two parts of a window. Clients wait at least 1 s for the rest of it, and then acknowledge the part
/// that they have: with pauses as long as that, each window would take one such wait for each part.
const BURST_GAP_MAX: Duration = Duration::from_millis(10);
/// How often a checkpoint that holds up the transfer is asked for again.
const CHECKPOINT_RETRY: Duration = Duration::from_secs(1);
/// The number of a block on the wire: 65,536 is 0 again.
#[expect(clippy::cast_possible_truncation, reason = "the wire carries the low 16 bits")]
pub fn wire_number(block: u64) -> u16 {
    block as u16
}

/// One read transfer. See the module for the rules.
#[derive(Debug)]
pub struct Transfer {
    terms: DownloadParams,
    limits: Limits,
    last_block: u64,
    position: Position,
    /// The last checkpoint that a quorum has stored.
    committed: Position,
    /// The last checkpoint asked for, and when.
    proposed: Position,
    proposed_at: Duration,
    /// The last block under way: sent since the last retransmission, or known to be acknowledged.
    sent: u64,
    /// The last block that this leader ever sent.
    sent_ever: u64,
    /// The last block that any leader can ever have sent.
    ceiling: u64,
    /// The last block that a former leader may have sent, so that the client may have it.
    maybe_sent_to: u64,
    /// The rest of the walk, if one is going on.
    walk: Option<Walk>,
    walk_pass: u32,
    /// Whether blocks under way were sent before, so that an early ACK is no sign of loss.
    resent: bool,
    /// The last ACK that was taken for a sign of loss.
    gap: Option<u64>,
    /// When the window after the last ACK was begun.
    window_at: Duration,
    burst: u16,
    bursts_since_ack: u16,
    timer: RetransmitTimer,
    /// A block that was sent only once, and when: its ACK measures the round trip.
    timed: Option<(u64, Duration)>,
    retransmissions: u32,
    retransmit_at: Duration,
    /// When the next burst of the window is due.
    burst_at: Option<Duration>,
    /// When blocks were sent last.
    sent_at: Duration,
    /// When the client is forgotten if it says nothing.
    idle_at: Duration,
    /// Another leader began this transfer, and this one has not heard the client yet.
    is_unheard: bool,
    /// See [`Known::ahead`].
    ahead: u64,
    closed: bool,
    outputs: VecDeque<Output>,
}

impl Transfer {
    /// A transfer that was just agreed on. The first output is the OACK, or DATA 1.
    pub fn open(terms: DownloadParams, limits: Limits, now: Duration) -> Self {
        let mut transfer = Self::new(terms, limits, now);
        transfer.committed = transfer.start();
        transfer.proposed = transfer.committed;
        transfer.send_first(now);
        transfer
    }

    /// Takes in what happened at `now`.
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

    /// The next thing to do, until `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call with [`Input::Deadline`]; changes with each input. `Duration::MAX` once closed.
    pub fn deadline(&self) -> Duration {
        if self.closed {
            return Duration::MAX;
        }
        self.burst_at
            .unwrap_or(Duration::MAX)
            .min(self.retransmit_at)
            .min(self.idle_at)
    }

    /// How far the client is: what the followers should know.
    pub fn position(&self) -> Position {
        self.position
    }

    /// What the client may be waiting for or already have.
    pub fn outstanding(&self) -> Outstanding {
        if self.position == Position::Unheard && self.terms.has_oack {
            return Outstanding::Oack;
        }
        Outstanding::Blocks {
            first: self.acked() + 1,
            count: self.sent - self.acked(),
        }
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
        assert!(terms.has_oack || !terms.one_oack, "no OACK is not one OACK");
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

    /// The checkpoint that every transfer begins with. Without an OACK, DATA 1 is the first packet and waits
    /// for no commit.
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

    /// Repeats the first packet, without touching any timer.
    fn push_first(&mut self) {
        if self.outputs.contains(&Output::SendOack) {
            return; // Waits to be sent anyway.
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
            // RFC 2347: ERROR 8 refuses the OACK. UEFI asks for the size that way.
            8 if self.terms.has_oack && self.acked() == 0 => End::ClientFinishedEarly { code },
            _ => End::ClientError { code },
        }
    }

    fn handle_ack(&mut self, number: u16, now: Duration) {
        let block = self.block_of(number);
        if block > self.ceiling {
            return; // Nobody sent that block.
        }
        let waits = self.has_unsent() || self.is_waiting_client(now);
        self.hear(now);
        let position = Position::Acked(block);
        // Without an OACK there is nothing that ACK 0 could mean.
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

    /// The block in `acked..=acked + 65_535` whose low 16 bits are `number`. If it is
    /// beyond `acked + 32_767`, the ACK is really for an older block; then it is beyond the
    /// ceiling too, and is ignored.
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
            // More of the same ACK will follow, one for each block that the client had already.
            self.gap = Some(block);
        }
        self.position = Position::Acked(block);
        self.sent = self.sent.max(block);
        // A new leader finds ACKs waiting before it has sent anything: an OACK that was acknowledged already
        // must not go out again (atftp gives up on a second one).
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
            // Only after a change of leader: the log knew more than we did.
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

    /// Forgets what is under way beyond `block`.
    fn restart_at(&mut self, block: u64) {
        self.sent = block;
        self.burst_at = None;
        self.timed = None;
    }

    /// Sends what the window and the checkpoint allow, a burst at a time.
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
            // Within a window a client acknowledges only after it has waited for the rest in vain.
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
