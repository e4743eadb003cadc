//! Finds the record of a booting machine, decides what it boots, and confirms its one-time boot. Pure.
//!
//! A machine has at most one record. If its identifiers say otherwise, it boots its local disk, and nothing is learned
//! or merged: a borrowed dock, a moved card and a shared UUID all look alike from here.

use std::collections::BTreeMap;

use crate::inventory::{
    At, Confirmation, Device, DeviceName, DeviceRecord, IDENTIFIERS_MAX, Identity, Inventory, Loader, Origin,
    Profile, ProfileName, Refusal, Start, StoredFiles, Target,
};

const NONCE_MARK: u64 = 0b11 << 62;
const NONCE_RANDOM_BITS: u32 = 42;

/// What a machine boots now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// Nothing is assigned.
    Unknown,
    /// Its local disk: by assignment, or because its one-time boot has started or expired.
    Local,
    /// The files that a Raspberry Pi requests by itself.
    RaspberryPi,
    /// This profile.
    Always(ProfileName),
    /// This profile, if the machine confirms the assignment of this generation.
    Once(ProfileName, u64),
    /// Its local disk, while its one-time boot waits for an administrator.
    Held(Hold),
    /// Its local disk, because it is not certain which device it is.
    Conflict(Conflict),
    /// The script that is stored for this identifier.
    Script(Device),
}

/// Why a one-time boot waits for an administrator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Hold {
    /// The log after the backup is lost, and may have used or cancelled the assignment.
    #[error("it was pending before the group was restored or recovered, so it may have run already")]
    Restored,
    /// It has taken an identifier from a device that has started since the assignment.
    #[error(
        "another device with the same UUID or serial number has started a one-time boot, and may be the same machine"
    )]
    SameMachine,
    /// An old order would otherwise erase a machine that is in use.
    #[error("the group lacks the device's history, so it may be installed already")]
    Installed,
    /// The profile has since got a loader that cannot confirm.
    #[error("its profile has a loader of its own, which cannot confirm a one-time boot")]
    CannotConfirm,
}

/// How a machine's identifiers disagree with the records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// They lead to both of these devices.
    #[error("one machine has presented identifiers of both {0} and {1}")]
    TwoDevices(DeviceName, DeviceName),
    /// They lead to this device, which has another identifier of that kind, or has not been assigned by that one.
    #[error("a machine with an identifier of {0} has presented {1}, which is not declared for it")]
    Undeclared(DeviceName, Device),
}

pub(crate) type Entry<'a> = (&'a DeviceName, &'a DeviceRecord);

impl Conflict {
    /// The devices that the machine might be.
    #[must_use]
    pub fn devices(&self) -> Vec<&DeviceName> {
        match self {
            Self::TwoDevices(one, other) => vec![one, other],
            Self::Undeclared(name, _) => vec![name],
        }
    }
}

impl Inventory {
    /// What this machine's own assignment says. The default is not considered.
    #[must_use]
    pub fn choice(&self, identity: &Identity, files: &dyn StoredFiles) -> Choice {
        if let Some(device) = self.script_of(identity, files) {
            return Choice::Script(device);
        }
        let (name, record) = match self.identify(identity) {
            Ok(Some(entry)) => entry,
            Ok(None) => return Choice::Unknown,
            Err(conflict) => return Choice::Conflict(conflict),
        };
        // A learned identifier may be shared with another board, so it never starts a profile.
        let unnamed = (!presents(identity, &record.addressees())).then_some(Device::Mac(identity.mac));
        let choice = self.choose(record, record.last_start);
        let doubt = match choice {
            Choice::Always(_) => unnamed,
            Choice::Once(..) => unnamed.or_else(|| undeclared(identity, record)),
            _ => None,
        };
        doubt.map_or(choice, |device| {
            Choice::Conflict(Conflict::Undeclared(name.clone(), device))
        })
    }

    /// What the device with this one identifier boots; also for [`Device::Default`].
    #[must_use]
    pub fn choice_of(&self, device: &Device, files: &dyn StoredFiles) -> Choice {
        match self.holder(device) {
            _ if files.version(&device.script_path()).is_some() => Choice::Script(device.clone()),
            Some((_, record)) => self.choose(record, record.last_start),
            None => Choice::Unknown,
        }
    }

    /// Why this device's one-time boot waits, if it does.
    #[must_use]
    pub fn hold(&self, record: &DeviceRecord) -> Option<Hold> {
        match self.choose(record, record.last_start) {
            Choice::Held(hold) => Some(hold),
            _ => None,
        }
    }

    /// This machine's record; `None` also if its identifiers disagree.
    #[must_use]
    pub fn record_of(&self, identity: &Identity) -> Option<(&DeviceName, &DeviceRecord)> {
        self.identify(identity).ok()?
    }

    /// Whether [`Change::Observe`](crate::inventory::Change::Observe) would change anything.
    #[must_use]
    pub fn would_learn(&self, identity: &Identity) -> bool {
        self.learned(identity).is_some()
    }

