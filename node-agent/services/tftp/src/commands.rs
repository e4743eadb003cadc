//! The boot server's commands. Each has a module with `Args` and `run`.

mod boot;
mod devices;
pub(crate) mod files;
mod order;
mod profiles;
mod sheet;
mod standalone;

use admin_client::ClientError;
use jiff::Timestamp;
use member::service::{Invocation, Job};

/// The service's commands of `quorate-agent`.
#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum TopCommand {
    /// Store, read, list and remove the files of a TFTP group.
    Files(files::Args),
    /// Boot machines over the network: store a profile and assign it to them. Without a group, also run a boot server.
    Boot(standalone::Args),
    /// List, show, import, assign and remove the boot profiles of a TFTP group.
    Profiles(profiles::Args),
    /// Show which device requested which file from a TFTP group; list, show, import and change its boot devices.
    Devices(devices::Args),
    /// Internal: run as the template-rendering worker process of a TFTP member.
    #[command(hide = true)]
    RenderTemplates,
}

impl Invocation for TopCommand {
    fn job(self: Box<Self>) -> Job {
        match *self {
            Self::Files(args) => Job::with_code(cli::progress::shown(files::run(args))),
            Self::Boot(args) => Job::with_code(standalone::run(args)),
            Self::Profiles(args) => Job::with_code(profiles::run(args)),
            Self::Devices(args) => Job::with_code(devices::run(args)),
            // The stacks of a runtime's idle threads would count against the worker's memory limit.
            Self::RenderTemplates => Job::Blocking(|| Ok(tftp_server::rules::render_templates()?)),
        }
    }
}

/// Turns status 404 into `None`.
fn unless_missing<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(i64::try_from(unix_ms).unwrap_or_default()).unwrap_or_default()
}
