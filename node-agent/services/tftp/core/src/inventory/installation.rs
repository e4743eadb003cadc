//! Installations are numbered orders. Each number starts at most once on a device, so an order can be repeated. Pure.
//!
//! A resource's numbers outlive its record, so `declared.rs` keeps those.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::inventory::{
    At, Confirmation, DeviceName, DeviceRecord, Inventory, ProfileName, Refusal, StoredFiles, Target,
};

/// The log format that numbered orders and the ends of installations need.
pub const INSTALLATIONS_FORMAT: u32 = 17;

/// What a device's record keeps of its last installation, also when the device gets another assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installation {
    pub(super) order: Option<Order>,
    /// What the installer has reported.
    pub end: Option<End>,
}

/// The order with the highest number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) number: u32,
    pub(super) profile: ProfileName,
    /// The log index at which the group knew the device's history, or an administrator vouched for it; 0 if neither holds.
    pub(super) index: u64,
}

/// An installer's report of its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// Whether it has succeeded.
    pub is_done: bool,
    /// In milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

impl DeviceRecord {
    /// The number of the last installation that a command has ordered; 0 if there was none. All one-time boots that had no
    /// number count as the first.
    #[must_use]
    pub fn installation_number(&self) -> u32 {
        match &self.installation.order {
            Some(order) => order.number,
            None => (self.may_be_installed() || self.installer().is_some()).into(),
        }
    }

    /// The profile of that installation, if the group knows it.
    pub(super) fn installer(&self) -> Option<&ProfileName> {
        let ordered = self.installation.order.as_ref().map(|order| &order.profile);
        ordered.or_else(|| self.assignment.as_ref()?.target.once())
    }

    pub(super) fn may_be_installed(&self) -> bool {
        // A script of an earlier release was set to `local` by its one-time boot.
        let was_script = self.assignment.as_ref().filter(|own| own.request.is_none());
        self.last_start > 0 || was_script.is_some_and(|own| own.target == Target::Local)
    }
}

impl Inventory {
    /// What a snapshot stores besides the records.
    #[must_use]
    pub fn installations(&self) -> BTreeMap<DeviceName, Installation> {
        let known = self
            .devices
            .iter()
            .filter(|(_, own)| own.installation != Installation::default());
        known
            .map(|(name, own)| (name.clone(), own.installation.clone()))
            .collect()
    }

    /// Adds the installations of a snapshot.
    pub fn restore_installations(&mut self, installations: BTreeMap<DeviceName, Installation>) {
        for (name, installation) in installations {
            if let Some(record) = self.devices.get_mut(&name) {
                record.installation = installation;
            }
        }
    }

    /// Whether a number that is new to the record may have run in a lost log, in another group, or under a removed record.
    pub(super) fn lacks_history(&self, record: &DeviceRecord, number: u32) -> bool {
        match &record.installation.order {
            Some(last) => last.index <= self.restored_at,
            None => record.may_be_installed() || number > 1 || self.restored_at > 0,
        }
    }

    /// Records the first report of the boot that has started with this ticket.
    pub(super) fn end(
        &mut self,
        at: At,
        (ticket, is_done): (&Confirmation, bool),
        files: &dyn StoredFiles,
    ) -> Result<(), Refusal> {
        let (name, _) = self.confirmed(ticket, files).ok_or(Refusal::Void)?;
        let assignment = self.devices.get(&name).and_then(|own| own.assignment.as_ref());
        assignment.and_then(|own| own.started).ok_or(Refusal::Void)?;
        let end = End {
            is_done,
            unix_ms: at.unix_ms,
        };
        self.update(at.index, &name, |record| {
            record.installation.end.get_or_insert(end);
        });
        Ok(())
    }
}
