//! How a group begins, from nothing or from a backup, and how a backup is taken.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use tokio::time::timeout;
use tracing::info;
use uuid::Uuid;

use crate::backup::{Backup, BackupHeader, Fetched, Keeper, RestoreFrom, TakenBackup};
use crate::checked::STATE_BYTES_MAX;
use crate::identity::{Identity, Stored};
use crate::lineage::in_lineage_of;
use crate::member::Member;
use crate::membership::become_member;
use crate::raft::snapshot::View;
use crate::raft::state_machine::Machine;
use crate::{Frozen, MembershipError, NodeId};

/// The founder's node id where there is no backup. Every other id is the index of a later log entry, and
/// those are greater.
const FOUNDER: NodeId = 1;
/// How long a backup waits until this member has applied what it should hold.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes this member the only voter of a new group.
pub(crate) async fn found(member: &Arc<Member>, group_id: Uuid) -> Result<Identity, MembershipError> {
    let (group_id, node_id, snapshot) = match fetch_backup(member).await? {
        None => (group_id, FOUNDER, None),
        Some(from) => {
            let now = member.platform.unix_ms();
            let (header, state) = read(member.applied.clone(), member.keeper(), from.clone(), now).await?;
            info!(
                file = %from.file.display(),
                from_group = %header.group_id,
                index = header.index,
                "founding a group from a backup"
            );
            let voters = BTreeMap::from([(header.founder(), member.own_node())]);
            let snapshot = View::of_new_group(header.index, header.unix_ms, state, voters)
                .map_err(|error| MembershipError::Invalid(format!("the backup cannot be used: {error}")))?;
            let group_id = in_lineage_of(header.group_id, group_id);
            (group_id, header.founder(), Some(snapshot))
        }
    };
    let stored = Stored {
        identity: Identity { group_id, node_id },
        founding: true,
    };
    become_member(member, stored, snapshot).await?;
    if let Some(source) = member.backup_source.get() {
        source.discard();
    }
    Ok(stored.identity)
}

/// The backup that the group begins with, once its file is there; none if the group begins empty or exists.
async fn fetch_backup(member: &Member) -> Result<Option<&RestoreFrom>, MembershipError> {
    let fetched = match member.backup_source.get() {
        _ if member.running().is_some() => Fetched::Nothing,
        Some(source) => source.fetch().await.map_err(MembershipError::Invalid)?,
        None => Fetched::Backup,
    };
    Ok(member
        .options
        .restore
        .as_ref()
        .filter(|_| fetched == Fetched::Backup))
}

/// Reads a backup and prepares its state for a group that is founded at `now_ms`: numbers go on beyond those
/// of the old group, and the new group's members can read it.
async fn read(
    machine: Arc<dyn Machine>,
    keeper: Option<Arc<dyn Keeper>>,
    from: RestoreFrom,
    now_ms: u64,
) -> Result<(BackupHeader, Frozen), MembershipError> {
    let checked = move || {
        let unusable = |why: &dyn Display| format!("the backup cannot be used: {why}");
        let Backup { mut header, state } =
            (from.read)(&from.file, now_ms).map_err(|error| error.to_string())?;
        header
            .check_service(&from.service)
            .map_err(|error| error.to_string())?;
        header.index = header.next_index(now_ms);
        let state = machine.renumber(&state, header.index);
        let state = state.map_err(|error| unusable(&error))?;
        let Some(keeper) = keeper else {
            return Ok((header, state));
        };
        let mut bytes = Vec::new();
        state(&mut bytes).map_err(|error| unusable(&error))?;
        let adopted = keeper.adopt(bytes.into(), header.secret.as_deref());
        let adopted = adopted.map_err(|why| unusable(&why))?;
        let state: Frozen = Box::new(move |to| to.write_all(&adopted));
        Ok((header, state))
    };
    blocking(checked)
        .await
        .map_err(|error| MembershipError::Invalid(format!("the backup cannot be used: {error}")))?
        .map_err(MembershipError::Invalid)
}

/// Takes a backup of this member's state, once everything up to `at_least` is applied.
pub(crate) async fn backup(
    member: &Arc<Member>,
    service: String,
    at_least: u64,
) -> Result<TakenBackup, MembershipError> {
    let Some(running) = member.running() else {
        return Err(MembershipError::Invalid(
            "this member has joined no group yet: it holds nothing".to_owned(),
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
                "this member has not applied entry {wanted} within {} s: ask another one",
                CATCH_UP_TIMEOUT.as_secs()
            )));
        }
    }
    let (applied, name) = (member.applied.clone(), member.options.name.clone());
    let secret = member.keeper().and_then(|keeper| keeper.secret());
    let take = move || {
        let view = applied.view();
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            service,
            group_id,
            member: name,
            index: view.meta.last_log_id.map_or(0, |id| id.index),
            unix_ms: view.clock_ms,
            secret,
        };
        TakenBackup::new(&header, view.state)
    };
    let taken = blocking(take)
        .await
        .flatten()
        .map_err(|error| MembershipError::Invalid(format!("the backup broke: {error}")))?;
    if taken.length() > STATE_BYTES_MAX {
        return Err(MembershipError::Invalid(
            "the state is too large for a backup".to_owned(),
        ));
    }
    Ok(taken)
}
