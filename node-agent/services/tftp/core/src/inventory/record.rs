//! What the group knows about one device. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::inventory::profile::{NAME_BYTES_MAX, is_name};
use crate::inventory::{At, Deadline, Device, Installation, ProfileName};

/// A device's name. A device that no administrator has named goes by one of its identifiers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeviceName {
    /// 1 to 64 ASCII letters, digits, `-`, `_` or `.`, which are no identifier.
    Given(String),
    /// An identifier.
    Identifier(Device),
}

/// The error for text that is no [`DeviceName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a MAC address, a UUID, `serial:TEXT`, `default`, or a device's name of 1 to {NAME_BYTES_MAX} letters, \
     digits, `-`, `_` or `.`"
)]
pub struct InvalidDeviceName;

/// One machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRecord {
    /// Its MAC addresses, UUID and serial number. No other record has any of them.
    pub identifiers: BTreeMap<Device, Origin>,
    /// The values for its profile's templates.
    pub variables: BTreeMap<String, String>,
    /// What it boots; `None` for the default profile.
    pub assignment: Option<Assignment>,
    /// What [`Action::Import`](crate::inventory::Action::Import) last stated.
    pub imported: Option<Target>,
    /// Whether its last profile used shim. A machine with Secure Boot then needs shim to reach its disk too.
    pub uses_shim: bool,
    /// The log index of the last one-time boot of any machine with its UUID or serial number; 0 if there was none.
    pub last_start: u64,
    /// The log index of its last change.
    pub changed: u64,
    /// A snapshot stores it with the [`Safeguards`](crate::inventory::Safeguards).
    #[serde(skip)]
    pub(crate) deadline: Option<Deadline>,
    /// A snapshot stores it apart from the record, and edge caches do not get it.
    #[serde(skip)]
    pub installation: Installation,
}

/// How the group came to know an identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    /// A boot presented it together with a known one.
    Learned,
    /// An administrator stated it.
    Declared,
}

/// What a device is told to boot. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Its local disk. The default profile does not apply.
    Local,
    /// The files that a Raspberry Pi's firmware requests under names of its own.
    RaspberryPi,
    /// This profile, at every boot.
    Always(ProfileName),
    /// This profile for one boot, and then the local disk.
    Once(ProfileName),
}

/// One assignment of a target to a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// What the device boots.
    pub target: Target,
    /// The log index that made the assignment. No later one has the same, also after a restore.
    pub generation: u64,
    /// The ID of the request that made it, which makes a retry harmless; `None` if it was migrated from a script.
    pub request: Option<u64>,
    /// The boot that has used up a one-time assignment.
    pub started: Option<Started>,
    /// The identifiers for which it was made. If this is empty, it is for all that the device has declared.
    pub only: BTreeSet<Device>,
    /// Whether it was made for a device that may be installed already.
    pub needs_resume: bool,
}

/// The confirmation of a one-time boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// The random number of the boot's ticket. Only this boot may confirm again.
    pub nonce: u64,
    /// The log index of the confirmation.
    pub index: u64,
    /// Its time, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

impl DeviceName {
    pub(crate) const fn is_given(&self) -> bool {
        matches!(self, Self::Given(_))
    }
}

impl DeviceRecord {
    /// The identifiers that an administrator has stated.
    pub fn declared(&self) -> impl Iterator<Item = &Device> {
        self.identifiers_of(Origin::Declared)
    }

    /// The identifiers that the group has come to know in this way.
    pub fn identifiers_of(&self, origin: Origin) -> impl Iterator<Item = &Device> {
        let all = self.identifiers.iter();
        all.filter_map(move |(device, own)| (*own == origin).then_some(device))
    }

    /// Uses up its one-time boot, if that is pending.
    pub(super) fn start(&mut self, At { index, unix_ms }: At, nonce: u64) {
        if let Some(assignment) = self.assignment.as_mut().filter(|own| own.is_pending()) {
            assignment.started = Some(Started {
                nonce,
                index,
                unix_ms,
            });
            self.last_start = index;
        }
    }

    /// The profile that is assigned, also if its one boot is used up.
    #[must_use]
    pub fn profile(&self) -> Option<&ProfileName> {
        self.assignment.as_ref()?.target.profile()
    }

    /// Whether this profile is assigned, and neither used up nor expired.
    #[must_use]
    pub fn will_boot(&self, profile: &ProfileName) -> bool {
        !self.has_expired()
            && self.profile() == Some(profile)
            && self.assignment.as_ref().is_some_and(|own| own.started.is_none())
    }

    /// An estimate of the bytes that the record takes in a snapshot.
    #[must_use]
    pub fn bytes(&self) -> usize {
        256 + 160 * self.identifiers.len() + self.variable_bytes()
    }

