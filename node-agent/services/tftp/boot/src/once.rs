//! Returns a device to its local disk when it has loaded a profile that was assigned for one boot.

use std::convert::Infallible;

use base::error_chain;
use bytes::Bytes;
use futures::stream;
use tftp_files::files::{Files, GetError};
use tracing::{info, warn};

use crate::{Assignment, Device};

/// If `name` is a device's report that it has loaded its one-time profile, commits its assignment to the local disk.
/// The device starts the profile only after a successful response, so it never installs twice. The error is for the
/// client, which retries.
pub async fn confirm(files: &Files, name: &str) -> Result<(), &'static str> {
    let Some(device) = crate::confirmed_device(name) else {
        return Ok(());
    };
    return_to_disk(files, &device).await.map_err(|error| {
        warn!(%device, error = error_chain(&*error), "cannot record a one-time boot; the device waits and retries");
        "the group cannot record this boot now: try again later"
    })
}

async fn return_to_disk(files: &Files, device: &Device) -> anyhow::Result<()> {
    let file = match files.open(&device.path()).await {
        Ok(file) if file.version.size > 0 => file,
        Ok(_) | Err(GetError::NotFound(_)) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let script = file.piece(0..file.version.size).await?;
    if let Some(Assignment::Once(profile)) = Assignment::parse(&script, device) {
        let local = Bytes::from(Assignment::Local.script(device));
        files
            .put(device.path(), stream::iter([Ok::<_, Infallible>(local)]), None)
            .await?;
        info!(%device, %profile, "a device has loaded its one-time profile, and boots its local disk from now on");
    }
    Ok(())
}
