//! Devices and profiles that Kubernetes resources describe. Pure.
//!
//! The group remembers which installation each resource has asked for, also after the resource is gone. So the same
//! manifests never install again, whatever Kubernetes has forgotten. Nothing that was made by hand is taken over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::inventory::{
    Action, Applied, At, Device, DeviceName, DeviceRecord, Edit, Edited, Inventory, Mac, Origin, Profile,
    ProfileName, Refusal, StoredFiles, Target, Terms,
};

/// After a restore, the resources that arrive within this many milliseconds of the first one may be older than the
/// disaster. Applying the log depends on it.
const REAPPLIED_WITHIN_MS: u64 = 60 * 60 * 1000;

/// Maximum number of identifiers in [`Declarations::retired`]. Applying the log depends on it.
const RETIRED_MAX: usize = 100_000;

/// A change of what resources own. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Declared {
    /// Creates or changes a device.
    Device(DeclaredDevice),
    /// Sends a device whose resource is gone to its local disk, since the default profile might erase that disk.
    ReleaseDevice(DeviceName),
    /// Creates or replaces a profile whose files are stored, and records this digest.
    Profile(ProfileName, Profile, String),
    /// Removes a profile whose resource is gone.
    ReleaseProfile(ProfileName),
}

/// All that a resource says of a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclaredDevice {
    /// A given name, or `default`.
    pub name: DeviceName,
    /// Identifies this version for the operator.
    pub digest: String,
    /// Its MAC addresses.
    pub macs: Vec<Mac>,
    /// Its UUID.
    pub uuid: Option<Uuid>,
    /// Its serial number.
    pub serial: Option<String>,
    /// All of its variables.
    pub variables: BTreeMap<String, String>,
    /// What it boots.
    pub target: Target,
    /// For a one-time boot: its number, from 1.
    pub installation: u32,
    /// Whether some group has been given that installation before.
    pub may_have_run: bool,
}

/// What resources own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declarations {
    devices: BTreeMap<DeviceName, Declaration>,
    /// The digest of each profile.
    pub(crate) profiles: BTreeMap<ProfileName, String>,
    /// [`Inventory::restored_at`] as a declaration last saw it, and the time of the first one that saw it.
    restore: (u64, u64),
    /// The identifiers that edits have taken from installed devices. Their machines may still exist.
    retired: BTreeSet<Device>,
}

/// What the group remembers of a device's resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The digest of its last version; `None` since it was deleted.
    pub digest: Option<String>,
    /// The highest number of an installation that it has asked for; 0 if there was none.
    pub installation: u32,
    /// What its last version said; `None` since it was deleted.
    target: Option<Target>,
    /// The log index at which the resource itself withdrew that installation, which could have started until then.
    /// It is 0 if the installation was waiting, so that it waits again when the resource returns.
    withdrawn: Option<u64>,
    /// The log index of its last version.
    changed: u64,
}

/// What happens to a declared device's assignment.
#[derive(PartialEq)]
enum Decision {
    Keep,
    /// The target is assigned. A one-time boot can start.
    Assign,
    /// The one-time boot is assigned, and waits for an administrator.
    Hold,
    /// The installation is used up, so the machine boots its disk.
    Local,
}

impl DeclaredDevice {
    fn identifiers(&self) -> impl Iterator<Item = Device> {
        let macs = self.macs.iter().copied().map(Device::Mac);
        macs.chain(self.uuid.map(Device::Uuid))
            .chain(self.serial.clone().map(Device::Serial))
    }
}

impl Declarations {
    /// Whether no resource has ever owned anything that is still there.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What the group remembers of this device's resource.
    #[must_use]
    pub fn device(&self, name: &DeviceName) -> Option<&Declaration> {
        self.devices.get(name)
    }

    /// The digest of this profile; `None` unless a resource owns it.
    #[must_use]
    pub fn profile(&self, name: &ProfileName) -> Option<&str> {
        self.profiles.get(name).map(String::as_str)
    }
}

impl Inventory {
    /// What resources own.
    #[must_use]
    pub const fn declarations(&self) -> &Declarations {
        &self.declarations
    }

