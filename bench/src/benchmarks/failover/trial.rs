//! The faults, the services, and the record of one trial.

use clap::ValueEnum;
use serde::Serialize;

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Fault {
    /// The leader's pod is deleted with no grace period.
    PodKilled,
    /// The leader's processes get SIGKILL.
    Killed,
    /// The leader's processes get SIGSTOP.
    Stopped,
    /// The leader's node is cut off from the network.
    NodeCut,
    /// Leadership is transferred.
    PlannedTransfer,
}

impl Fault {
    /// All faults, in table order.
    pub(crate) const ALL: [Self; 5] = [
        Self::PodKilled,
        Self::Killed,
        Self::Stopped,
        Self::NodeCut,
        Self::PlannedTransfer,
    ];

    /// The name of the fault in tables.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::PodKilled => "pod killed",
            Self::Killed => "SIGKILL",
            Self::Stopped => "SIGSTOP",
            Self::NodeCut => "node partitioned",
            Self::PlannedTransfer => "leadership transfer",
        }
    }
}

/// The service under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Service {
    /// A TFTP server.
    Tftp,
    /// A key-value store.
    Kv,
}

impl Service {
    /// The name of the service in tables.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tftp => "TFTP",
            Self::Kv => "KV",
        }
    }
}

/// One trial. Times are in milliseconds.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    /// The service under test.
    pub(crate) service: Service,
    /// What happened to its leader.
    pub(crate) fault: Fault,
    /// Whether the operator was running. Without it, abandoned transfers accumulate across trials: all requests come
    /// from one address, and each transfer counts against its `sessionsPerClientMax` until `idleSecondsMax` expires.
    pub(crate) operator: bool,
    /// Downtime: from the last successful response before the gap to the first one after it.
    pub(crate) without_answer: f64,
    /// From the start of the gap until a new leader was serving.
    pub(crate) election: Option<f64>,
    /// From the election until the API server published the new EndpointSlice.
    pub(crate) publication: Option<f64>,
    /// From the publication until the first successful response.
    pub(crate) kube_proxy: Option<f64>,
    /// Number of requests.
    pub(crate) requests: usize,
    /// Number of requests that did not succeed within 5 s.
    pub(crate) failed: usize,
}
