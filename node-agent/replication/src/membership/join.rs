//! Gives a member its identity in a group.

use std::sync::{Arc, PoisonError};

use base::blocking;
use tracing::warn;

use crate::contract::errors::MembershipError;
use crate::contract::group::Identity;
use crate::member::Member;
use crate::membership::recovery::disk::set_aside;
use crate::membership::start::start_raft;
use crate::membership::step::{Step, take};
use crate::storage::data_dir::StoredIdentity;
use crate::storage::snapshot::{SnapshotFile, StateView};
use crate::storage::space::no_space_to_join;

/// Stores an identity durably and starts Raft under it. `snapshot`, if given, is the initial state.
pub(crate) async fn become_member(
    member: &Arc<Member>,
    stored: StoredIdentity,
    snapshot: Option<StateView>,
) -> Step<()> {
    take(member, |member| async move {
        adopt_identity(&member, stored, snapshot).await
    })
    .await
}

/// Like [`become_member`], for a caller that already runs inside [`take`].
pub(crate) async fn adopt_identity(
    member: &Arc<Member>,
    stored: StoredIdentity,
    snapshot: Option<StateView>,
) -> Step<()> {
    if let Some(running) = member.running() {
        return if running.identity == stored.identity {
            Ok(())
        } else {
            let Identity { group_id, node_id } = running.identity;
            Err(MembershipError::Invalid(format!(
                "this member is node {node_id} of group {group_id} already"
            )))
        };
    }
    if stored.identity.node_id == 0 {
        return Err(MembershipError::Invalid(
            "a node id must be at least 1".to_owned(),
        ));
    }
    let failed = |error: String| MembershipError::Invalid(format!("this member cannot join: {error}"));
    if let Some(why) = no_space_to_join(&member.platform, member.data.path()) {
        return Err(failed(why));
    }
    let joined = (!stored.is_bootstrapping).then_some(stored.identity.group_id);
    member.may_enter(joined).map_err(failed)?;
    member.begin_rebuilding();
    match member.quarantined() {
        Some(kept) if kept == stored.identity => {
            return Err(failed(
                "its node id is in quarantine and must not be used again".to_owned(),
            ));
        }
        Some(kept) if kept.group_id != stored.identity.group_id => {
            let data = member.data.clone();
            let set_aside = blocking(move || set_aside(&data, kept)).await;
            let note = set_aside.flatten().map_err(|error| failed(error.to_string()))?;
            warn!(
                note,
                "the data in quarantine was set aside instead of deleted, because it belongs to another group \
                 than the one this member joined"
            );
        }
        // The quarantined data can be deleted: a quorum has committed the new node id, so the group does not depend on
        // this disk.
        Some(_) => member.data.give_up().map_err(|error| failed(error.to_string()))?,
        None => {}
    }
    if let Some(snapshot) = snapshot {
        // Store the snapshot before the identity. After a failure in between, the next start deletes files that have no
        // identity.
        let file = SnapshotFile::new(member.data.path());
        blocking(move || file.replace(&snapshot))
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?;
    }
    member
        .data
        .set_identity(&stored)
        .map_err(|error| failed(error.to_string()))?;
    member
        .data
        .forget_bootstrap_plan()
        .map_err(|error| failed(error.to_string()))?;
    start_raft(member, stored)
        .await
        .map_err(|error| failed(error.to_string()))?;
    *member.alarm.lock().unwrap_or_else(PoisonError::into_inner) = None;
    Ok(())
}
