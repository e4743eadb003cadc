//! What ProxyDHCP needs to know about a machine. Pure.

use tftp_core::inventory::{Choice, Device, Identity, Loader, ProfileName};
use tftp_core::state::TftpState;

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

/// What is assigned to a machine itself. The default profile does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// A profile, or an administrator's script.
    Assigned,
    /// Its local disk, also while its one-time boot waits or its identifiers disagree.
    Local,
    /// The files of a Raspberry Pi.
    RaspberryPi,
    /// Nothing.
    Unknown,
}

/// What a machine should load first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// What is assigned to it.
    pub standing: Standing,
    /// The loader, if it is not iPXE, with the profile that has its files. An unknown machine gets the default's.
    pub loader: Option<(ProfileName, Loader)>,
}

impl Standing {
    /// Looks up the machine's assignment.
    #[must_use]
    pub fn of(state: &TftpState, identity: &Identity) -> Self {
        match state.boot_choice(identity) {
            Choice::Unknown => Self::Unknown,
            Choice::Local | Choice::Held(_) | Choice::Conflict(_) => Self::Local,
            Choice::RaspberryPi => Self::RaspberryPi,
            Choice::Always(_) | Choice::Once(..) | Choice::Script(_) => Self::Assigned,
        }
    }
}

impl Offer {
    /// Looks up the machine's assignment, and the loader of its profile.
    #[must_use]
    pub fn of(state: &TftpState, identity: &Identity) -> Self {
        let inventory = state.inventory();
        let with_loader = |name: &ProfileName| Some((name.clone(), inventory.profile(name)?.loader.clone()));
        let loader = match effective_choice(state, identity) {
            Choice::Always(profile) | Choice::Once(profile, _) => with_loader(&profile),
            _ => None,
        };
        let standing = Standing::of(state, identity);
        // DHCP tells no serial number, and a profile's own loader never asks. So only iPXE can spare such a device.
        let may_be_assigned = || {
            inventory.devices_after(None).any(|(_, record)| {
                record.assignment.is_some()
                    && record
                        .identifiers
                        .keys()
                        .all(|id| matches!(id, Device::Serial(_)))
            })
        };
        let is_offered = |(name, loader): &(ProfileName, Loader)| match loader {
            Loader::Ipxe => false,
            Loader::File(_) => {
                !(standing == Standing::Unknown && inventory.installs(name) && may_be_assigned())
            }
            Loader::Shim => true,
        };
        Self {
            standing,
            loader: loader.filter(is_offered),
        }
    }
}

/// The machine's own choice, or else the default.
pub(crate) fn effective_choice(state: &TftpState, identity: &Identity) -> Choice {
    match state.boot_choice(identity) {
        Choice::Unknown => state.inventory().choice_of(&Device::Default, state),
        own => own,
    }
}
