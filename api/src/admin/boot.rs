//! The bodies of `/v1/boot`: the devices and profiles of network boot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Difference;

/// Maximum number of devices in a page, and of edits in a request.
pub const PAGE_DEVICES_MAX: usize = 500;
/// Maximum size of a request in bytes: room for that many devices with the largest variables.
pub const REQUEST_BYTES_MAX: usize = 8 << 20;

/// The query of `GET /v1/boot/devices`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct BootDevicesQuery {
    /// The name of the last device of the previous page. Empty for the first page.
    pub after: String,
    /// Which devices to list.
    pub only: Selection,
}

/// Which devices a listing has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Selection {
    /// All, by name.
    #[default]
    All,
    /// Those whose one-time boot waits for an administrator, by name.
    Waiting,
    /// One page of those that have booted recently, the latest first. It includes machines without a record.
    Recent,
    /// Those that have a [`Declaration`], by name.
    Declared,
}

/// One device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BootDevice {
    /// Its name, or else the identifier by which it was first named.
    pub name: String,
    /// The MAC addresses, UUID and `serial:TEXT` that an administrator has stated.
    pub identifiers: Vec<String>,
    /// Those that its boots have presented besides.
    pub learned: Vec<String>,
    /// The variables for templates.
    pub variables: Option<BTreeMap<String, String>>,
    /// What it boots; `None` for the default profile.
    pub assignment: Option<BootAssignment>,
    /// The number of its last installation; 0 if there was none.
    pub installation: u32,
    /// What that installer has reported.
    pub end: Option<InstallationEnd>,
    /// How far its latest boot has come; `None` if the members remember none.
    pub stage: Option<BootStage>,
    /// Set if a Kubernetes resource has created the device.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declaration: Option<Declaration>,
    /// Why its profile cannot be rendered for it. Only `GET /v1/boot/devices/DEVICE` checks that.
    pub problem: Option<String>,
}

/// What a device was told to boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootAssignment {
    /// A profile's name, `local` or `raspberry-pi`.
    pub profile: String,
    /// Whether it is for one boot.
    pub once: bool,
    /// The log index that made the assignment.
    pub generation: u64,
    /// When the one boot started, in milliseconds since the Unix epoch. The device then boots its local disk.
    pub started_unix_ms: Option<u64>,
    /// Why the one boot waits for an administrator.
    pub waiting: Option<String>,
}

/// An installer's request for `done_url` or `failed_url`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InstallationEnd {
    /// Whether it was `done_url`.
    pub done: bool,
    /// In milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// How far a boot has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootStage {
    /// `offered`, `loading`, `started`, `installed`, `local`, `failed`, `conflict` or `expired`.
    pub stage: String,
    /// Why the device has not booted its profile. Empty otherwise.
    pub reason: String,
    /// The time of the device's latest request, in milliseconds since the Unix epoch; 0 if the members remember none.
    pub unix_ms: u64,
}

/// The body of `POST /v1/boot/devices`. All edits are made, or none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct EditsOnTerms {
    /// At most [`PAGE_DEVICES_MAX`] edits, which are made in this order.
    pub edits: Vec<OnTerms<DeviceEdit>>,
    /// A random number. A retry with the same number does not arm a one-time boot again.
    pub request_id: Option<u64>,
    /// Whether to report the results without changing anything.
    pub dry_run: bool,
}

/// A [`DeviceEdit`] or [`DeclaredDevice`] with the terms of its assignment. In JSON, all fields are in one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct OnTerms<T> {
    /// The device and its assignment.
    #[serde(flatten)]
    pub device: T,
    /// For a one-time boot: the time from which it no longer starts, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub install_before_unix_ms: Option<u64>,
    /// For a permanent assignment: whether it is meant even if the profile installs a system.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub every_boot: bool,
}

/// A [`BootProfile`] or [`DeclaredProfile`] with its mark. In JSON, all fields are in one object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Marked<T> {
    /// The profile.
    #[serde(flatten)]
    pub profile: T,
    /// Whether it installs a system. The group keeps the mark for the profile's name, also if a request omits it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub installs: bool,
}

