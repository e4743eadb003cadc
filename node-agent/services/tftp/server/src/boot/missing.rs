//! Raises an alarm while a device is to boot a profile whose file was removed.

use std::convert::Infallible;
use std::time::Duration;

use replication::Replica;
use tftp_core::inventory::StoredFiles as _;
use tftp_core::state::TftpState;

const HEALTH_PART: &str = "boot profiles";
/// How often the profiles are looked at, if a file or a record has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the alarm up to date. Not for edge caches, which get a profile before its files.
pub async fn report(replica: Replica<TftpState>) -> Infallible {
    let mut checked = None;
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        let version = replica.local(|state| {
            (
                state.files_changed(),
                state.files().len(),
                state.inventory().changed(),
            )
        });
        if checked.replace(version) != Some(version) {
            match replica.local(first) {
                Some(alarm) => replica.health().trouble(HEALTH_PART, alarm),
                None => replica.health().well(HEALTH_PART),
            }
        }
    }
}

/// Names the first profile that a device needs, and that lacks a file. The alarm is public, so it omits the device and the file.
fn first(state: &TftpState) -> Option<String> {
    let inventory = state.inventory();
    let (name, ..) = inventory.profiles().find(|(name, profile, _)| {
        profile
            .paths(name)
            .iter()
            .any(|path| state.version(path).is_none())
            && inventory.devices_after(None).any(|(_, own)| own.will_boot(name))
    })?;
    Some(format!(
        "a device cannot boot the profile `{name}`, because one of its files is missing: undelete that, or store the profile again"
    ))
}
