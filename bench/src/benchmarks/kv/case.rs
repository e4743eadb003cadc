//! What is measured in each case.

use e2e::latency::Percentiles;
use serde::Serialize;

/// Results of one store in one case.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvMeasurement {
    /// The store's name.
    pub(crate) store: String,
    /// Correct responses per second.
    pub(crate) per_second: f64,
    /// Request latency, in milliseconds.
    pub(crate) latency: Percentiles,
    /// Total CPU time of all members.
    pub(crate) cpu_seconds: f64,
    /// CPU time of all members per request, in microseconds.
    pub(crate) cpu_us_per_request: f64,
    /// KiB written per request by all members, according to the kernel's per-process counters.
    pub(crate) written_kib_per_request: f64,
    /// KiB written to the block device per request, by any process.
    pub(crate) device_kib_per_request: f64,
    /// Resident memory of the largest member at the end.
    pub(crate) resident_mib: f64,
    /// Number of correct responses.
    pub(crate) right: u64,
    /// Number of wrong responses.
    pub(crate) wrong: u64,
    /// Number of requests without a response.
    pub(crate) lost: u64,
    /// Correct responses in each second, for fixed-rate cases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) by_second: Vec<u64>,
}

/// One case, run against each store in turn.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Case {
    /// Name of the workload.
    pub(crate) name: String,
    /// Members of each store.
    pub(crate) members: u16,
    /// Number of clients.
    pub(crate) clients: usize,
    /// Size of every value in bytes.
    pub(crate) value_bytes: usize,
    /// The result of each store.
    pub(crate) sides: Vec<KvMeasurement>,
}
