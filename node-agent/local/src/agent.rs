//! How the member processes of a local group are run: which program, with which configuration.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use anyhow::Context;
use operator_api::config::{AgentConfig, Durability, Endpoint, LogFormat, Timing};

use super::layout::MemberPlace;
use super::service::Service;
use super::supervisor::Program;

/// What all members of a group have in common.
#[derive(Debug)]
pub(crate) struct Agent {
    /// The program that is running now.
    pub program: PathBuf,
    /// The members' election timers.
    pub timing: Timing,
    /// When a write counts as stored.
    pub durability: Durability,
    /// The log filter, such as `info,tftp=debug`.
    pub log_level: String,
    pub service: Service,
    /// A backup that the group begins with, if any.
    pub restore_from: Option<PathBuf>,
    /// The socket for the leader's clients and, if the service has them, that for HTTP clients. Every member inherits both.
    pub sockets: Vec<OwnedFd>,
}

impl Agent {
    /// The configuration of one member.
    fn config(&self, place: &MemberPlace, token_file: PathBuf) -> anyhow::Result<AgentConfig> {
        let at = |address: SocketAddr| Endpoint {
            listen: address,
            advertise: address.to_string(),
        };
        Ok(AgentConfig {
            name: place.name.clone(),
            data_dir: place.data_dir(),
            peer: at(place.peer),
            admin: at(place.admin),
            timing: self.timing,
            durability: self.durability,
            peer_tls: None,
            token_file: Some(token_file),
            log_format: LogFormat::Json,
            log_level: self.log_level.clone(),
            drain_seconds: DRAIN_SECONDS,
            client_address: None,
            addresses: Vec::new(),
            interface: None,
            virtual_mac: false,
            kubernetes: None,
            cache: None,
            exit_with_stdin: true,
            restore_from: self.restore_from.clone(),
            accepts_backup: false,
            restore_archived: None,
            service: self.service.config(place)?,
        })
    }

    /// How the supervisor runs one member.
    pub(crate) fn program(&self, place: &MemberPlace, token_file: PathBuf) -> anyhow::Result<Program> {
        let (config, written) = (self.config(place, token_file)?, place.clone());
        Ok(Program {
            name: place.name.clone(),
            file: self.program.clone(),
            arguments: vec!["run".into(), "--config".into(), place.config_file().into()],
            log: place.log_file(),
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

/// Shorter than the 5 s of pods: a person who presses ctrl-C does not want to wait for the transfers of
/// others.
const DRAIN_SECONDS: u32 = 1;
