//! Decisions of disaster recovery, the same on machines and in Kubernetes: whether a group has lost its quorum, which
//! survivor becomes the new group, and when a member may be replaced.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{Initialization, Observed, answered, group_of, is_quorum, names};
use crate::admin::{GroupMember, Holdings, LogEnd, MemberStatus, Role};

/// Prefix of the alarm that a member raises when its recovery fails.
pub const RECOVERY_FAILED: &str = "disaster recovery failed";

/// Part of the alarm of a member in quarantine that can be repaired in place.
pub const KEEPS_NODE_ID: &str = "The member keeps its node ID";

/// What a member reports as its group if it has data, but has lost its identity.
pub(super) const UNKNOWN_GROUP: &str = "00000000-0000-0000-0000-000000000000";

/// Whether a group has a quorum, judged by the members that respond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Quorum<'a> {
    /// A member is the leader and holds its lease.
    Held,
    /// The group has no leader.
    Missing(Outage<'a>),
    /// No reachable member holds data.
    NoData,
    /// The reachable members hold the data of different groups, with these UUIDs.
    Mixed(BTreeSet<&'a str>),
}

/// A group without a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage<'a> {
    /// The group's UUID.
    pub group_id: &'a str,
    /// Reachable members that hold the group's data; at least one. Those without a node id keep it in quarantine.
    pub survivors: Vec<&'a MemberStatus>,
    /// Names of the voters that are reachable but have lost their data, or keep it in quarantine.
    pub emptied: Vec<&'a str>,
    /// Names of the unreachable voters.
    pub unreachable: Vec<&'a str>,
    /// How many voters the group has.
    pub voters: usize,
}

/// Determines from the members' statuses whether a group has a quorum. Ignores members that still belong to an old
/// group that disaster recovery has replaced.
pub fn quorum<'a>(answers: impl IntoIterator<Item = &'a MemberStatus>) -> Quorum<'a> {
    let is_member = |status: &&MemberStatus| status.role != Role::Cache && status.detail.is_some();
    let answers: Vec<_> = answers.into_iter().filter(is_member).collect();
    let is_current = |status: &&MemberStatus| {
        let mut groups = answers.iter().filter_map(|other| group_of(other));
        !members(status).is_empty() && !groups.any(|group| replaces(group, status))
    };
    let mut survivors: Vec<_> = answers.iter().copied().filter(is_current).collect();
    // A follower is ready only while it gets heartbeats, so a leader exists even if its admin port is unreachable.
    let follows = |status: &MemberStatus| {
        let detail = status.detail.as_ref();
        status.role == Role::Follower && detail.is_some_and(|detail| detail.ready)
    };
    if survivors.iter().any(|status| status.leads() || follows(status)) {
        return Quorum::Held;
    }
    let groups: BTreeSet<_> = survivors.iter().filter_map(|status| group_of(status)).collect();
    let newest = survivors.iter().copied();
    let newest = newest.max_by_key(|status| (status.term, status.applied_index));
    let (Some(newest), Some(group_id)) = (newest, groups.first().copied()) else {
        return all_in_quarantine(&answers);
    };
    if groups.len() > 1 {
        return Quorum::Mixed(groups);
    }
    let voters = || members(newest).iter().filter(|member| member.voter);
    let (emptied, unreachable) = voters()
        .filter(|voter| {
            !survivors
                .iter()
                .any(|status| status.node_id == Some(voter.node_id))
        })
        .map(|voter| voter.name.as_str())
        .partition(|name| answers.iter().any(|status| status.name == *name));
    survivors.extend(
        answers
            .iter()
            .filter(|status| quarantined_group(status) == Some(group_id)),
    );
    Quorum::Missing(Outage {
        group_id,
        emptied,
        unreachable,
        voters: voters().count(),
        survivors,
    })
}

