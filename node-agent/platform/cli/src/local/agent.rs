//! Builds the configuration and the command line of each member process of a local group.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use anyhow::Context;
use operator_api::config::{Durability, Endpoint, LogFormat, MemberConfig, Timing};

use super::layout::MemberLayout;
use super::service::Service;
use super::supervisor::ProcessSpec;

/// The settings that all members of a group share.
#[derive(Debug)]
pub(crate) struct MemberTemplate {
    /// The path of the running binary, which the members run too.
    pub program: PathBuf,
    /// The members' election timers.
    pub timing: Timing,
    /// Whether a write is fsynced before it is acknowledged.
    pub durability: Durability,
    /// The log filter, such as `info,tftp=debug`.
    pub log_level: String,
    pub service: Service,
    /// The backup that the group is restored from, if any.
    pub restore_from: Option<PathBuf>,
    /// The client socket, and the HTTP socket if the service has one. Every member inherits both.
    pub sockets: Vec<OwnedFd>,
}

impl MemberTemplate {
    /// The configuration of one member.
    fn config(&self, slot: &MemberLayout, token_file: PathBuf) -> anyhow::Result<MemberConfig> {
        let at = |address: SocketAddr| Endpoint {
            listen: address,
            advertise: address.to_string(),
        };
        let mut config = MemberConfig::new(
            slot.name.clone(),
            slot.data_dir(),
            at(slot.peer),
            at(slot.admin),
            self.service.config(slot)?,
        );
        config.timing = self.timing;
        config.durability = self.durability;
        config.token_file = Some(token_file);
        config.log_format = LogFormat::Json;
        config.log_level = self.log_level.clone();
        config.drain_seconds = DRAIN_SECONDS;
        config.exit_with_stdin = true;
        config.restore_from = self.restore_from.clone();
        Ok(config)
    }

    /// Describes one member's process for the supervisor.
    pub(crate) fn program(&self, slot: &MemberLayout, token_file: PathBuf) -> anyhow::Result<ProcessSpec> {
        let (config, written) = (self.config(slot, token_file)?, slot.clone());
        Ok(ProcessSpec {
            name: slot.name.clone(),
            file: self.program.clone(),
            arguments: vec!["run".into(), "--config".into(), slot.config_file().into()],
            log: slot.log_file(),
            sockets: copies(&self.sockets)?,
            prepare: Box::new(move || written.write_config(&config)),
        })
    }
}

pub(super) fn copies(sockets: &[OwnedFd]) -> anyhow::Result<Vec<OwnedFd>> {
    let copies = sockets.iter().map(OwnedFd::try_clone);
    copies
        .collect::<Result<_, _>>()
        .context("copying the client sockets")
}

/// How long a stopping member waits for running transfers. It is shorter than the 5 s in pods, because a user who
/// presses Ctrl-C expects a quick exit.
const DRAIN_SECONDS: u32 = 1;