    /// The identifiers of which a machine must present one to get the assigned profile. A learned one may be shared
    /// with another board, so it can send a machine to its disk, but never to an installer.
    pub(crate) fn addressees(&self) -> BTreeSet<Device> {
        match &self.assignment {
            Some(assignment) if !assignment.only.is_empty() => assignment.only.clone(),
            _ => self.declared().cloned().collect(),
        }
    }

    pub(crate) fn variable_bytes(&self) -> usize {
        self.variables
            .iter()
            .map(|(name, value)| name.len() + value.len() + 4)
            .sum()
    }

    pub(crate) fn origin(&self, device: &Device) -> Option<Origin> {
        let mut spellings = device.clone().spellings();
        spellings.find_map(|device| self.identifiers.get(&device).copied())
    }

    pub(crate) fn forget(&mut self, device: &Device) {
        for spelling in device.clone().spellings() {
            self.identifiers.remove(&spelling);
        }
    }

    /// Adds an identifier. One that was declared stays declared.
    pub(crate) fn add(&mut self, device: Device, origin: Origin) {
        if self.origin(&device) < Some(origin) {
            self.forget(&device);
            self.identifiers.insert(device, origin);
        }
    }

    /// Takes over another record of the same machine. On a tie, this one's values stay.
    pub(crate) fn absorb(&mut self, other: Self) {
        let addressees = [&*self, &other].map(|record| (record.addressees(), record.assignment.clone()));
        let is_superseded = supersedes(other.assignment.as_ref(), self.assignment.as_ref());
        if is_superseded {
            (self.assignment, self.uses_shim, self.deadline) =
                (other.assignment, other.uses_shim, other.deadline);
            self.installation.end = other.installation.end;
        }
        let orders = other
            .installation
            .order
            .into_iter()
            .chain(self.installation.order.take());
        self.installation.order = orders.max_by_key(|order| order.number);
        // Two boards may share a UUID, so neither gets a profile that was assigned only to the other.
        if let Some(winner) = &mut self.assignment {
            for (is_other, (devices, own)) in [false, true].into_iter().zip(addressees) {
                if is_other == is_superseded || own.is_some_and(|own| own.is_open_for(&winner.target)) {
                    winner.only.extend(devices);
                }
            }
        }
        for (device, origin) in other.identifiers {
            self.add(device, origin);
        }
        for (name, value) in other.variables {
            self.variables.entry(name).or_insert(value);
        }
        self.imported = self.imported.take().or(other.imported);
        self.last_start = self.last_start.max(other.last_start);
    }
}

impl Target {
    /// The profile, if the target is one.
    #[must_use]
    pub const fn profile(&self) -> Option<&ProfileName> {
        match self {
            Self::Local | Self::RaspberryPi => None,
            Self::Always(profile) | Self::Once(profile) => Some(profile),
        }
    }

    /// The profile, if the target is a one-time boot.
    pub(crate) const fn once(&self) -> Option<&ProfileName> {
        match self {
            Self::Once(profile) => Some(profile),
            Self::Local | Self::RaspberryPi | Self::Always(_) => None,
        }
    }
}

impl Assignment {
    /// Whether this is a one-time boot that has not started.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        matches!(self.target, Target::Once(_)) && self.started.is_none()
    }

    /// Whether it is for this target, and not used up.
    pub(crate) fn is_open_for(&self, target: &Target) -> bool {
        self.target == *target && self.started.is_none()
    }

    /// The log index of the assignment or of its start, whichever came last.
    pub(crate) fn last_event(&self) -> u64 {
        self.started.map_or(self.generation, |started| started.index)
    }
}

/// Whether `other` wins over `own` when both turn out to be for one machine. The later event wins, so a boot uses up
/// every assignment that was made before it, through whichever port.
pub(crate) fn supersedes(other: Option<&Assignment>, own: Option<&Assignment>) -> bool {
    let (Some(other), Some(own)) = (other, own) else {
        return other.is_some();
    };
    // Among scripts, the more specific identifier won. A migration must not arm the one that had lost.
    let were_scripts = other.request.is_none() && own.request.is_none() && other.started.is_none();
    other.last_event() > own.last_event() && (!were_scripts || own.is_pending())
}

impl FromStr for DeviceName {
    type Err = InvalidDeviceName;

    fn from_str(text: &str) -> Result<Self, InvalidDeviceName> {
        match text.parse() {
            Ok(device) => Ok(Self::Identifier(device)),
            Err(_) if is_name(text) => Ok(Self::Given(text.to_owned())),
            Err(_) => Err(InvalidDeviceName),
        }
    }
}

impl fmt::Display for DeviceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Given(name) => f.write_str(name),
            Self::Identifier(device) => device.fmt(f),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("local"),
            Self::RaspberryPi => f.write_str("raspberry-pi"),
            Self::Always(profile) => profile.fmt(f),
            Self::Once(profile) => write!(f, "{profile} (once)"),
        }
    }
}
