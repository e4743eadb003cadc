//! Finds what an administrator's edits would change, without a log entry. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::inventory::{
    At, Device, DeviceName, DeviceRecord, Edit, Edited, Inventory, Origin, Refusal, Safeguards, StoredFiles,
    Target, Terms,
};

/// What one [`Edit`] would do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Previewed {
    /// The result that the log would give.
    pub edited: Edited,
    /// The device's fields before all edits, as an administrator reads them.
    pub before: BTreeMap<String, String>,
    /// The same after all edits. If no device's fields differ, the edits need no entry.
    pub after: BTreeMap<String, String>,
    /// See [`DeviceRecord::installation_number`].
    pub installation: u32,
    /// Whether a resource owns the device.
    pub is_declared: bool,
}

impl Inventory {
    /// Applies the edits to a copy of the records that they concern. `unix_ms` is the group's wall time.
    ///
    /// # Errors
    /// When the log would refuse them.
    pub fn preview(
        &self,
        edits: &[(Edit, Terms)],
        (request, unix_ms): (u64, u64),
        files: &dyn StoredFiles,
    ) -> Result<Vec<Previewed>, Refusal> {
        let (mut copy, index) = (self.concerned(edits), u64::MAX);
        let at = At { index, unix_ms };
        copy.expire(at);
        let before = Vec::from_iter(edits.iter().map(|(edit, _)| {
            let found = copy.device(&edit.device);
            let declaration = found.and_then(|(name, _)| self.declarations.device(name));
            let is_declared = declaration.is_some_and(|own| own.digest.is_some());
            (copy.fields(found), is_declared)
        }));
        let edited = copy.edit(at, edits.to_vec(), (request, false), files)?.edited;
        let mut previewed = Vec::new();
        for (edited, (mut before, is_declared)) in edited.into_iter().zip(before) {
            let found = copy.device(&edited.name);
            if edited.had_script {
                before.insert("script".to_owned(), "stored".to_owned());
            }
            previewed.push(Previewed {
                before,
                after: copy.fields(found),
                installation: found.map_or(0, |(_, record)| record.installation_number()),
                is_declared,
                edited,
            });
        }
        Ok(previewed)
    }

    /// All that the edits can read. A copy of the whole inventory could take 128 MiB for each request.
    fn concerned(&self, edits: &[(Edit, Terms)]) -> Self {
        let mut copy = Self {
            profiles: self.profiles.clone(),
            restored_at: self.restored_at,
            safeguards: Some(Safeguards::default()),
            ..Self::default()
        };
        let names = BTreeSet::from_iter(edits.iter().flat_map(|(edit, _)| {
            let given = edit.name.clone().map(DeviceName::Given);
            edit.identifiers()
                .map(DeviceName::Identifier)
                .chain(given)
                .chain([edit.device.clone()])
        }));
        for name in names {
            match (self.device(&name), name) {
                (Some((own, _)), _) if copy.devices.contains_key(own) => {}
                (Some((own, record)), _) => copy.insert(own.clone(), record.clone()),
                (None, DeviceName::Identifier(device)) if self.is_retired(&device) => copy.retire([device]),
                (None, _) => {}
            }
        }
        copy.bytes = self.bytes;
        copy
    }

    fn fields(&self, found: Option<(&DeviceName, &DeviceRecord)>) -> BTreeMap<String, String> {
        let Some((name, record)) = found else {
            return BTreeMap::new();
        };
        let declared = list(record.declared());
        let learned = list(record.identifiers_of(Origin::Learned));
        let (addressees, number) = (list(record.addressees().iter()), record.installation_number());
        let boots = record.assignment.as_ref().map(|own| match &own.target {
            target if own.started.is_some() => format!("{}, after {target}", Target::Local),
            target if record.has_expired() => format!("{}, since {target} has expired", Target::Local),
            target if self.hold(record).is_some() => format!("{}, while {target} waits", Target::Local),
            target => target.to_string(),
        });
        let deadline = record.deadline_ms().map(|unix_ms| unix_ms.to_string());
        let fields = [
            ("name", Some(name.to_string())),
            ("assignedBy", (addressees != declared).then_some(addressees)),
            ("identifiers", Some(declared)),
            ("learned", (!learned.is_empty()).then_some(learned)),
            ("boots", boots),
            ("installation", (number > 0).then(|| number.to_string())),
            ("installBeforeUnixMs", deadline),
            ("loader", record.uses_shim.then(|| "shim".to_owned())),
        ];
        let fields = fields
            .into_iter()
            .filter_map(|(field, value)| Some((field.to_owned(), value?)));
        let variables = record.variables.iter();
        fields
            .chain(variables.map(|(name, value)| (format!("variables.{name}"), value.clone())))
            .collect()
    }
}

fn list<'a>(devices: impl Iterator<Item = &'a Device>) -> String {
    Vec::from_iter(devices.map(Device::to_string)).join(" ")
}
