//! Boot profiles, and their assignment to devices. Pure, except for [`once`].
//!
//! Both are ordinary files of the group, so replication, backups and edge caches need nothing special for them.
//!
//! ```text
//! quorate-boot/loaders/ARCH           iPXE, which ProxyDHCP offers to the firmware
//! quorate-boot/start.ipxe             requests select/MAC_UUID_SERIAL, and retries after a failure
//! quorate-boot/devices/DEVICE         the assignment: a script that runs a profile. `select/…` resolves to it
//! quorate-boot/profiles/NAME/…        boot.ipxe, and the files that it loads
//! quorate-boot/local.ipxe             does nothing, so that the firmware boots the local disk
//! ```
//!
//! The server picks the assignment. If iPXE tried the names in turn, a request that fails during a failover would fall
//! through to the default profile.

mod device;
pub mod history;
pub mod once;
pub mod script;

use sha2::{Digest as _, Sha256};
use tftp_files::path::FilePath;
use tftp_files::state::{ContentHash, TftpState};

pub use device::{Device, Identity, InvalidDevice, Mac};
pub use script::{Assignment, ProfileName};

/// The prefix of all boot files.
pub const ROOT: &str = "quorate-boot/";
/// The script that iPXE runs first.
pub const START: &str = "quorate-boot/start.ipxe";
/// The script for devices without an assignment.
pub const LOCAL: &str = "quorate-boot/local.ipxe";
/// The prefix of the assignments.
pub const DEVICES: &str = "quorate-boot/devices/";
/// The prefix of the profiles.
pub const PROFILES: &str = "quorate-boot/profiles/";

/// A kind of firmware, which needs its own build of iPXE.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Platform {
    /// A PC's legacy BIOS.
    Bios,
    /// UEFI on 32-bit x86.
    UefiX86,
    /// UEFI on x86-64.
    UefiX64,
    /// UEFI on 32-bit Arm.
    UefiArm32,
    /// UEFI on arm64.
    UefiArm64,
}

impl Platform {
    /// The name of this platform's iPXE in the group. UEFI HTTP boot recognises programs by the extension `.efi`.
    #[must_use]
    pub const fn loader(self) -> &'static str {
        match self {
            Self::Bios => "quorate-boot/loaders/bios.kpxe",
            Self::UefiX86 => "quorate-boot/loaders/i386.efi",
            Self::UefiX64 => "quorate-boot/loaders/x86_64.efi",
            Self::UefiArm32 => "quorate-boot/loaders/arm32.efi",
            Self::UefiArm64 => "quorate-boot/loaders/arm64.efi",
        }
    }
}

/// Why ProxyDHCP does or does not answer a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The device has a profile of its own.
    Assigned,
    /// The device is assigned to its local disk.
    Local,
    /// No assignment names the device.
    Unknown,
}

impl Standing {
    /// Looks up the device's assignment.
    pub fn of(state: &TftpState, identity: &Identity) -> Self {
        let own = identity.devices().find_map(|device| state.lookup(&device.path()));
        let local = ContentHash(Sha256::digest(Assignment::Local.script(&Device::Default)).into());
        match own {
            None => Self::Unknown,
            Some(file) if file.content == local => Self::Local,
            Some(_) => Self::Assigned,
        }
    }
}

/// The stored file that a request for `select/…` or `booted/…` gets; `None` for any other name.
pub fn stored_name(state: &TftpState, name: &str) -> Option<String> {
    if confirmed_device(name).is_some() {
        return Some(LOCAL.to_owned());
    }
    let identity = identity_in(name)?;
    let mut paths = identity
        .devices()
        .chain([Device::Default])
        .map(|device| device.path());
    let assigned = paths.find(|path| state.lookup(path).is_some());
    Some(assigned.as_ref().map_or(LOCAL, FilePath::as_str).to_owned())
}

/// The identity that a device states in its request for `select/…`.
pub fn identity_in(name: &str) -> Option<Identity> {
    Identity::parse(below_root(name)?.strip_prefix("select/")?)
}

/// The device that reports, by requesting `booted/DEVICE`, that it has loaded its one-time profile.
pub fn confirmed_device(name: &str) -> Option<Device> {
    Device::from_file_name(below_root(name)?.strip_prefix("booted/")?)
}

/// Whether a device requests this name before it can state its identity: iPXE itself, and the first script.
pub(crate) fn precedes_identity(name: &str) -> bool {
    below_root(name).is_some_and(|name| name.starts_with("loaders/") || name == "start.ipxe")
}

fn below_root(name: &str) -> Option<&str> {
    name.trim_start_matches('/').strip_prefix(ROOT)
}

#[cfg(test)]
mod tests;
