//! Checks at startup whether a member can trust its disk, and quarantines the disk if not.

use std::sync::Arc;

use base::{blocking, error_chain, is_disk_full};
use tracing::{info, warn};
use uuid::Uuid;
use wal::{Durability, Wal, is_damage};

use crate::contract::errors::{StartError, start_error};
use crate::contract::group::Identity;
use crate::contract::repairs::Repaired;
use crate::member::Member;
use crate::member::remains::{Cause, Disk, Remains};
use crate::storage::data_dir::{DataDir, StoredIdentity};
use crate::storage::legacy;
use crate::storage::replacement::{MEMBER_FILES, QUARANTINED_DIR, SET_ASIDE_DIR};
use crate::storage::snapshot::{SnapshotData, SnapshotFile, describe_damage};

/// Refuses a directory that holds the state of another service.
pub(crate) fn check_service(data: &DataDir, service: &str) -> Result<(), StartError> {
    let found = match (data.record(), data.service()) {
        // Unlike service.json, the record has a checksum.
        (Some(record), _) if record.service == service => return Ok(()),
        (record, Err(error)) if is_damage(&error) => record.map(|record| record.service),
        (_, found) => found.map_err(start_error("cannot read service.json"))?,
    };
    match found {
        Some(found) if found != service && !service.is_empty() => Err(StartError(format!(
            "{} belongs to a member of a {found} group, and this is a {service} member: give it an empty directory, or run \
             the service that the directory belongs to",
            data.path().display()
        ))),
        _ => Ok(()),
    }
}

/// The open log, and the snapshot if it has just been verified.
pub(crate) type Checked = (Wal, Option<SnapshotData>);

impl Member {
    /// Records the service's name in the data directory, after its state was read successfully. This is best effort:
    /// the record only improves a later error message.
    pub(crate) fn note_service(&self) {
        if !self.service.is_empty()
            && !self
                .data
                .service()
                .is_ok_and(|found| found.as_deref() == Some(self.service))
            && let Err(error) = self.data.set_service(self.service)
        {
            warn!(
                %error,
                "cannot record the service's name in service.json; check that the data directory is writable"
            );
        }
    }

    /// Builds the error for a failed start of Raft. If the directory records no service, the state may belong to
    /// another service, which looks like corruption here.
    pub(crate) fn unreadable(&self, error: &impl std::fmt::Display) -> StartError {
        let other = match self.data.service() {
            Ok(None) => "; the directory may belong to a group of another service",
            _ => "",
        };
        StartError(format!("Raft did not start: {error}{other}"))
    }

    /// Returns the stored identity and the open files, if the disk can be trusted. Returns `None` for an empty disk, and
    /// for one that is now in quarantine.
    pub(crate) async fn check_disk(&self) -> Result<Option<(StoredIdentity, Checked)>, StartError> {
        let (identity, cause) = match self.stored_identity()? {
            Some(stored) => match self.trusted_log(stored).await? {
                Ok(checked) => return Ok(Some((stored, checked))),
                Err(cause) => (stored.identity, cause),
            },
            None if self.has_trace_of_group() => (
                Identity {
                    group_id: Uuid::nil(),
                    node_id: 0,
                },
                Cause::Unidentified,
            ),
            None => {
                self.set_disk(Disk::Empty);
                return Ok(None);
            }
        };
        warn!(
            why = cause.sentence(identity),
            "this member distrusts its disk, and keeps the data in quarantine"
        );
        let data = self.data.clone();
        let options = wal::Options {
            may_have_gaps: cause == Cause::Unsynced,
            ..self.log_checks(identity)
        };
        let options = self.platform.expose_log(&data.log(), options);
        let remains = blocking(move || Remains::read(&data, identity, cause, &options))
            .await
            .flatten();
        let remains = remains.map_err(start_error("cannot read the data in quarantine"))?;
        self.set_disk(Disk::Quarantined(Arc::new(remains)));
        Ok(None)
    }

    fn has_trace_of_group(&self) -> bool {
        let is_unborn = |name| legacy::is_of_unborn_group(name, self.data.has_mark("founding.json"));
        let mut traces = MEMBER_FILES.into_iter().chain([QUARANTINED_DIR, SET_ASIDE_DIR]);
        traces.any(|name| self.data.has_mark(name) && !is_unborn(name))
    }

