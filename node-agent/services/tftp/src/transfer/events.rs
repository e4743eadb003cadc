//! What goes into a transfer and what comes out of it.

use std::time::Duration;

/// What was agreed with the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownloadParams {
    /// Bytes of the file as sent.
    pub length: u64,
    /// Bytes of each block but the last.
    pub block_size: u16,
    /// Blocks that may be sent ahead of the last ACK.
    pub window_size: u16,
    /// The retransmission interval that the client asked for (RFC 2349). The first retransmission may come
    /// sooner, all further ones keep the interval.
    pub timeout: Option<Duration>,
    /// Whether the first packet is an OACK.
    pub has_oack: bool,
    /// Whether the client may take a second OACK for an error. Then the OACK is repeated only when the client
    /// asks again, or after a long silence.
    pub one_oack: bool,
}

/// When a transfer gives its client up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Limit of retransmissions without any progress.
    pub retransmissions_max: u32,
    /// Limit of the time without any packet of the client, counted across changes of leader.
    pub idle_max: Duration,
}

/// How far the client is. Ordered: a later position is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Position {
    /// It has not answered.
    Unheard,
    /// It has acknowledged all blocks up to this one; 0 is the OACK.
    Acked(u64),
}

/// What a new leader knows of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumeState {
    /// The last position heard of; perhaps old.
    pub position: Position,
    /// The last checkpoint committed.
    pub checkpoint: Position,
    /// Whether the position is certainly the last one of the old leader: a planned hand-over.
    pub exact: bool,
    /// Blocks that the client may have received since the position was told. The new leader sends up to that
    /// many more without being asked.
    pub ahead: u64,
    /// For how long nothing was heard of the client.
    pub silent_for: Duration,
}

/// What happened: see [`Transfer::handle`](super::Transfer::handle).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// An ACK with this block number came.
    Ack(u16),
    /// An ERROR came.
    PeerError {
        /// The code as the client sent it; any number is possible.
        code: u16,
    },
    /// The same request came again: the client may have missed the first packet.
    RepeatedRequest,
    /// It is [`deadline`](super::Transfer::deadline), or later.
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
    /// Let a quorum store this position, then say [`Input::CheckpointCommitted`]. May be asked for again.
    Checkpoint(u64),
    /// The transfer is over; forget it.
    Closed(End),
}

/// How a transfer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The last block was acknowledged.
    Complete,
    /// The client has what it wanted: the size (UEFI's ERROR 8 after the OACK), or enough (GRUB's ERROR 0).
    ClientFinishedEarly {
        /// The code as the client sent it; any number is possible.
        code: u16,
    },
    /// The client gave up.
    ClientError {
        /// The code as the client sent it; any number is possible.
        code: u16,
    },
    /// The client did not answer.
    GaveUp {
        /// Retransmissions that got no answer.
        retransmissions: u32,
    },
    /// Nothing came from the client for too long.
    Idle,
}

/// What may be under way to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outstanding {
    /// The OACK.
    Oack,
    /// These blocks; `count` may be 0 while a checkpoint is awaited.
    Blocks {
        /// Number of the first block, counted from 1 without rolling over.
        first: u64,
        /// Number of blocks.
        count: u64,
    },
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
