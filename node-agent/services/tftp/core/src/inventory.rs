//! The boot server's devices and profiles: a part of its replicated state. Pure.
//!
//! A one-time assignment starts at most once, and never after its cancellation:
//!
//! - Each boot gets a ticket with the assignment's generation and a random number. It starts only after a
//!   compare-and-swap with that ticket. The same ticket succeeds again, so a lost response can be retried.
//! - A device learns the UUID and serial number of its machine, so its other ports find the assignment used up. Only
//!   identifiers that an administrator has named start it, and identifiers that disagree mean the local disk.
//! - An assignment from before a restore waits for an administrator, because the lost log may have used it.
//!
//! `machine.rs` has the rules for a boot, `edit.rs` those for an administrator's changes, and `declared.rs` those for
//! Kubernetes resources. `installation.rs` numbers the orders, and `order.rs` limits them in time. `legacy.rs` has the
//! rules that only stored logs need.
//!
//! No one-time boot starts after its deadline, or in doubt of its machine. The compare-and-swap is in the group's log,
//! which an edge cache's own log never replaces.

mod change;
mod declared;
mod device;
mod edit;
mod installation;
mod legacy;
mod machine;
mod order;
mod placeholder;
mod preview;
mod profile;
mod record;
mod safeguards;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};

pub use change::{Action, Change, Confirmation, Edit, Edited, Meaning, Migrated, Refusal};
pub use declared::{Declaration, Declarations, Declared, DeclaredDevice};
pub use device::{Device, Identity, InvalidDevice, Mac};
pub use installation::{End, INSTALLATIONS_FORMAT, Installation};
pub use machine::{Choice, Conflict, Hold};
pub use order::{Deadline, Terms};
pub use preview::Previewed;
pub use profile::{
    Attachment, InvalidProfileName, Loader, PROFILE_SCRIPT, Profile, ProfileName, Start, is_name_character,
    is_source_name,
};
pub use record::{Assignment, DeviceName, DeviceRecord, InvalidDeviceName, Origin, Started, Target};
pub use safeguards::Safeguards;

/// The prefix of the scripts that administrators store for devices.
pub const DEVICES: &str = "quorate-boot/devices/";
/// The prefix of the profiles' directories.
pub const PROFILES: &str = "quorate-boot/profiles/";

// Applying the log depends on these limits, so a change of them needs a new log format.
/// Maximum number of identifiers of one device.
pub const IDENTIFIERS_MAX: usize = 32;
/// Maximum size of one device's variables in bytes: room for several SSH keys.
pub const VARIABLE_BYTES_MAX: usize = 8 << 10;
/// Maximum sum of [`DeviceRecord::bytes`]: room for 50,000 devices with 35 variables of 50 bytes.
pub const BYTES_MAX: usize = 128 << 20;
/// Maximum number of profiles.
pub const PROFILES_MAX: usize = 4096;

/// What the inventory needs to know of the group's files.
pub trait StoredFiles {
    /// The log index that stored the file; `None` if there is no such file.
    fn version(&self, path: &str) -> Option<u64>;
    /// Whether a file source keeps the file, and would put it back.
    fn is_sourced(&self, path: &str) -> bool;
    /// The paths with this prefix.
    fn below(&self, prefix: &str) -> Vec<String>;
}

/// The position of a change in the log.
#[derive(Debug, Clone, Copy)]
pub struct At {
    /// The log index.
    pub index: u64,
    /// The log's time, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// What a change has done.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The result of each [`Edit`].
    pub edited: Vec<Edited>,
    /// The files that the caller must remove in the same step.
    pub obsolete: Vec<String>,
}

/// All devices and profiles. After deserializing it, call [`Inventory::indexed`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    devices: BTreeMap<DeviceName, DeviceRecord>,
    profiles: BTreeMap<ProfileName, (Profile, u64)>,
    restored_at: u64,
    changed: u64,
    removed: u64,
    /// The device with each [canonical](Device::canonical) identifier.
    #[serde(skip)]
    holders: BTreeMap<Device, DeviceName>,
    /// The orders that have yet to expire, by their deadlines.
    #[serde(skip)]
    deadlines: BTreeSet<(u64, DeviceName)>,
    /// The sum of [`DeviceRecord::bytes`].
    #[serde(skip)]
    bytes: usize,
    /// A snapshot of format 12 stores these after the rest.
    #[serde(skip)]
    declarations: Declarations,
    /// `None` until [`Change::Adopt`]. A snapshot stores them after the declarations.
    #[serde(skip)]
    safeguards: Option<Safeguards>,
}