    /// Reads the identity. If its file is damaged or missing, restores it from the second copy.
    pub(crate) fn stored_identity(&self) -> Result<Option<StoredIdentity>, StartError> {
        match self.data.identity() {
            Ok(Some(stored)) => return Ok(Some(stored)),
            Err(error) if !is_damage(&error) => return Err(start_error("cannot read identity.json")(error)),
            _ => {}
        }
        let Some(record) = self.data.record() else {
            return Ok(None);
        };
        let stored = StoredIdentity {
            identity: record.identity,
            is_bootstrapping: false,
        };
        self.data
            .set_identity(&stored)
            .map_err(start_error("cannot repair identity.json"))?;
        self.faults
            .repairs
            .record(Repaired::Identity, "identity.json was damaged or missing");
        Ok(Some(stored))
    }

    fn log_checks(&self, identity: Identity) -> wal::Options {
        let record = self.data.record().filter(|record| record.identity == identity);
        wal::Options {
            may_have_gaps: false,
            must_reach: record.and_then(|record| record.log_reaches),
            ..wal::Options::default()
        }
    }

    async fn trusted_log(&self, stored: StoredIdentity) -> Result<Result<Checked, Cause>, StartError> {
        self.data
            .forget_bootstrap_plan()
            .map_err(start_error("cannot remove founding.json"))?;
        if let Some(cause) = Cause::marked(&self.data, stored.identity) {
            return Ok(Err(cause));
        }
        let may_be_short = self.data.log_may_be_short(self.options.durability);
        if may_be_short.map_err(start_error("cannot read boot.json"))? {
            return Ok(Err(Cause::Unsynced));
        }
        let file = SnapshotFile::new(self.data.path());
        let verified = match blocking(move || file.open()).await.flatten() {
            Ok(found) => found,
            Err(error) if is_damage(&error) => {
                return Ok(Err(Cause::Damaged(Repaired::Snapshot, describe_damage(&error))));
            }
            Err(error) => return Err(start_error("cannot read the snapshot")(error)),
        };
        let snapshot = verified.as_ref().and_then(SnapshotData::position);
        let options = wal::Options {
            must_exist: !stored.is_bootstrapping,
            ..self.log_checks(stored.identity)
        };
        Ok(match self.open_log(options).await? {
            Ok(wal) if wal.purged().map(|last| last.index) > snapshot.map(|last| last.index) => {
                let state = if snapshot.is_some() {
                    "older than the start of the log"
                } else {
                    "missing"
                };
                Err(Cause::Damaged(
                    Repaired::Snapshot,
                    format!("the snapshot is {state}"),
                ))
            }
            opened => opened
                .map(|wal| (wal, verified))
                .map_err(|damage| Cause::Damaged(Repaired::Log, damage)),
        })
    }

    /// Opens the log with this run's durability. The inner error describes a corrupt log.
    pub(crate) async fn open_log(&self, options: wal::Options) -> Result<Result<Wal, String>, StartError> {
        let durability = self.durability_of_this_run()?;
        match self
            .platform
            .open_log(
                self.data.log(),
                wal::Options {
                    durability,
                    ..options
                },
            )
            .await
        {
            Ok((wal, recovered)) => {
                info!(last = ?recovered.last, committed = ?recovered.committed, cut = recovered.torn_bytes_cut, "log open");
                // Opening the log has fsynced whatever an earlier run with relaxed durability left unsynced. So
                // `boot.json` can now describe this run.
                self.data
                    .mark(durability, false)
                    .map_err(start_error("cannot write boot.json"))?;
                Ok(Ok(wal))
            }
            Err(error @ wal::OpenError::Corrupt { .. }) => Ok(Err(format!("log {error}"))),
            Err(error) => Err(StartError(format!(
                "cannot open the log: {}",
                error_chain(&error)
            ))),
        }
    }

    /// The durability to use: normally the configured one. Relaxed durability must be recorded in `boot.json`, so
    /// strict durability is used if the disk is too full for that file.
    fn durability_of_this_run(&self) -> Result<Durability, StartError> {
        if self.options.durability == Durability::Strict {
            return Ok(Durability::Strict);
        }
        match self.data.mark(Durability::Relaxed, false) {
            Ok(()) => Ok(Durability::Relaxed),
            Err(error) if is_disk_full(&error) => {
                warn!(%error, "boot.json cannot be written: this member uses strict durability until its next start");
                Ok(Durability::Strict)
            }
            Err(error) => Err(start_error("cannot write boot.json")(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_services_directory_is_refused_and_an_old_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        check_service(&data, "kv").unwrap();
        data.set_service("tftp").unwrap();
        check_service(&data, "tftp").unwrap();
        let refused = check_service(&data, "kv").unwrap_err();
        assert!(
            refused.0.contains("belongs to a member of a tftp group"),
            "{refused}"
        );
    }
}
