//! Checks the site's continuous backup.

use anyhow::ensure;
use operator_api::verdict::ContinuousStatus;

use super::site::{Site, VOTERS};
use crate::Admin;
use crate::archive::await_archived_by;
use crate::clock::{DEADLINE, eventually_slowly};

impl Site {
    /// Waits until the archive has everything that the whole group has committed so far.
    pub(super) fn await_archived(&self) -> anyhow::Result<ContinuousStatus> {
        await_archived_by(&Admin::new()?, || {
            self.machines
                .status(self.machines.leader(&Vec::from_iter(VOTERS), VOTERS.count())?)
        })
    }

    /// Takes a full backup, and fails unless a replay of the timeline arrives at its hash.
    pub(super) fn check_archive(&self) -> anyhow::Result<()> {
        let status = self.await_archived()?;
        ensure!(status.gap_unix_ms.is_none(), "{status:?}");
        let flags = self.archive.flags();
        let words = ["backup", "--keep-last", "1", "--service", self.service.name()];
        let words = Vec::from_iter(words.into_iter().chain(flags.iter().map(String::as_str)));
        eventually_slowly("a full backup", DEADLINE, || self.machines.run(1, &words))?;
        self.await_archived()?;
        let said = self.archive.run("restore --trial")?;
        ensure!(said.contains("gives the state of"), "{said}");
        Ok(())
    }
}
