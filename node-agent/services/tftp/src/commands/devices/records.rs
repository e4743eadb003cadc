//! Reads and edits the records of devices through the admin API, a page at a time.

use std::io::Write as _;

use admin_client::leader::Leader;
use anyhow::Context;
use base::printable;
use cli::change::{self, Changes};
use cli::output;
use operator_api::admin::boot::{
    BootDevice, BootDevicesQuery, DeviceAction, DeviceEdit, DeviceEdited, EditsOnTerms, OnTerms,
    PAGE_DEVICES_MAX, Selection,
};
use tftp_server::boot::Device;
use tftp_server::boot::inventory::DeviceName;

use crate::commands::unless_missing;

type Edit = OnTerms<DeviceEdit>;

/// Makes or checks the edits, and reports them. If they need several requests, it tries all of them first.
pub(crate) async fn apply(
    leader: &Leader,
    edits: &[Edit],
    changes: &Changes,
) -> anyhow::Result<Vec<DeviceEdited>> {
    if edits.len() > PAGE_DEVICES_MAX && !changes.check {
        send(leader, edits, true).await?;
    }
    let edited = send(leader, edits, changes.check).await?;
    changes.note(edited.iter().flat_map(|edited| edited.changes.clone()));
    report(&edited, changes)?;
    Ok(edited)
}

/// All requests and their retries have one ID, so that none arms a one-time boot again.
pub(super) async fn send(
    leader: &Leader,
    edits: &[Edit],
    dry_run: bool,
) -> anyhow::Result<Vec<DeviceEdited>> {
    let (mut body, mut edited) = (EditsOnTerms::default(), Vec::new());
    (body.request_id, body.dry_run) = (Some(rand::random()), dry_run);
    for page in edits.chunks(PAGE_DEVICES_MAX) {
        body.edits = page.to_vec();
        let body = &body;
        let sent = leader.ask(|client, _| async move { client.edit_boot_devices(body).await });
        edited.extend(match sent.await {
            sent if dry_run || edited.is_empty() => sent?,
            sent => sent.with_context(|| format!("only the first {} devices were changed", edited.len()))?,
        });
    }
    Ok(edited)
}

pub(super) async fn find(leader: &Leader, name: &str) -> anyhow::Result<Option<BootDevice>> {
    leader
        .ask(|client, _| async move { unless_missing(client.boot_device(name).await) })
        .await
}

/// An edit of only the assignment, for each device.
pub(crate) fn edits(devices: &[DeviceName], action: DeviceAction) -> Vec<Edit> {
    let edit = |device: &DeviceName| DeviceEdit {
        device: device.to_string(),
        action,
        ..DeviceEdit::default()
    };
    devices.iter().map(edit).map(Edit::from).collect()
}

/// Fails if a name is no device's, or if the group cannot change devices.
pub(crate) async fn check_known(leader: &Leader, devices: &[DeviceName]) -> anyhow::Result<()> {
    let devices = [devices, &[DeviceName::Identifier(Device::Default)]].concat();
    send(leader, &edits(&devices, DeviceAction::Keep), true).await?;
    Ok(())
}

/// Reads all pages of a listing.
pub(crate) async fn list(leader: &Leader, only: Selection) -> anyhow::Result<Vec<BootDevice>> {
    let mut devices: Vec<BootDevice> = Vec::new();
    loop {
        let after = devices.last().map(|last| last.name.clone()).unwrap_or_default();
        let query = &BootDevicesQuery { after, only };
        let page = leader
            .ask(|client, _| async move { client.boot_devices(query).await })
            .await?;
        let is_last = page.len() < PAGE_DEVICES_MAX || only == Selection::Recent;
        devices.extend(page);
        if is_last {
            return Ok(devices);
        }
    }
}

/// Says why some edits have changed nothing, since a mistyped name would otherwise look like a cancellation.
pub(crate) fn note_unchanged(edited: &[DeviceEdited], why: &str) -> std::io::Result<()> {
    let mut unchanged = edited.iter().filter(|edited| edited.changes.is_empty());
    unchanged.try_for_each(|edited| writeln!(output::stderr(), "note: {} {why}", printable(&edited.name)))
}

/// Prints the new assignments, the changed fields of other devices, and what the administrator must know about them.
fn report(edited: &[DeviceEdited], changes: &Changes) -> anyhow::Result<()> {
    for edited in edited {
        let name = printable(&edited.name);
        match edited.assigned.as_deref() {
            Some(assigned) if edited.waiting => changes.say(format_args!(
                "{name} may be installed already, and boots {assigned} only after `quorate-agent devices resume`"
            ))?,
            Some(assigned) => changes.say(format_args!("{name} boots {assigned}"))?,
            None if edited.existed => edited.changes.iter().try_for_each(|field| changes.say(change::line(field)))?,
            None => {}
        }
        if let Some(former) = edited.former.as_ref().filter(|_| edited.assigned.is_some())
            && let Some(unix_ms) = former.started_unix_ms
        {
            let (profile, time) = (&former.profile, super::time(unix_ms));
            writeln!(
                output::stderr(),
                "note: {name} has already started {profile} (once), at {time} UTC"
            )?;
        }
        if let Some(problem) = &edited.problem {
            warn_of_problem(&edited.name, problem)?;
        }
    }
    Ok(())
}

pub(crate) fn warn_of_problem(device: &str, problem: &str) -> std::io::Result<()> {
    let (device, problem) = (printable(device), printable(problem));
    writeln!(
        output::stderr(),
        "warning: {device} cannot boot its profile: {problem}"
    )
}

/// Says how to continue if any of these devices has a one-time boot that waits.
pub(crate) fn warn_of_waiting(devices: &[BootDevice]) -> std::io::Result<()> {
    let waiting = devices.iter().filter(|own| own.progress().0 == "waiting").count();
    if waiting == 0 {
        return Ok(());
    }
    writeln!(
        output::stderr(),
        "warning: one-time boots that wait: {waiting}. Check whether each machine is installed, then run \
         `quorate-agent devices resume DEVICE` or `quorate-agent profiles assign local DEVICE`"
    )
}
