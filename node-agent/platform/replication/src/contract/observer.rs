//! Measurements of Raft's work, for a service that exports them as metrics.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::contract::group::NodeId;

/// One measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observation {
    /// An fsync of the log took this long.
    Synced(Duration),
    /// Applying a batch of committed entries took this long.
    Applied(Duration),
    /// A heartbeat to this member was acknowledged after this time.
    RoundTrip(NodeId, Duration),
    /// This many bytes of log entries or of a snapshot were sent to this member.
    Sent(NodeId, u64),
    /// This many bytes of log entries or of a snapshot were received from this member.
    Received(NodeId, u64),
    /// An RPC to this member failed or timed out.
    Failed(NodeId),
}

/// Receives measurements on Raft's thread and on the log's, so it must not block.
pub type Observer = Box<dyn Fn(Observation) + Send + Sync>;

/// Holds the observer once a service has installed one. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ObserverSlot(Arc<OnceLock<Observer>>);

impl ObserverSlot {
    /// Only the first call has an effect.
    pub(crate) fn set(&self, observer: Observer) {
        self.0.set(observer).ok();
    }

    pub(crate) fn record(&self, observation: Observation) {
        if let Some(observer) = self.0.get() {
            observer(observation);
        }
    }
}
