//! How [`Change::Observe`](crate::inventory::Change::Observe) and [`Change::Confirm`](crate::inventory::Change::Confirm) apply in a log that
//! has no [`Change::Adopt`](crate::inventory::Change::Adopt) yet, and how the scripts of earlier releases become records. Pure.
//!
//! The old rules merged records by their identifiers. Stored logs depend on them, so they never change. `machine.rs` has
//! the rules in force.

use crate::inventory::machine::Entry;
use crate::inventory::record::supersedes;
use crate::inventory::{
    Assignment, At, BYTES_MAX, Choice, Confirmation, Device, DeviceName, DeviceRecord, IDENTIFIERS_MAX,
    Identity, Inventory, Meaning, Migrated, Origin, PROFILES_MAX, Refusal, StoredFiles,
};

/// The records that a machine's identifiers lead to.
#[derive(Default)]
struct Machine<'a> {
    /// The records of this machine, the most specific match first.
    records: Vec<Entry<'a>>,
    /// Records with its UUID or serial number that must stay apart, because an administrator has named both.
    rivals: Vec<Entry<'a>>,
    /// Whether only a declared placeholder has matched, which other machines match too.
    is_shared: bool,
}

/// The UUID and the serial number of a board, in canonical form and without placeholders.
#[derive(Default, Clone)]
struct Board([Option<Device>; 2]);

impl Board {
    fn of(devices: impl Iterator<Item = Device>) -> Self {
        let mut board = Self::default();
        for device in devices.filter(|device| !device.is_placeholder()) {
            match device {
                Device::Uuid(_) => board.0[0] = Some(device.canonical()),
                Device::Serial(_) => board.0[1] = Some(device),
                Device::Mac(_) | Device::Default => {}
            }
        }
        board
    }

    fn of_record(record: &DeviceRecord) -> Self {
        Self::of(record.identifiers.keys().cloned())
    }

    /// Whether the record is known to be of another board.
    fn contradicts(&self, record: &DeviceRecord) -> bool {
        let mut pairs = self.0.iter().zip(Self::of_record(record).0);
        pairs.any(|(own, other)| own.is_some() && other.is_some() && *own != other)
    }
}

impl<'a> Machine<'a> {
    /// The record whose assignment applies.
    fn deciding(&self) -> Option<Entry<'a>> {
        let records = self.records.iter().copied();
        records.reduce(|own, other| {
            match supersedes(other.1.assignment.as_ref(), own.1.assignment.as_ref()) {
                true => other,
                false => own,
            }
        })
    }

    fn last_start(&self) -> u64 {
        let all = self.records.iter().chain(&self.rivals);
        all.map(|(_, record)| record.last_start).max().unwrap_or(0)
    }
}

impl Inventory {
    pub(crate) fn legacy_choice(&self, identity: &Identity, files: &dyn StoredFiles) -> Choice {
        if let Some(device) = self.script_of(identity, files) {
            return Choice::Script(device);
        }
        let machine = self.machine(identity);
        let deciding = machine.deciding();
        match deciding.map_or(Choice::Unknown, |(_, record)| {
            self.choose(record, machine.last_start())
        }) {
            Choice::Always(_) | Choice::Once(..) if !self.is_addressee(identity) => Choice::Local,
            choice => choice,
        }
    }

    /// Whether the machine presents an identifier for which its device's assignment was made.
    fn is_addressee(&self, identity: &Identity) -> bool {
        let machine = self.machine(identity);
        let addressees = self
            .joined(identity, &machine)
            .map(|(_, record)| record.addressees());
        let stated = identity
            .devices()
            .filter(|device| machine.is_shared || !device.is_placeholder());
        addressees.is_some_and(|addressees| {
            stated
                .flat_map(Device::spellings)
                .any(|own| addressees.contains(&own))
        })
    }

