//! Gives a member its identity in a group.

use std::io;
use std::sync::Arc;

use base::blocking;

use crate::contract::errors::MembershipError;
use crate::contract::group::Identity;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::membership::start::start_replaced;
use crate::membership::step::{Step, take};
use crate::storage::data_dir::{DataDir, StoredIdentity};
use crate::storage::replacement::{Keep, Replacement};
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
    let group = stored.identity.group_id;
    if stored.is_bootstrapping && !is_cache(group) {
        member.may_bootstrap().map_err(failed)?;
    }
    let keep = member.may_join(group).map_err(failed)?;
    if member
        .quarantined()
        .is_some_and(|kept| kept.identity == stored.identity)
    {
        return Err(failed(
            "its node id is in quarantine and must not be used again".to_owned(),
        ));
    }
    let data = member.data.clone();
    let replaced = blocking(move || store(&data, stored, snapshot.as_ref(), keep));
    replaced
        .await
        .flatten()
        .map_err(|error| failed(error.to_string()))?;
    start_replaced(member, stored)
        .await
        .map_err(|error| failed(error.to_string()))
}

fn store(data: &DataDir, stored: StoredIdentity, snapshot: Option<&StateView>, keep: Keep) -> io::Result<()> {
    // A retry continues with the files of the failed attempt, whose log may hold a vote.
    if !data.identity().is_ok_and(|found| found == Some(stored)) {
        let replacement = Replacement::begin(data)?;
        if let Some(snapshot) = snapshot {
            SnapshotFile::new(replacement.new.path()).replace(snapshot)?;
        }
        replacement.new.set_identity(&stored)?;
        replacement.commit(keep)?;
    }
    data.forget_bootstrap_plan()
}
