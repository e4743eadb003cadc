//! Results of the key-value store compared with etcd.

use e2e::latency::Percentiles;
use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, readable};
use crate::cost::Machine;

/// Results of one store in one case.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KvMeasurement {
    /// `quorate` or `etcd`.
    pub(crate) store: String,
    /// Correct responses per second.
    pub(crate) per_second: f64,
    /// Request latency, in milliseconds.
    pub(crate) latency: Percentiles,
    /// Total CPU time of all members.
    #[serde(rename = "processorSeconds")]
    pub(crate) cpu_seconds: f64,
    /// CPU time of all members per request, in microseconds.
    #[serde(rename = "processorUsPerRequest")]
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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) by_second: Vec<u64>,
}

/// One case, run against each store in turn.
#[derive(Debug, Serialize, Deserialize)]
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

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// The machine before the run.
    pub(crate) machine: Machine,
    /// One-minute load average at the end of the run.
    pub(crate) load_after: String,
    /// Size of each store's binary, in MB (10^6 bytes).
    pub(crate) program_mb: Vec<(String, f64)>,
    /// Memory of the largest member of an empty store, in MiB.
    pub(crate) idle_mib: Vec<(String, f64)>,
    /// The case that fills the stores of the first group size.
    pub(crate) filled: Case,
    /// The closed-loop cases.
    pub(crate) cases: Vec<Case>,
    /// The fixed-rate cases.
    pub(crate) rates: Vec<Case>,
}

impl Case {
    fn side(&self, store: &str) -> Option<&KvMeasurement> {
        self.sides.iter().find(|side| side.store == store)
    }
}

impl Summary for Results {
    const NAME: &'static str = "kv";

    fn figures(&self) -> Figures {
        let members = self.filled.members;
        let mut figures = Figures::beside("etcd", &format!("{members} members, 256-byte values"));
        let mut pair = |what: String, case: Option<&Case>, read: fn(&KvMeasurement) -> f64| {
            let of = |store| case?.side(store).map(read);
            figures.pair(what, of("quorate"), of("etcd"));
        };
        let find = |name: &str, clients| {
            let is_it = |case: &&Case| {
                (case.name.as_str(), case.clients, case.members, case.value_bytes)
                    == (name, clients, members, 256)
            };
            self.cases.iter().find(is_it)
        };
        for (what, name, clients) in [
            ("puts/s, 1 client", "put", 1),
            ("puts/s, 64 clients", "put", 64),
            ("puts/s, 1,000 clients", "put", 1000),
            ("gets/s, 64 clients", "get", 64),
        ] {
            pair(what.to_owned(), find(name, clients), |side| side.per_second);
        }
        let put = find("put", 64);
        pair("put latency, 64 clients, p99, ms".to_owned(), put, |side| {
            side.latency.p99
        });
        pair("CPU time per put, 64 clients, us".to_owned(), put, |side| {
            side.cpu_us_per_request
        });
        let puts = self.filled.sides.iter().map(|side| side.right).max();
        let puts = readable(puts.map(|puts| puts as f64));
        pair(
            format!("memory after {puts} puts of 1 KiB, MiB"),
            Some(&self.filled),
            |side| side.resident_mib,
        );
        figures
    }
}
