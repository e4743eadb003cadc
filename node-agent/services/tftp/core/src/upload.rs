//! The server's state machine for one upload: which packet to send when (RFC 1350, 2347, 7440).
//!
//! Pure: it holds no file data, reads no clock and sends nothing. The driver reports events, drains
//! [`Upload::poll_output`], and calls again at [`Upload::deadline`]. Times are durations since an arbitrary epoch,
//! which must be the same for all calls.
//!
//! - The last block is acknowledged only after a quorum has stored the file ([`Upload::stored`]), because the client
//!   may then power off. Until then, retransmissions of the last block get no response.
//! - Blocks are numbered from 1 in 64 bits, and only the low 16 bits appear on the wire. Only the next block in
//!   sequence is accepted.
//! - A duplicate block is acknowledged again, because its ACK may have been lost. The *sender* must not retransmit DATA
//!   for a duplicate ACK (RFC 1123 §4.2.3.1).
//! - With a window (RFC 7440 §4), a gap triggers one ACK of the last in-order block, and the client starts its next
//!   window there.
//! - The request and each window are acknowledged only once a majority has them and there is room for more ([`Output::MakeRoom`]). A
//!   new leader therefore has every acknowledged block and can resume ([`Upload::resume`]).
//! - The OACK is retransmitted only when the request arrives again. curl mistakes a second OACK for the first one and
//!   continues with the next part of its file.
//! - A finished upload lingers for [`LINGER`], in case the client missed the last ACK (RFC 1350 §6).

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use crate::transfer::{Limits, wire_number};

/// The initial retransmission timeout, unless the client requested another (RFC 2349).
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);
/// The maximum timeout after backoff. It is below the 25 s after which common clients give up.
const RETRANSMIT_AFTER_MAX: Duration = Duration::from_secs(8);
/// How long a finished upload still acknowledges a retransmitted last block. tftp-hpa and atftp retransmit after 5 s.
pub const LINGER: Duration = Duration::from_secs(20);

/// The negotiated parameters of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadParams {
    /// The negotiated block size in bytes.
    pub block_size: u16,
    /// The negotiated window size: the number of blocks per ACK.
    pub window_size: u16,
    /// The retransmission timeout that the client requested (RFC 2349).
    pub timeout: Option<Duration>,
    /// Whether the first packet is an OACK, and not ACK 0.
    pub has_oack: bool,
    /// Maximum size of the file, in bytes as sent.
    pub bytes_max: u64,
}

/// What the driver has to do: see [`Upload::poll_output`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Send the OACK.
    SendOack,
    /// Send ACK with this number.
    SendAck(u16),
    /// Wait until the received data is replicated and there is room for another window, then call [`Upload::room`].
    MakeRoom,
    /// The file is complete: store it, then call [`Upload::stored`].
    Store,
    /// The upload has ended and can be dropped.
    Closed(End),
}

/// How an upload ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The file is stored, and the linger period is over.
    Complete,
    /// The client aborted with an ERROR.
    ClientError {
        /// The error code that the client sent, which may be any number.
        code: u16,
    },
    /// The client was unresponsive for too long.
    Idle,
    /// The file exceeds the size limit. The driver must send an ERROR.
    TooLarge,
    /// A block exceeds the negotiated block size. The driver must send an ERROR.
    BlockTooLong,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Blocks are being received.
    Receiving,
    /// All blocks have been received, and the file is being stored.
    Storing,
    /// The last block is acknowledged.
    Stored,
    Closed,
}

/// The state machine of one upload. The module documentation describes its rules.
#[derive(Debug)]
pub struct Upload {
    terms: UploadParams,
    limits: Limits,
    phase: Phase,
    /// Number of blocks received in sequence.
    received: u64,
    bytes: u64,
    /// The last block that was acknowledged.
    acked: u64,
    /// Whether the next ACK is waiting for [`Upload::room`].
    waits_for_room: bool,
    /// The last out-of-order block that triggered an ACK.
    out_of_order: Option<u16>,
    retransmissions: u32,
    retransmit_after: Duration,
    /// When to retransmit the last packet; `Duration::MAX` if the client must send first.
    retransmit_at: Duration,
    heard_at: Duration,
    /// Whether the client has sent a packet to this leader.
    is_heard: bool,
    outputs: VecDeque<Output>,
}

