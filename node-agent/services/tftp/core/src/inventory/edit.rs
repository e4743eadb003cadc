//! An administrator's changes of devices. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use uuid::Uuid;

use crate::inventory::installation::Order;
use crate::inventory::{
    Action, Applied, Assignment, At, BYTES_MAX, Device, DeviceName, DeviceRecord, Edit, Edited,
    IDENTIFIERS_MAX, Inventory, Loader, Mac, Origin, ProfileName, Refusal, StoredFiles, Target, Terms,
    VARIABLE_BYTES_MAX,
};

/// The edits of one log entry, which can be undone until the last has succeeded.
struct Transaction<'a> {
    inventory: &'a mut Inventory,
    files: &'a dyn StoredFiles,
    at: At,
    request: u64,
    /// The record that each name had before the first edit.
    before: BTreeMap<DeviceName, Option<DeviceRecord>>,
    /// The scripts that new assignments replace.
    obsolete: Vec<String>,
    /// The unnamed profiles that have lost a device to another unnamed one.
    replaced: BTreeSet<ProfileName>,
    /// The identifiers that installed devices have lost, in canonical form.
    freed: BTreeSet<Device>,
    /// The assignments that the edits have made, with their terms if a sheet has made them.
    assigned: Vec<(DeviceName, Target, Option<Terms>)>,
}

impl Inventory {
    /// Applies the edits of a command or a sheet.
    pub(crate) fn edit_by_hand(
        &mut self,
        at: At,
        edits: Vec<(Edit, Terms)>,
        request: (u64, bool),
        files: &dyn StoredFiles,
    ) -> Result<Applied, Refusal> {
        let applied = self.edit(at, edits, request, files)?;
        self.forget_released(&applied.edited);
        Ok(applied)
    }

    pub(crate) fn edit(
        &mut self,
        at: At,
        edits: Vec<(Edit, Terms)>,
        (request, is_dry_run): (u64, bool),
        files: &dyn StoredFiles,
    ) -> Result<Applied, Refusal> {
        let bytes = self.bytes;
        let mut transaction = Transaction {
            inventory: self,
            files,
            at,
            request,
            before: BTreeMap::new(),
            obsolete: Vec::new(),
            replaced: BTreeSet::new(),
            freed: BTreeSet::new(),
            assigned: Vec::new(),
        };
        let edited: Result<Vec<_>, _> = edits
            .into_iter()
            .map(|(edit, terms)| transaction.edit(edit, terms))
            .collect();
        let is_full = transaction.inventory.bytes > BYTES_MAX.max(bytes);
        let edited = edited.and_then(|edited| if is_full { Err(Refusal::Full) } else { Ok(edited) });
        let edited = edited.and_then(|edited| transaction.check_sheet().map(|()| edited));
        let obsolete = match edited.is_ok() && !is_dry_run {
            true => transaction.commit(),
            false => transaction.roll_back(),
        };
        edited.map(|edited| Applied { edited, obsolete })
    }
}

