//! Checks at startup whether a member can trust its disk. If not, it discards its identity, log and snapshot, and waits
//! to be admitted as a new member. With entries missing from its log, it would vote as if it had never acknowledged
//! them.

use std::io;

use base::{blocking, is_disk_full};
use tracing::{info, warn};
use wal::{Durability, Wal};

use crate::contract::errors::{StartError, start_error};
use crate::contract::group::NodeId;
use crate::member::Member;
use crate::storage::data_dir::{DataDir, StoredIdentity};
use crate::storage::snapshot::SnapshotFile;

/// Refuses a directory that holds the state of another service.
pub(crate) fn check_service(data: &DataDir, service: &str) -> Result<(), StartError> {
    let found = data.service().map_err(start_error("cannot read service.json"))?;
    match found {
        Some(found) if found != service && !service.is_empty() => Err(StartError(format!(
            "{} belongs to a member of a {found} group, and this is a {service} member: give it an empty directory, or run \
             the service that the directory belongs to",
            data.path().display()
        ))),
        _ => Ok(()),
    }
}

impl Member {
    /// Records the service's name in the data directory, after its state was read successfully. This is best effort:
    /// the record only improves a later error message.
    pub(crate) fn note_service(&self) {
        if !self.service.is_empty()
            && self.data.service().is_ok_and(|found| found.is_none())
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

    /// Returns the stored identity if the member's log can be trusted. Otherwise returns `None` and clears the data
    /// directory, unless the directory is in quarantine.
    pub(crate) async fn usable_identity(&self) -> Result<Option<StoredIdentity>, StartError> {
        let Some(stored) = self
            .data
            .identity()
            .map_err(start_error("cannot read the member's identity"))?
        else {
            // Without an identity, any log or snapshot is a leftover: delete it.
            self.data
                .give_up()
                .map_err(start_error("cannot clear the data directory"))?;
            return Ok(None);
        };
        self.data
            .forget_bootstrap_plan()
            .map_err(start_error("cannot remove founding.json"))?;
        if let Some(alarm) = self.quarantine_alarm(stored.identity) {
            self.set_alarm(alarm);
            return Ok(None);
        }
        let may_be_short = self
            .data
            .log_may_be_short()
            .map_err(start_error("cannot read boot.json"))?;
        let distrust = if may_be_short {
            "the machine went down and its log was not synced (relaxed durability)"
        } else if !stored.is_bootstrapping && !self.data.log().is_dir() {
            "its log is missing"
        } else {
            return Ok(Some(stored));
        };
        self.give_up(stored.identity.node_id, distrust)?;
        Ok(None)
    }

    /// Opens the log. If it is corrupt, or there is a gap between the snapshot and the log, discards the identity and
    /// returns `None`.
    pub(crate) async fn open_log(&self, stored: &StoredIdentity) -> Result<Option<Wal>, StartError> {
        let durability = self.durability_of_this_run()?;
        let options = wal::Options {
            durability,
            ..wal::Options::default()
        };
        let distrust = match self.platform.open_log(self.data.log(), options).await {
            Ok((wal, recovered)) => {
                info!(last = ?recovered.last, committed = ?recovered.committed, cut = recovered.torn_bytes_cut, "log open");
                match self
                    .lacks_beginning(recovered.purged.map(|purged| purged.index))
                    .await?
                {
                    None => {
                        // Opening the log has fsynced whatever an earlier run with relaxed durability left unsynced. So
                        // `boot.json` can now describe this run.
                        let marked = self.data.mark(durability, false);
                        marked.map_err(start_error("cannot write boot.json"))?;
                        return Ok(Some(wal));
                    }
                    Some(why) => why,
                }
            }
            // A corrupt log is never truncated: entries that this member acknowledged may be missing.
            Err(error @ wal::OpenError::Corrupt { .. }) => error.to_string(),
            Err(error) => return Err(StartError(format!("cannot open the log: {error}"))),
        };
        self.give_up(stored.identity.node_id, &distrust)?;
        Ok(None)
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

    /// Describes the gap between the snapshot and the log, if there is one. `purged` is the index of the last purged
    /// entry.
    async fn lacks_beginning(&self, purged: Option<u64>) -> Result<Option<String>, StartError> {
        let Some(purged) = purged else {
            return Ok(None);
        };
        let file = SnapshotFile::new(self.data.path());
        let snapshot = blocking(move || file.open()).await.flatten();
        let last = snapshot.map(|found| Some(found?.meta.last_log_id.map_or(0, |id| id.index)));
        let lacks = match last {
            Ok(Some(last)) if last >= purged => return Ok(None),
            Ok(Some(last)) => format!("its snapshot ends at entry {last}"),
            Ok(None) => "its snapshot is missing".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => error.to_string(),
            Err(error) => return Err(start_error("cannot read the snapshot")(error)),
        };
        Ok(Some(format!(
            "{lacks}, and its log holds only the entries after {purged}"
        )))
    }

    fn give_up(&self, id: NodeId, why: &str) -> Result<(), StartError> {
        self.set_alarm(format!(
            "node {id} gave up its identity and waits to be admitted under a new one: {why}"
        ));
        self.data
            .give_up()
            .map_err(start_error("cannot clear the data directory"))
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
        data.give_up().unwrap();
        check_service(&data, "kv").unwrap();
    }
}
