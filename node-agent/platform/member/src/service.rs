//! The one trait behind which the platform sees a service, and the list of the services in this binary.

pub mod cache_metrics;
mod commands;
pub mod local;
mod start;

use std::sync::OnceLock;

use anyhow::Context as _;
use backup::Decoder;
use futures::future::LocalBoxFuture;
use operator_api::ServiceKind;
use replication::Backup;

pub use crate::config::Checked;
use crate::config::Effective;
use crate::page::Section;
pub use commands::{Commands, Invocation, Job};
use local::Local;
pub use start::{Inputs, Member, Started, serve, start_node};
pub(crate) use start::{Replaced, start};

/// A replicated service. The first three methods give it a group with status, configuration, backups and restores.
pub trait Service: Sync {
    /// Its name, ports and options.
    fn kind(&self) -> ServiceKind;

    /// Names its state, by [`Decoder::of`].
    fn decoder(&self) -> Decoder;

    /// Starts the Raft node with [`start_node`], and prepares the server and the admin routes.
    fn start<'a>(&self, member: Member<'a>) -> LocalBoxFuture<'a, anyhow::Result<Started>>;

    /// Checks that it could run a configuration: compiles its rules, and parses its files. Blocks.
    fn check(&self, _inputs: Inputs<'_>) -> anyhow::Result<Checked> {
        Ok(Checked::default())
    }

    /// Decodes a backup as a member would, for `restore --check`. May describe it in a further line.
    fn verify(&self, backup: &Backup) -> anyhow::Result<Option<String>> {
        backup::replay_of(backup).map(|_| None)
    }

    /// Its plots and events on the status page.
    fn page(&self) -> &'static Section {
        &Section::PLAIN
    }

    /// A line that `quorate-agent status` prints for a member with this [`Started::detail`].
    fn status_line(&self, _detail: &serde_json::Value) -> Option<String> {
        None
    }

    /// Its own commands of `quorate-agent`.
    fn commands(&self) -> Option<Commands> {
        None
    }

    /// Its flags and defaults under `quorate-agent local`.
    fn local(&self) -> &'static dyn Local {
        &local::Plain
    }
}

/// What makes up one binary.
#[derive(Clone, Copy)]
pub struct Agent {
    /// The text of `--version`.
    pub version: &'static str,
    /// The commit that the binary was built from, or `unknown`.
    pub commit: &'static str,
    /// Its services, in display order.
    pub services: &'static [&'static dyn Service],
}

/// The parsers of arguments, files and backups all need the list, and none of them has a context to carry it.
static AGENT: OnceLock<Agent> = OnceLock::new();

impl Agent {
    /// Makes this process that agent. Call it before anything is parsed. Only the first call counts.
    pub fn install(self) {
        let services = AGENT.get_or_init(|| self).services;
        ServiceKind::introduce(services.iter().map(|service| service.kind()));
        Decoder::install(services.iter().map(|service| service.decoder()));
    }

    /// The service of this kind. The error names the cargo feature that the binary lacks.
    pub fn service(self, kind: ServiceKind) -> anyhow::Result<&'static dyn Service> {
        let found = self.services.iter().find(|service| service.kind() == kind);
        found.copied().with_context(|| kind.missing_feature())
    }
}

/// The agent that this process is. Before [`Agent::install`], it has no services.
pub fn agent() -> Agent {
    AGENT.get().copied().unwrap_or(Agent {
        version: "unknown",
        commit: "unknown",
        services: &[],
    })
}

/// The [`ServiceCheck`](crate::config::ServiceCheck) of this binary's services.
pub fn check(effective: &Effective, reads_files: bool) -> anyhow::Result<Checked> {
    let service = agent().service(effective.config.service.kind())?;
    service.check(Inputs {
        effective,
        reads_files,
    })
}