impl Transaction<'_> {
    fn edit(&mut self, edit: Edit, terms: Terms) -> Result<Edited, Refusal> {
        let found = self.inventory.device(&edit.device).map(|(name, _)| name.clone());
        let mut record = found
            .as_ref()
            .and_then(|name| self.take(name))
            .unwrap_or_default();
        let (before, mut name) = (
            record.clone(),
            found.clone().unwrap_or_else(|| edit.device.clone()),
        );
        if let DeviceName::Identifier(device) = &edit.device
            && found.is_none()
        {
            record.add(device.clone(), Origin::Declared);
        }
        let has_absorbed = self.identify(&name, &mut record, &edit)?;
        self.inherit(&before, &mut record);
        let states_identifiers = edit.macs.is_some() || edit.uuid.is_some() || edit.serial.is_some();
        if let Some(assignment) = record.assignment.as_mut().filter(|_| states_identifiers) {
            assignment.only.clear();
        }
        if found.is_none() && record.identifiers.is_empty() {
            return Err(Refusal::NoDevice(name));
        }
        name = self.rename(name, &record, edit.name)?;
        for (variable, value) in edit.variables {
            match value {
                Some(value) => record.variables.insert(variable, value),
                None => record.variables.remove(&variable),
            };
        }
        if record.identifiers.len() > IDENTIFIERS_MAX || record.variable_bytes() > VARIABLE_BYTES_MAX {
            return Err(Refusal::TooLarge(name));
        }
        let (former, is_removal) = (record.assignment.clone(), edit.action == Action::Remove);
        let is_cancellation = is_removal || edit.action == Action::Unassign;
        // The administrator can vouch for a named device's identifiers only as far as it has declared them.
        let only = match edit.device {
            DeviceName::Identifier(device)
                if matches!(edit.action, Action::Assign(_) | Action::Order(..))
                    && !states_identifiers
                    && !(name.is_given() && record.origin(&device) == Some(Origin::Declared)) =>
            {
                Some(device)
            }
            _ => None,
        };
        let assigned = self.order(&name, &mut record, (edit.action, terms), only)?;
        let is_waiting = assigned.is_some() && self.inventory.hold(&record).is_some();
        let had_script = (is_cancellation || assigned.is_some()) && self.remove_scripts(&record)?;
        // Only the record knows that an order was given before, and so has been cancelled.
        let was_ordered = record.installation.order.is_some()
            || record.imported.is_some() && self.inventory.has_safeguards();
        let is_empty =
            !name.is_given() && record.assignment.is_none() && record.variables.is_empty() && !was_ordered;
        if !(is_removal || is_empty && is_cancellation) {
            self.put(name.clone(), record);
        }
        self.free(&before);
        Ok(Edited {
            name,
            existed: found.is_some() || has_absorbed || had_script,
            former,
            had_script,
            assigned,
            is_waiting,
        })
    }

    /// Replaces the declared identifiers of each kind that the edit states. Returns whether that absorbed a record.
    fn identify(
        &mut self,
        name: &DeviceName,
        record: &mut DeviceRecord,
        edit: &Edit,
    ) -> Result<bool, Refusal> {
        let stated = Vec::from_iter(edit.identifiers());
        let kinds = [
            edit.macs.is_some().then_some(Device::Mac(Mac([0; 6]))),
            edit.uuid.is_some().then_some(Device::Uuid(Uuid::nil())),
            edit.serial.is_some().then_some(Device::Serial(String::new())),
        ];
        if record.origin(&Device::Default).is_some()
            && (kinds.iter().any(Option::is_some) || edit.name.is_some())
        {
            return Err(Refusal::Default);
        }
        let is_replaced = |own: &Device| {
            kinds
                .iter()
                .flatten()
                .any(|kind| discriminant(kind) == discriminant(own))
                && !stated.iter().any(|device| device.canonical() == own.canonical())
        };
        // What was learned from the former hardware says nothing about the new.
        let has_new_hardware = record.declared().any(is_replaced);
        record.identifiers.retain(|own, origin| match origin {
            Origin::Declared => !is_replaced(own),
            Origin::Learned => !has_new_hardware && (matches!(own, Device::Mac(_)) || !is_replaced(own)),
        });
        let mut has_absorbed = false;
        for device in stated {
            if let Some((holder, held)) = self.inventory.holder(&device) {
                let (holder, origin) = (holder.clone(), held.origin(&device));
                if holder.is_given() && origin == Some(Origin::Declared) {
                    // Sheets that were exported from the machines repeat a placeholder in many rows.
                    if device.is_placeholder() {
                        continue;
                    }
                    return Err(Refusal::IdentifierTaken(name.clone(), device, holder));
                }
                let mut other = self.take(&holder).unwrap_or_default();
                // The device's pending order was not given for the installed machine that it now names.
                let is_local = other
                    .assignment
                    .as_ref()
                    .is_some_and(|own| own.target == Target::Local);
                if let Some(own) = record.assignment.as_mut().filter(|own| own.is_pending()) {
                    own.needs_resume |= (other.last_start > 0 || is_local) && self.inventory.has_safeguards();
                }
                // Only an identifier by which an administrator has named a device says that it is this machine.
                if holder.is_given() || origin == Some(Origin::Learned) && self.inventory.has_safeguards() {
                    other.forget(&device);
                    record.last_start = record.last_start.max(other.last_start);
                    self.put(holder, other);
                } else {
                    // Its further identifiers count as learned, so that another edit can still claim them.
                    other
                        .identifiers
                        .values_mut()
                        .for_each(|origin| *origin = Origin::Learned);
                    record.absorb(other);
                    has_absorbed = true;
                }
            }
            record.add(device, Origin::Declared);
        }
        Ok(has_absorbed)
    }

    /// A device that gets an identifier which an installed one has lost may be that machine.
    fn inherit(&self, before: &DeviceRecord, record: &mut DeviceRecord) {
        let is_installed = record
            .declared()
            .filter(|device| before.origin(device).is_none())
            .any(|device| self.freed.contains(&device.canonical()) || self.inventory.is_retired(device));
        if is_installed && self.inventory.has_safeguards() {
            record.last_start = record.last_start.max(1);
            record
                .assignment
                .iter_mut()
                .for_each(|own| own.needs_resume = true);
        }
    }

    fn free(&mut self, before: &DeviceRecord) {
        if before.last_start > 0 && self.inventory.has_safeguards() {
            let lost = before
                .identifiers
                .keys()
                .filter(|device| self.inventory.holder(device).is_none());
            self.freed.extend(lost.map(Device::canonical));
        }
    }

    /// Acts on these terms. Returns what the device is newly told to boot.
    fn order(
        &mut self,
        name: &DeviceName,
        record: &mut DeviceRecord,
        (action, terms): (Action, Terms),
        only: Option<Device>,
    ) -> Result<Option<Target>, Refusal> {
        if let Action::Order(profile, number) = action {
            return self.install(name, record, (profile, number, terms), only);
        }
        let (is_import, had_expired) = (matches!(action, Action::Import(_)), record.has_expired());
        let deadline_ms = if action == Action::Resume {
            record.deadline_ms()
        } else {
            terms.deadline_ms
        };
        let assigned = self.act(name, record, action, only)?;
        if let Some(unix_ms) = deadline_ms {
            record.date(self.at, unix_ms);
        }
        if let Some(new) = record
            .assignment
            .as_mut()
            .filter(|own| own.generation == self.at.index)
        {
            new.needs_resume |= is_import && self.inventory.is_blind(terms, self.inventory.restored_at > 0);
            self.assigned
                .push((name.clone(), new.target.clone(), is_import.then_some(terms)));
        }
        Ok(match (had_expired, record.has_expired()) {
            (_, true) => assigned.map(|_| Target::Local),
            (true, false) => record.assignment.as_ref().map(|own| own.target.clone()),
            (false, false) => assigned,
        })
    }

    /// Orders the installation with this number, or else the next one. Returns as [`Self::order`].
    fn install(
        &mut self,
        name: &DeviceName,
        record: &mut DeviceRecord,
        (profile, stated, mut terms): (ProfileName, Option<u32>, Terms),
        only: Option<Device>,
    ) -> Result<Option<Target>, Refusal> {
        let (target, last) = (Target::Once(profile.clone()), record.installation_number());
        let (number, addressees) = (stated.unwrap_or(last.saturating_add(1)), record.addressees());
        let lacks_history = stated.is_some() && self.inventory.lacks_history(record, number);
        let (index, waits) = match &mut record.assignment {
            Some(own) if own.request == Some(self.request) && own.target == target => {
                return self.order(name, record, (Action::Assign(target), terms), only);
            }
            _ if number < last => return Ok(None),
            _ if number > last && lacks_history => {
                let was_installed = record.installation.order.is_none() && record.may_be_installed();
                (0, was_installed || self.inventory.is_blind(terms, true))
            }
            _ if number > last => (self.at.index, false),
            Some(own) if own.is_open_for(&target) => {
                // A command names a machine's ports one after the other.
                if let Some(port) = only.filter(|port| !addressees.contains(port)) {
                    own.only = addressees.into_iter().chain([port]).collect();
                }
                self.order(name, record, (Action::Keep, terms), None)?;
                return Ok((!record.has_expired()).then_some(target));
            }
            // The order has not started, and only its profile is another one.
            Some(own) if own.is_pending() => {
                terms.deadline_ms = terms.deadline_ms.or(record.deadline_ms());
                let index = record.installation.order.as_ref().map_or(0, |order| order.index);
                (index, self.inventory.doubt(record, record.last_start).is_some())
            }
            _ => {
                let other = record.installer().filter(|used| **used != profile).cloned();
                return other.map_or(Ok(None), |used| {
                    Err(Refusal::NumberUsed(name.clone(), number, used))
                });
            }
        };
        let assigned = self.order(name, record, (Action::Assign(target), terms), only)?;
        record
            .assignment
            .iter_mut()
            .for_each(|own| own.needs_resume |= waits);
        record.installation.order = Some(Order {
            number,
            profile,
            index,
        });
        Ok(assigned)
    }

    fn check_sheet(&self) -> Result<(), Refusal> {
        let ordered = self
            .assigned
            .iter()
            .filter_map(|(_, target, _)| target.once())
            .collect();
        let mut rows = self
            .assigned
            .iter()
            .filter_map(|(name, target, terms)| Some((name, target, (*terms)?)));
        rows.try_for_each(|row| self.inventory.check_permanent(row, &ordered))
    }

    /// The name under which the record is stored after the edit.
    fn rename(
        &self,
        name: DeviceName,
        record: &DeviceRecord,
        given: Option<String>,
    ) -> Result<DeviceName, Refusal> {
        let first = record
            .declared()
            .next()
            .ok_or_else(|| Refusal::NoIdentifier(name.clone()))?;
        let name = match (given, name) {
            (Some(given), _) => DeviceName::Given(given),
            (None, DeviceName::Identifier(own)) if record.origin(&own) != Some(Origin::Declared) => {
                DeviceName::Identifier(first.clone())
            }
            (None, name) => name,
        };
        match self.inventory.devices.contains_key(&name) {
            true => Err(Refusal::NameTaken(name)),
            false => Ok(name),
        }
    }

    /// Returns the target of the new assignment, if there is one. It is for all declared identifiers, or `only` for one.
    fn act(
        &mut self,
        name: &DeviceName,
        record: &mut DeviceRecord,
        action: Action,
        only: Option<Device>,
    ) -> Result<Option<Target>, Refusal> {
        let (current, is_import) = (record.assignment.clone(), matches!(action, Action::Import(_)));
        let only = match (&action, &current, only) {
            // A command names a machine's ports one after the other.
            (Action::Assign(target), Some(own), Some(device)) if own.is_open_for(target) => {
                record.addressees().into_iter().chain([device]).collect()
            }
            (Action::Resume, Some(own), _) => own.only.clone(),
            (.., only) => BTreeSet::from_iter(only),
        };
        let may_be_installed = record.may_be_installed();
        let target = match action {
            Action::Keep | Action::Order(..) => return Ok(None),
            Action::Unassign | Action::Remove => {
                record.assignment = None;
                return Ok(None);
            }
            Action::Assign(target) | Action::Import(target)
                if current
                    .as_ref()
                    .is_some_and(|own| own.request == Some(self.request) && own.target == target) =>
            {
                record
                    .assignment
                    .iter_mut()
                    .filter(|own| own.started.is_none())
                    .for_each(|own| own.only.clone_from(&only));
                return Ok(Some(target));
            }
            Action::Assign(target) => target,
            Action::Import(target) => {
                let former = record.imported.replace(target.clone());
                // An order that a later sheet has withdrawn counts as started, so that the earlier sheet cannot repeat it.
                let is_withdrawn =
                    former.as_ref().is_some_and(|own| own.once().is_some()) && target.once().is_none();
                record.last_start = record
                    .last_start
                    .max((is_withdrawn && self.inventory.has_safeguards()).into());
                let was_imported = former.as_ref() == Some(&target);
                if was_imported || current.is_some_and(|own| own.target == target) {
                    return Ok(None);
                }
                target
            }
            Action::Resume => match current {
                Some(own) if own.request == Some(self.request) => return Ok(Some(own.target)),
                Some(own) if self.inventory.hold(record).is_some() => {
                    record
                        .installation
                        .order
                        .iter_mut()
                        .for_each(|order| order.index = self.at.index);
                    own.target
                }
                _ => return Ok(None),
            },
        };
        let assignment = Assignment {
            target: target.clone(),
            generation: self.at.index,
            request: Some(self.request),
            started: None,
            only,
            needs_resume: is_import && may_be_installed,
        };
        self.check(name, record, &target)?;
        self.assign(record, assignment);
        Ok(Some(target))
    }

    fn assign(&mut self, record: &mut DeviceRecord, assignment: Assignment) {
        let profile = |name: Option<&ProfileName>| self.inventory.profile(name?);
        if let Some(new) = profile(assignment.target.profile()) {
            record.uses_shim = new.loader == Loader::Shim;
            if new.is_unnamed && profile(record.profile()).is_some_and(|old| old.is_unnamed) {
                self.replaced.extend(record.profile().cloned());
            }
        }
        record.installation.end.take_if(|_| assignment.is_pending());
        record.assignment = Some(assignment);
    }

    fn check(&self, name: &DeviceName, record: &DeviceRecord, target: &Target) -> Result<(), Refusal> {
        let exists = |profile: &ProfileName| {
            self.inventory.profile(profile).is_some() || self.files.version(&profile.script_path()).is_some()
        };
        match target {
            Target::Once(_) if record.origin(&Device::Default).is_some() => Err(Refusal::Default),
            Target::Always(profile) | Target::Once(profile) if !exists(profile) => {
                Err(Refusal::NoProfile(profile.clone()))
            }
            Target::Once(_) if record.declared().all(Device::is_placeholder) => {
                Err(Refusal::Placeholder(name.clone()))
            }
            Target::Once(profile) if !self.inventory.can_confirm(profile) => {
                Err(Refusal::CannotConfirm(profile.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Removes the stored scripts that would hide the device's assignment. Returns whether there were any.
    fn remove_scripts(&mut self, record: &DeviceRecord) -> Result<bool, Refusal> {
        let before = self.obsolete.len();
        let devices = record.identifiers.keys().cloned().flat_map(Device::spellings);
        for path in devices.map(|device| device.script_path()) {
            if self.files.is_sourced(&path) {
                return Err(Refusal::Sourced(path));
            }
            self.obsolete.extend(self.files.version(&path).map(|_| path));
        }
        Ok(self.obsolete.len() > before)
    }

    fn take(&mut self, name: &DeviceName) -> Option<DeviceRecord> {
        let record = self.inventory.take(name);
        self.before.entry(name.clone()).or_insert_with(|| record.clone());
        record
    }

    fn put(&mut self, name: DeviceName, mut record: DeviceRecord) {
        // Edge caches fetch only changed records, and importing a sheet again changes few.
        if self.before.entry(name.clone()).or_default().as_ref() != Some(&record) {
            record.changed = self.at.index;
        }
        self.inventory.insert(name, record);
    }

    /// Returns the files that have become obsolete.
    fn commit(mut self) -> Vec<String> {
        let inventory = self.inventory;
        inventory.changed = self.at.index;
        inventory.retire(self.freed);
        inventory.mark_assigned(self.assigned.iter().map(|(_, target, _)| target));
        let is_gone =
            |(name, before): (_, &Option<_>)| before.is_some() && !inventory.devices.contains_key(name);
        if self.before.iter().any(is_gone) {
            inventory.removed = self.at.index;
        }
        if !self.replaced.is_empty() {
            for used in inventory.devices.values().filter_map(DeviceRecord::profile) {
                self.replaced.remove(used);
            }
        }
        for unused in &self.replaced {
            self.obsolete.extend(
                inventory
                    .remove_profile(self.at.index, unused, self.files)
                    .unwrap_or_default(),
            );
        }
        self.obsolete
    }

    fn roll_back(self) -> Vec<String> {
        for name in self.before.keys() {
            self.inventory.take(name);
        }
        for (name, record) in self.before {
            if let Some(record) = record {
                self.inventory.insert(name, record);
            }
        }
        Vec::new()
    }
}