impl Inventory {
    /// Rebuilds what a snapshot omits.
    #[must_use]
    pub fn indexed(mut self) -> Self {
        for (name, record) in std::mem::take(&mut self.devices) {
            self.insert(name, record);
        }
        self
    }

    /// The log index of the last change; 0 if there was none.
    #[must_use]
    pub const fn changed(&self) -> u64 {
        self.changed
    }

    /// The log index at which a device or profile last lost its name, by removal, renaming or merging.
    #[must_use]
    pub const fn removed(&self) -> u64 {
        self.removed
    }

    /// The first log index after the last restore or recovery; 0 if there was none.
    #[must_use]
    pub const fn restored_at(&self) -> u64 {
        self.restored_at
    }

    /// The device with this name or identifier.
    #[must_use]
    pub fn device(&self, name: &DeviceName) -> Option<(&DeviceName, &DeviceRecord)> {
        match name {
            DeviceName::Given(_) => self.devices.get_key_value(name),
            DeviceName::Identifier(device) => self.holder(device),
        }
    }

    /// The devices whose names sort after `name`, in that order; all for `None`.
    pub fn devices_after(
        &self,
        name: Option<&DeviceName>,
    ) -> impl Iterator<Item = (&DeviceName, &DeviceRecord)> {
        let from = name.map_or(Bound::Unbounded, Bound::Excluded);
        self.devices.range((from, Bound::Unbounded))
    }

    /// The profile with this name.
    #[must_use]
    pub fn profile(&self, name: &ProfileName) -> Option<&Profile> {
        self.profiles.get(name).map(|(profile, _)| profile)
    }

    /// All profiles by name, each with the log index of its last change.
    pub fn profiles(&self) -> impl Iterator<Item = (&ProfileName, &Profile, u64)> {
        self.profiles
            .iter()
            .map(|(name, (profile, changed))| (name, profile, *changed))
    }

    /// Makes the one-time boots that are pending wait for an administrator. `index` is the first of the restored group.
    pub fn note_restore(&mut self, index: u64) {
        (self.restored_at, self.changed) = (index, index);
    }