/// A change of one device. A field that is left out stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DeviceEdit {
    /// The device's name or any of its identifiers, or `default`. A new device is created.
    pub device: String,
    /// Its new name.
    pub name: Option<String>,
    /// Its MAC addresses.
    pub macs: Option<Vec<String>>,
    /// Its SMBIOS UUID. Empty removes it.
    pub uuid: Option<String>,
    /// Its SMBIOS serial number. Empty removes it.
    pub serial: Option<String>,
    /// The variables to set. `None` removes one.
    pub variables: BTreeMap<String, Option<String>>,
    /// What happens to its assignment.
    pub action: DeviceAction,
    /// For `assign`: a profile's name, `local` or `raspberry-pi`.
    pub profile: Option<String>,
    /// For `assign`: whether the profile is for one boot.
    pub once: bool,
    /// With `once`: the installation's number, from 1. Each starts at most once. `None` orders the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub installation: Option<u32>,
}

/// What a [`DeviceEdit`] does to an assignment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeviceAction {
    /// Nothing.
    #[default]
    Keep,
    /// Assigns the profile.
    Assign,
    /// Lets a waiting one-time boot run.
    Resume,
    /// Removes the assignment.
    Unassign,
    /// Removes the device.
    Remove,
}

/// The result of one [`DeviceEdit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceEdited {
    /// The device's name afterwards.
    pub name: String,
    /// Whether the group knew the device.
    pub existed: bool,
    /// The assignment that it had.
    pub former: Option<BootAssignment>,
    /// Whether a stored script for it was removed.
    pub had_script: bool,
    /// The new assignment in words, such as `debian (once)`, if the edit made one.
    pub assigned: Option<String>,
    /// Whether that is a one-time boot which waits for `resume`, because the device may be installed already.
    pub waiting: bool,
    /// Why its profile cannot be rendered for it. A request checks at most 20 devices, and a dry run none.
    pub problem: Option<String>,
    /// The number of its last installation afterwards; 0 if there was none.
    #[serde(default)]
    pub installation: u32,
    /// The fields that change.
    #[serde(default)]
    pub changes: Vec<Difference>,
}

/// The response to `GET /v1/boot/profiles`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootProfiles {
    /// The profiles, by name.
    pub profiles: Vec<ProfileSummary>,
    /// The devices that boot a stored script, each with that file's name.
    pub scripts: BTreeMap<String, String>,
}

/// A profile in a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProfileSummary {
    /// Its name.
    pub name: String,
    /// The size of the files in its directory.
    pub bytes: u64,
    /// The digest of the [`DeclaredProfile`] that stored it; `None` if it was made by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<String>,
}

/// A profile: the body of `GET` and `PUT /v1/boot/profiles/NAME`. It names files in `quorate-boot/profiles/NAME/`, which
/// must be uploaded first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct BootProfile {
    /// The first loader: `ipxe`, which is the default, `shim`, or the name of an attached file.
    pub loader: Option<String>,
    /// The kernel's file.
    pub kernel: Option<String>,
    /// The files of the initrds.
    pub initrds: Vec<String>,
    /// The kernel's command line. It is a template if it contains `{{` or `{%`.
    pub cmdline: String,
    /// An iPXE script instead of a kernel: a file, or the name of an attached one.
    pub script: Option<String>,
    /// The attached files, by the names under which machines request them.
    pub files: BTreeMap<String, AttachedFile>,
    /// Whether the name was derived from the content. Such a profile goes when another takes its last device.
    pub unnamed: bool,
}

/// The response to `PUT /v1/boot/profiles/NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProfileStored {
    /// Why the profile cannot be rendered for a device that has it. At most 20 devices are checked.
    pub problems: BTreeMap<String, String>,
}

/// A file that is attached to a profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AttachedFile {
    /// The file that holds its content.
    pub stored: String,
    /// Whether it is rendered for each device.
    #[serde(default)]
    pub template: bool,
}

/// What the group remembers of the resource that describes a device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Declaration {
    /// The digest of the last [`DeclaredDevice`]; `None` since the resource was deleted.
    pub digest: Option<String>,
    /// The highest number of an installation that the group was given; 0 if there was none.
    pub installation: u32,
}

