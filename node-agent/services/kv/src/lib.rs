//! A replicated key-value store that keeps serving without a quorum, and always reports what happened to a write.
//!
//! `core` has its state, and `server` handles clients' requests. `api` and `etcd` have the messages of its two APIs, and
//! `client` is the Rust client. This crate connects them to the platform:
//!
//! | module | job |
//! |---|---|
//! | `service` | starts the server, and puts each change of the options into force |
//! | `etcd_import` | converts an etcd snapshot into a backup |
//! | `commands`, `local` | `quorate-agent kv`; the flags of `quorate-agent local` |
//! | `page` | its part of the status page |

mod commands;
mod etcd_import;
mod local;
mod page;
mod service;

use backup::Decoder;
use futures::future::LocalBoxFuture;
use kv_core::KvState;
use member::page::Section;
use member::service::local::Local;
use member::service::{Checked, Commands, Inputs, Member, Service, Started};
use operator_api::ServiceKind;
use replication::Backup;

/// The key-value store.
pub struct Store;

impl Service for Store {
    fn kind(&self) -> ServiceKind {
        ServiceKind::Kv
    }

    fn decoder(&self) -> Decoder {
        Decoder::of::<KvState>(self.kind()).with_import(etcd_import::read)
    }

    fn start<'a>(&self, member: Member<'a>) -> LocalBoxFuture<'a, anyhow::Result<Started>> {
        Box::pin(service::start(member))
    }

    fn check(&self, inputs: Inputs<'_>) -> anyhow::Result<Checked> {
        service::check(inputs).map(|()| Checked::default())
    }

    /// Counts the users and roles, if the backup has any.
    fn verify(&self, backup: &Backup) -> anyhow::Result<Option<String>> {
        let state = backup.state.decode::<KvState>()?;
        let (users, roles) = (state.auth().users.len(), state.auth().roles.len());
        let enabled = if state.auth().is_enabled {
            "enabled"
        } else {
            "disabled"
        };
        Ok((users + roles > 0).then(|| format!("users: {users}, roles: {roles}, authentication: {enabled}")))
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