    /// Applies a change from the log.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn apply(&mut self, at: At, change: Change, files: &dyn StoredFiles) -> Result<Applied, Refusal> {
        let mut applied = Applied::default();
        self.expire(at);
        match change {
            Change::Edit {
                edits,
                request,
                is_dry_run,
            } => {
                let edits = edits.into_iter().map(|edit| (edit, Terms::default()));
                return self.edit_by_hand(at, edits.collect(), (request, is_dry_run), files);
            }
            Change::EditOnTerms {
                edits,
                request,
                is_dry_run,
            } => return self.edit_by_hand(at, edits, (request, is_dry_run), files),
            Change::Declare(declared) => return self.declare(at, declared, files),
            Change::DeclareOnTerms(device, terms) => return self.declare_device(at, device, terms, files),
            Change::MarkInstaller(name) => self.mark_installer(name),
            Change::Expire => {}
            Change::End(ticket, is_done) => self.end(at, (&ticket, is_done), files)?,
            Change::PutProfile(name, profile) => {
                applied.obsolete = self.put_profile(at.index, name, profile, files)?
            }
            Change::RemoveProfile(name) => applied.obsolete = self.remove_profile(at.index, &name, files)?,
            Change::Observe(identity) if self.has_safeguards() => self.observe(at.index, &identity),
            Change::Observe(identity) => self.legacy_observe(at.index, &identity),
            Change::Confirm(ticket) if self.has_safeguards() => self.confirm(at, &ticket, files)?,
            Change::Confirm(ticket) => self.legacy_confirm(at, &ticket, files)?,
            Change::Adopt => {
                self.adopt(at.index);
            }
            Change::Ignore(device) => self.ignore(at.index, &device)?,
            Change::Migrate(scripts) => {
                for script in scripts {
                    if files.version(&script.path) == Some(script.version) && self.migrate(at.index, &script)
                    {
                        applied.obsolete.push(script.path);
                    }
                }
            }
            Change::Mirror {
                devices,
                profiles,
                restored_at,
                changed,
            } => {
                self.mirror(devices, profiles);
                (self.restored_at, self.changed) = (restored_at, changed.max(1));
            }
        }
        Ok(applied)
    }

    fn put_profile(
        &mut self,
        index: u64,
        name: ProfileName,
        profile: Profile,
        files: &dyn StoredFiles,
    ) -> Result<Vec<String>, Refusal> {
        let needed = profile.paths(&name);
        if let Some(missing) = needed.iter().find(|path| files.version(path).is_none()) {
            return Err(Refusal::NoFile(missing.clone()));
        }
        if files.is_sourced(&name.script_path()) {
            return Err(Refusal::Sourced(name.script_path()));
        }
        if self.profiles.len() >= PROFILES_MAX && !self.profiles.contains_key(&name) {
            return Err(Refusal::Full);
        }
        let mut former = self
            .profile(&name)
            .map(|former| former.paths(&name))
            .unwrap_or_default();
        former.insert(name.script_path());
        let obsolete = former.difference(&needed).cloned().collect();
        self.trash_profile(&name);
        self.declarations.profiles.remove(&name);
        self.profiles.insert(name, (profile, index));
        self.changed = index;
        Ok(obsolete)
    }

    fn remove_profile(
        &mut self,
        index: u64,
        name: &ProfileName,
        files: &dyn StoredFiles,
    ) -> Result<Vec<String>, Refusal> {
        let obsolete = files.below(&name.directory());
        if obsolete.is_empty() && !self.profiles.contains_key(name) {
            return Err(Refusal::NoProfile(name.clone()));
        }
        if let Some((device, _)) = self.devices.iter().find(|(_, record)| record.will_boot(name)) {
            return Err(Refusal::InUse(device.clone(), name.clone()));
        }
        if let Some(sourced) = obsolete.iter().find(|path| files.is_sourced(path)) {
            return Err(Refusal::Sourced(sourced.clone()));
        }
        self.trash_profile(name);
        self.profiles.remove(name);
        self.declarations.profiles.remove(name);
        (self.changed, self.removed) = (index, index);
        Ok(obsolete)
    }

    fn mirror(
        &mut self,
        devices: Vec<(DeviceName, Option<DeviceRecord>)>,
        profiles: Vec<(ProfileName, Option<Profile>)>,
    ) {
        for (name, record) in devices {
            self.take(&name);
            if let Some(record) = record {
                self.insert(name, record);
            }
        }
        for (name, profile) in profiles {
            match profile {
                Some(profile) => self.profiles.insert(name, (profile, 0)),
                None => self.profiles.remove(&name),
            };
        }
    }

    fn holder(&self, device: &Device) -> Option<(&DeviceName, &DeviceRecord)> {
        self.devices.get_key_value(self.holders.get(&device.canonical())?)
    }

    /// Removes a record from the map and its index.
    fn take(&mut self, name: &DeviceName) -> Option<DeviceRecord> {
        let record = self.devices.remove(name)?;
        for device in record.identifiers.keys().map(Device::canonical) {
            // An edge cache may get an identifier's new holder before the change of its former one.
            if self.holders.get(&device) == Some(name) {
                self.holders.remove(&device);
            }
        }
        if let Some(unix_ms) = record.expires_at() {
            self.deadlines.remove(&(unix_ms, name.clone()));
        }
        self.bytes -= record.bytes();
        Some(record)
    }

    /// Adds a record under a name that is free.
    fn insert(&mut self, name: DeviceName, record: DeviceRecord) {
        for device in record.identifiers.keys() {
            self.holders.insert(device.canonical(), name.clone());
        }
        self.deadlines
            .extend(record.expires_at().map(|unix_ms| (unix_ms, name.clone())));
        self.bytes += record.bytes();
        self.devices.insert(name, record);
    }
}