/// The body of `PUT /v1/boot/declared/devices/NAME`: a whole device. Repeating it never installs again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DeclaredDevice {
    /// Identifies this version for its sender, in at most [`DIGEST_BYTES_MAX`] bytes.
    pub digest: String,
    /// Its MAC addresses.
    pub macs: Vec<String>,
    /// Its SMBIOS UUID.
    pub uuid: Option<String>,
    /// Its SMBIOS serial number.
    pub serial: Option<String>,
    /// All of its variables.
    pub variables: BTreeMap<String, String>,
    /// A profile's name, `local` or `raspberry-pi`.
    pub profile: String,
    /// For a one-time boot: the number of the installation, from 1. Each number starts at most once.
    pub installation: Option<u32>,
    /// Whether some group has been given that installation before. If this one does not know it, it waits.
    pub may_have_run: bool,
}

/// Maximum length of a declaration's digest.
pub const DIGEST_BYTES_MAX: usize = 64;

/// Follows the digest in [`ProfileSummary::declared`] while a file of the profile is not the declared one. Declaring the profile
/// again repairs it.
pub const FILES_CHANGED: &str = "-changed";

/// The body of `PUT /v1/boot/declared/profiles/NAME`: a whole profile. Repeat the request until it is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DeclaredProfile {
    /// Identifies this version for its sender, in at most [`DIGEST_BYTES_MAX`] bytes.
    pub digest: String,
    /// The kernel.
    pub kernel: Option<DeclaredFile>,
    /// The initrds.
    pub initrds: Vec<DeclaredFile>,
    /// The kernel's command line.
    pub cmdline: String,
    /// The text of an iPXE script, instead of a kernel.
    pub script: Option<String>,
    /// The attached files. A name that ends with `.j2` is that of a template.
    pub files: BTreeMap<String, DeclaredFile>,
}

/// The content of a declared profile's file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum DeclaredFile {
    /// This text.
    Text(String),
    /// What the leader downloads.
    Download {
        /// An `http://` or `https://` URL.
        url: String,
        /// The expected SHA-256, in hex.
        sha256: String,
    },
}

/// The response to `PUT /v1/boot/declared/profiles/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProfileProgress {
    /// Machines get this version.
    Stored,
    /// The leader fetches its files.
    Fetching,
    /// The last attempt has failed for this reason. A later request makes another one.
    Failed(String),
}

impl<T> From<T> for OnTerms<T> {
    fn from(device: T) -> Self {
        Self {
            device,
            install_before_unix_ms: None,
            every_boot: false,
        }
    }
}

impl<T> Marked<T> {
    /// The profile with this mark.
    pub const fn new(profile: T, installs: bool) -> Self {
        Self { profile, installs }
    }
}

impl BootDevice {
    /// The time of its latest request, in milliseconds since the Unix epoch, if the members remember one.
    #[must_use]
    pub fn seen_unix_ms(&self) -> Option<u64> {
        self.stage
            .as_ref()
            .map(|stage| stage.unix_ms)
            .filter(|unix_ms| *unix_ms > 0)
    }

    /// What the device boots, in words.
    #[must_use]
    pub fn boots(&self) -> String {
        match &self.assignment {
            None => "-".to_owned(),
            Some(own) if own.started_unix_ms.is_some() => format!("local, after {} (once)", own.profile),
            Some(own) if own.waiting.is_some() => format!("local, while {} (once) waits", own.profile),
            Some(own) if own.once => format!("{} (once)", own.profile),
            Some(own) => own.profile.clone(),
        }
    }

    /// Its stage, and the reason why it has failed or waits. Both may be empty.
    #[must_use]
    pub fn progress(&self) -> (&str, &str) {
        match (
            self.assignment.as_ref().and_then(|own| own.waiting.as_deref()),
            &self.stage,
        ) {
            (Some(why), _) => ("waiting", why),
            (None, Some(stage)) => (&stage.stage, &stage.reason),
            (None, None) => ("", ""),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn edit_without_terms_has_its_former_json_and_a_mistyped_term_is_refused() {
        let plain = DeviceEdit {
            device: "a".to_owned(),
            ..DeviceEdit::default()
        };
        assert_eq!(json!(OnTerms::from(plain.clone())), json!(plain));
        let dated: OnTerms<DeviceEdit> =
            from_value(json!({"device": "a", "installBeforeUnixMs": 7})).unwrap();
        assert_eq!((dated.device, dated.install_before_unix_ms), (plain, Some(7)));
        assert!(from_value::<OnTerms<DeviceEdit>>(json!({"device": "a", "installBefore": 7})).is_err());
    }
}
