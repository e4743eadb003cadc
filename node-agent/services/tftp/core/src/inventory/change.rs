//! The changes in the Raft log, and their outcomes. Pure. The encoding is stored on disk, so only append variants.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::inventory::{
    Declared, DeclaredDevice, Device, DeviceName, DeviceRecord, Identity, Mac, Profile, ProfileName, Target,
    Terms,
};

/// A change of the inventory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Edits devices in this order: all of them, or none.
    Edit {
        /// The edits.
        edits: Vec<Edit>,
        /// A random ID. A retry with the same ID does not assign again.
        request: u64,
        /// Whether to report the outcome without changing anything.
        is_dry_run: bool,
    },
    /// Creates or replaces a profile, whose files must be stored. The files that only its former version had are removed.
    PutProfile(ProfileName, Profile),
    /// Removes a profile that no device will boot, with all files in its directory.
    RemoveProfile(ProfileName),
    /// Lets the device that these identifiers lead to learn the others.
    Observe(Identity),
    /// Uses up a one-time assignment.
    Confirm(Confirmation),
    /// Replaces generated scripts of earlier releases with records.
    Migrate(Vec<Migrated>),
    /// Copies records from an edge cache's group. `None` removes one.
    Mirror {
        /// The devices that differ.
        devices: Vec<(DeviceName, Option<DeviceRecord>)>,
        /// The profiles that differ.
        profiles: Vec<(ProfileName, Option<Profile>)>,
        /// The group's [`Inventory::restored_at`](crate::inventory::Inventory::restored_at).
        restored_at: u64,
        /// The group's log index up to which the copy is then complete.
        changed: u64,
    },
    /// Changes what a Kubernetes resource owns. It needs log format 12.
    Declare(Declared),
    /// Puts the present rules in force for all later entries. This and the following variants need log format 15.
    Adopt,
    /// Makes the group forget a UUID or serial number that several boards have, and never learn it again.
    Ignore(Device),
    /// Like [`Change::Edit`], with terms for each edit.
    EditOnTerms {
        /// The edits.
        edits: Vec<(Edit, Terms)>,
        /// A random ID. A retry with the same ID does not assign again.
        request: u64,
        /// Whether to report the outcome without changing anything.
        is_dry_run: bool,
    },
    /// Like [`Declared::Device`], with terms.
    DeclareOnTerms(DeclaredDevice, Terms),
    /// Records that the profile of this name installs a system. It may be stored later.
    MarkInstaller(ProfileName),
    /// Ends the orders whose deadlines have passed, as any other entry would.
    Expire,
    /// Records whether the installer that has started with this ticket has succeeded. It needs log format 17.
    End(Confirmation, bool),
}

/// A change of one device. `None` leaves a field as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The device, by its name or any identifier. It is created if it is new and has an identifier.
    pub device: DeviceName,
    /// Its new name.
    pub name: Option<String>,
    /// Replaces the declared MAC addresses.
    pub macs: Option<Vec<Mac>>,
    /// Replaces or removes the declared UUID.
    pub uuid: Option<Option<Uuid>>,
    /// Replaces or removes the declared serial number.
    pub serial: Option<Option<String>>,
    /// Sets or removes variables.
    pub variables: BTreeMap<String, Option<String>>,
    /// What happens to its assignment.
    pub action: Action,
}

/// What an [`Edit`] does to an assignment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Nothing.
    Keep,
    /// Makes a new assignment, also of the same target.
    Assign(Target),
    /// Only stored logs have it. It assigns, unless this target is assigned or was the last one imported. A one-time boot
    /// waits if the device has had one.
    Import(Target),
    /// Assigns a waiting one-time boot again. Any other assignment stays.
    Resume,
    /// Removes the assignment.
    Unassign,
    /// Removes the whole device.
    Remove,
    /// Orders the installation with this number, or else the next one. It needs log format 17.
    Order(ProfileName, Option<u32>),
}

/// A machine's report that it has loaded its one-time profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Confirmation {
    /// The ticket that this boot got with its assignment.
    Ticket {
        /// The machine.
        identity: Identity,
        /// The generation of the assignment that it loaded.
        generation: u64,
        /// A random number that tells this boot from others of the same assignment.
        nonce: u64,
    },
    /// The report of a script of an earlier release. It confirms only the assignment that was migrated from it.
    Script(Device),
}

/// A stored script, and the record that takes its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrated {
    /// The script's file.
    pub path: String,
    /// The version that was read. If the file has another one by now, it is left alone.
    pub version: u64,
    /// What the script said.
    pub meaning: Meaning,
}

/// What a generated script of an earlier release said.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Meaning {
    /// This device boots this target.
    Assignment(Device, Target),
    /// It ran this profile.
    Profile(ProfileName, Profile),
    /// It was the same for all groups, and the server now generates it.
    Constant,
}

