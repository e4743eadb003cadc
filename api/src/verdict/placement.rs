//! What it means for the verdict that members share a node or a zone, and so fail together. Pure.

use std::collections::BTreeMap;

use super::{Reason, Verdict};

/// With fewer zones, no placement survives the loss of each of them.
const ZONES_MIN: usize = 3;

/// Where a voter runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement<'a> {
    /// The member's name.
    pub member: &'a str,
    /// The name of its node.
    pub node: &'a str,
    /// The node's zone, if that is known.
    pub zone: Option<&'a str>,
}

impl Verdict {
    /// Counts the loss of a node as one failure, and reports members that share one. Also reports a zone whose loss
    /// takes the quorum, if the members could use enough `zones` to avoid that.
    pub fn add_placement(&mut self, voters: &[Placement<'_>], zones: usize) {
        let nodes = crowds(voters, |voter| Some(voter.node));
        let mut lost = 0;
        let tolerated = nodes.iter().take_while(|(_, members)| {
            lost += members.len();
            lost <= self.failures_tolerated
        });
        self.failures_tolerated = tolerated.count();
        for (node, members) in nodes.iter().filter(|(_, members)| members.len() > 1) {
            let problem = format!("{} share the node {node}", members.join(", "));
            self.add(Reason::SharedNode.finding(problem));
        }
        if let Some((zone, members)) = crowds(voters, |voter| voter.zone).first()
            && zones >= ZONES_MIN
            && members.len() > 1
            && members.len() * 2 >= voters.len()
        {
            let problem = format!(
                "the loss of the zone {zone} takes the quorum, because {} run there",
                members.join(", ")
            );
            self.add(Reason::SharedZone.finding(problem));
        }
    }
}

/// The members in each place, the fullest place first.
fn crowds<'a>(
    voters: &[Placement<'a>],
    place: impl Fn(&Placement<'a>) -> Option<&'a str>,
) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut crowds = BTreeMap::<_, Vec<_>>::new();
    for voter in voters {
        if let Some(place) = place(voter) {
            crowds.entry(place).or_default().push(voter.member);
        }
    }
    let mut crowds = Vec::from_iter(crowds);
    crowds.sort_by_key(|(_, members)| std::cmp::Reverse(members.len()));
    crowds
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::GroupHealth;

    #[test]
    fn members_that_fail_together_degrade_the_verdict() {
        // Each member is a node and a zone.
        for (members, zones, tolerated, reasons) in [
            (&["1a", "2b", "3c"][..], 3, 1, ""),
            (&["1a", "1a", "3c"], 2, 0, "SharedNode"),
            (&["1a", "2a", "3c"], 2, 1, ""),
            (&["1a", "2a", "3c"], 3, 1, "SharedZone"),
            (&["1a", "1a", "2b", "2b", "3c"], 3, 1, "SharedNode SharedNode"),
            (&["1a"], 3, 0, ""),
        ] {
            let voters = members.iter().map(|member| Placement {
                member,
                node: &member[..1],
                zone: Some(&member[1..]),
            });
            let mut verdict = Verdict {
                health: GroupHealth::Healthy,
                leader: None,
                failures_tolerated: members.len() / 2,
                findings: Vec::new(),
            };
            verdict.add_placement(&Vec::from_iter(voters), zones);
            let found = Vec::from_iter(verdict.findings.iter().map(|finding| finding.reason.as_str()));
            assert_eq!(
                (verdict.failures_tolerated, found.join(" ").as_str()),
                (tolerated, reasons),
                "{members:?}"
            );
            assert_eq!(verdict.health == GroupHealth::Healthy, reasons.is_empty());
        }
    }
}
