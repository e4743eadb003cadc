//! Profiles and assignments as the scripts that they were in 693aa96. A group keeps these until all of it is upgraded.

use std::collections::BTreeSet;
use std::io::Write as _;

use admin_client::ClientError;
use admin_client::leader::Leader;
use operator_api::admin::FileInfo;
use operator_api::admin::boot::Selection;
use tftp::boot::inventory::DeviceName;
use tftp::boot::{Device, ProfileName, ROOT, migrate};

use crate::{devices, files, output};

/// Sends devices to their local disks, or else unassigns them, after the group has refused to do so with `refusal`. Returns
/// that refusal unless all of them have stored scripts.
pub(super) async fn cancel(
    leader: &Leader,
    devices: &[DeviceName],
    is_local: bool,
    refusal: anyhow::Error,
) -> anyhow::Result<()> {
    if refusal
        .downcast_ref::<ClientError>()
        .is_none_or(ClientError::is_transient)
    {
        return Err(refusal);
    }
    let (stored, _) = files::with_prefix(leader, ROOT).await.unwrap_or_default();
    let script = |device: &DeviceName| match device {
        DeviceName::Identifier(device) => stored
            .iter()
            .find(|file| file.path == device.script_path() && file.source.is_none()),
        DeviceName::Given(_) => None,
    };
    for FileInfo { path, .. } in devices
        .iter()
        .map(script)
        .collect::<Option<Vec<_>>>()
        .ok_or(refusal)?
    {
        if is_local {
            let put = leader.ask(|client, _| async move {
                let body = futures::stream::iter([Ok(migrate::LOCAL.into())]);
                client
                    .put_file(path, None, migrate::LOCAL.len() as u64, body)
                    .await
            });
            put.await?;
        } else {
            files::remove(leader, path, None).await?;
        }
        writeln!(output::stdout(), "cancelled the assignment in {path}")?;
    }
    Ok(())
}

/// Adds the records with this `prefix` to the `files` of an export, and names those that are left out. A one-time boot is
/// among these, because importing its script would install the machine again.
pub(crate) async fn add_records(
    leader: &Leader,
    prefix: &str,
    files: &mut Vec<FileInfo>,
) -> anyhow::Result<()> {
    if !(ROOT.starts_with(prefix) || prefix.starts_with(ROOT)) {
        return Ok(());
    }
    let profiles = match leader
        .ask(|client, _| async move { client.boot_profiles().await })
        .await
    {
        // A group of 693aa96 has no records.
        Err(error) if files::is_not_found(&error) => return Ok(()),
        listed => listed?.profiles.into_iter(),
    };
    let mut paths = Vec::from_iter(
        profiles.filter_map(|profile| Some((profile.name.parse::<ProfileName>().ok()?.script_path(), false))),
    );
    for device in devices::list(leader, Selection::All).await? {
        let is_pending = device
            .assignment
            .map(|own| own.once && own.started_unix_ms.is_none());
        paths.extend(
            device
                .identifiers
                .iter()
                .filter_map(|own| Some((own.parse::<Device>().ok()?.script_path(), is_pending?))),
        );
    }
    let (listed, mut left_out) = (BTreeSet::from_iter(files.iter().map(|file| file.path.clone())), 0);
    for (path, is_pending) in paths
        .iter()
        .filter(|(path, _)| path.starts_with(prefix) && !listed.contains(path))
    {
        match leader
            .ask(|client, _| async move { client.get_file(path).await })
            .await
        {
            Ok(_) if !is_pending => files.push(FileInfo {
                path: path.clone(),
                size: 0,
                sha256: String::new(),
                version: 0,
                source: None,
            }),
            Err(error) if !files::is_not_found(&error) => return Err(error),
            _ => left_out += 1,
        }
    }
    if left_out > 0 {
        writeln!(
            output::stderr(),
            "warning: this omits {left_out} one-time boots and profiles that no script can describe: use `devices export` or a backup for them"
        )?;
    }
    Ok(())
}
