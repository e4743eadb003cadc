//! What the inventory holds since [`Change::Adopt`](crate::Change::Adopt). Older edge caches need none of it. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Device, DeviceName, Inventory, Origin, Refusal};

/// Maximum number of ignored identifiers. Applying the log depends on it.
const IGNORED_MAX: usize = 4096;

/// The state that the present rules need besides the records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Safeguards {
    /// The UUIDs and serial numbers that an administrator knows to be shared, in canonical form.
    ignored: BTreeSet<Device>,
}

impl Inventory {
    /// Whether the log has had a [`Change::Adopt`](crate::Change::Adopt).
    #[must_use]
    pub const fn has_safeguards(&self) -> bool {
        self.safeguards.is_some()
    }

    /// What a snapshot stores after the rest, if [`Inventory::has_safeguards`].
    #[must_use]
    pub fn safeguards(&self) -> Option<Safeguards> {
        self.safeguards.clone()
    }

    /// Adds the safeguards of a snapshot.
    #[must_use]
    pub fn with_safeguards(mut self, safeguards: Safeguards) -> Self {
        self.safeguards = Some(safeguards);
        self
    }

    pub(crate) fn adopt(&mut self, index: u64) -> &mut Safeguards {
        self.changed = index;
        self.safeguards.get_or_insert_default()
    }

    pub(crate) fn is_ignored(&self, device: &Device) -> bool {
        self.safeguards
            .as_ref()
            .is_some_and(|own| own.ignored.contains(&device.canonical()))
    }

    pub(crate) fn ignore(&mut self, index: u64, device: &Device) -> Result<(), Refusal> {
        let holder: Option<DeviceName> = match self.holder(device) {
            Some((name, record)) if record.origin(device) == Some(Origin::Declared) => {
                return Err(Refusal::Declared(device.clone(), name.clone()));
            }
            holder => holder.map(|(name, _)| name.clone()),
        };
        let ignored = &mut self.adopt(index).ignored;
        if ignored.len() >= IGNORED_MAX {
            return Err(Refusal::Full);
        }
        ignored.insert(device.canonical());
        if let Some(name) = holder {
            self.update(index, &name, |record| record.forget(device));
        }
        Ok(())
    }
}
