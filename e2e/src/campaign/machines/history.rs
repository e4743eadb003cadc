//! The clients that record a key-value store's history, which must be linearizable.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use operator_api::ServiceKind;

use super::{Oracle, PASSWORD, Rack};
use crate::Site as _;
use crate::kv::campaign::{CHANGES_BETWEEN_FAULTS, Summary, check_with};
use crate::kv::faults::{await_alone, await_answers, await_changes};
use crate::kv::load::{Load, LoadOptions, RunningLoad};

/// The number of clients of a campaign that asks for no load, and the pause between their operations.
const SLOW_CLIENTS: (u64, Duration) = (2, Duration::from_millis(50));
/// The number of operations that must complete under each fault that leaves a sound quorum.
const ANSWERS_PER_FAULT: u64 = 20;

/// A history ends before a round that may lose writes, and the next one begins after it.
#[derive(Default)]
pub(super) struct History {
    running: Option<RunningLoad>,
    /// Root's token, if the first load has closed the store.
    token: Option<String>,
    checked: Vec<Summary>,
}

impl History {
    /// What a client needs to read and write.
    pub(super) fn token(&self) -> &str {
        self.token.as_deref().unwrap_or(PASSWORD)
    }

    /// The load, if it has clients that use this machine without a quorum.
    fn load_at(&self, number: usize) -> Option<&Load> {
        let load = self.running.as_ref().map(|running| &*running.load);
        load.filter(|load| load.is_local() && number <= load.members())
    }

    pub(super) fn restarts(&self, number: usize) {
        self.load_at(number)
            .inspect(|load| load.local_reads.new_life(number - 1));
    }

    pub(super) fn loses_disk(&self, number: usize) {
        self.load_at(number)
            .inspect(|load| load.remembered.disk_lost(number - 1));
    }

    pub(super) fn await_alone(&self, number: usize) -> anyhow::Result<()> {
        self.load_at(number)
            .map_or(Ok(()), |load| await_alone(load, number - 1))
    }

    pub(super) fn await_progress(&self) -> anyhow::Result<()> {
        let Some(RunningLoad { load, .. }) = &self.running else {
            return Ok(());
        };
        let broken = load.broken();
        ensure!(broken.is_empty(), Oracle::Linearizable.failed(broken.join("; ")));
        let progress =
            await_answers(load, ANSWERS_PER_FAULT).and_then(|()| await_changes(load, CHANGES_BETWEEN_FAULTS));
        progress.context(Oracle::Quorum.failed("the load is not served"))
    }
}

impl Rack<'_> {
    pub(super) fn start_history(&mut self) -> anyhow::Result<()> {
        if self.campaign.service != ServiceKind::Kv || self.history.running.is_some() {
            return Ok(());
        }
        let members = self
            .servers()
            .map(|number| Ok(self.machines.member_address(number)?.to_string()));
        let members = members.collect::<anyhow::Result<_>>()?;
        // The checker of etcd's revisions needs the store's whole history.
        let is_full = self.campaign.clients > 0 && self.history.checked.is_empty();
        let options = LoadOptions {
            seed: self.campaign.seed.wrapping_add(self.round as u64),
            clients: if is_full {
                self.campaign.clients
            } else {
                SLOW_CLIENTS.0
            },
            local: is_full,
            etcd: is_full,
            users: is_full,
        };
        let running = match is_full {
            true => RunningLoad::start_at(members, options)?,
            false => RunningLoad::start_as(members, options, Some(self.history.token()), SLOW_CLIENTS.1)?,
        };
        self.history.token.clone_from(&running.load.token);
        self.history.running = Some(running);
        Ok(())
    }

    pub(super) fn check_history(&mut self) -> anyhow::Result<()> {
        if let Some(running) = self.history.running.take() {
            let checked = check_with(running, || {
                self.restart_all().and_then(|()| self.await_repaired())
            });
            self.history
                .checked
                .push(checked.context(Oracle::Linearizable.failed("at its end"))?);
        }
        Ok(())
    }

    /// Checks the last history, and returns the summaries of all.
    pub(in crate::campaign) fn finish(&mut self) -> anyhow::Result<Vec<Summary>> {
        self.check_history()?;
        Ok(std::mem::take(&mut self.history.checked))
    }
}
