//! Former names of modules, items and methods. Each module re-exports its own.
#![doc(hidden)]

use crate::kubernetes::{Operator, Traffic, Version};
use crate::machines::Machines;
use crate::wan::{LinkQuality, WanLink};

pub mod contest {
    pub use crate::adc::unlimited;
}

pub mod line {
    pub use crate::wan::{LinkQuality as Quality, LinkTraffic as Passed, WanLink as BadLine};
}

pub mod remembered {
    pub use crate::kv::offline_writes::{OfflineWrites as Remembered, WriteProgress as Promise};
}

#[doc(hidden)]
impl Machines {
    pub fn begin_anew(&mut self) -> anyhow::Result<()> {
        self.reset()
    }

    pub fn worsen(&self, number: usize, quality: LinkQuality) -> anyhow::Result<WanLink> {
        self.add_wan_link(number, quality)
    }
}

#[doc(hidden)]
impl Operator {
    pub fn rounds(&self, kind: &str) -> anyhow::Result<u64> {
        self.reconciles(kind)
    }
}

#[doc(hidden)]
impl Traffic<'_> {
    pub fn goes_on(&self) -> anyhow::Result<()> {
        self.await_progress()
    }
}

#[doc(hidden)]
impl Version {
    pub fn definitions(&self) -> String {
        self.crds()
    }
}

pub(crate) mod adc_air {
    pub use crate::adc::air::SharedFile as Shared;
}

pub(crate) mod adc_churn {
    pub use crate::adc::churn::ChurnCounts as Done;
}

pub(crate) mod adc_line {
    pub use crate::adc::line::AdcLine as Line;
}

pub(crate) mod adc_load {
    pub use crate::adc::load::FailoverImpact as Loss;
}

pub(crate) mod adc_meeting {
    pub use crate::adc::meeting::HubAddresses as Places;
}

pub(crate) mod clock {
    pub use crate::clock::DEADLINE as PATIENCE;
}

pub(crate) mod kubernetes {
    pub use crate::kubernetes::{
        DEADLINE as PATIENCE, Namespace as Space, RequestLoop as Repeated, RunningDownload as UnderWay,
    };
}

pub(crate) mod kubernetes_faults {
    pub use crate::kubernetes::faults::StoppedComponent as StoppedProgram;
}

pub(crate) mod kv_load {
    pub use crate::kv::load::RunningLoad as Running;
}

pub(crate) mod kv_local_reads {
    pub use crate::kv::local_reads::ObservedValue as Sighting;
}

pub(crate) mod latency {
    pub use crate::latency::Percentiles as Spread;
}

pub(crate) mod machines {
    pub use crate::machines::MachineFault as Loss;
}

pub(crate) mod namespace {
    pub use crate::namespace::run_isolated as apart;
}

pub(crate) mod process {
    pub use crate::process::cpu_time as processor_time;
}

pub(crate) mod raw {
    pub use crate::raw::RawOutcome as Answer;
}

pub(crate) mod scenario {
    pub use crate::scenario::DisturbedDownload as Disturbed;
}

pub(crate) mod stored {
    pub use crate::stored::queue_offline_write as remember_kv;
}
