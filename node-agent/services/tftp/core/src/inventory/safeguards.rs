//! What the inventory holds since [`Change::Adopt`](crate::inventory::Change::Adopt). Edge caches need none of it. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::inventory::{
    Deadline, Device, DeviceName, DeviceRecord, Inventory, Origin, Profile, ProfileName, Refusal,
    StoredFiles, Target,
};

/// Maximum number of ignored identifiers. Applying the log depends on it.
const IGNORED_MAX: usize = 4096;
/// Maximum number of names of profiles that install. Applying the log depends on it.
const INSTALLERS_MAX: usize = 100_000;
/// Maximum number of versions of profiles in the trash. The oldest give way. Applying the log depends on it.
const TRASHED_MAX: usize = 64;

/// The state that the present rules need besides the records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Safeguards {
    /// The UUIDs and serial numbers that an administrator knows to be shared, in canonical form.
    ignored: BTreeSet<Device>,
    /// The profiles that were marked as installing, or assigned once while no device booted them every time. A name stays when its profile is removed, because
    /// a manifest may bring that back.
    installers: BTreeSet<ProfileName>,
    /// The profiles that commands have removed or replaced, oldest first. Their files are in the trash.
    trashed: VecDeque<(ProfileName, Profile)>,
    /// Filled only in a snapshot. The records have their deadlines otherwise.
    deadlines: BTreeMap<DeviceName, Deadline>,
}

impl Inventory {
    /// Whether the log has had a [`Change::Adopt`](crate::inventory::Change::Adopt).
    #[must_use]
    pub const fn has_safeguards(&self) -> bool {
        self.safeguards.is_some()
    }

    /// What a snapshot stores after the rest, if [`Inventory::has_safeguards`].
    #[must_use]
    pub fn safeguards(&self) -> Option<Safeguards> {
        let deadlines = self
            .devices
            .iter()
            .filter_map(|(name, record)| Some((name.clone(), record.deadline?)));
        Some(Safeguards {
            deadlines: deadlines.collect(),
            ..self.safeguards.clone()?
        })
    }

    /// Adds the safeguards of a snapshot.
    #[must_use]
    pub fn with_safeguards(mut self, mut safeguards: Safeguards) -> Self {
        for (name, deadline) in std::mem::take(&mut safeguards.deadlines) {
            if let Some(mut record) = self.take(&name) {
                record.deadline = Some(deadline);
                self.insert(name, record);
            }
        }
        self.safeguards = Some(safeguards);
        self
    }

    /// Whether the group knows that this profile installs a system.
    #[must_use]
    pub fn installs(&self, profile: &ProfileName) -> bool {
        self.safeguards
            .as_ref()
            .is_some_and(|own| own.installers.contains(profile))
    }

    /// The profiles for which [`Inventory::installs`] holds.
    pub fn installers(&self) -> impl Iterator<Item = &ProfileName> {
        self.safeguards.iter().flat_map(|own| &own.installers)
    }

    /// Brings back the profiles to which these undeleted files belong, if they have all their files again. Returns the
    /// files that the caller must remove in the same step.
    pub fn undelete(
        &mut self,
        index: u64,
        undeleted: &BTreeSet<String>,
        files: &dyn StoredFiles,
    ) -> Vec<String> {
        let trashed = self.safeguards.iter().flat_map(|own| &own.trashed);
        let returning = trashed.filter(|(name, profile)| {
            let (own, present) = (profile.paths(name), self.profile(name).map(|own| own.paths(name)));
            // A file that the present version needs too has come back for that.
            let is_wanted = own
                .difference(&present.unwrap_or_default())
                .any(|path| undeleted.contains(path));
            is_wanted
                && own.iter().all(|path| files.version(path).is_some())
                && self.declarations.profile(name).is_none()
        });
        // Of several versions, the latest stays.
        let mut latest = BTreeMap::new();
        latest.extend(returning.cloned());
        let put = latest
            .into_iter()
            .filter_map(|(name, profile)| self.put_profile(index, name, profile, files).ok());
        put.flatten().collect()
    }

    /// Keeps the present version of a profile, unless a resource owns it and so can bring it back.
    pub(crate) fn trash_profile(&mut self, name: &ProfileName) {
        let profile = self
            .profile(name)
            .filter(|_| self.declarations.profile(name).is_none())
            .cloned();
        if let Some((Safeguards { trashed, .. }, profile)) = self.safeguards.as_mut().zip(profile) {
            let version = (name.clone(), profile);
            trashed.retain(|other| *other != version);
            if trashed.len() == TRASHED_MAX {
                trashed.pop_front();
            }
            trashed.push_back(version);
        }
    }

    pub(crate) fn adopt(&mut self, index: u64) -> &mut Safeguards {
        self.changed = index;
        self.safeguards.get_or_insert_with(|| {
            let targets = self.devices.values().flat_map(|record| {
                record
                    .assignment
                    .iter()
                    .map(|own| &own.target)
                    .chain(&record.imported)
            });
            Safeguards {
                installers: installers_among(targets, self.devices.values()),
                ..Safeguards::default()
            }
        })
    }

    /// Marks the profiles that these new assignments show to be installers.
    pub(crate) fn mark_assigned<'a>(&mut self, targets: impl Iterator<Item = &'a Target>) {
        let new = targets.filter(|target| target.once().is_some_and(|profile| !self.installs(profile)));
        for profile in installers_among(new, self.devices.values()) {
            self.mark_installer(profile);
        }
    }

    pub(crate) fn mark_installer(&mut self, profile: ProfileName) {
        if let Some(Safeguards { installers, .. }) = &mut self.safeguards
            && installers.insert(profile)
            && installers.len() > INSTALLERS_MAX
        {
            installers.pop_first();
        }
    }

    /// Whether an administrator has said that several boards have this identifier.
    #[must_use]
    pub fn is_ignored(&self, device: &Device) -> bool {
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

/// The profiles that `targets` boot once, except those that a device boots every time, which are live systems.
fn installers_among<'a, 'b>(
    targets: impl Iterator<Item = &'a Target>,
    records: impl Iterator<Item = &'b DeviceRecord>,
) -> BTreeSet<ProfileName> {
    let mut profiles = BTreeSet::from_iter(targets.filter_map(Target::once).cloned());
    for record in records {
        match record.assignment.as_ref().map(|own| &own.target) {
            _ if profiles.is_empty() => break,
            Some(Target::Always(profile)) => drop(profiles.remove(profile)),
            _ => {}
        }
    }
    profiles
}
