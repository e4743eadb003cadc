//! How devices are identified: by MAC address, or by the UUID or serial number of their SMBIOS tables. Pure.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::inventory::{DEVICES, placeholder};

/// Maximum length of a serial number in bytes, which is the limit of strings up to SMBIOS 2.6.
const SERIAL_BYTES_MAX: usize = 64;

/// An Ethernet MAC address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// Parses 12 hex digits in either case, ignoring `:`, `-` and `.`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut bytes = [0; 6];
        hex::decode_to_slice(text.replace([':', '-', '.'], ""), &mut bytes).ok()?;
        Some(Self(bytes))
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// One identifier of a device. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Device {
    /// The machine that boots from this network card.
    Mac(Mac),
    /// The machine with this system UUID.
    Uuid(Uuid),
    /// The machine with this system serial number, of 1 to 64 bytes.
    Serial(String),
    /// Every machine without an assignment of its own.
    Default,
}

/// The error for text that names no [`Device`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected a MAC address, a UUID, `serial:TEXT` with 1 to {SERIAL_BYTES_MAX} bytes, or `default`")]
pub struct InvalidDevice;

impl Device {
    /// The file in which an administrator can store an iPXE script for this device.
    #[must_use]
    pub fn script_path(&self) -> String {
        format!("{DEVICES}{}", self.file_name())
    }

    /// Whether this is a UUID or serial number that a vendor has left the same on many boards.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        match self {
            Self::Uuid(uuid) => placeholder::is_uuid(*uuid) || placeholder::is_uuid(swapped(*uuid)),
            Self::Serial(serial) => placeholder::is_serial(serial),
            Self::Mac(_) | Self::Default => false,
        }
    }

    /// The same value for both byte orders of a UUID.
    pub(crate) fn canonical(&self) -> Self {
        match self {
            Self::Uuid(uuid) => Self::Uuid(swapped(*uuid).min(*uuid)),
            other => other.clone(),
        }
    }

    /// Whether `others` have identifiers of this kind, apart from placeholders, and this is none of them.
    pub(crate) fn differs_from<'a>(&self, others: impl Iterator<Item = &'a Self>) -> bool {
        let kind = std::mem::discriminant(self);
        let others = others.filter(|other| std::mem::discriminant(*other) == kind && !other.is_placeholder());
        let others = Vec::from_iter(others.map(Self::canonical));
        !others.is_empty() && !others.contains(&self.canonical())
    }

    /// This identifier, and for a UUID also its other byte order.
    pub(crate) fn spellings(self) -> impl Iterator<Item = Self> {
        let other = match self {
            Self::Uuid(uuid) => Some(Self::Uuid(swapped(uuid))),
            _ => None,
        };
        [self].into_iter().chain(other)
    }

    /// The identifier in file names and URLs. Serial numbers are in hex, because they may contain any character.
    #[must_use]
    pub fn file_name(&self) -> String {
        match self {
            Self::Mac(mac) => format!("mac-{}", hex::encode(mac.0)),
            Self::Uuid(uuid) => format!("uuid-{uuid}"),
            Self::Serial(serial) => format!("serial-{}", hex::encode(serial)),
            Self::Default => "default".to_owned(),
        }
    }

    /// The inverse of [`Device::file_name`].
    #[must_use]
    pub fn from_file_name(name: &str) -> Option<Self> {
        match name.split_once('-') {
            Some(("mac", mac)) => Mac::parse(mac).map(Self::Mac),
            Some(("uuid", uuid)) => uuid.parse().ok().map(Self::Uuid),
            Some(("serial", serial)) => serial_from_hex(serial).map(Self::Serial),
            _ => (name == "default").then_some(Self::Default),
        }
    }
}

impl FromStr for Device {
    type Err = InvalidDevice;

    fn from_str(text: &str) -> Result<Self, InvalidDevice> {
        let device = match text.strip_prefix("serial:") {
            Some(serial) => checked_serial(serial).map(Self::Serial),
            None if text == "default" => Some(Self::Default),
            None => Mac::parse(text)
                .map(Self::Mac)
                .or_else(|| text.parse().ok().map(Self::Uuid)),
        };
        device.ok_or(InvalidDevice)
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mac(mac) => mac.fmt(f),
            Self::Uuid(uuid) => uuid.fmt(f),
            Self::Serial(serial) => write!(f, "serial:{serial}"),
            Self::Default => f.write_str("default"),
        }
    }
}

/// What a booting machine states about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The address of the network card that it boots from.
    pub mac: Mac,
    /// Some network cards omit it.
    pub uuid: Option<Uuid>,
    /// Only iPXE's scripts can read it. DHCP does not carry it.
    pub serial: Option<String>,
}

impl Identity {
    /// Parses `MAC_UUID_SERIAL`, with the serial number in hex. The last two may be empty.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('_');
        Some(Self {
            mac: Mac::parse(parts.next()?)?,
            uuid: parts.next()?.parse().ok(),
            serial: serial_from_hex(parts.next()?),
        })
    }

    /// The stated identifiers, the most specific first.
    pub fn devices(&self) -> impl Iterator<Item = Device> + use<> {
        [Device::Mac(self.mac)]
            .into_iter()
            .chain(self.uuid.map(Device::Uuid))
            .chain(self.serial.clone().map(Device::Serial))
    }
}

/// The form that [`Identity::parse`] reads.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uuid = self.uuid.map(|uuid| uuid.to_string()).unwrap_or_default();
        let serial = hex::encode(self.serial.as_deref().unwrap_or_default());
        write!(f, "{}_{uuid}_{serial}", hex::encode(self.mac.0))
    }
}

/// SMBIOS 2.6 changed the byte order of a UUID's first three fields, and firmware uses both orders.
fn swapped(uuid: Uuid) -> Uuid {
    Uuid::from_bytes_le(uuid.into_bytes())
}

fn serial_from_hex(digits: &str) -> Option<String> {
    checked_serial(&String::from_utf8(hex::decode(digits).ok()?).ok()?)
}

/// Some vendors pad serial numbers with spaces.
fn checked_serial(serial: &str) -> Option<String> {
    let serial = serial.trim();
    (1..=SERIAL_BYTES_MAX)
        .contains(&serial.len())
        .then(|| serial.to_owned())
}
