//! A highly available Direct Connect hub (ADC protocol), whose users stay online when a member fails.
//!
//! `core` has its state and protocol. This crate has the rest:
//!
//! | module | job |
//! |---|---|
//! | [`server`] | the front: sockets, tasks and timers |
//! | `service` | starts the server, and puts each change of the options into force |
//! | `admin` | the routes below `/v1/adc`, and the users file |
//! | `commands`, `local` | `quorate-agent adc`; the flags of `quorate-agent local` |
//! | `page` | its part of the status page |

mod admin;
mod commands;
mod local;
mod page;
pub mod server;
mod service;

use adc_core::state::AdcState;
use backup::Decoder;
use futures::future::LocalBoxFuture;
use member::page::Section;
use member::service::local::Local;
use member::service::{Checked, Commands, Inputs, Member, Service, Started};
use operator_api::ServiceKind;
use replication::{Backup, BackupHook as _, State as _};

/// The chat hub.
pub struct Hub;

impl Service for Hub {
    fn kind(&self) -> ServiceKind {
        ServiceKind::Adc
    }

    fn decoder(&self) -> Decoder {
        Decoder::of::<AdcState>(self.kind())
    }

    fn start<'a>(&self, member: Member<'a>) -> LocalBoxFuture<'a, anyhow::Result<Started>> {
        Box::pin(service::start(member))
    }

    fn check(&self, inputs: Inputs<'_>) -> anyhow::Result<Checked> {
        service::check(inputs)
    }

    /// Also decrypts the passwords, as a hub with a new key would.
    fn verify(&self, backup: &Backup) -> anyhow::Result<Option<String>> {
        let state = AdcState::read(&mut *backup.state.open())?.snapshot();
        let hub = server::BackupKey::new(Some(std::sync::Arc::new(adc_core::vault::Vault::new(&[0; 32]))));
        let adopted = hub.adopt(state.into(), backup.header.secret.as_deref());
        adopted.map(|_| None).map_err(anyhow::Error::msg)
    }

    /// Names the fingerprint of the hub's certificate.
    fn status_line(&self, detail: &serde_json::Value) -> Option<String> {
        Some(format!("the hub's keyprint is {}", detail["keyprint"].as_str()?))
    }

    fn commands(&self) -> Option<Commands> {
        Some(Commands::of::<commands::TopCommand>(
            "Commands for the store and the hub",
        ))
    }

    fn page(&self) -> &'static Section {
        &page::SECTION
    }

    fn local(&self) -> &'static dyn Local {
        &local::Flags
    }
}
