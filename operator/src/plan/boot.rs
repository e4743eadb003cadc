//! What a group is told about a `BootProfile` or `BootDevice`. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operator_api::admin::boot::{
    self as admin, DeclaredDevice, DeclaredFile, DeclaredProfile, Marked, OnTerms,
};
use operator_api::resources::{BootDevice, BootDownload, BootProfileSpec};
use serde_json::json;
use sha2::{Digest as _, Sha256};

/// Bytes of a SHA-256 that tell the versions of one resource apart.
const DIGEST_BYTES: usize = 16;

/// The profiles that every group has.
pub(crate) const BUILT_IN: [&str; 2] = ["local", "raspberry-pi"];

pub(crate) fn declared_profile(spec: &BootProfileSpec) -> Marked<DeclaredProfile> {
    let download = |file: &BootDownload| DeclaredFile::Download {
        url: file.url.clone(),
        sha256: file.sha256.clone(),
    };
    let files = spec.files.iter().map(|file| {
        let text = || DeclaredFile::Text(file.content.clone().unwrap_or_default());
        (
            file.name.clone(),
            file.download.as_ref().map_or_else(text, download),
        )
    });
    let profile = DeclaredProfile {
        digest: digest(&json!(spec)),
        kernel: spec.kernel.as_ref().map(download),
        initrds: spec.initrds.iter().map(download).collect(),
        cmdline: spec.cmdline.clone().unwrap_or_default(),
        script: spec.script.clone(),
        files: files.collect(),
    };
    Marked::new(profile, spec.installs == Some(true))
}

/// The digest includes the group's UUID. A restored group thus hears of each device again, and can tell a later change
/// from one that its lost log may have had.
pub(crate) fn declared_device(device: &BootDevice, group_id: &str) -> OnTerms<DeclaredDevice> {
    let spec = &device.spec;
    let given = device.status.as_ref().and_then(|status| status.installation);
    let mut declared = OnTerms::from(DeclaredDevice {
        digest: digest(&json!([spec, group_id])),
        macs: spec.macs.clone(),
        uuid: spec.uuid.clone(),
        serial: spec.serial.clone(),
        variables: spec.variables.clone(),
        profile: spec.profile.clone(),
        installation: (spec.once == Some(true)).then(|| spec.installation.unsigned_abs()),
        may_have_run: given >= Some(spec.installation),
    });
    // Setting `profile: local` must cancel an installation, whatever else the manifest still says.
    if !BUILT_IN.contains(&spec.profile.as_str()) {
        let unix_ms = |time: &Time| u64::try_from(time.0.as_millisecond()).unwrap_or(0);
        declared.install_before_unix_ms = spec.install_before.as_ref().map(unix_ms);
        declared.every_boot = spec.every_boot == Some(true);
    }
    declared
}

/// What the group has of the profile that a device names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProfileState {
    /// The profile as it is meant. The text tells its versions apart.
    Ready(String),
    /// A former version, while the resource's own is fetched or refused.
    Outdated,
    /// Its resource is being deleted.
    Deleted,
    /// Nothing that a resource or a command vouches for.
    Missing,
}

/// What the operator does about a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The record is what the resource says.
    Nothing,
    /// Sends the resource, which is new or changed.
    Declare,
    /// Sends it again, because a command has changed this part of the record.
    Restate(&'static str),
    /// Sends the machine to its disk, because a command has changed its assignment. `Declare` follows.
    Reset,
    AwaitProfile,
}

/// Compares a device's record with its resource. The record's variables are [condensed](condense).
pub(crate) fn step(
    declared: &DeclaredDevice,
    record: Option<&admin::BootDevice>,
    profile: &ProfileState,
) -> Step {
    let is_ready = matches!(profile, ProfileState::Ready(_));
    let Some(record) = record.filter(|record| digest_of(record) == Some(&declared.digest)) else {
        // An installation must not boot a version that is about to be replaced. Any other edit must not wait for
        // the new version, because the group refuses that until the devices have its variables.
        let can_boot = is_ready || declared.installation.is_none() && *profile == ProfileState::Outdated;
        return if can_boot {
            Step::Declare
        } else {
            Step::AwaitProfile
        };
    };
    let is_once = declared.installation.is_some();
    // An installation that has run, expired or been cancelled leaves the machine on its disk.
    let is_assigned = record.assignment.as_ref().is_some_and(|own| {
        own.profile == declared.profile && own.once == is_once
            || is_once && next_profile(record).is_none() && own.profile != "raspberry-pi"
    });
    if !is_assigned {
        Step::Reset
    } else if next_profile(record).is_some() && !is_ready {
        Step::AwaitProfile
    } else if record.variables != Some(condense(&declared.variables)) {
        Step::Restate("variables")
    } else if macs(&record.identifiers) != macs(&declared.macs) {
        Step::Restate("MAC addresses")
    } else if !has_other_identifiers_of(declared, record) {
        Step::Restate("UUID or serial number")
    } else {
        Step::Nothing
    }
}