/// The state of a group none of whose reachable members trusts its disk.
fn all_in_quarantine<'a>(answers: &[&'a MemberStatus]) -> Quorum<'a> {
    let groups: BTreeSet<_> = answers
        .iter()
        .filter_map(|status| quarantined_group(status))
        .collect();
    let Some(group_id) = groups.iter().copied().max_by_key(|group| first_index(group)) else {
        return Quorum::NoData;
    };
    if groups
        .iter()
        .any(|group| *group != UNKNOWN_GROUP && !is_same_lineage(group, group_id))
    {
        return Quorum::Mixed(groups);
    }
    let survivors = answers
        .iter()
        .copied()
        .filter(|status| quarantined_group(status) == Some(group_id));
    Quorum::Missing(Outage {
        group_id,
        survivors: survivors.collect(),
        emptied: answers.iter().map(|status| status.name.as_str()).collect(),
        unreachable: Vec::new(),
        voters: answers.len(),
    })
}

/// The group whose data the member keeps in quarantine, because it distrusts its disk.
pub(super) fn quarantined_group(status: &MemberStatus) -> Option<&str> {
    let detail = status.detail.as_ref().filter(|_| status.node_id.is_none())?;
    detail.group_id.as_deref()
}

/// The alarm of a member in quarantine, which says what a recovery from it loses; `None` for any other member.
#[must_use]
pub fn quarantine_report(status: &MemberStatus) -> Option<String> {
    quarantined_group(status)?;
    Some(format!(
        "{}: {}",
        status.name,
        status.detail.as_ref()?.alarm.as_ref()?
    ))
}

impl<'a> Quorum<'a> {
    /// Checks that disaster recovery is safe, and returns the outage to recover from. With `force`, the administrator
    /// asserts that the unreachable members are gone and that the others will not elect a leader, and accepts the loss
    /// that members in quarantine report.
    ///
    /// # Errors
    /// The reason why the group must not be recovered.
    pub fn recoverable(self, force: bool) -> Result<Outage<'a>, String> {
        match self {
            Self::Held => Err("the group has a leader and a quorum: it needs no recovery".to_owned()),
            Self::NoData => Err(
                "no reachable member holds data: start a member that still has its disk, or restore a backup"
                    .to_owned(),
            ),
            Self::Mixed(groups) => Err(format!(
                "the members hold the data of different groups ({}): stop those that do not belong here",
                names(groups.into_iter())
            )),
            Self::Missing(outage)
                if !force && outage.survivors.iter().all(|status| status.node_id.is_none()) =>
            {
                let reports = outage
                    .survivors
                    .iter()
                    .filter_map(|status| quarantine_report(status));
                Err(format!(
                    "these members have no intact data:\n  {}\nKeep every member running that still has a disk: the \
                     salvage reads from all that it reaches. To accept that loss, add --force. The damaged files are kept",
                    Vec::from_iter(reports).join("\n  ")
                ))
            }
            Self::Missing(outage) if force || outage.is_permanent() => Ok(outage),
            Self::Missing(outage) if outage.has_majority() => Err(format!(
                "{}, which is a quorum: check the network between them. If they never elect a leader, add --force",
                outage.count()
            )),
            Self::Missing(outage) => Err(format!(
                "there is no response from {}. If they still run behind a network partition, recovery splits the group, \
                 and their newer writes are dropped. If they are switched off or gone for good, add --force",
                outage.unreachable.join(", ")
            )),
        }
    }
}