    pub(crate) fn legacy_observe(&mut self, index: u64, identity: &Identity) {
        let Some((former, name, mut record)) = self.legacy_learned(identity) else {
            return;
        };
        for former in former {
            self.take(&former);
            if former != name {
                self.removed = index;
            }
        }
        // A network card that was learned in another machine has moved to this one.
        let mac = Device::Mac(identity.mac);
        if let Some(other) = self.holders.get(&mac).cloned() {
            self.update(index, &other, |other| other.forget(&mac));
        }
        (record.changed, self.changed) = (index, index);
        self.insert(name, record);
    }

    pub(crate) fn legacy_confirm(
        &mut self,
        at: At,
        confirmation: &Confirmation,
        files: &dyn StoredFiles,
    ) -> Result<(), Refusal> {
        let (machine, nonce) = self.legacy_confirmed(confirmation, files).ok_or(Refusal::Void)?;
        let (name, record) = machine.deciding().ok_or(Refusal::Void)?;
        if !record.assignment.as_ref().is_some_and(Assignment::is_pending) {
            return Ok(());
        }
        let all = machine.records.iter().chain(&machine.rivals);
        let (name, all) = (name.clone(), Vec::from_iter(all.map(|(name, _)| (*name).clone())));
        for other in &all {
            self.update(at.index, other, |record| record.last_start = at.index);
        }
        self.update(at.index, &name, |record| record.start(at, nonce));
        if let Confirmation::Ticket { identity, .. } = confirmation {
            self.legacy_observe(at.index, identity);
        }
        Ok(())
    }

    /// The machine and the ticket's random number, if its assignment is pending or this very boot has used it.
    fn legacy_confirmed(
        &self,
        confirmation: &Confirmation,
        files: &dyn StoredFiles,
    ) -> Option<(Machine<'_>, u64)> {
        let (machine, generation, nonce) = match confirmation {
            Confirmation::Ticket { identity, .. } if self.script_of(identity, files).is_some() => {
                return None;
            }
            Confirmation::Ticket {
                identity,
                generation,
                nonce,
            } => (self.machine(identity), *generation, *nonce),
            Confirmation::Script(device) if files.version(&device.script_path()).is_some() => return None,
            Confirmation::Script(device) => {
                let entry = self.holder(device)?;
                let migrated = entry.1.assignment.as_ref().filter(|own| own.request.is_none())?;
                let machine = Machine {
                    records: vec![entry],
                    ..Machine::default()
                };
                (machine, migrated.generation, 0)
            }
        };
        let (_, record) = machine.deciding()?;
        let assignment = record
            .assignment
            .as_ref()
            .filter(|own| own.generation == generation)?;
        let is_valid = match assignment.started {
            Some(started) => started.nonce == nonce && generation > self.restored_at,
            None => match confirmation {
                Confirmation::Ticket { identity, .. } => {
                    matches!(self.legacy_choice(identity, files), Choice::Once(..))
                }
                Confirmation::Script(_) => {
                    matches!(self.choose(record, machine.last_start()), Choice::Once(..))
                }
            },
        };
        is_valid.then_some((machine, nonce))
    }

