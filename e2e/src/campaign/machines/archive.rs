//! The oracles of the continuous backup.

use anyhow::{Context as _, ensure};
use operator_api::ServiceKind;
use operator_api::verdict::ContinuousStatus;
use serde_json::json;

use super::{Oracle, Oracles, PASSWORD, Rack};
use crate::archive::await_archived_by;
use crate::{Admin, Site};

/// A time on the client's clock, and the items that were written just before and after it.
pub(super) struct Moment {
    time: String,
    before: String,
    after: String,
}

impl Rack<'_> {
    /// Waits until the archive has everything that the group has committed so far.
    pub(super) fn await_archived(&self) -> anyhow::Result<ContinuousStatus> {
        await_archived_by(&Admin::new()?, || {
            self.machines.status(self.machines.await_leader()?)
        })
    }

    /// Takes a full backup, and fails unless a replay of the timeline arrives at its hash.
    pub(super) fn check_archive(&self) -> anyhow::Result<()> {
        let status = self
            .await_archived()
            .context(Oracle::Archive.failed("it lags behind the log"))?;
        ensure!(
            status.gap_unix_ms.is_none(),
            Oracle::Archive.failed(format!("it has a gap: {status:?}"))
        );
        let (service, flags) = (self.campaign.service, self.archive.flags().join(" "));
        let backup = format!("backup --keep-last 1 --service {service} {flags}");
        self.machines.at(self.admin()).await_cli(&backup, 0, "")?;
        self.await_archived()?;
        let said = self
            .archive
            .run("restore --trial")
            .context(Oracle::Archive.failed("it does not replay"))?;
        ensure!(said.contains("gives the state of"), Oracle::Archive.failed(said));
        Ok(())
    }

    /// Notes the time between two writes.
    pub(super) fn note_moment(&mut self, oracles: &Oracles<'_>) -> anyhow::Result<Moment> {
        // Two probes are at least one pause apart, which is how far the leader's clock may be from the client's.
        let pass_time = || (0..2).try_for_each(|_| oracles.await_served(|| Ok(())));
        let before = self.store()?;
        pass_time()?;
        let time = format!("{:.3}", jiff::Timestamp::now());
        pass_time()?;
        Ok(Moment {
            time,
            before,
            after: self.store()?,
        })
    }

    /// Fails unless a restore to this moment has only its first write.
    pub(super) fn check_moment(&self, Moment { time, before, after }: &Moment) -> anyhow::Result<()> {
        self.await_archived()?;
        // A local group inherits no tokens file, but etcd's users are data.
        let tokens = tempfile::NamedTempFile::new()?;
        let entry = json!({"name": "app", "token": PASSWORD, "access": "write"});
        std::fs::write(&tokens, json!({"tokens": [entry]}).to_string())?;
        let closing = match self.campaign.service {
            ServiceKind::Kv => (self.campaign.clients == 0).then(|| json!({"tokensFile": tokens.path()})),
            ServiceKind::Adc => Some(json!({"registeredOnly": true})),
            ServiceKind::Tftp => None,
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        };
        let is_closed = closing.is_some() || self.campaign.clients > 0;
        let restored = self.archive.restore_items(self.campaign.service, time, closing);
        let restored = restored.context(Oracle::Moment.failed(format!("{time} cannot be restored")))?;
        let mut client = restored.client()?;
        if is_closed {
            client = client.with_password(self.history.token());
        }
        ensure!(
            client.has(before, PASSWORD)?,
            Oracle::Moment.failed(format!(
                "{time} lacks `{before}`, which was acknowledged before it"
            ))
        );
        ensure!(
            client.is_refused(after)? || !client.has(after, PASSWORD)?,
            Oracle::Moment.failed(format!("{time} has `{after}`, which was written after it"))
        );
        Ok(())
    }
}
