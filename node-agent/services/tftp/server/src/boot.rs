//! What booting machines request, and the scripts that they get. Pure, except for [`legacy`] and [`missing`].
//!
//! The server generates the scripts from the records in `tftp-inventory`. These are the names below `quorate-boot/`:
//!
//! ```text
//! loaders/ARCH               stored: iPXE, which ProxyDHCP offers to the firmware
//! start.ipxe                 requests select/MAC_UUID_SERIAL, and retries after a failure
//! select/IDENTITY            the machine's assignment: a script that runs a profile, or boots the local disk
//! profiles/NAME/boot.ipxe    loads the profile's stored files, which are beside it
//! booted/TICKET              confirms a one-time boot; void/TICKET succeeds once that is hopeless
//! ended/done, ended/failed   an installer's report of its end
//! started, failed/ERROR      reports for the history
//! for/IDENTITY/…             any of these, for one machine: templates are rendered with its variables
//! for/IDENTITY_TICKET/…      the same in a one-time boot: see `answers.rs`
//! start.grub, grub.cfg       the same steps for GRUB: see `grub.rs`
//! devices/DEVICE             stored: an administrator's own script for a device
//! ```
//!
//! The server picks the assignment. If iPXE tried the names in turn, a request that fails during a failover would fall
//! through to the default profile.

pub mod answers;
pub mod content;
pub mod grub;
pub mod history;
pub mod legacy;
pub mod missing;
mod offer;
pub mod route;
pub mod script;
pub mod stage;
mod url;
pub mod variables;

pub use offer::{Offer, Platform, Standing};
pub use tftp_core::inventory;
pub use tftp_core::inventory::{DEVICES, Device, Identity, InvalidDevice, Mac, PROFILES, ProfileName};
pub use url::{Boot, Ticket, identity_in, is_confirmation, web_address};

/// The prefix of all boot files.
pub const ROOT: &str = "quorate-boot/";
/// The script that iPXE runs first.
pub const START: &str = "quorate-boot/start.ipxe";
/// The script that boots the local disk.
pub const LOCAL: &str = "quorate-boot/local.ipxe";

#[cfg(test)]
mod tests;