impl<'a> Outage<'a> {
    /// Whether enough voters are reachable and have their data to elect a leader.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        is_quorum(self.intact(), self.voters)
    }

    /// Whether so many disks are known to be lost that no election can ever succeed.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        !is_quorum(self.voters - self.emptied.len(), self.voters)
    }

    /// Describes the outage and what to do about it. `recover` is the command line that recovers this group.
    #[must_use]
    pub fn advice(&self, recover: &str) -> String {
        let survivors = names(self.survivors.iter().map(|status| status.name.as_str()));
        let quarantined = self.survivors.iter().filter(|status| status.node_id.is_none());
        let quarantined = names(quarantined.map(|status| status.name.as_str()));
        if !quarantined.is_empty() && !self.has_majority() {
            format!(
                "there is no quorum, and the data of {quarantined} is in quarantine. Keep all disks and start all \
                 members, so that they can repair each other. If their alarms say that they cannot, run `{recover}`"
            )
        } else if self.is_permanent() {
            format!(
                "the quorum is lost: the data of {} is gone. The last copy is on {survivors}: keep it, and run \
                 `{recover}` to create a new group from it",
                self.emptied.join(", ")
            )
        } else if self.has_majority() {
            format!(
                "{}, which is a quorum, but no leader is elected: if that lasts, check the network between them",
                self.count()
            )
        } else {
            format!(
                "there is no quorum: {}. Bring back {}. If that is impossible, keep the data of {survivors} and run \
                 `{recover} --force`",
                self.count(),
                self.unreachable.join(", ")
            )
        }
    }

    /// Chooses the survivor from which the new group is created: `wanted` if given, otherwise the one with the newest
    /// log. `holdings` has one entry for each of [`Outage::survivors`], in the same order.
    ///
    /// # Errors
    /// If `wanted` is not a survivor, or another survivor has a newer log.
    pub fn choose(&self, holdings: &[Holdings], wanted: Option<&str>) -> Result<&'a MemberStatus, String> {
        let all = || self.survivors.iter().copied().zip(holdings);
        let best = all().max_by_key(|(status, held)| {
            (
                held.log_end,
                status.node_id.is_some(),
                std::cmp::Reverse(held.missing_files_count),
            )
        });
        let (best, most) = best.ok_or("no reachable member holds data")?;
        let Some(wanted) = wanted else {
            return Ok(best);
        };
        let end = |end: LogEnd| format!("entry {} of term {}", end.index, end.term);
        match all().find(|(status, _)| status.name == wanted) {
            None => Err(format!(
                "{wanted} is unreachable or holds no data: recover from {}",
                best.name
            )),
            Some((_, held)) if held.log_end < most.log_end => Err(format!(
                "{} has a newer log than {wanted} (its log ends with {}, not with {}): recover from {0}",
                best.name,
                end(most.log_end),
                end(held.log_end)
            )),
            Some((status, _)) => Ok(status),
        }
    }

    fn intact(&self) -> usize {
        self.voters - self.emptied.len() - self.unreachable.len()
    }

    fn count(&self) -> String {
        format!(
            "{} of {} voters are reachable and have their data",
            self.intact(),
            self.voters
        )
    }
}

/// Compares the survivor's status `before` a recovery with its status `now`. Returns the new group's UUID on success,
/// the member's alarm on failure, and `None` while the recovery is still running.
#[must_use]
pub fn outcome<'a>(before: &MemberStatus, now: &'a MemberStatus) -> Option<Result<&'a str, &'a str>> {
    let is_new = |group: &&str| replaces(group, before) || quarantined_group(before).is_some();
    if let Some(group) = group_of(now).filter(is_new) {
        return now.leads().then_some(Ok(group));
    }
    let alarm = now.detail.as_ref()?.alarm.as_deref()?;
    alarm.contains(RECOVERY_FAILED).then_some(Err(alarm))
}

/// Advice on the files whose content the new group lacks; empty if there are none.
#[must_use]
pub fn missing_files_advice(holdings: &Holdings) -> String {
    if holdings.missing_files_count == 0 {
        return String::new();
    }
    let files = holdings.missing_files.iter();
    let files: Vec<_> = files.map(|name| format!("  {}\n", name.escape_debug())).collect();
    format!(
        "The content of {} files had not reached this member. No other member gets a vote until you put them again or \
         remove them:\n{}",
        holdings.missing_files_count,
        files.concat()
    )
}

