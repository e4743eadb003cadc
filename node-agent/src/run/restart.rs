//! Restarts a member that has stopped for disaster recovery, which its next start completes.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use operator_api::AgentConfig;

use super::EXIT_FAILED;

/// Replaces this process by a new one with the same arguments, so that recovery needs no service manager. Where that is
/// not possible, returns the exit code at which the supervisor restarts the member.
pub(super) fn restart(config: &AgentConfig, reason: &str) -> ExitCode {
    tracing::warn!(member = config.name, reason, "the member restarts");
    // `local` passes sockets to each new process, and a pod with a virtual IP must start as root.
    let needs_supervisor =
        config.exit_with_stdin || (config.kubernetes.is_some() && !config.addresses.is_empty());
    if !needs_supervisor {
        let error = match std::env::current_exe() {
            Ok(binary) => Command::new(binary).args(std::env::args_os().skip(1)).exec(),
            Err(error) => error,
        };
        tracing::error!(member = config.name, %error, "the member cannot restart itself: start it again");
    }
    ExitCode::from(EXIT_FAILED)
}
