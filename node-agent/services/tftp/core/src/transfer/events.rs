//! The inputs, outputs and parameters of a [`Transfer`](super::Transfer).

use std::time::Duration;

/// The negotiated parameters of a download.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownloadParams {
    /// Size of the file on the wire, in bytes.
    pub length: u64,
    /// The negotiated block size in bytes.
    pub block_size: u16,
    /// Blocks that may be sent ahead of the last ACK.
    pub window_size: u16,
    /// The retransmission timeout that the client requested (RFC 2349). The first retransmission may come sooner; later
    /// ones use this interval.
    pub timeout: Option<Duration>,
    /// Whether the first packet is an OACK.
    pub has_oack: bool,
    /// Whether the client may abort on a second OACK. The OACK is then retransmitted only when the request arrives
    /// again, or after a long wait.
    pub one_oack: bool,
}

/// When a transfer gives up on its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of consecutive retransmissions without progress.
    pub retransmissions_max: u32,
    /// Maximum time without a packet from the client, counted across failovers.
    pub idle_max: Duration,
}

/// What the client has acknowledged. Later positions compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Position {
    /// The client has acknowledged nothing yet.
    Unheard,
    /// The client has acknowledged all blocks up to this one; 0 is the OACK.
    Acked(u64),
}

/// What a new leader knows about a download that it resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumeState {
    /// The last known position, which may be stale.
    pub position: Position,
    /// The last position that was committed to the Raft log.
    pub checkpoint: Position,
    /// Whether `position` is the old leader's final position, as after a planned leadership transfer.
    pub exact: bool,
    /// Blocks that the client may have received since `position` was published. The new leader probes up to that many
    /// further blocks.
    pub ahead: u64,
    /// Time since the client's last known packet.
    pub silent_for: Duration,
}

/// An event for [`Transfer::handle`](super::Transfer::handle).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The client sent an ACK with this block number.
    Ack(u16),
    /// The client sent an ERROR.
    PeerError {
        /// The error code that the client sent, which may be any number.
        code: u16,
    },
    /// The client retransmitted its request, so it may have missed the first packet.
    RepeatedRequest,
    /// The [`deadline`](super::Transfer::deadline) has passed.
    Deadline,
    /// A quorum has stored this position (or a later one).
    CheckpointCommitted(u64),
}

/// What the driver has to do: see [`Transfer::poll_output`](super::Transfer::poll_output).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Send the OACK.
    SendOack,
    /// Send DATA with these blocks, in order.
    SendData {
        /// Number of the first block, counted from 1 without rolling over.
        first: u64,
        /// Number of blocks.
        count: u16,
    },
    /// Commit this position, then pass [`Input::CheckpointCommitted`]. The same position may be requested again.
    Checkpoint(u64),
    /// The transfer has ended and can be dropped.
    Closed(End),
}

/// How a transfer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The last block was acknowledged.
    Complete,
    /// The client stopped on purpose: it needed only the size (UEFI's ERROR 8 after the OACK), or part of the file
    /// (GRUB's ERROR 0).
    ClientFinishedEarly {
        /// The error code that the client sent: 0 or 8.
        code: u16,
    },
    /// The client aborted with an ERROR.
    ClientError {
        /// The error code that the client sent, which may be any number.
        code: u16,
    },
    /// The retransmission limit was reached.
    GaveUp {
        /// Number of retransmissions that got no response.
        retransmissions: u32,
    },
    /// The idle timeout expired.
    Idle,
}

impl Position {
    /// The last block acknowledged; 0 if none.
    pub fn block(self) -> u64 {
        match self {
            Self::Unheard => 0,
            Self::Acked(block) => block,
        }
    }
}
