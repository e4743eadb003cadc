//! A replicated TFTP and HTTP boot server. Running TFTP transfers survive a leader failover.
//!
//! `core` has its state and protocols, and `server` handles clients' requests. This crate connects them to the platform:
//!
//! | module | job |
//! |---|---|
//! | `service` | starts the servers, and puts each change of the options into force |
//! | `sources` | copies files from directories and URLs into the group |
//! | `routes`, `admin` | the admin API's streams of files; its other routes, and the files behind both |
//! | `commands`, `local` | `files`, `boot`, `profiles` and `devices`; the flags of `quorate-agent local` |
//! | `page` | its part of the status page |

mod admin;
mod commands;
mod content;
mod local;
mod page;
mod routes;
mod service;
mod sources;

use backup::Decoder;
use futures::future::LocalBoxFuture;
use member::page::Section;
use member::service::local::Local;
use member::service::{Checked, Commands, Inputs, Member, Service, Started};
use operator_api::ServiceKind;

/// The boot server.
pub struct BootServer;

impl Service for BootServer {
    fn kind(&self) -> ServiceKind {
        ServiceKind::Tftp
    }

    fn decoder(&self) -> Decoder {
        Decoder::of::<tftp_core::state::TftpState>(self.kind())
    }

    fn start<'a>(&self, member: Member<'a>) -> LocalBoxFuture<'a, anyhow::Result<Started>> {
        Box::pin(service::start(member))
    }

    fn check(&self, inputs: Inputs<'_>) -> anyhow::Result<Checked> {
        service::check(inputs)
    }

    fn commands(&self) -> Option<Commands> {
        Some(Commands::of::<commands::TopCommand>(
            "Commands for the boot server",
        ))
    }

    fn page(&self) -> &'static Section {
        &page::SECTION
    }

    fn local(&self) -> &'static dyn Local {
        &local::Flags
    }
}