    /// Whether [`Change::Confirm`](crate::inventory::Change::Confirm) would succeed.
    #[must_use]
    pub fn accepts(&self, confirmation: &Confirmation, files: &dyn StoredFiles) -> bool {
        !self.is_for_another_profile(confirmation) && self.confirmed(confirmation, files).is_some()
    }

    /// The number in a machine's ticket: two bits that are set, 20 bits of a hash of its profile and its variables, and 42 bits
    /// of `random`.
    #[must_use]
    pub fn nonce(&self, identity: &Identity, random: u64) -> u64 {
        let record = self.record_of(identity).map(|(_, record)| record);
        let name = record.and_then(DeviceRecord::profile);
        let profile = name.and_then(|name| self.profile(name));
        let cmdline = profile.and_then(|profile| match &profile.start {
            Start::Kernel { cmdline, .. } => Some(cmdline),
            Start::Script(_) | Start::Nothing => None,
        });
        let (name, variables) = (name.map(ProfileName::to_string), self.variables(record));
        let files = profile.into_iter().flat_map(Profile::stored_files);
        let texts = name
            .iter()
            .chain(cmdline)
            .chain(files)
            .chain(variables.iter().flat_map(<[_; 2]>::from));
        // FNV-1a. Members and edge caches of different versions must agree on it.
        let hash = texts
            .flat_map(|text| text.bytes().chain([0]))
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
        NONCE_MARK | ((hash & 0xf_ffff) << NONCE_RANDOM_BITS) | (random % (1 << NONCE_RANDOM_BITS))
    }

    /// Whether the machine has loaded another profile or other variables than its pending order has now, as from an edge
    /// cache that was cut off, or from a former group. The leader asks this before it writes the entry. Tickets of versions
    /// up to cdc92fe8 lack the mark, and say nothing about that.
    #[must_use]
    pub fn is_for_another_profile(&self, confirmation: &Confirmation) -> bool {
        let Confirmation::Ticket { identity, nonce, .. } = confirmation else {
            return false;
        };
        let assignment = self
            .record_of(identity)
            .and_then(|(_, record)| record.assignment.as_ref());
        assignment.is_some_and(|own| own.started.is_none())
            && nonce & NONCE_MARK == NONCE_MARK
            && self.nonce(identity, *nonce) != *nonce
    }

    /// The variables for a device's templates: its own over those of `default`. An empty cell of a sheet overrides none.
    #[must_use]
    pub fn variables(&self, record: Option<&DeviceRecord>) -> BTreeMap<String, String> {
        let default = self.holder(&Device::Default);
        let mut variables = default.map(|(_, own)| own.variables.clone()).unwrap_or_default();
        for (name, value) in record.iter().flat_map(|record| &record.variables) {
            if !value.is_empty() || !variables.contains_key(name) {
                variables.insert(name.clone(), value.clone());
            }
        }
        variables
    }

    pub(crate) fn observe(&mut self, index: u64, identity: &Identity) {
        let Some((name, identifiers)) = self.learned(identity) else {
            return;
        };
        for device in identifiers {
            // Only a network card can have another holder here. It has moved, and that record was of another board.
            if let Some(other) = self.holders.get(&device).cloned() {
                self.update(index, &other, |other| other.forget(&device));
            }
            self.update(index, &name, |record| record.add(device, Origin::Learned));
        }
    }

    pub(crate) fn confirm(
        &mut self,
        at: At,
        confirmation: &Confirmation,
        files: &dyn StoredFiles,
    ) -> Result<(), Refusal> {
        let (name, nonce) = self.confirmed(confirmation, files).ok_or(Refusal::Void)?;
        self.update(at.index, &name, |record| record.start(at, nonce));
        if let Confirmation::Ticket { identity, .. } = confirmation {
            self.observe(at.index, identity);
        }
        Ok(())
    }

    /// The device and the ticket's random number, if its assignment is pending or this very boot has used it.
    pub(super) fn confirmed(
        &self,
        confirmation: &Confirmation,
        files: &dyn StoredFiles,
    ) -> Option<(DeviceName, u64)> {
        let (choice, (name, record), generation, nonce) = match confirmation {
            Confirmation::Ticket {
                identity,
                generation,
                nonce,
            } => (
                self.choice(identity, files),
                self.record_of(identity)?,
                *generation,
                *nonce,
            ),
            Confirmation::Script(device) => {
                let entry = self.holder(device)?;
                let migrated = entry.1.assignment.as_ref().filter(|own| own.request.is_none())?;
                (self.choice_of(device, files), entry, migrated.generation, 0)
            }
        };
        let assignment = record
            .assignment
            .as_ref()
            .filter(|own| own.generation == generation)?;
        let is_valid = match (choice, assignment.started) {
            (Choice::Once(..), _) => true,
            (Choice::Local, Some(started)) => started.nonce == nonce && generation > self.restored_at,
            _ => false,
        };
        is_valid.then(|| (name.clone(), nonce))
    }

