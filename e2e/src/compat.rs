//! Former names of modules and methods. A renamed item has a hidden alias at the end of its own module.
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