impl Upload {
    /// Starts a newly negotiated upload. The OACK or ACK 0 follows [`Upload::room`].
    #[must_use]
    pub fn open(terms: UploadParams, limits: Limits, now: Duration) -> Self {
        let mut upload = Self::new(terms, limits, now);
        upload.is_heard = true;
        upload.ask_for_room();
        upload
    }

    /// Resumes an upload that a previous leader started. `bytes` have been received, and `is_whole` means that they
    /// include the last block. With `speaks`, an ACK is sent immediately; otherwise the client must send first.
    #[must_use]
    pub fn resume(
        terms: UploadParams,
        limits: Limits,
        (bytes, is_whole): (u64, bool),
        speaks: bool,
        now: Duration,
    ) -> Self {
        let mut upload = Self::new(terms, limits, now);
        upload.bytes = bytes;
        upload.received = bytes / u64::from(terms.block_size) + u64::from(is_whole);
        upload.acked = upload.received;
        if is_whole {
            upload.phase = Phase::Storing;
            upload.outputs.push_back(Output::Store);
        } else if speaks && (upload.received > 0 || !terms.has_oack) {
            upload.push_ack();
            upload.retransmit_at = now + upload.retransmit_after;
        }
        upload
    }

    fn new(terms: UploadParams, limits: Limits, now: Duration) -> Self {
        assert!(
            terms.block_size > 0 && terms.window_size > 0,
            "negotiation gives positive sizes"
        );
        Self {
            terms,
            limits,
            phase: Phase::Receiving,
            received: 0,
            bytes: 0,
            acked: 0,
            waits_for_room: false,
            out_of_order: None,
            retransmissions: 0,
            retransmit_after: terms.timeout.unwrap_or(RETRANSMIT_AFTER),
            retransmit_at: Duration::MAX,
            heard_at: now,
            is_heard: false,
            outputs: VecDeque::new(),
        }
    }

    /// Handles a DATA packet. Returns true if it is the next block, whose payload the driver must then store.
    #[must_use]
    pub fn data(&mut self, number: u16, length: usize, now: Duration) -> bool {
        self.heard_at = now;
        self.is_heard = true;
        match self.phase {
            Phase::Receiving => {}
            // The client retransmitted its last block, so our final ACK was lost.
            Phase::Stored if number == wire_number(self.received) => {
                self.push_ack();
                return false;
            }
            Phase::Storing | Phase::Stored | Phase::Closed => return false,
        }
        if number != wire_number(self.received + 1) {
            self.unexpected(number, now);
            return false;
        }
        if length > usize::from(self.terms.block_size) {
            self.close(End::BlockTooLong);
            return false;
        }
        self.bytes += length as u64;
        if self.bytes > self.terms.bytes_max {
            self.close(End::TooLarge);
            return false;
        }
        self.received += 1;
        self.out_of_order = None;
        self.progress(now);
        if length < usize::from(self.terms.block_size) {
            self.phase = Phase::Storing;
            self.outputs.push_back(Output::Store);
        } else if self.received - self.acked >= u64::from(self.terms.window_size) {
            self.ask_for_room();
        }
        true
    }

    /// Completes [`Output::MakeRoom`]: the received window may now be acknowledged.
    pub fn room(&mut self, now: Duration) {
        if std::mem::take(&mut self.waits_for_room) && self.phase == Phase::Receiving {
            self.push_ack();
            if self.received > 0 || !self.terms.has_oack {
                self.retransmit_at = now + self.retransmit_after;
            }
        }
    }

    /// Completes [`Output::Store`]: a quorum has stored the file.
    pub fn stored(&mut self, now: Duration) {
        if self.phase == Phase::Storing {
            self.phase = Phase::Stored;
            self.heard_at = now;
            self.push_ack();
        }
    }

    /// Handles an ERROR packet, which ends the upload.
    pub fn peer_error(&mut self, code: u16) {
        match self.phase {
            // RFC 1350 §6: an ERROR after the last ACK does not affect the result.
            Phase::Stored => self.close(End::Complete),
            _ => self.close(End::ClientError { code }),
        }
    }

