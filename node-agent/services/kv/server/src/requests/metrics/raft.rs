//! etcd's metrics on the disk and on the network between members, fed by Raft's measurements.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, exponential_buckets,
};
use replication::{NodeId, Observation, Peer};

/// Clones share the metrics.
#[derive(Clone)]
pub(super) struct RaftMetrics {
    syncs: Histogram,
    applies: Histogram,
    round_trips: HistogramVec,
    /// Sent bytes, received bytes and failures.
    counters: [IntCounterVec; 3],
    peers: Arc<Mutex<BTreeMap<NodeId, PeerMetrics>>>,
}

/// The series of one peer.
struct PeerMetrics {
    round_trips: Histogram,
    counters: [IntCounter; 3],
}

impl RaftMetrics {
    /// Registers the metrics, with etcd's buckets.
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let disk = |name, help| {
            let options = HistogramOpts::new(name, help).buckets(exponential_buckets(0.001, 2.0, 14)?);
            super::etcd::registered(registry, Histogram::with_opts(options))
        };
        let counter = |name, help, label| {
            super::etcd::registered(registry, IntCounterVec::new(Opts::new(name, help), &[label]))
        };
        let round_trips = HistogramOpts::new(
            "etcd_network_peer_round_trip_time_seconds",
            "Round trips of this leader's heartbeats.",
        );
        let round_trips = round_trips.buckets(exponential_buckets(0.0001, 2.0, 16)?);
        Ok(Self {
            syncs: disk("etcd_disk_wal_fsync_duration_seconds", "Fsyncs of the log.")?,
            applies: disk(
                "etcd_disk_backend_commit_duration_seconds",
                "Time to apply a batch of entries to the store, which is in memory.",
            )?,
            round_trips: super::etcd::registered(registry, HistogramVec::new(round_trips, &["To"]))?,
            counters: [
                counter(
                    "etcd_network_peer_sent_bytes_total",
                    "Sent entries and snapshots.",
                    "To",
                )?,
                counter(
                    "etcd_network_peer_received_bytes_total",
                    "Received entries and snapshots.",
                    "From",
                )?,
                counter("etcd_network_peer_sent_failures_total", "Failed RPCs.", "To")?,
            ],
            peers: Arc::default(),
        })
    }

    pub(super) fn record(&self, observation: Observation) {
        match observation {
            Observation::Synced(took) => self.syncs.observe(took.as_secs_f64()),
            Observation::Applied(took) => self.applies.observe(took.as_secs_f64()),
            Observation::RoundTrip(id, took) => {
                self.of_peer(id, |peer| peer.round_trips.observe(took.as_secs_f64()))
            }
            Observation::Sent(id, bytes) => self.of_peer(id, |peer| peer.counters[0].inc_by(bytes)),
            Observation::Received(id, bytes) => self.of_peer(id, |peer| peer.counters[1].inc_by(bytes)),
            Observation::Failed(id) => self.of_peer(id, |peer| peer.counters[2].inc()),
        }
    }

    fn of_peer(&self, id: NodeId, record: impl FnOnce(&PeerMetrics)) {
        let mut peers = self.peers.lock();
        record(peers.entry(id).or_insert_with(|| {
            PeerMetrics {
                round_trips: self.round_trips.with_label_values(&label(id)),
                counters: self
                    .counters
                    .each_ref()
                    .map(|counter| counter.with_label_values(&label(id))),
            }
        }));
    }

    /// Removes the series of former members.
    pub(super) fn retain(&self, members: &[Peer]) {
        let mut peers = self.peers.lock();
        for (id, _) in peers.extract_if(.., |id, _| members.iter().all(|member| member.id != *id)) {
            self.round_trips.remove_label_values(&label(id)).ok();
            for counter in &self.counters {
                counter.remove_label_values(&label(id)).ok();
            }
        }
    }
}

/// etcd shows member IDs in hexadecimal.
fn label(id: NodeId) -> [String; 1] {
    [format!("{id:x}")]
}
