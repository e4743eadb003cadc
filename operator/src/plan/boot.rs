//! What a group is told about a `BootProfile` or `BootDevice`. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operator_api::admin::boot::{DeclaredDevice, DeclaredFile, DeclaredProfile, Marked, OnTerms};
use operator_api::resources::{BootDevice, BootDownload, BootProfileSpec};
use serde_json::json;
use sha2::{Digest as _, Sha256};

/// Bytes of a SHA-256 that tell the versions of one resource apart.
const DIGEST_BYTES: usize = 16;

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
    if !matches!(spec.profile.as_str(), "local" | "raspberry-pi") {
        let unix_ms = |time: &Time| u64::try_from(time.0.as_millisecond()).unwrap_or(0);
        declared.install_before_unix_ms = spec.install_before.as_ref().map(unix_ms);
        declared.every_boot = spec.every_boot == Some(true);
    }
    declared
}

fn digest(value: &serde_json::Value) -> String {
    hex::encode(&Sha256::digest(value.to_string())[..DIGEST_BYTES])
}
