//! The commands of `quorate-agent`, which `kubectl quorate` runs too. This is the only file that names the services. Each is a cargo feature.

#[cfg(not(any(feature = "tftp", feature = "kv", feature = "adc")))]
compile_error!("quorate-agent needs at least one service: build it with `--features tftp`, `kv` or `adc`");

use std::ffi::OsString;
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

/// Runs a command line, which starts with the binary's name.
#[must_use]
pub fn main(words: Vec<OsString>) -> ExitCode {
    reject_command_of_missing_service(words.get(1));
    cli::main(AGENT, words)
}

/// Exits with a usage error that names the cargo feature if the command belongs to a service that is not built in.
fn reject_command_of_missing_service(command: Option<&OsString>) {
    let service = match command.and_then(|command| command.to_str()) {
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