    /// Adds the declarations of a snapshot.
    #[must_use]
    pub fn with_declarations(self, declarations: Declarations) -> Self {
        Self { declarations, ..self }
    }

    /// Checks that a resource may store a profile of this name.
    ///
    /// # Errors
    /// If an administrator has made one.
    pub fn check_declarable(&self, name: &ProfileName, files: &dyn StoredFiles) -> Result<(), Refusal> {
        let is_foreign = self.profile(name).is_some() && self.declarations.profile(name).is_none();
        match is_foreign || files.version(&name.script_path()).is_some() {
            true => Err(Refusal::MadeByHand(format!("profile {name}"))),
            false => Ok(()),
        }
    }

    pub(crate) fn declare(
        &mut self,
        at: At,
        declared: Declared,
        files: &dyn StoredFiles,
    ) -> Result<Applied, Refusal> {
        let mut applied = Applied::default();
        match declared {
            Declared::Device(device) => return self.declare_device(at, device, Terms::default(), files),
            Declared::ReleaseDevice(name) => return self.release_device(at, name, files),
            Declared::Profile(name, profile, digest) => {
                self.check_declarable(&name, files)?;
                applied.obsolete = self.put_profile(at.index, name.clone(), profile, files)?;
                self.declarations.profiles.insert(name, digest);
            }
            Declared::ReleaseProfile(name) if self.declarations.profile(&name).is_some() => {
                self.check_declarable(&name, files)?;
                applied.obsolete = self.remove_profile(at.index, &name, files)?;
            }
            Declared::ReleaseProfile(_) => {}
        }
        Ok(applied)
    }

    /// Forgets the deleted resources whose devices an administrator has removed too.
    pub(crate) fn forget_released(&mut self, edited: &[Edited]) {
        for Edited { name, .. } in edited {
            if self.is_released(name) && !self.devices.contains_key(name) {
                self.declarations.devices.remove(name);
            }
        }
    }

    fn is_released(&self, name: &DeviceName) -> bool {
        self.declarations
            .device(name)
            .is_some_and(|known| known.digest.is_none())
    }

    pub(crate) fn declare_device(
        &mut self,
        at: At,
        device: DeclaredDevice,
        terms: Terms,
        files: &dyn StoredFiles,
    ) -> Result<Applied, Refusal> {
        let former = self.former_name(&device, files)?;
        let mut known = self.declarations.device(&former).cloned().unwrap_or_default();
        let record = self.devices.get(&former);
        let restore = match self.declarations.restore {
            (seen, _) if seen != self.restored_at => (self.restored_at, at.unix_ms),
            same => same,
        };
        let is_first_since_restore = known.changed < self.restored_at;
        let lacks_history = is_first_since_restore || known.installation == 0 && device.installation > 1;
        let is_early = known.changed > 0 || at.unix_ms < restore.1.saturating_add(REAPPLIED_WITHIN_MS);
        let may_be_reapplied = is_first_since_restore && is_early || self.is_blind(terms, lacks_history);
        let is_once = matches!(device.target, Target::Once(_));
        let is_pending = record
            .and_then(|record| record.assignment.as_ref())
            .is_some_and(crate::inventory::Assignment::is_pending);
        let is_doubtful = is_once && self.gains_retired(&device, &known, record);
        let decision = match self.decide(&device, &known, record, may_be_reapplied) {
            Decision::Assign if is_doubtful => Decision::Hold,
            Decision::Keep if is_doubtful && is_pending => Decision::Hold,
            decision => decision,
        };
        if decision == Decision::Assign {
            self.check_permanent((&device.name, &device.target, terms), &BTreeSet::new())?;
        }
        let installed = record.filter(|record| record.last_start > 0);
        let installed = installed
            .map(|record| record.identifiers.clone())
            .unwrap_or_default();
        if decision != Decision::Keep {
            known.withdrawn = self.withdrawn(at.index, &known, record).filter(|_| !is_once);
        }
        let action = match decision {
            Decision::Keep => Action::Keep,
            Decision::Assign | Decision::Hold => Action::Assign(device.target.clone()),
            Decision::Local => Action::Assign(Target::Local),
        };
        let edit = edit(&device, former.clone(), record, action);
        let applied = self.edit(at, vec![(edit, terms)], (at.index, false), files)?;
        self.retire(installed.into_keys());
        let assignment = self
            .devices
            .get_mut(&device.name)
            .and_then(|record| record.assignment.as_mut());
        if let Some(assignment) = assignment.filter(|_| decision == Decision::Hold) {
            assignment.needs_resume = true;
        }
        if is_once {
            known.installation = known.installation.max(device.installation);
        }
        (known.digest, known.target, known.changed) = (Some(device.digest), Some(device.target), at.index);
        self.declarations.devices.remove(&former);
        self.declarations.devices.insert(device.name, known);
        self.declarations.restore = restore;
        Ok(applied)
    }