/// The result of an [`Edit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edited {
    /// The device's name afterwards.
    pub name: DeviceName,
    /// Whether the device had a record or a script before.
    pub existed: bool,
    /// The assignment that it had.
    pub former: Option<crate::inventory::Assignment>,
    /// Whether an administrator's script for it was removed.
    pub had_script: bool,
    /// The target of the new assignment, if the edit made one. An order that has expired already counts as `Local`.
    pub assigned: Option<Target>,
    /// Whether that is a one-time boot which waits for an administrator.
    pub is_waiting: bool,
}

/// Why a change was refused. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// No device has this name.
    #[error(
        "there is no device `{0}`: name a MAC address, a UUID or `serial:TEXT`, or see `quorate-agent devices ls`"
    )]
    NoDevice(DeviceName),
    /// No profile has this name.
    #[error("there is no profile `{0}`: `quorate-agent boot --profile {0}` stores one")]
    NoProfile(ProfileName),
    /// The first device cannot get this identifier, because it belongs to the second.
    #[error(
        "{0} cannot get {1}, which belongs to the device {2}: if both are one machine, rename it with `quorate-agent devices set {2} --name {0}`"
    )]
    IdentifierTaken(DeviceName, Device, DeviceName),
    /// Another device has this name.
    #[error("there is already a device `{0}`")]
    NameTaken(DeviceName),
    /// The device would have no identifier.
    #[error("{0} needs a MAC address, a UUID or a serial number")]
    NoIdentifier(DeviceName),
    /// `default` stands for many machines.
    #[error("`default` can have neither --once, a name nor identifiers: name each machine")]
    Default,
    /// A one-time boot was assigned to a device that only a placeholder identifies.
    #[error(
        "{0} is a placeholder that many boards have, so any of them could be installed: name the MAC address"
    )]
    Placeholder(DeviceName),
    /// A one-time boot was assigned with a loader that cannot confirm it.
    #[error("the profile `{0}` has a loader of its own, which cannot confirm a one-time boot: omit --once")]
    CannotConfirm(ProfileName),
    /// A device will boot this profile.
    #[error("{0} boots the profile `{1}`: assign it another one first")]
    InUse(DeviceName, ProfileName),
    /// A profile names a file that is not stored.
    #[error("the profile's file {0} is not stored: upload it first")]
    NoFile(String),
    /// A file source keeps a script that would hide the change.
    #[error("{0} comes from a file source, and decides instead: remove it from that source first")]
    Sourced(String),
    /// The device exceeds a limit of one record.
    #[error(
        "{0} is too large: a device has at most {identifiers} identifiers, and {bytes} bytes of variables",
        identifiers = crate::inventory::IDENTIFIERS_MAX,
        bytes = crate::inventory::VARIABLE_BYTES_MAX
    )]
    TooLarge(DeviceName),
    /// The inventory has reached a limit.
    #[error(
        "the group is full: it has room for {mib} MiB of devices, and for {profiles} profiles",
        mib = crate::inventory::BYTES_MAX >> 20,
        profiles = crate::inventory::PROFILES_MAX
    )]
    Full,
    /// The ticket is not for the machine's pending assignment.
    #[error("this one-time boot was cancelled, replaced, or used by another boot")]
    Void,
    /// A resource describes a device or profile that an administrator has made.
    #[error("the {0} was made by hand, and no resource takes it over: remove or rename one of them")]
    MadeByHand(String),
    /// An identifier to ignore is declared for this device.
    #[error("{0} is declared for the device {1}: remove it there first")]
    Declared(Device, DeviceName),
    /// A resource would assign a profile that installs permanently.
    #[error(
        "the profile `{1}` installs a system, and {0} would boot it every time: assign it once, or `local`. If every boot \
         is meant, set the resource's `everyBoot`"
    )]
    Installs(DeviceName, ProfileName),
    /// An order has the number of an installation that is over, and had this other profile.
    #[error(
        "installation {1} of {0} had the profile `{2}`: to install it again, add --again or a higher --installation"
    )]
    NumberUsed(DeviceName, u32, ProfileName),
}

impl Change {
    /// The entry for these edits.
    #[must_use]
    pub const fn edits(edits: Vec<(Edit, Terms)>, request: u64, is_dry_run: bool) -> Self {
        Self::EditOnTerms {
            edits,
            request,
            is_dry_run,
        }
    }
}

impl Edit {
    /// The identifiers that it declares.
    pub(super) fn identifiers(&self) -> impl Iterator<Item = Device> {
        let macs = self.macs.iter().flatten().copied().map(Device::Mac);
        macs.chain(self.uuid.flatten().map(Device::Uuid))
            .chain(self.serial.clone().flatten().map(Device::Serial))
    }

    /// An edit that changes only the assignment.
    #[must_use]
    pub const fn of(device: DeviceName, action: Action) -> Self {
        Self {
            device,
            name: None,
            macs: None,
            uuid: None,
            serial: None,
            variables: BTreeMap::new(),
            action,
        }
    }
}
