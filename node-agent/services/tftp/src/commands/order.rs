//! The flags with which `boot` and `profiles assign` order an installation.

use std::process::ExitCode;
use std::time::Duration;

use admin_client::leader::Leader;
use anyhow::{Context as _, bail, ensure};
use cli::change::Changes;
use operator_api::admin::boot::{DeviceAction, DeviceEdit, OnTerms};
use tftp_server::boot::Device;
use tftp_server::boot::inventory::DeviceName;

/// How often the leader is asked whether an installation has ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Whether an assignment is an installation, and which.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Order {
    /// Order an installation: each machine loads the profile once, and then boots its local disk. Repeating the command
    /// changes nothing.
    #[arg(long, requires = "devices")]
    pub(crate) once: bool,
    /// The installation's number. Each starts at most once on a device, so a further one needs a higher number. Default: 1.
    #[arg(long, value_name = "N", requires = "once", value_parser = clap::value_parser!(u32).range(1..))]
    installation: Option<u32>,
    /// Order the next installation, whatever has run before. Repeating this command installs again.
    #[arg(long, requires = "once", conflicts_with = "installation")]
    again: bool,
    /// The installation does not start from this time on, such as 2027-01-31T18:00:00Z.
    #[arg(long, value_name = "TIME", requires = "once", value_parser = unix_ms)]
    install_before: Option<u64>,
    /// Wait up to this long until each installer has requested `done_url`. Fails if one requests `failed_url`.
    #[arg(long, value_name = "DURATION", requires = "once", value_parser = base::parse::duration)]
    pub(crate) wait_for_end: Option<Duration>,
}

fn unix_ms(text: &str) -> Result<u64, String> {
    let time = base::parse::time(text, None)?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

impl Order {
    /// Refuses a one-time default, which the first machine would use up.
    pub(crate) fn check(self, devices: &[DeviceName]) -> anyhow::Result<()> {
        ensure!(
            !(self.once && devices.contains(&DeviceName::Identifier(Device::Default))),
            "--once cannot apply to `default`: name each machine"
        );
        Ok(())
    }

    /// The edit that assigns the profile to a device.
    pub(crate) fn edit(self, profile: &str, device: &DeviceName) -> OnTerms<DeviceEdit> {
        let mut edit = OnTerms::from(DeviceEdit {
            device: device.to_string(),
            action: DeviceAction::Assign,
            profile: Some(profile.to_owned()),
            once: self.once,
            installation: (self.once && !self.again).then(|| self.installation.unwrap_or(1)),
            ..DeviceEdit::default()
        });
        edit.install_before_unix_ms = self.install_before;
        edit
    }

    /// Ends the command that has assigned these devices.
    pub(crate) async fn finish(
        self,
        leader: &Leader,
        devices: &[DeviceName],
        changes: &Changes,
    ) -> anyhow::Result<ExitCode> {
        let code = changes.finish()?;
        let Some(limit) = self.wait_for_end.filter(|_| !changes.check) else {
            return Ok(code);
        };
        let start = tokio::time::Instant::now();
        for name in devices.iter().map(DeviceName::to_string) {
            let ended = tokio::time::timeout(
                limit.saturating_sub(start.elapsed()).max(POLL_INTERVAL),
                await_end(leader, &name),
            );
            ended.await.with_context(|| {
                format!("the installer of {name} has not reported its end in time; the order stays")
            })??;
            changes.say(format_args!("{name} is installed"))?;
        }
        Ok(code)
    }
}

async fn await_end(leader: &Leader, name: &str) -> anyhow::Result<()> {
    loop {
        let device = leader
            .ask(|client, _| async move { client.boot_device(name).await })
            .await?;
        let is_due = device
            .assignment
            .as_ref()
            .is_some_and(|own| own.once && own.waiting.is_none());
        match device.end {
            Some(end) if end.done => return Ok(()),
            Some(_) => bail!("the installer of {name} has reported a failure"),
            None if is_due => tokio::time::sleep(POLL_INTERVAL).await,
            None => bail!("no installer of {name} will report: it boots {}", device.boots()),
        }
    }
}