    /// Whether an installed device has had one of the identifiers, and no administrator has since asked to install it.
    fn gains_retired(
        &self,
        device: &DeclaredDevice,
        known: &Declaration,
        record: Option<&DeviceRecord>,
    ) -> bool {
        device.identifiers().any(|identifier| {
            let is_new = record.is_none_or(|record| record.origin(&identifier) != Some(Origin::Declared));
            (is_new || known.installation == 0) && self.is_retired(&identifier)
        })
    }

    pub(crate) fn is_retired(&self, identifier: &Device) -> bool {
        self.declarations.retired.contains(&identifier.canonical())
    }

    /// Remembers those of an installed device's former identifiers that no device has now.
    pub(crate) fn retire(&mut self, identifiers: impl IntoIterator<Item = Device>) {
        for identifier in identifiers {
            if !identifier.is_placeholder() && self.holder(&identifier).is_none() {
                if self.declarations.retired.len() == RETIRED_MAX {
                    self.declarations.retired.pop_first();
                }
                self.declarations.retired.insert(identifier.canonical());
            }
        }
    }

    /// The name that the device has now. A renamed resource continues the record of the deleted one, with its history.
    fn former_name(&self, device: &DeclaredDevice, files: &dyn StoredFiles) -> Result<DeviceName, Refusal> {
        let by_hand = |name: &DeviceName| Refusal::MadeByHand(format!("device {name}"));
        let is_known = self.declarations.device(&device.name).is_some();
        if self.devices.contains_key(&device.name) && !is_known {
            return Err(by_hand(&device.name));
        }
        let default = (!device.name.is_given()).then_some(Device::Default);
        let mut former = device.name.clone();
        for identifier in device.identifiers().chain(default) {
            if identifier
                .clone()
                .spellings()
                .any(|own| files.version(&own.script_path()).is_some())
            {
                return Err(Refusal::MadeByHand(format!("script of {identifier}")));
            }
            match self.holder(&identifier) {
                Some((holder, _)) if *holder == device.name => {}
                Some((holder, _)) if !holder.is_given() => return Err(by_hand(holder)),
                Some((_, held))
                    if identifier.is_placeholder() || held.origin(&identifier) != Some(Origin::Declared) => {}
                Some((holder, _)) if self.declarations.device(holder).is_none() => {
                    return Err(by_hand(holder));
                }
                Some((holder, _)) if !is_known && self.is_released(holder) => former = holder.clone(),
                // The edit refuses an identifier that another resource has.
                _ => {}
            }
        }
        Ok(former)
    }

