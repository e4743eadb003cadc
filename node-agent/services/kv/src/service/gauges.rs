//! The key-value service's own metrics, read from its state at each scrape.

use kv_core::KvState;
use kv_server::server::LiveSettings;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntGauge};
use replication::Replica;
use tokio::sync::watch;

type Read = fn(&KvState) -> u64;

/// Name, help text, and how the value is read from the state.
const VALUES: [(&str, &str, Read); 6] = [
    ("quorate_kv_keys", "Keys of the store.", |state| {
        state.keys() as u64
    }),
    (
        "quorate_kv_storage_bytes",
        "Bytes of keys, values and journals, which count against the quota.",
        KvState::used,
    ),
    (
        "quorate_kv_key_memory_bytes",
        "The part of the storage bytes that stays in memory: everything but the large values.",
        KvState::memory,
    ),
    (
        "quorate_kv_revision",
        "Current revision of the store.",
        KvState::revision,
    ),
    ("quorate_kv_sessions", "Sessions that are open.", |state| {
        state.sessions() as u64
    }),
    ("quorate_kv_leases", "Leases that are held.", |state| {
        state.leases() as u64
    }),
];

/// Creates a fresh counter with the value `count` for each scrape. A Prometheus counter cannot be set, only increased,
/// so concurrent scrapes would both add to a shared one.
fn dropped(count: u64) -> Result<IntCounter, prometheus::Error> {
    let counter = IntCounter::new(
        "quorate_kv_outbox_dropped_total",
        "Queued offline writes that lost a conflict.",
    )?;
    counter.inc_by(count);
    Ok(counter)
}

pub(super) struct Gauges {
    replica: Replica<KvState>,
    settings: watch::Receiver<LiveSettings>,
    values: Vec<(IntGauge, Read)>,
    /// Always 0, and used for its description only. [`dropped`] makes the counter that is shown.
    dropped: IntCounter,
    quota: IntGauge,
    memory_limit: IntGauge,
    alarm: IntGauge,
}

impl Gauges {
    pub(super) fn new(
        replica: Replica<KvState>,
        settings: watch::Receiver<LiveSettings>,
    ) -> Result<Self, prometheus::Error> {
        let mut values = Vec::new();
        for (name, help, read) in VALUES {
            values.push((IntGauge::new(name, help)?, read));
        }
        Ok(Self {
            replica,
            settings,
            values,
            dropped: dropped(0)?,
            quota: IntGauge::new("quorate_kv_storage_bytes_max", "The storage quota.")?,
            memory_limit: IntGauge::new(
                "quorate_kv_key_memory_bytes_max",
                "The memory that this member has for keys and small values.",
            )?,
            alarm: IntGauge::new(
                "quorate_kv_storage_alarm",
                "1 when nine tenths of the storage quota, or of the memory for keys, are used.",
            )?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &IntGauge> {
        let values = self.values.iter().map(|(gauge, _)| gauge);
        values.chain([&self.quota, &self.memory_limit, &self.alarm])
    }
}

impl Collector for Gauges {
    fn desc(&self) -> Vec<&Desc> {
        let gauges = self.all().flat_map(Collector::desc);
        gauges.chain(self.dropped.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let quota = self.settings.borrow().quota;
        // While a snapshot is loaded, the gauges keep their values.
        let dropped_writes = self.replica.glance(|state| {
            for (gauge, read) in &self.values {
                gauge.set(i64::try_from(read(state)).unwrap_or(i64::MAX));
            }
            self.alarm.set(quota.alarm(state).is_some().into());
            state.dropped()
        });
        self.quota.set(i64::try_from(quota.bytes).unwrap_or(i64::MAX));
        self.memory_limit
            .set(i64::try_from(quota.memory).unwrap_or(i64::MAX));
        let gauges = self.all().flat_map(Collector::collect);
        let dropped = dropped_writes.and_then(|count| dropped(count).ok());
        let dropped = dropped.iter().flat_map(Collector::collect);
        gauges.chain(dropped).collect()
    }
}