/// Checks that the group of `leader` keeps its quorum without `member`.
///
/// # Errors
/// The reason why the member must stay.
pub fn check_removal(leader: &MemberStatus, member: &GroupMember) -> Result<(), String> {
    let stay = || {
        let others = members(leader).iter();
        others.filter(|other| other.voter && other.node_id != member.node_id)
    };
    let name = &member.name;
    if stay().count() == 0 {
        return Err(format!(
            "{name} is the only voter, and holds the last copy of the data"
        ));
    }
    if leader.node_id == Some(member.node_id) {
        return Err(format!("{name} is the leader: transfer leadership first"));
    }
    // The verdict notices a failure sooner than `away` does.
    let is_away = |other: &&GroupMember| {
        let verdict = leader.detail.as_ref().and_then(|detail| detail.verdict.as_ref());
        let mut findings = verdict.into_iter().flat_map(|verdict| &verdict.findings);
        other.away.is_some() || findings.any(|finding| finding.unreachable.as_ref() == Some(&other.name))
    };
    let live = stay().filter(|other| !is_away(other)).count();
    if member.voter && !is_quorum(live, stay().count()) {
        let away = stay().filter(is_away);
        return Err(format!(
            "without {name} only {live} of {} voters would be reachable, which is not a quorum: first bring back or replace {}",
            stay().count(),
            names(away.map(|other| other.name.as_str()))
        ));
    }
    Ok(())
}

/// Whether the group with the UUID `group` has replaced the group of `member`, through one or more disaster recoveries.
/// Members make the same decision in `replication::replaces`, which documents the UUID format.
#[must_use]
pub fn replaces(group: &str, member: &MemberStatus) -> bool {
    let (Some(own), Some(node_id)) = (group_of(member), member.node_id) else {
        return false;
    };
    own != group && is_same_lineage(group, own) && first_index(group).is_some_and(|first| node_id < first)
}

/// Detects a disaster recovery that the bootstrap marker does not record yet. Returns the recovered group's UUID if any
/// member belongs to such a group.
pub(super) fn unrecorded_successor(observed: &Observed) -> Option<&str> {
    let Initialization::Done { group_id: marked } = &observed.initialization else {
        return None;
    };
    let is_successor = |group: &&str| {
        let mut marked_members = answered(observed).filter(|status| group_of(status) == Some(marked));
        is_same_lineage(group, marked)
            && first_index(group) > first_index(marked)
            && marked_members.all(|status| replaces(group, status))
    };
    let successors = answered(observed).filter_map(group_of).filter(is_successor);
    successors.max_by_key(|group| first_index(group))
}

/// Treats members as unreachable if they still belong to a group that disaster recovery has replaced. They need no
/// action: they move their old data aside and restart empty on their own.
pub(super) fn without_replaced(observed: &Observed) -> Cow<'_, Observed> {
    let mut current = Cow::Borrowed(observed);
    if let Initialization::Done { group_id } = &observed.initialization {
        for (name, answer) in &observed.answers {
            if answer.as_ref().is_some_and(|status| replaces(group_id, status)) {
                current.to_mut().answers.insert(name.clone(), None);
            }
        }
    }
    current
}

/// The first log index of a recovered group, decoded from its UUID; `None` for any other group.
fn first_index(group: &str) -> Option<u64> {
    let [high, low, version, _, _] = group.split('-').collect::<Vec<_>>()[..] else {
        return None;
    };
    let start_ms = u64::from_str_radix(&format!("{high}{low}"), 16).ok()?;
    start_ms.checked_mul(1000).filter(|_| version.starts_with('7'))
}

/// Whether two groups are related by restores or recoveries. Related groups share the last part of their UUIDs.
fn is_same_lineage(one: &str, other: &str) -> bool {
    one.rsplit('-').next() == other.rsplit('-').next()
}

fn members(status: &MemberStatus) -> &[GroupMember] {
    let detail = status.detail.as_ref().filter(|_| status.node_id.is_some());
    detail.map_or(&[], |detail| &detail.members)
}