    fn machine(&self, identity: &Identity) -> Machine<'_> {
        let (mac, stated) = (Device::Mac(identity.mac), Board::of(identity.devices()));
        let own = self.holder(&mac);
        let own =
            own.filter(|(_, own)| own.origin(&mac) == Some(Origin::Declared) || !stated.contradicts(own));
        let has_moved = own.is_some_and(|(_, own)| stated.contradicts(own));
        // DHCP carries no serial number, but the record may have it from an earlier boot.
        let remembered = own.filter(|_| !has_moved).into_iter();
        let remembered = remembered.flat_map(|(_, own)| own.identifiers.keys().cloned());
        let known = Board::of(remembered.chain(identity.devices()));
        let mut machine = Machine {
            records: Vec::from_iter(own),
            ..Machine::default()
        };
        for other in stated.0.iter().flatten().filter_map(|device| self.holder(device)) {
            if known.contradicts(other.1) || machine.records.iter().any(|(name, _)| *name == other.0) {
                continue;
            }
            let are_named = other.0.is_given() && machine.records.iter().any(|(name, _)| name.is_given());
            match has_moved || are_named {
                true => machine.rivals.push(other),
                false => machine.records.push(other),
            }
        }
        if machine.records.is_empty() {
            // A record that also has an identifier of its own means that machine, and no other.
            let placeholders = identity.devices().filter(Device::is_placeholder);
            let mut holders = placeholders.filter_map(|device| self.holder(&device));
            machine
                .records
                .extend(holders.find(|(_, record)| record.declared().all(Device::is_placeholder)));
            machine.is_shared = true;
        }
        machine
    }

    /// The machine's records as one, with the identifiers that it states.
    fn joined(&self, identity: &Identity, machine: &Machine<'_>) -> Option<(DeviceName, DeviceRecord)> {
        let (first, others) = machine.records.split_first()?;
        let named = machine.records.iter().find(|(name, _)| name.is_given());
        let (name, kept) = named.unwrap_or(first);
        let mut record = first.1.clone();
        others
            .iter()
            .for_each(|(_, other)| record.absorb((*other).clone()));
        record.variables.extend(kept.variables.clone());
        record.imported = kept.imported.clone().or(record.imported);
        record.last_start = machine.last_start();
        for device in identity
            .devices()
            .filter(|device| !machine.is_shared && !device.is_placeholder())
        {
            if matches!(device, Device::Mac(_)) {
                record.add(device, Origin::Learned);
            } else if record.origin(&device).is_none() {
                // A board has one UUID and one serial number, so a different one means that it was replaced.
                let is_same_kind =
                    |other: &Device| std::mem::discriminant(other) == std::mem::discriminant(&device);
                record
                    .identifiers
                    .retain(|other, origin| *origin == Origin::Declared || !is_same_kind(other));
                let is_declared = record
                    .declared()
                    .any(|own| is_same_kind(own) && !own.is_placeholder());
                if !is_declared && self.holder(&device).is_none() {
                    record.add(device, Origin::Learned);
                }
            }
        }
        Some(((*name).clone(), record))
    }

    /// The names of the machine's records, and the one record that replaces them, if that is a change.
    fn legacy_learned(&self, identity: &Identity) -> Option<(Vec<DeviceName>, DeviceName, DeviceRecord)> {
        let machine = self.machine(identity);
        let (name, record) = self.joined(identity, &machine)?;
        let is_new = machine.records.len() > 1 || machine.records[0].1 != &record;
        let former = machine.records.iter().map(|(name, _)| (*name).clone());
        (is_new && record.identifiers.len() <= IDENTIFIERS_MAX).then(|| (former.collect(), name, record))
    }
}

impl Inventory {
    /// Returns whether the script has become needless. One for which there is no room stays in force.
    pub(crate) fn migrate(&mut self, index: u64, script: &Migrated) -> bool {
        match script.meaning.clone() {
            Meaning::Assignment(..) if self.bytes >= BYTES_MAX => return false,
            Meaning::Assignment(device, target) => {
                if let Some(profile) = target.once() {
                    self.mark_installer(profile.clone());
                }
                let name = self.holder(&device).map(|(name, _)| name.clone());
                let name = name.unwrap_or_else(|| DeviceName::Identifier(device.clone()));
                let mut record = self.take(&name).unwrap_or_default();
                record.add(device.clone(), Origin::Declared);
                // The script's version is its generation, so a script from before a restore waits too.
                if record
                    .assignment
                    .as_ref()
                    .is_none_or(|own| own.last_event() < script.version)
                {
                    record.assignment = Some(Assignment {
                        target,
                        generation: script.version,
                        request: None,
                        started: None,
                        only: [device].into(),
                        needs_resume: false,
                    });
                }
                record.changed = index;
                self.insert(name, record);
            }
            Meaning::Profile(..) if self.profiles.len() >= PROFILES_MAX => return false,
            Meaning::Profile(name, profile) => drop(self.profiles.insert(name, (profile, index))),
            Meaning::Constant => {}
        }
        self.changed = index;
        true
    }
}
