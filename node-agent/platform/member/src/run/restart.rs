//! Restarts a member that has stopped for disaster recovery, or for a changed configuration.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use operator_api::MemberConfig;
use operator_api::config::Deployment;

/// Re-executes this process with the same arguments, so that disaster recovery needs no service manager. Where that is
/// not possible, returns an exit code that makes the supervisor restart the member.
pub(super) fn restart(config: &MemberConfig, reason: &str) -> ExitCode {
    tracing::warn!(member = config.name, reason, "the member restarts");
    // Re-executing does not work in two cases: under `local`, which must pass sockets to each new process, and in a pod
    // with a virtual IP, which must start as root.
    let needs_supervisor = match config.deployment() {
        Deployment::Local => true,
        Deployment::Pod => !config.addresses.is_empty(),
        Deployment::Machine => false,
    };
    if !needs_supervisor {
        let error = match std::env::current_exe() {
            Ok(binary) => Command::new(binary).args(std::env::args_os().skip(1)).exec(),
            Err(error) => error,
        };
        tracing::error!(member = config.name, %error, "the member's process cannot restart itself: start \
            the agent again");
    }
    ExitCode::from(replication::EXIT_FAILED)
}
