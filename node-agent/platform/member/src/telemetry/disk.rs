//! Metrics of the member's data disk: its size, its free space and the repairs on it.

use std::path::PathBuf;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Opts, Registry};
use replication::{Repaired, Repairs};

use super::signed;

/// Measures the disk at each scrape.
#[derive(Debug)]
struct Disk {
    data_dir: PathBuf,
    size: IntGauge,
    free: IntGauge,
    repairs: Repairs,
    repaired: IntCounterVec,
}

/// Registers metrics for the disk that holds `data_dir`.
pub fn watch_disk(data_dir: PathBuf, repairs: Repairs, registry: &Registry) -> Result<(), prometheus::Error> {
    let disk = Disk {
        data_dir,
        size: IntGauge::new(
            "quorate_disk_size_bytes",
            "Size of the disk with the member's data.",
        )?,
        free: IntGauge::new(
            "quorate_disk_free_bytes",
            "Bytes available to the member on its data disk.",
        )?,
        repairs,
        repaired: IntCounterVec::new(
            Opts::new(
                "quorate_disk_repairs_total",
                "Repairs of damaged data on the member's disk.",
            ),
            &["what"],
        )?,
    };
    registry.register(Box::new(disk))
}

impl Collector for Disk {
    fn desc(&self) -> Vec<&Desc> {
        [&self.size, &self.free]
            .into_iter()
            .flat_map(Collector::desc)
            .chain(self.repaired.desc())
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for what in Repaired::ALL {
            let counter = self.repaired.with_label_values(&[what.name()]);
            counter.inc_by(self.repairs.count(*what).saturating_sub(counter.get()));
        }
        // A scrape must not fail because of the disk, so omit the series on an error.
        let Ok(disk) = rustix::fs::statvfs(&self.data_dir) else {
            return self.repaired.collect();
        };
        let bytes = |blocks: u64| signed(blocks.saturating_mul(disk.f_frsize));
        self.size.set(bytes(disk.f_blocks));
        self.free.set(bytes(disk.f_bavail));
        [&self.size, &self.free]
            .into_iter()
            .flat_map(Collector::collect)
            .chain(self.repaired.collect())
            .collect()
    }
}
