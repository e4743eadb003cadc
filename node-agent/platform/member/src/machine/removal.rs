//! Removes unreachable members automatically: one that a new machine has replaced, and any after `removeAfterSeconds`.

use std::collections::BTreeMap;
use std::time::Duration;

use replication::{MemberInfo, Node, NodeId};
use tokio::time::Instant;

/// While this member leads, removes members that stay unreachable. The time restarts with each new leader. Never returns.
pub(super) async fn follow(node: Node, after: Option<Duration>) {
    let (mut voters, mut refused) = (Voters::default(), String::new());
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        let (status, now) = (node.status(), Instant::now());
        voters.update(&status.members, now);
        let Some((gone, because)) = voters
            .removable(&status.members, after, now)
            .filter(|_| status.serving)
        else {
            continue;
        };
        match node.remove(gone.id).await {
            Ok(()) => tracing::warn!(member = gone.name, because, "removed an unreachable member"),
            Err(error) => {
                let why = error.to_string();
                if why != refused {
                    tracing::warn!(
                        member = gone.name,
                        why,
                        "cannot remove an unreachable member yet; retrying later"
                    );
                    refused = why;
                }
            }
        }
    }
}

/// When each voter joined; `None` for those that were there when this process first saw the group.
#[derive(Default)]
struct Voters(BTreeMap<NodeId, Option<Instant>>);

impl Voters {
    fn update(&mut self, members: &[MemberInfo], now: Instant) {
        let joined = (!self.0.is_empty()).then_some(now);
        let voters = members.iter().filter(|member| member.voter);
        self.0 = voters
            .map(|voter| (voter.id, *self.0.get(&voter.id).unwrap_or(&joined)))
            .collect();
    }

    /// Finds a member to remove, and the reason.
    fn removable<'a>(
        &self,
        members: &'a [MemberInfo],
        after: Option<Duration>,
        now: Instant,
    ) -> Option<(&'a MemberInfo, &'static str)> {
        let mut candidates = members
            .iter()
            .filter(|member| !member.voter || self.0.len() > VOTERS_MIN);
        candidates.find_map(|member| {
            let lasts = member.away.as_ref()?.lasts;
            let is_new = |voter: &MemberInfo| {
                let joined = self.0.get(&voter.id).copied().flatten();
                voter.away.is_none() && joined.is_some_and(|joined| now - joined <= lasts + NOTICED_WITHIN)
            };
            if member.voter
                && self.0.len().is_multiple_of(2)
                && lasts >= REPLACED_AFTER
                && members.iter().any(is_new)
            {
                Some((member, "a new member has taken its place"))
            } else {
                after
                    .filter(|after| lasts >= *after)
                    .map(|_| (member, "removeAfterSeconds have passed"))
            }
        })
    }
}

/// A successor may join this long before the leader notices that its predecessor is gone.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);

/// No voter is removed from a group of this size. With two voters left, either one would stop the group, even after the
/// third has returned.
const VOTERS_MIN: usize = 3;

/// How long a voter must have been unreachable before a new one counts as its successor. If it was only rebooting, it
/// joins again as a new member.
const REPLACED_AFTER: Duration = Duration::from_secs(10);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use replication::PeerOutage;

    use super::*;

    /// Voters that have been unreachable for these seconds; 0 for a reachable one.
    fn voters(away: &[u64]) -> Vec<MemberInfo> {
        let voter = |(id, seconds): (NodeId, &u64)| MemberInfo {
            id,
            name: id.to_string(),
            peer_address: String::new(),
            admin_address: String::new(),
            voter: true,
            matched_index: None,
            away: (*seconds > 0).then(|| PeerOutage {
                lasts: Duration::from_secs(*seconds),
                why: String::new(),
            }),
        };
        (1..).zip(away).map(voter).collect()
    }

    /// The member that is removed at each step. Steps are 10 s apart.
    fn removed(steps: &[&[u64]], after: Option<u64>) -> Vec<Option<NodeId>> {
        let (mut known, after, mut now) = (Voters::default(), after.map(Duration::from_secs), Instant::now());
        let step = |away: &&[u64]| {
            now += Duration::from_secs(10);
            known.update(&voters(away), now);
            known
                .removable(&voters(away), after, now)
                .map(|(member, _)| member.id)
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_voter_that_joins_during_an_outage_replaces_the_missing_one() {
        assert_eq!(
            removed(&[&[0, 1, 0], &[0, 5, 0, 0], &[0, 10, 0, 0]], None),
            [None, None, Some(2)]
        );
        assert_eq!(
            removed(&[&[0, 0, 0], &[0, 0, 0, 0], &[0, 10, 0, 0]], None),
            [None, None, Some(2)]
        );
        assert_eq!(
            removed(&[&[0, 0, 0], &[0, 0, 0, 0], &[0, 0, 0, 0], &[0, 10, 0, 0]], None),
            [None; 4]
        );
        assert_eq!(removed(&[&[0, 1, 0, 0], &[0, 99, 0, 0]], None), [None, None]);
    }

    #[test]
    fn three_voters_never_shrink_to_two() {
        assert_eq!(removed(&[&[0, 99, 0]], Some(10)), [None]);
        assert_eq!(removed(&[&[0, 99, 0, 0, 0]], Some(10)), [Some(2)]);
    }
}
