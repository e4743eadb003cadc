//! Runs continuous backup while this member leads. Every member measures the lag and keeps the unarchived log, because
//! each may be the next leader.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backup::{Archiver, ContentSource, LocalMember, archive_id};
use base::StateFile;
use operator_api::config::{ContinuousBackup, Deployment, GroupKeys};
use operator_api::verdict::ContinuousStatus;
use replication::{Role, Shutdown};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use crate::config::LiveConfig;

/// The task that follows the option `continuousBackup` and this member's role.
pub(super) struct ContinuousTask {
    stop: Shutdown,
    task: JoinSet<()>,
}

struct Supervisor {
    live: LiveConfig,
    files: Option<Arc<dyn ContentSource>>,
    status: watch::Sender<Option<ContinuousStatus>>,
    options: Option<ContinuousBackup>,
    /// The group's keys when the archiver started.
    keys: GroupKeys,
    /// At most one archiver, so that a stalled file server costs one thread.
    archiver: JoinSet<()>,
    stop_archiver: Shutdown,
    /// Applied indexes that are not archived yet, each with the time at which it was first seen.
    pending: VecDeque<(u64, Instant)>,
    origin: crate::health::Origin,
    copy: CopyRecord,
}

/// The content of [`COPY_FILE`].
#[derive(Debug, PartialEq, Eq)]
enum CopyRecord {
    Absent,
    /// This group was not restored from this archive.
    Of(Uuid, String),
    /// The file may name any group and archive.
    Unreadable,
}

impl CopyRecord {
    fn read(data_dir: &Path) -> Self {
        match StateFile::<(Uuid, String)>::new(data_dir, COPY_FILE).read() {
            Ok(Some((group, place))) => Self::Of(group, place),
            Ok(None) => Self::Absent,
            Err(error) => {
                tracing::warn!(%error, "cannot read the file, so this group counts as a copy");
                Self::Unreadable
            }
        }
    }
}

impl ContinuousTask {
    pub(super) fn start(
        live: LiveConfig,
        files: Option<Arc<dyn ContentSource>>,
        status: watch::Sender<Option<ContinuousStatus>>,
        origin: crate::health::Origin,
    ) -> Self {
        let supervisor = Supervisor {
            origin,
            copy: CopyRecord::read(&live.own().data_dir),
            live,
            files,
            status,
            options: None,
            keys: GroupKeys::default(),
            archiver: JoinSet::new(),
            stop_archiver: Shutdown::new(),
            pending: VecDeque::new(),
        };
        let stop = Shutdown::new();
        Self {
            task: JoinSet::from_iter([supervisor.run(stop.clone())]),
            stop,
        }
    }

    /// Archives the last entries, unless that takes longer than [`Archiver::FLUSH_TIMEOUT`].
    pub(super) async fn finish(mut self) {
        self.stop.request();
        timeout(Archiver::FLUSH_TIMEOUT, self.task.join_next()).await.ok();
    }
}

impl Supervisor {
    async fn run(mut self, stop: Shutdown) {
        let (mut configs, mut roles) = (self.live.watch(), self.live.node().watch_roles());
        loop {
            let wanted = configs.borrow_and_update().config.continuous_backup.clone();
            self.follow(wanted);
            tokio::select! {
                () = stop.requested() => break,
                Ok(()) = configs.changed() => {}
                Ok(()) = roles.changed() => {}
                () = base::next_tick(SAMPLE_INTERVAL), if self.options.is_some() => {}
            }
        }
        self.stop_archiver.request();
        self.archiver.join_next().await;
    }

