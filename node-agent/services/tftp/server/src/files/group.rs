//! The replication interface that [`super::FilesOf`] depends on. Tests implement it without Raft.

use std::collections::BTreeSet;

use bytes::Bytes;
use replication::{AskError, Health, Leadership, NodeId, Peer, ProposeError, Replica, ReplyStream};
use tftp_core::state::{Command, Outcome, TftpState};
use tokio::sync::watch;
use uuid::Uuid;

/// One member's view of its group: the subset of [`Replica`] that the file service uses.
pub trait Group: Clone + Send + Sync + 'static {
    /// Id of this member.
    fn id(&self) -> NodeId;
    /// The other members.
    fn peers(&self) -> Vec<Peer>;
    /// Whether `ids` form a majority of the voters.
    fn is_quorum(&self, ids: &BTreeSet<NodeId>) -> bool;
    /// Watches this member's view of the leadership.
    fn leadership(&self) -> watch::Receiver<Leadership>;
    /// Whether this member's state lags behind the group's by a few seconds at most.
    fn is_current(&self) -> bool;
    /// UUID of the group, if it is known.
    fn uuid(&self) -> Option<Uuid> {
        None
    }
    /// See [`Replica::group_format`].
    fn format(&self) -> u32 {
        replication::LOG_FORMAT
    }
    /// See [`Replica::config_stamp`].
    fn config_stamp(&self) -> Option<(u64, u64)> {
        None
    }
    /// See [`Replica::unix_ms`].
    fn unix_ms(&self) -> u64 {
        0
    }
    /// See [`Replica::wall_ms`].
    fn wall_ms(&self) -> u64 {
        0
    }
    /// Where this member reports faults.
    fn health(&self) -> Health {
        Health::default()
    }
    /// See [`Replica::expect_commit`].
    fn expect_commit(&self) {}
    /// Watches the index of the last entry applied on this member.
    fn applied(&self) -> watch::Receiver<u64>;
    /// Reads this member's local state, which may be stale.
    fn local<T>(&self, read: impl FnOnce(&TftpState) -> T) -> T;
    /// Proposes a command and returns its outcome once this member has applied it. Leader only.
    fn propose(&self, command: Command) -> impl Future<Output = Result<Outcome, ProposeError>> + Send;
    /// Sends a request to a peer and returns the response stream.
    fn ask(&self, peer: NodeId, request: Bytes)
    -> impl Future<Output = Result<ReplyStream, AskError>> + Send;
}

impl Group for Replica<TftpState> {
    fn expect_commit(&self) {
        Self::expect_commit(self);
    }
    fn format(&self) -> u32 {
        self.group_format()
    }
    fn id(&self) -> NodeId {
        Self::id(self)
    }
    fn peers(&self) -> Vec<Peer> {
        Self::peers(self)
    }
    fn is_quorum(&self, ids: &BTreeSet<NodeId>) -> bool {
        Self::is_quorum(self, ids)
    }
    fn leadership(&self) -> watch::Receiver<Leadership> {
        Self::leadership(self)
    }
    fn is_current(&self) -> bool {
        self.is_caught_up()
    }
    fn uuid(&self) -> Option<Uuid> {
        Some(Uuid::from_u128(self.group())).filter(|group| !group.is_nil())
    }
    fn config_stamp(&self) -> Option<(u64, u64)> {
        Self::config_stamp(self)
    }
    fn unix_ms(&self) -> u64 {
        Self::unix_ms(self)
    }
    fn wall_ms(&self) -> u64 {
        Self::wall_ms(self)
    }
    fn health(&self) -> Health {
        Self::health(self)
    }
    fn applied(&self) -> watch::Receiver<u64> {
        Self::applied(self)
    }
    fn local<T>(&self, read: impl FnOnce(&TftpState) -> T) -> T {
        Self::local(self, read)
    }
    fn propose(&self, command: Command) -> impl Future<Output = Result<Outcome, ProposeError>> + Send {
        Self::propose(self, command)
    }
    async fn ask(&self, peer: NodeId, request: Bytes) -> Result<ReplyStream, AskError> {
        Self::ask(self, peer, request).await
    }
}
