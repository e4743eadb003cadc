//! `quorate-agent`. This is the only file that names the services. Each is a cargo feature.

#[cfg(not(any(feature = "tftp", feature = "kv", feature = "adc")))]
compile_error!("quorate-agent needs at least one service: build it with `--features tftp`, `kv` or `adc`");

use std::process::ExitCode;

use member::service::Agent;
use operator_api::ServiceKind;

const AGENT: Agent = Agent {
    version: env!("BUILD_VERSION"),
    commit: env!("BUILD_COMMIT"),
    services: &[
        #[cfg(feature = "tftp")]
        &tftp::BootServer,
        #[cfg(feature = "kv")]
        &kv::Store,
        #[cfg(feature = "adc")]
        &adc::Hub,
    ],
};

fn main() -> ExitCode {
    reject_command_of_missing_service();
    cli::main(AGENT)
}

/// Exits with a usage error that names the cargo feature if the command belongs to a service that is not built in.
fn reject_command_of_missing_service() {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    let service = match command.to_str() {
        Some("files" | "boot" | "profiles" | "devices") => ServiceKind::Tftp,
        Some("kv") => ServiceKind::Kv,
        Some("adc") => ServiceKind::Adc,
        _ => return,
    };
    if let Err(error) = AGENT.service(service) {
        clap::Command::new("quorate-agent")
            .error(clap::error::ErrorKind::InvalidSubcommand, error)
            .exit();
    }
}

#[cfg(test)]
mod tests;