    fn follow(&mut self, wanted: Option<ContinuousBackup>) {
        let seen = self.live.node().status();
        let led = seen.group_id.filter(|_| seen.role == Role::Leader);
        let keys = self.live.backup_keys();
        if led.is_none() || wanted != self.options || keys.0.first() != self.keys.0.first() {
            self.stop_archiver.request();
        }
        self.archiver.try_join_next();
        if self.archiver.is_empty() {
            self.configure(wanted);
            let is_restored_elsewhere = seen.group_id.is_some_and(|group| self.may_be_copy(group));
            if let Some((group, mut options)) = led.filter(|_| self.has_config()).zip(self.options.clone()) {
                let own = self.live.own();
                options.adopt_archive &= !is_restored_elsewhere || self.is_option_own(seen.node_id);
                (options.archive.group_keys, self.keys) = (keys.clone(), keys);
                let archiver = Archiver {
                    member: LocalMember {
                        node: self.live.node().clone(),
                        service: own.service.kind(),
                        group,
                        files: self.files.clone(),
                    },
                    is_restored_elsewhere,
                    options,
                    must_exist: own.deployment() != Deployment::Pod,
                    status: self.status.clone(),
                };
                self.stop_archiver = Shutdown::new();
                let stop = self.stop_archiver.clone();
                self.archiver.spawn_blocking(move || archiver.run(&stop));
            }
        }
        self.measure(seen.applied_index);
    }

    /// Whether the group was restored from elsewhere than its archive.
    fn may_be_copy(&self, group: Uuid) -> bool {
        let Some(options) = &self.options else {
            return false;
        };
        match self
            .origin
            .is_from(&archive_id(&options.archive), &self.live.node().status())
        {
            Some(is_same) => !is_same && self.live.own().deployment() == Deployment::Machine,
            None => [
                CopyRecord::Of(group, options.archive.place.clone()),
                CopyRecord::Unreadable,
            ]
            .contains(&self.copy),
        }
    }

    /// Whether an administrator gave `continuousBackup` to this restored group, and not only to the original.
    fn is_option_own(&self, node_id: Option<u64>) -> bool {
        // The node IDs of a restored group count from the time of the restore in microseconds.
        let is_changed = |id: u64| {
            let later = self
                .live
                .history()
                .into_iter()
                .filter(|revision| revision.unix_ms >= id / 1000);
            later
                .flat_map(|revision| revision.changed)
                .any(|option| option == "continuousBackup")
        };
        self.live.own().continuous_backup == self.options || node_id.is_some_and(is_changed)
    }

    /// Whether this leader has the newest configuration. A base backup from before the first would lack the access rules.
    fn has_config(&self) -> bool {
        let node = self.live.node();
        node.lease().is_valid() && node.config().borrow().newest().is_some()
    }

    fn configure(&mut self, wanted: Option<ContinuousBackup>) {
        let place = |options: &Option<ContinuousBackup>| {
            options.as_ref().map(|options| options.archive.place.clone())
        };
        if place(&wanted) != place(&self.options) {
            self.status
                .send_replace(wanted.as_ref().map(|_| ContinuousStatus::default()));
            self.pending.clear();
        }
        self.options = wanted;
    }

    fn measure(&mut self, applied: u64) {
        self.status.send_modify(|status| {
            self.live
                .node()
                .keep_log_after(status.as_ref().map(|status| status.archived_index));
            let Some((status, options)) = status.as_mut().zip(self.options.as_ref()) else {
                return;
            };
            let is_full = self.pending.len() == SAMPLES_MAX;
            match self.pending.back_mut() {
                Some((index, _)) if is_full || *index == applied => *index = applied,
                _ => self.pending.push_back((applied, Instant::now())),
            }
            self.pending.retain(|(index, _)| *index > status.covered_index);
            status.lag_seconds = self
                .pending
                .front()
                .map_or(0, |(_, since)| since.elapsed().as_secs());
            status.loss_seconds_max = options.loss_seconds_max;
        });
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.stop_archiver.request();
    }
}

/// In the data directory of a group that was restored before log format 13: the group, and the archive that it was not
/// restored from.
const COPY_FILE: &str = "restored-elsewhere.json";

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// Later samples join the last one, which can only overstate the lag.
const SAMPLES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_record_of_a_copy_does_not_count_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(CopyRecord::read(dir.path()), CopyRecord::Absent);
        let whole = format!(r#"["{}","/backups"]"#, Uuid::max());
        for (text, expected) in [
            (&whole[..], CopyRecord::Of(Uuid::max(), "/backups".to_owned())),
            (&whole[..9], CopyRecord::Unreadable),
            ("", CopyRecord::Unreadable),
        ] {
            std::fs::write(dir.path().join(COPY_FILE), text).unwrap();
            assert_eq!(CopyRecord::read(dir.path()), expected);
        }
    }
}
