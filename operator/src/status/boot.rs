//! The status of a `BootProfile` or `BootDevice`. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use operator_api::admin::boot::{BootDevice, ProfileProgress};
use operator_api::resources::{BootDeviceSpec, BootDeviceStatus};

use super::records::Standing;

/// The reason of a device for which its profile cannot be rendered.
pub(crate) const CANNOT_BOOT: &str = "CannotBoot";

/// The standing of a profile by the group's response, or by its refusal.
pub(crate) fn of_profile(progress: Result<ProfileProgress, String>) -> Standing {
    match progress {
        Ok(ProfileProgress::Stored) => {
            Standing::InForce("the group has the profile and its files".to_owned())
        }
        Ok(ProfileProgress::Fetching) => {
            Standing::Pending("Fetching", "the leader fetches the files".to_owned())
        }
        Ok(ProfileProgress::Failed(why)) => Standing::Stalled("FetchFailed", format!("{why}; retrying")),
        Err(why) => Standing::Stalled("Refused", why),
    }
}

/// The standing of a device whose record has the resource's version.
pub(crate) fn of_device(record: &BootDevice, spec: &BootDeviceSpec) -> Standing {
    match record.progress() {
        ("waiting", why) => Standing::Stalled(
            "InstallationWaits",
            format!(
                "the installation waits, because {why}. Check the machine. Then raise `installation` to install it, or set `profile: local`"
            ),
        ),
        (_, "") if spec.once == Some(true) && spec.install_before.is_none() => Standing::InForce(
            "the group has the device. Its installation has no deadline, so a new group would run it again: set `installBefore`".to_owned(),
        ),
        (_, "") => Standing::InForce("the group has the device".to_owned()),
        (stage, why) => Standing::InForce(format!("the group has the device; {stage}: {why}")),
    }
}

/// Adds what the group knows. The members forget stages when all of them stop, so the last known one stays.
pub(crate) fn show(status: &mut BootDeviceStatus, record: Option<&BootDevice>) {
    status.boots = record.map(BootDevice::boots);
    let Some(record) = record else {
        return;
    };
    match record.progress() {
        ("", _) => drop(
            status
                .stage
                .take_if(|stage| matches!(stage.as_str(), "waiting" | "expired")),
        ),
        (stage, _) => status.stage = Some(stage.to_owned()),
    }
    let started = record
        .assignment
        .as_ref()
        .and_then(|assignment| assignment.started_unix_ms);
    let unix_ms = started.max(record.seen_unix_ms());
    let time = unix_ms.and_then(|unix_ms| Timestamp::from_second(i64::try_from(unix_ms / 1000).ok()?).ok());
    status.last_boot = time.max(status.last_boot.as_ref().map(|time| time.0)).map(Time);
    let given = record
        .declaration
        .as_ref()
        .and_then(|known| i32::try_from(known.installation).ok());
    status.installation = status.installation.max(given.filter(|number| *number > 0));
}