    fn decide(
        &self,
        device: &DeclaredDevice,
        known: &Declaration,
        record: Option<&DeviceRecord>,
        may_be_reapplied: bool,
    ) -> Decision {
        let is_unchanged = record.is_some() && known.target.as_ref() == Some(&device.target);
        if !matches!(device.target, Target::Once(_)) {
            return if is_unchanged {
                Decision::Keep
            } else {
                Decision::Assign
            };
        }
        if device.installation > known.installation {
            // The machine's first resource may come after it was installed under another name, or by a command.
            let is_installed = known.installation == 0 && record.is_some_and(|record| record.last_start > 0);
            return match device.may_have_run || may_be_reapplied || is_installed {
                true => Decision::Hold,
                false => Decision::Assign,
            };
        }
        let Some(record) = record else {
            return Decision::Local;
        };
        let is_unused = |since: u64| record.last_start < since && self.restored_at < since;
        let current = record.assignment.as_ref();
        match current {
            _ if is_unchanged => Decision::Keep,
            // Only its profile is another one.
            Some(own) if own.is_pending() && known.target.as_ref() == Some(&own.target) => {
                if self.doubt(record, record.last_start).is_some() {
                    Decision::Hold
                } else {
                    Decision::Assign
                }
            }
            Some(own)
                if device.installation == known.installation
                    && known.withdrawn.is_some()
                    && own.generation <= known.changed =>
            {
                if known.withdrawn.is_some_and(is_unused) {
                    Decision::Assign
                } else {
                    Decision::Hold
                }
            }
            Some(own) if own.started.is_some() || own.target == Target::Local => Decision::Keep,
            _ => Decision::Local,
        }
    }

    /// The value of [`Declaration::withdrawn`] after the resource replaces the device's assignment.
    fn withdrawn(&self, index: u64, known: &Declaration, record: Option<&DeviceRecord>) -> Option<u64> {
        let (record, own) = record.and_then(|record| Some((record, record.assignment.as_ref()?)))?;
        match known.target.as_ref() {
            Some(target) if own.is_pending() && own.target == *target => {
                Some(if self.doubt(record, record.last_start).is_none() {
                    index
                } else {
                    0
                })
            }
            _ => known.withdrawn.filter(|_| own.generation <= known.changed),
        }
    }

    fn release_device(
        &mut self,
        at: At,
        name: DeviceName,
        files: &dyn StoredFiles,
    ) -> Result<Applied, Refusal> {
        let index = at.index;
        let Some(mut known) = self
            .declarations
            .device(&name)
            .filter(|known| known.digest.is_some())
            .cloned()
        else {
            return Ok(Applied::default());
        };
        let mut applied = Applied::default();
        if let Some(record) = self.devices.get(&name) {
            known.withdrawn = self.withdrawn(index, &known, Some(record));
            let action = match &record.assignment {
                _ if !name.is_given() => Action::Remove,
                Some(own) if own.started.is_some() => Action::Keep,
                _ => Action::Assign(Target::Local),
            };
            let edit = Edit {
                variables: record.variables.keys().map(|name| (name.clone(), None)).collect(),
                ..Edit::of(name.clone(), action)
            };
            applied = self.edit(at, vec![(edit, Terms::default())], (index, false), files)?;
        }
        // An index from before a restore stays, because the lost log may have had a later version of the resource.
        if known.changed >= self.restored_at {
            known.changed = index;
        }
        (known.digest, known.target) = (None, None);
        self.declarations.devices.insert(name, known);
        self.forget_released(&applied.edited);
        Ok(applied)
    }
}

/// The edit that makes `record`, which is named `former`, equal to the declared device.
fn edit(device: &DeclaredDevice, former: DeviceName, record: Option<&DeviceRecord>, action: Action) -> Edit {
    let removed = record
        .iter()
        .flat_map(|record| record.variables.keys())
        .map(|name| (name.clone(), None));
    let stated = device
        .variables
        .iter()
        .map(|(name, value)| (name.clone(), Some(value.clone())));
    let mut edit = Edit::of(former, action);
    edit.variables.extend(removed.chain(stated));
    if let DeviceName::Given(name) = &device.name {
        edit.name = Some(name.clone());
        edit.macs = Some(device.macs.clone());
        // Stating that there is none would also drop the one that boots have presented.
        let has = |is_kind: fn(&Device) -> bool| record.is_some_and(|record| record.declared().any(is_kind));
        if device.uuid.is_some() || has(|own| matches!(own, Device::Uuid(_))) {
            edit.uuid = Some(device.uuid);
        }
        if device.serial.is_some() || has(|own| matches!(own, Device::Serial(_))) {
            edit.serial = Some(device.serial.clone());
        }
    }
    edit
}
