//! The two-phase bootstrap of a group by its seeds: all of them store the plan, then each starts from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tracing::info;
use uuid::Uuid;

use crate::contract::errors::MembershipError;
use crate::contract::group::{Identity, NodeId};
use crate::member::Member;
use crate::membership::bootstrap::client::{Client, call_seed};
use crate::membership::initialize::{FIRST_NODE_ID, Restored};
use crate::membership::join::adopt_identity;
use crate::membership::step::{CHANGE_TIMEOUT, invalid, take};
use crate::storage::bootstrap_plan::{BootstrapPlan, FIRST_INDEX, InitialMember};
use crate::storage::data_dir::StoredIdentity;
use crate::storage::snapshot::StateView;
use crate::transport::proto::{self, Introduction};

/// Builds the bootstrap plan: the seeds get node ids from `first` upwards, in the order of their addresses.
fn plan_for(group_id: Uuid, first: NodeId, seeds: &BTreeMap<String, Introduction>) -> BootstrapPlan {
    let members = (first..)
        .zip(seeds.values())
        .map(|(node_id, seed)| InitialMember {
            node_id,
            name: seed.name.clone(),
            peer_address: seed.peer_address.clone(),
            admin_address: seed.admin_address.clone(),
        });
    BootstrapPlan {
        group_id,
        members: members.collect(),
    }
}

impl From<&BootstrapPlan> for proto::Founding {
    fn from(plan: &BootstrapPlan) -> Self {
        let members = plan.members.iter().cloned().map(|initial| proto::Founder {
            node: initial.node_id,
            name: initial.name,
            peer_address: initial.peer_address,
            admin_address: initial.admin_address,
        });
        Self {
            group: plan.group_id.to_string(),
            founders: members.collect(),
        }
    }
}

impl TryFrom<proto::Founding> for BootstrapPlan {
    type Error = uuid::Error;

    fn try_from(plan: proto::Founding) -> Result<Self, uuid::Error> {
        let members = plan.founders.into_iter().map(|initial| InitialMember {
            node_id: initial.node,
            name: initial.name,
            peer_address: initial.peer_address,
            admin_address: initial.admin_address,
        });
        Ok(Self {
            group_id: Uuid::parse_str(&plan.group)?,
            members: members.collect(),
        })
    }
}

/// Bootstraps the group: has all seeds store the plan, then starts this member. `others` are the other seeds, by
/// address.
pub(super) async fn bootstrap(
    member: &Arc<Member>,
    own: Introduction,
    others: BTreeMap<String, Introduction>,
) -> Result<(), String> {
    let mut seeds = others.clone();
    seeds.insert(own.peer_address.clone(), own);
    let restored = Restored::read(member, member.platform.new_uuid(), seeds.len()).await;
    if let Some(restored) = restored.map_err(|error| error.to_string())? {
        let plan = plan_for(restored.group_id, restored.first_node_id, &seeds);
        prepare(member, &plan, &others).await?;
        let node_id = plan.node_id(&member.own_node()).ok_or("this member is no seed")?;
        let begun = restored.begin(member, node_id, plan.voters()).await;
        return begun.map(drop).map_err(|error| error.to_string());
    }
    let stored = take(member, |member| async move {
        // After a restart, reuse the stored plan, unless a seed has changed its name.
        let of = |group_id| plan_for(group_id, FIRST_NODE_ID, &seeds);
        let known = member.data.bootstrap_plan().map_err(|error| invalid(&error))?;
        let plan = match known {
            Some(known) if known == of(known.group_id) => return Ok(known),
            _ => of(member.platform.new_uuid()),
        };
        member
            .data
            .set_bootstrap_plan(&plan)
            .map_err(|error| invalid(&error))?;
        Ok(plan)
    });
    let plan = stored.await.map_err(|error| error.to_string())?;
    prepare(member, &plan, &others).await?;
    begin(member, plan.group_id).await
}

/// Has the other seeds store the plan.
async fn prepare(
    member: &Member,
    plan: &BootstrapPlan,
    others: &BTreeMap<String, Introduction>,
) -> Result<(), String> {
    let sent = &proto::Founding::from(plan);
    let asked = others.keys().map(|seed| async move {
        let call = async |mut client: Client| client.prepare(sent.clone()).await;
        let stored = call_seed(member, seed, CHANGE_TIMEOUT, call).await;
        stored.map_err(|why| format!("{seed} cannot take part in the bootstrap: {why}"))
    });
    join_all(asked).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    info!(group = %plan.group_id, "all seeds are ready; bootstrapping the group");
    Ok(())
}

/// Starts as an initial member of `group`, if the stored plan is still for that group.
pub(crate) async fn begin(member: &Arc<Member>, group: Uuid) -> Result<(), String> {
    let begun = take(member, |member| async move {
        let stored = member.data.bootstrap_plan().map_err(|error| invalid(&error))?;
        let own = member.own_node();
        let plan = stored.filter(|plan| plan.group_id == group);
        let Some((plan, node_id)) = plan.and_then(|plan| {
            let node_id = plan.node_id(&own)?;
            Some((plan, node_id))
        }) else {
            return Err(MembershipError::Invalid(format!(
                "this member is no longer part of the bootstrap plan of the group {group}"
            )));
        };
        // Nothing has been applied yet, so this initial state is the same on every member.
        let empty = member.applied.view();
        let state = (empty.config, empty.state);
        let snapshot = (!plan.is_restored())
            .then(|| StateView::of_new_group(FIRST_INDEX, empty.clock_ms, state, plan.voters()));
        let stored = StoredIdentity {
            identity: Identity {
                group_id: group,
                node_id,
            },
            is_bootstrapping: snapshot.is_some(),
        };
        adopt_identity(
            &member,
            stored,
            snapshot.transpose().map_err(|error| invalid(&error))?,
        )
        .await
    });
    begun.await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> BootstrapPlan {
        let seed = |name: &str| Introduction {
            name: name.to_owned(),
            peer_address: format!("{name}:1"),
            admin_address: format!("{name}:2"),
            ..Introduction::default()
        };
        let seeds = ["a", "b"].map(|name| (format!("{name}:1"), seed(name)));
        plan_for(Uuid::from_u128(7), FIRST_NODE_ID, &seeds.into())
    }

    #[test]
    fn stored_text() {
        assert_eq!(
            serde_json::to_string(&plan()).unwrap(),
            r#"{"groupId":"00000000-0000-0000-0000-000000000007","founders":[{"nodeId":1,"name":"a","peerAddress":"a:1","adminAddress":"a:2"},{"nodeId":2,"name":"b","peerAddress":"b:1","adminAddress":"b:2"}]}"#
        );
        let sent = proto::Founding::from(&plan());
        assert_eq!(BootstrapPlan::try_from(sent).unwrap(), plan());
    }

    #[test]
    fn initial_members_have_ids_that_no_later_member_gets() {
        assert!(plan().is_sound());
        let mut twice = plan();
        twice.members[1].node_id = 1;
        assert!(!twice.is_sound());
        let mut late = plan();
        late.members[1].node_id = FIRST_INDEX + 1;
        assert!(!late.is_sound());
    }
}