/// Replaces variables by their digest, so that 5,000 records fit into little memory. An empty variable counts as none.
pub(crate) fn condense(variables: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let set = Vec::from_iter(variables.iter().filter(|(_, value)| !value.is_empty()));
    [(digest(&json!(set)), String::new())].into()
}

/// The MAC addresses among `identifiers`, in one spelling.
pub(crate) fn macs<'a>(identifiers: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let plain = identifiers
        .into_iter()
        .map(|text| text.replace([':', '-', '.'], "").to_ascii_lowercase());
    plain
        .filter(|text| text.len() == 12 && hex::decode(text).is_ok())
        .collect()
}

/// Whether a record has the UUID and the serial number of its resource, and no others.
fn has_other_identifiers_of(declared: &DeclaredDevice, record: &admin::BootDevice) -> bool {
    // The group stores them in one spelling.
    let plain =
        |text: &str| String::from_iter(text.chars().filter(char::is_ascii_alphanumeric)).to_ascii_lowercase();
    let is_other = |text: &&String| macs([*text]).is_empty() && *text != "default";
    let stored = record.identifiers.iter().filter(is_other);
    let given = declared
        .uuid
        .iter()
        .chain(&declared.serial)
        .filter(|text| !text.is_empty());
    let wanted = given.map(|text| plain(text));
    BTreeSet::from_iter(stored.map(|text| plain(text.trim_start_matches("serial:")))) == wanted.collect()
}

/// The digest of the resource that owns a record.
pub(crate) fn digest_of(record: &admin::BootDevice) -> Option<&String> {
    record.declaration.as_ref()?.digest.as_ref()
}

/// The stored profile that a device is yet to boot.
pub(crate) fn next_profile(record: &admin::BootDevice) -> Option<&String> {
    let own = record
        .assignment
        .as_ref()
        .filter(|own| own.started_unix_ms.is_none())?;
    Some(&own.profile).filter(|profile| !BUILT_IN.contains(&profile.as_str()))
}

/// Whether a resource's installation would start if its machine booted now.
pub(crate) fn is_armed(record: &admin::BootDevice) -> bool {
    let own = record.assignment.as_ref();
    digest_of(record).is_some()
        && own.is_some_and(|own| own.once && own.started_unix_ms.is_none() && own.waiting.is_none())
}

fn digest(value: &serde_json::Value) -> String {
    hex::encode(&Sha256::digest(value.to_string())[..DIGEST_BYTES])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_needs_no_step_only_if_its_record_boots_what_the_resource_says() {
        use ProfileState::{Deleted, Outdated};
        let ready = &ProfileState::Ready(String::new());
        // The resource names the profile `a`. A record has its profile, `once`, and whether that has started.
        for (is_once, (profile, once, has_started), state, expected) in [
            (false, ("a", false, false), ready, Step::Nothing),
            (false, ("a", false, false), &Deleted, Step::AwaitProfile),
            (false, ("a", true, false), ready, Step::Reset),
            (false, ("b", false, false), ready, Step::Reset),
            (false, ("local", false, false), ready, Step::Reset),
            (true, ("a", true, false), ready, Step::Nothing),
            (true, ("a", true, false), &Outdated, Step::AwaitProfile),
            (true, ("a", false, false), ready, Step::Reset),
            (true, ("b", true, false), ready, Step::Reset),
            (true, ("b", true, true), &Deleted, Step::Nothing),
            (true, ("local", false, false), &Deleted, Step::Nothing),
        ] {
            let resource = json!({"profile": "a", "macs": ["52-54-00-00-00-AA"], "serial": "123456", "installation": is_once.then_some(1)});
            let mut declared: DeclaredDevice = serde_json::from_value(resource).unwrap();
            let assignment = json!({"profile": profile, "once": once, "generation": 1, "startedUnixMs": has_started.then_some(1)});
            let record = json!({
                "identifiers": ["52:54:00:00:00:aa", "serial:123456"], "variables": condense(&BTreeMap::new()),
                "assignment": assignment, "declaration": {"digest": ""},
            });
            let record = serde_json::from_value(record).unwrap();
            assert_eq!(
                step(&declared, Some(&record), state),
                expected,
                "{is_once}, {assignment}"
            );
            let serial = declared.serial.take();
            assert_ne!(step(&declared, Some(&record), state), Step::Nothing);
            (declared.serial, declared.macs) = (serial, Vec::new());
            assert_ne!(step(&declared, Some(&record), state), Step::Nothing);
        }
    }
}
