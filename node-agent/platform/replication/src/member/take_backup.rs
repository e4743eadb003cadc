//! Takes a backup of a member's applied state.

use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use tokio::time::timeout;

use crate::contract::config::{ConfigHistory, ExportTo};
use crate::contract::errors::MembershipError;
use crate::member::Member;
use crate::storage::backup::{BackupHeader, TakenBackup};
use crate::storage::envelope::STATE_BYTES_MAX;
use crate::storage::facts::Stamp;

/// How long a backup waits for this member to apply the requested index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const UNDECRYPTABLE: &str =
    "this member cannot decrypt the group's configuration: see its alarm, or try another member";

/// How a backup will be restored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackupUse {
    Alone,
    /// Later log entries are replayed on it, so its state must not be converted.
    Replay,
}

/// Takes a backup of this member's state, once everything up to `at_least` is applied.
pub(crate) async fn backup(
    member: &Arc<Member>,
    service: String,
    at_least: u64,
    used: BackupUse,
) -> Result<TakenBackup, MembershipError> {
    let Some(running) = member.running() else {
        return Err(MembershipError::Invalid(
            match member.quarantined() {
                Some(_) => {
                    "this member's data is in quarantine: back up another member, or copy the data directory"
                }
                None => "this member has not joined a group yet, so it has no data to back up",
            }
            .to_owned(),
        ));
    };
    let group_id = running.identity.group_id;
    let wanted = at_least.max(running.committed_at_start);
    let mut index = member.applied.index();
    let caught_up = timeout(CATCH_UP_TIMEOUT, index.wait_for(|index| *index >= wanted));
    match caught_up.await {
        Ok(Ok(_)) => {}
        Ok(Err(_)) => return Err(MembershipError::Stopping),
        Err(_) => {
            return Err(MembershipError::Timeout(format!(
                "this member has not applied entry {wanted} within {} s: try another member",
                CATCH_UP_TIMEOUT.as_secs()
            )));
        }
    }
    let member = member.clone();
    let take = move || {
        let view = member.applied.view();
        let config = exported(&member, &view.config).map_err(std::io::Error::other)?;
        let (state, secret) = match member.backup_hook() {
            Some(hook) if used == BackupUse::Replay => {
                let secrets = hook.secrets_of(&view.state).map_err(std::io::Error::other)?;
                (view.state, secrets)
            }
            Some(hook) => hook.export(view.state).map_err(std::io::Error::other)?,
            None => (view.state, None),
        };
        let stamp = Stamp::new(view.clock_ms, view.facts.wall_offset_ms);
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            service,
            group_id,
            member: member.options.name.clone(),
            index: view.meta.last_log_id.map_or(0, |id| id.index),
            unix_ms: stamp.wall_ms,
            secret,
        };
        TakenBackup::with_config(header, stamp.wall_offset_ms(), view.log_hash, config, state)
    };
    let taken = blocking(take)
        .await
        .flatten()
        .map_err(|error| MembershipError::Invalid(format!("cannot take the backup: {error}")))?;
    if taken.length() > STATE_BYTES_MAX {
        return Err(MembershipError::Invalid(
            "the state is too large for a backup".to_owned(),
        ));
    }
    Ok(taken)
}

/// The configuration for a backup. The data keys stay behind, so a backup opens nothing that the group writes later.
pub(crate) fn exported(member: &Member, config: &ConfigHistory) -> Result<ConfigHistory, &'static str> {
    if !config.keys().is_empty()
        && config
            .newest()
            .is_some_and(|newest| member.exported(newest, ExportTo::Backup).is_none())
    {
        return Err(UNDECRYPTABLE);
    }
    let versions = config.versions().iter().map(|version| {
        member
            .exported(version, ExportTo::Backup)
            .unwrap_or_else(|| version.clone())
    });
    let mut versions = Vec::from_iter(versions);
    let has_config = versions.last().is_some_and(|newest| newest.version > 0);
    versions.retain(|version| has_config && version.version > 0);
    Ok(ConfigHistory::new(versions, &[]))
}
