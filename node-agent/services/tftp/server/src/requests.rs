//! What the TFTP, HTTP and ProxyDHCP front ends share: the settings in force, the metrics, and the records of requests
//! that members exchange outside the Raft log.

pub mod metrics;
pub mod positions;
pub mod request_log;
mod settings;

use std::sync::Arc;

use tftp_core::path::FilePath;

use crate::files::Files;

pub use metrics::Metrics;
pub use settings::{Controls, LiveSettings};

/// What a front end serves, and under which rules.
pub struct Backend {
    /// The group's files.
    pub files: Files,
    /// Set on an edge cache, to explain cache misses to clients.
    pub absent: Option<ExplainCacheMiss>,
    /// The service's Prometheus metrics.
    pub metrics: Metrics,
    /// The limits and rules in force.
    pub controls: Controls,
}

/// A callback that explains a miss in an edge cache. It returns the message for the client if the file exists upstream
/// but is not cached, and `None` if the file does not exist upstream either.
pub type ExplainCacheMiss = Arc<dyn Fn(&FilePath) -> Option<String> + Send + Sync>;
