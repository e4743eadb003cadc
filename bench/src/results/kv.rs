//! Results of the key-value store beside etcd.

use e2e::latency::Spread;
use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, readable, targets};
use crate::cost::Machine;

/// Results of one store in one case.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measured {
    /// `quorate` or `etcd`.
    pub(crate) store: String,
    /// Right answers a second.
    pub(crate) per_second: f64,
    /// Time from request to answer, in milliseconds.
    pub(crate) latency: Spread,
    /// Processor time of all members together.
    pub(crate) processor_seconds: f64,
    /// The same for each request, in microseconds.
    pub(crate) processor_us_per_request: f64,
    /// What all members together wrote, as the kernel counts it for their processes.
    pub(crate) written_kib_per_request: f64,
    /// What the disk counted as written, by any process.
    pub(crate) device_kib_per_request: f64,
    /// Resident memory of the largest member at the end.
    pub(crate) resident_mib: f64,
    /// Number of right answers.
    pub(crate) right: u64,
    /// Number of wrong answers.
    pub(crate) wrong: u64,
    /// Number of requests without an answer.
    pub(crate) lost: u64,
    /// Right answers in each second, where requests came at a given rate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) by_second: Vec<u64>,
}

/// A case, done by both stores one after the other.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Case {
    /// What the clients do.
    pub(crate) name: String,
    /// Members of each store.
    pub(crate) members: u16,
    /// Number of clients.
    pub(crate) clients: usize,
    /// Size of every value in bytes.
    pub(crate) value_bytes: usize,
    /// The stores.
    pub(crate) sides: Vec<Measured>,
}

/// All of a run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// The machine before the run.
    pub(crate) machine: Machine,
    /// Runnable tasks, on average over the last minute of the run.
    pub(crate) load_after: String,
    /// Size of each store's program, in MB (10^6 bytes).
    pub(crate) program_mb: Vec<(String, f64)>,
    /// Memory of the largest member of an empty store, in MiB.
    pub(crate) idle_mib: Vec<(String, f64)>,
    /// The case that fills the stores of the first group size.
    pub(crate) filled: Case,
    /// Clients that send one request after the other.
    pub(crate) cases: Vec<Case>,
    /// Requests that come at a given rate.
    pub(crate) rates: Vec<Case>,
}

impl Case {
    fn side(&self, store: &str) -> Option<&Measured> {
        self.sides.iter().find(|side| side.store == store)
    }

    /// Quorate's figure divided by etcd's.
    fn ratio(&self, read: fn(&Measured) -> f64) -> Option<f64> {
        Some(read(self.side("quorate")?) / read(self.side("etcd")?))
    }
}

impl Summary for Results {
    const NAME: &'static str = "kv";

    fn figures(&self) -> Figures {
        let members = self.filled.members;
        let mut figures = Figures::beside("etcd", &format!("{members} members, values of 256 bytes"));
        let mut pair = |what: String, case: Option<&Case>, read: fn(&Measured) -> f64| {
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
            ("puts a second, 1 client", "put", 1),
            ("puts a second, 64 clients", "put", 64),
            ("puts a second, 1,000 clients", "put", 1000),
            ("gets a second, 64 clients", "get", 64),
        ] {
            pair(what.to_owned(), find(name, clients), |side| side.per_second);
        }
        let put = find("put", 64);
        pair("a put of 64 clients, p99, ms".to_owned(), put, |side| {
            side.latency.p99
        });
        pair("its processor time in all members, us".to_owned(), put, |side| {
            side.processor_us_per_request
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

    fn targets(&self) -> Vec<Target> {
        // Holds for all group sizes and sizes of values, or is not met.
        let puts = |clients: &[usize], read: fn(&Measured) -> f64, judge: fn(f64) -> bool| {
            let puts = self
                .cases
                .iter()
                .filter(|case| case.name == "put" && clients.contains(&case.clients));
            let ratios: Vec<_> = puts.filter_map(|case| case.ratio(read)).collect();
            (!ratios.is_empty()).then(|| ratios.into_iter().all(judge))
        };
        let program = self.program_mb.iter().find(|(store, _)| store == "quorate");
        targets([
            (
                "3 times etcd's puts with 1,000 clients",
                puts(&[1000], |side| side.per_second, |ratio| ratio >= 3.0),
            ),
            (
                "half etcd's median latency of a put with one client",
                puts(&[1], |side| side.latency.p50, |ratio| ratio <= 0.5),
            ),
            (
                "a quarter fewer bytes written for a put than by etcd (1,000 clients)",
                puts(
                    &[1000],
                    |side| side.written_kib_per_request,
                    |ratio| ratio <= 0.75,
                ),
            ),
            (
                "a quarter fewer bytes written for a put than by etcd (1 and 64 clients)",
                puts(
                    &[1, 64],
                    |side| side.written_kib_per_request,
                    |ratio| ratio <= 0.75,
                ),
            ),
            (
                "a tenth of etcd's memory when filled",
                self.filled
                    .ratio(|side| side.resident_mib)
                    .map(|ratio| ratio <= 0.1),
            ),
            (
                "a program of at most 10 MB",
                program.map(|(_, megabytes)| *megabytes <= 10.0),
            ),
        ])
    }
}
