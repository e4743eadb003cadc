//! Updates members' addresses in the Raft membership when a machine restarts with a new address and its old data.

use std::time::Duration;

use net::gossip::{Member, View};
use replication::{MemberInfo, Node, NodeId};
use tokio::time::sleep;
use uuid::Uuid;

use crate::health::discovery::Discovery;

/// While this member leads, records the names and addresses that the others publish by gossip. Ends with the member.
pub(super) async fn follow(node: Node, discovery: Discovery) {
    let mut looks = 0;
    loop {
        base::next_tick(LOOK_PAUSE).await;
        let status = node.status();
        let (Some(view), Some(group), true) = (discovery.view(), status.group_id, status.serving) else {
            continue;
        };
        let Some((id, member)) = moved(&view, group, &status.members) else {
            looks = 0;
            continue;
        };
        looks += 1;
        if looks < SETTLES_AFTER_LOOKS && Some(id) != status.node_id {
            continue;
        }
        let facts = member.facts.clone();
        let recorded = node.record(id, member.name.clone(), facts.peer_address, facts.admin_address);
        if let Err(error) = recorded.await {
            let (member, why) = (&member.name, error.to_string());
            tracing::warn!(
                member,
                why,
                "cannot record a member's new address in the Raft membership; retrying"
            );
            sleep(AGAIN_AFTER).await;
        }
    }
}

/// Finds a member whose name or address in gossip differs from that in the Raft membership. Returns it with its node
/// ID.
fn moved<'a>(view: &'a View, group: Uuid, recorded: &[MemberInfo]) -> Option<(NodeId, &'a Member)> {
    let group = group.to_string();
    recorded.iter().find_map(|recorded| {
        let mut named = view.members.iter().filter(|member| {
            let facts = &member.facts;
            member.state.is_alive()
                && facts.node_id == Some(recorded.id)
                && facts.group_id.as_ref() == Some(&group)
        });
        // Require exactly one match: just after an address change, gossip still considers the process at the old
        // address alive.
        let (Some(member), None) = (named.next(), named.next()) else {
            return None;
        };
        let is_recorded = member.name == recorded.name
            && member.facts.peer_address == recorded.peer_address
            && member.facts.admin_address == recorded.admin_address;
        (!is_recorded).then_some((recorded.id, member))
    })
}

/// Polling interval.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// A follower's new address is recorded only after this many consecutive polls. The machine at the new address may be a
/// clone that booted just before the original. The delay lets the original appear at the recorded address, which takes
/// precedence.
const SETTLES_AFTER_LOOKS: u32 = 5;

/// Delay before a failed address change is retried.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use net::gossip::{Facts, State};

    use super::*;

    #[test]
    fn a_member_has_moved_once_its_former_address_is_unreachable() {
        let group = Uuid::from_u128(1);
        let member = |host: &str, state| Member {
            name: host.to_owned(),
            facts: Facts {
                group_id: Some(group.to_string()),
                node_id: Some(5),
                peer_address: format!("{host}:7401"),
                admin_address: format!("{host}:9401"),
                ..Facts::default()
            },
            address: "127.0.0.1:7401".parse().unwrap(),
            state,
            phi: 0.0,
            silent_for: Duration::ZERO,
        };
        let recorded = [MemberInfo {
            id: 5,
            name: "10.0.0.2".to_owned(),
            peer_address: "10.0.0.2:7401".to_owned(),
            admin_address: "10.0.0.2:9401".to_owned(),
            voter: true,
            matched_index: None,
            away: None,
        }];
        let mut view = View {
            members: vec![member("10.0.0.2", State::Up)],
            ..View::default()
        };
        assert_eq!(moved(&view, group, &recorded), None);
        view.members.push(member("10.0.0.12", State::Up));
        assert_eq!(moved(&view, group, &recorded), None);
        view.members[0].state = State::Suspected;
        assert_eq!(moved(&view, group, &recorded), Some((5, &view.members[1])));
        assert_eq!(moved(&view, Uuid::from_u128(2), &recorded), None);
    }
}