    pub(crate) fn choose(&self, record: &DeviceRecord, last_start: u64) -> Choice {
        let Some(assignment) = &record.assignment else {
            return Choice::Unknown;
        };
        match &assignment.target {
            Target::Local => Choice::Local,
            Target::RaspberryPi => Choice::RaspberryPi,
            Target::Always(profile) => Choice::Always(profile.clone()),
            Target::Once(_) if assignment.started.is_some() || record.has_expired() => Choice::Local,
            Target::Once(profile) => {
                let doubt = self.doubt(record, last_start);
                doubt.map_or_else(
                    || Choice::Once(profile.clone(), assignment.generation),
                    Choice::Held,
                )
            }
        }
    }

    /// Why a pending one-time boot needs an administrator, whatever its deadline is.
    pub(crate) fn doubt(&self, record: &DeviceRecord, last_start: u64) -> Option<Hold> {
        let assignment = record.assignment.as_ref().filter(|own| own.is_pending())?;
        match assignment.target.once()? {
            _ if assignment.generation <= self.restored_at => Some(Hold::Restored),
            _ if assignment.needs_resume => Some(Hold::Installed),
            _ if assignment.generation < last_start => Some(Hold::SameMachine),
            profile => (!self.can_confirm(profile)).then_some(Hold::CannotConfirm),
        }
    }

    pub(crate) fn can_confirm(&self, profile: &ProfileName) -> bool {
        self.profile(profile)
            .is_none_or(|profile| !matches!(profile.loader, Loader::File(_)))
    }

    /// The identifier whose stored script applies. An assignment for a more specific identifier wins over it.
    pub(crate) fn script_of(&self, identity: &Identity, files: &dyn StoredFiles) -> Option<Device> {
        for device in identity.devices() {
            let mut spellings = device.clone().spellings();
            if let Some(found) = spellings.find(|spelling| files.version(&spelling.script_path()).is_some()) {
                return Some(found);
            }
            if self
                .holder(&device)
                .is_some_and(|(_, record)| record.assignment.is_some())
            {
                return None;
            }
        }
        None
    }

    /// The one record that the machine's identifiers lead to.
    fn identify(&self, identity: &Identity) -> Result<Option<Entry<'_>>, Conflict> {
        let (placeholders, stated): (Vec<_>, Vec<_>) = identity.devices().partition(Device::is_placeholder);
        // A machine has several MAC addresses, but one UUID and one serial number.
        let other_board = |record: &DeviceRecord| {
            let mut board = stated.iter().filter(|device| !matches!(device, Device::Mac(_)));
            board.find(|device| device.differs_from(record.identifiers.keys()))
        };
        // What another board has presented too, such as the serial number of a chassis, says nothing about this one.
        let mut holders = stated.iter().filter_map(|device| {
            let holder = self.holder(device);
            holder
                .filter(|(_, own)| own.origin(device) == Some(Origin::Declared) || other_board(own).is_none())
        });
        let Some((name, record)) = holders.next() else {
            // A record that also has an identifier of its own means that machine, and no other.
            let mut holders = placeholders.iter().filter_map(|device| self.holder(device));
            return Ok(holders.find(|(_, record)| record.declared().all(Device::is_placeholder)));
        };
        match (holders.find(|(other, _)| *other != name), other_board(record)) {
            (Some((other, _)), _) => Err(Conflict::TwoDevices(name.clone(), other.clone())),
            (None, Some(device)) => Err(Conflict::Undeclared(name.clone(), device.clone())),
            (None, None) => Ok(Some((name, record))),
        }
    }

    /// The identifiers that a device learns from a machine which fits all that is declared for it.
    fn learned(&self, identity: &Identity) -> Option<(DeviceName, Vec<Device>)> {
        let (name, record) = self.record_of(identity)?;
        let named = record.declared().filter(|device| !device.is_placeholder());
        let is_certain = presents(identity, named) && undeclared(identity, record).is_none();
        let new = Vec::from_iter(identity.devices().filter(|device| {
            let is_free = matches!(device, Device::Mac(_)) || self.holder(device).is_none();
            is_free && record.origin(device).is_none() && !device.is_placeholder() && !self.is_ignored(device)
        }));
        let fits = (1..=IDENTIFIERS_MAX.saturating_sub(record.identifiers.len())).contains(&new.len());
        (is_certain && fits).then(|| (name.clone(), new))
    }

    pub(crate) fn update(&mut self, index: u64, name: &DeviceName, change: impl FnOnce(&mut DeviceRecord)) {
        if let Some(mut record) = self.take(name) {
            change(&mut record);
            (record.changed, self.changed) = (index, index);
            self.insert(name.clone(), record);
        }
    }
}

/// Whether the machine presents one of these identifiers.
fn presents<'a>(identity: &Identity, devices: impl IntoIterator<Item = &'a Device>) -> bool {
    let mut devices = devices.into_iter().map(Device::canonical);
    devices.any(|device| identity.devices().any(|own| own.canonical() == device))
}

/// An identifier of the machine of whose kind an administrator has named others for the device.
fn undeclared(identity: &Identity, record: &DeviceRecord) -> Option<Device> {
    let addressees = record.addressees();
    identity
        .devices()
        .find(|device| device.differs_from(record.declared().chain(&addressees)))
}
