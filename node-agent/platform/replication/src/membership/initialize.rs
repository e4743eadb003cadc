//! Bootstraps a group with a single voter, and reads the backup that a new group is restored from.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::blocking;
use openraft::async_runtime::WatchReceiver as _;
use tracing::info;
use uuid::Uuid;

use crate::contract::config::ConfigHistory;
use crate::contract::errors::MembershipError;
use crate::contract::group::{Identity, NodeId};
use crate::contract::lineage::in_lineage_of;
use crate::contract::state::Frozen;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::membership::join::become_member;
use crate::raft::running::Running;
use crate::raft::state_machine::Machine;
use crate::storage::backup::{Backup, BackupHook, RestoreFrom};
use crate::storage::data_dir::StoredIdentity;
use crate::storage::snapshot::StateView;
use crate::storage::types::MemberNode;

/// The node id of the first member of an empty group. All other node ids are indexes of later log entries, which are
/// greater.
pub(super) const FIRST_NODE_ID: NodeId = 1;

/// Makes this member the only voter of a new group.
pub(crate) async fn initialize(member: &Arc<Member>, group_id: Uuid) -> Result<Identity, MembershipError> {
    if !is_cache(group_id) {
        member.may_bootstrap().map_err(MembershipError::Invalid)?;
    }
    if let Some(restored) = Restored::read(member, group_id, 1).await? {
        let node_id = restored.first_node_id;
        return restored
            .begin(member, node_id, BTreeMap::from([(node_id, member.own_node())]))
            .await;
    }
    member.awaited_copies.store(0, Ordering::Relaxed);
    begin(
        member,
        Identity {
            group_id,
            node_id: FIRST_NODE_ID,
        },
        None,
    )
    .await
}

/// Resolves once enough members have the state that this one has restored, or it does not lead. Learners count, because
/// they may need a command of their service before they can be promoted.
pub(crate) async fn await_copies(member: &Member, running: &Running) {
    let awaited = member.awaited_copies.load(Ordering::Relaxed);
    if awaited == 0 {
        return;
    }
    let mut metrics = running.raft.metrics();
    loop {
        let copies = metrics
            .borrow_and_update()
            .replication
            .as_ref()
            .map(|all| all.values().flatten().count());
        match copies {
            Some(copies) if copies >= awaited => return member.awaited_copies.store(0, Ordering::Relaxed),
            Some(_) if metrics.changed().await.is_ok() => {}
            _ => return,
        }
    }
}

async fn begin(
    member: &Arc<Member>,
    identity: Identity,
    snapshot: Option<StateView>,
) -> Result<Identity, MembershipError> {
    let stored = StoredIdentity {
        identity,
        is_bootstrapping: true,
    };
    become_member(member, stored, snapshot).await?;
    if let Some(discard) = member.hooks.discard_backup.get() {
        discard();
    }
    Ok(identity)
}

/// The first state of a restored group.
pub(super) struct Restored {
    pub(super) group_id: Uuid,
    /// The voters count from here. Later members get the indexes of later entries, which are greater.
    pub(super) first_node_id: NodeId,
    backup: Backup,
    state: (ConfigHistory, Frozen),
}

impl Restored {
    /// Reads the member's backup for a group with this many `voters`; `None` if the group starts empty.
    pub(super) async fn read(
        member: &Member,
        group_id: Uuid,
        voters: usize,
    ) -> Result<Option<Self>, MembershipError> {
        // Any other error than a missing file must stop the bootstrap, which reading it does.
        let is_absent = |from: &RestoreFrom| from.is_optional && matches!(from.file.try_exists(), Ok(false));
        let from = member.options.restore.as_ref();
        let Some(from) = from.filter(|from| member.running().is_none() && !is_absent(from)) else {
            return Ok(None);
        };
        let now = member.platform.unix_ms();
        let (mut backup, state) =
            read(member.applied.clone(), member.backup_hook(), from.clone(), now).await?;
        let group_id = in_lineage_of(backup.header.group_id, group_id);
        let config = restored_config(member, backup.state.config.clone()).await?;
        if let Some(note) = member.hooks.note_restore.get().cloned() {
            let header = backup.header.clone();
            let noted = blocking(move || note(group_id, &header)).await.flatten();
            noted.map_err(|error| MembershipError::Invalid(format!("cannot record the restore: {error}")))?;
        }
        backup.header.index = backup.header.next_index(now);
        let first_node_id = backup.header.first_node_id();
        backup.header.index += voters as u64 - 1;
        info!(
            file = %from.file.display(),
            from_group = %backup.header.group_id,
            index = backup.header.index,
            "restoring a group from a backup"
        );
        Ok(Some(Self {
            group_id,
            first_node_id,
            backup,
            state: (config, state),
        }))
    }

    /// Starts the member as the one of the `voters` that has `node_id`.
    pub(super) async fn begin(
        self,
        member: &Arc<Member>,
        node_id: NodeId,
        voters: BTreeMap<NodeId, MemberNode>,
    ) -> Result<Identity, MembershipError> {
        let Self {
            group_id,
            backup,
            state,
            ..
        } = self;
        let mut snapshot = StateView::of_new_group(backup.header.index, backup.clock_ms(), state, voters)
            .map_err(|error| MembershipError::Invalid(format!("the backup cannot be used: {error}")))?;
        snapshot.facts.wall_offset_ms = backup.state.wall_offset_ms;
        begin(member, Identity { group_id, node_id }, Some(snapshot)).await
    }
}

/// The configuration that a group begins with, given that in its backup.
async fn restored_config(member: &Member, config: ConfigHistory) -> Result<ConfigHistory, MembershipError> {
    let Some(restore) = member.hooks.restore_config.get().cloned() else {
        return Ok(config);
    };
    let restored = blocking(move || Ok(ConfigHistory::new(restore(&config)?, config.keys()))).await;
    restored
        .unwrap_or_else(|error| Err(error.to_string()))
        .map_err(MembershipError::Invalid)
}

/// Reads a backup and adapts its state to a group that is restored at `now_ms`: counters continue above the old
/// group's, and the new group's members can read it.
async fn read(
    machine: Arc<dyn Machine>,
    backup_hook: Option<Arc<dyn BackupHook>>,
    from: RestoreFrom,
    now_ms: u64,
) -> Result<(Backup, Frozen), MembershipError> {
    let checked = move || {
        let unusable = |why: &dyn Display| format!("the backup cannot be used: {why}");
        let backup = (from.read)(&from.file, now_ms).map_err(|error| error.to_string())?;
        backup
            .header
            .check_service(&from.service)
            .map_err(|error| error.to_string())?;
        let state = machine.renumber(&backup.state, backup.header.next_index(now_ms));
        let state = state.map_err(|error| unusable(&error))?;
        let Some(backup_hook) = backup_hook else {
            return Ok((backup, state));
        };
        let mut bytes = Vec::new();
        state(&mut bytes).map_err(|error| unusable(&error))?;
        let adopted = backup_hook.adopt(bytes.into(), backup.header.secret.as_deref());
        let adopted = adopted.map_err(|why| unusable(&why))?;
        let state: Frozen = Box::new(move |to| to.write_all(&adopted));
        Ok((backup, state))
    };
    blocking(checked)
        .await
        .map_err(|error| MembershipError::Invalid(format!("the backup cannot be used: {error}")))?
        .map_err(MembershipError::Invalid)
}
