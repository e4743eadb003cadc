//! The flags that the services add to `quorate-agent local`.

use clap::{ArgMatches, Command};
use member::service::agent;
use member::service::local::Local;
use operator_api::ServiceKind;

/// The parsed command line, from which each service reads its own flags.
#[derive(Debug)]
pub(super) struct ServiceFlags(pub(super) ArgMatches);

impl clap::Args for ServiceFlags {
    fn augment_args(command: Command) -> Command {
        agent()
            .services
            .iter()
            .fold(command, |command, service| service.local().add_flags(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for ServiceFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.clone_from(matches);
        Ok(())
    }
}

/// How the service of this kind runs under `local`.
pub(super) fn local(kind: ServiceKind) -> anyhow::Result<&'static dyn Local> {
    Ok(agent().service(kind)?.local())
}