    /// Handles a duplicate request. Returns false if blocks have already arrived, in which case the request starts a
    /// new upload.
    #[must_use]
    pub fn repeated_request(&mut self, now: Duration) -> bool {
        if self.phase != Phase::Receiving || self.received > 0 {
            return false;
        }
        self.heard_at = now;
        self.is_heard = true;
        if !self.waits_for_room {
            self.push_ack();
        }
        true
    }

    /// Whether this resumed upload has received nothing since the failover, and `number` could be its next block or a
    /// retransmission.
    #[must_use]
    pub fn awaits(&self, number: u16) -> bool {
        let behind = wire_number(self.received + 1).wrapping_sub(number);
        !self.is_heard && behind <= self.terms.window_size
    }

    /// Handles the expiry of [`Upload::deadline`].
    pub fn fire(&mut self, now: Duration) {
        match self.phase {
            Phase::Stored if now >= self.heard_at + LINGER => self.close(End::Complete),
            Phase::Receiving if now >= self.heard_at + self.limits.idle_max => self.close(End::Idle),
            Phase::Receiving if now >= self.retransmit_at && !self.waits_for_room => {
                if self.retransmissions >= self.limits.retransmissions_max {
                    return self.close(End::Idle);
                }
                self.retransmissions += 1;
                // A timeout that the client requested is not backed off (RFC 2349).
                let longer = (self.retransmit_after * 2).min(RETRANSMIT_AFTER_MAX);
                self.retransmit_after = self.terms.timeout.unwrap_or(longer);
                self.retransmit_at = now + self.retransmit_after;
                self.push_ack();
            }
            _ => {}
        }
    }

    /// When to call [`Upload::fire`]; changes with each call. `Duration::MAX` while the file is being stored.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        match self.phase {
            Phase::Receiving if self.waits_for_room => self.heard_at + self.limits.idle_max,
            Phase::Receiving => self.retransmit_at.min(self.heard_at + self.limits.idle_max),
            Phase::Stored => self.heard_at + LINGER,
            Phase::Storing | Phase::Closed => Duration::MAX,
        }
    }

    /// Returns the next action for the driver. Call it until it returns `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Whether the file is stored and the upload only waits for a retransmitted last block.
    #[must_use]
    pub fn lingers(&self) -> bool {
        self.phase == Phase::Stored
    }

    /// Whether the upload is waiting for the client's next block, as opposed to the server's disk or replication.
    #[must_use]
    pub fn waits_for_client(&self) -> bool {
        self.phase == Phase::Receiving && !self.waits_for_room
    }

    /// Whether the client has sent a packet to this leader.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        self.is_heard
    }

    /// Bytes received so far, as sent.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn progress(&mut self, now: Duration) {
        self.retransmissions = 0;
        self.retransmit_after = self.terms.timeout.unwrap_or(RETRANSMIT_AFTER);
        self.retransmit_at = now + self.retransmit_after;
    }

    /// Handles an out-of-order block: a duplicate, or one after a gap.
    fn unexpected(&mut self, number: u16, now: Duration) {
        let behind = wire_number(self.received).wrapping_sub(number);
        let is_old = behind < u16::MAX / 2;
        if self.waits_for_room {
            return;
        }
        if self.terms.window_size > 1 {
            // One ACK per gap is enough, although every later block of the window reveals it. If the same block arrives
            // again, the client is retransmitting and needs another ACK.
            if self
                .out_of_order
                .is_some_and(|out_of_order| out_of_order != number)
            {
                return;
            }
            self.out_of_order = Some(number);
        } else if !is_old {
            // A client without a window waits for each ACK, so it cannot have skipped a block. Ignore the invalid
            // block.
            return;
        }
        self.push_ack();
        self.retransmit_at = now + self.retransmit_after;
    }

    fn ask_for_room(&mut self) {
        self.waits_for_room = true;
        self.outputs.push_back(Output::MakeRoom);
    }

    fn push_ack(&mut self) {
        self.acked = self.received;
        self.outputs
            .push_back(if self.received == 0 && self.terms.has_oack {
                Output::SendOack
            } else {
                Output::SendAck(wire_number(self.received))
            });
    }

    fn close(&mut self, end: End) {
        if self.phase != Phase::Closed {
            self.phase = Phase::Closed;
            self.outputs.clear();
            self.outputs.push_back(Output::Closed(end));
        }
    }
}
