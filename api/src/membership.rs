//! The membership planner, shared by all programs that manage a group ("drivers"): `quorate-agent local` and the
//! operator.
//!
//! A driver runs a loop: it fetches every member's status, calls [`plan`], and executes the returned [`Step`]. Every
//! step is safe to retry, and [`Observed`] is the only state between iterations, so a driver may crash at any point.
//!
//! The rules:
//!
//! - A group is bootstrapped only once. The driver writes a durable marker ([`Initialization`]) before the first
//!   attempt, so members that lost their disks never bootstrap a second group.
//! - A member's node id is stored on its disk. A member that responds without its recorded id has therefore lost its
//!   disk. The old id is removed first, because it counts towards the quorum size but can never vote again. The member
//!   then rejoins under a new id.
//! - A node id is sent to a new member at most once, because an id on two disks could vote twice. If the response is
//!   lost, the id is removed and a new one is allocated.
//! - A voter is removed only if a quorum of the remaining voters is reachable.
//! - Only an administrator starts a disaster recovery that can lose promised data ([`recovery`]). The marker is then
//!   updated to the recovered group.

mod observed;
pub mod recovery;

use crate::admin::{GroupMember, Identity, MemberDetail, MemberStatus};

pub use observed::{Initialization, Observed, Offer, WantedMember};

/// The next action for a driver to take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing can be done right now; plan again shortly.
    Wait {
        /// What the group is waiting for.
        why: String,
    },
    /// No automatic step helps; an administrator must intervene.
    Stuck {
        /// What happened.
        why: String,
    },
    /// Bootstrap the group. First write [`Initialization::Asked`] durably with a fresh UUID, unless that marker already
    /// exists. Then send the bootstrap request to this member.
    Initialize {
        /// The member's name.
        member: String,
        /// The number of wanted members.
        members: usize,
    },
    /// Record durably that the group exists, by writing [`Initialization::Done`].
    RecordInitialized {
        /// The group's UUID.
        group_id: String,
    },
    /// Ask the leader to add this member as a learner. Keep the identity that the leader returns in
    /// [`Observed::offer`].
    AddLearner {
        /// The leader's name.
        leader: String,
        /// The new member.
        member: WantedMember,
    },
    /// Send the new member its identity. Clear `Observed::offer` before sending, so that the identity is sent at most
    /// once.
    Join {
        /// The member's name.
        member: String,
        /// The identity that the leader allocated.
        identity: Identity,
    },
    /// Request that the leader promote this learner to a voter.
    Promote {
        /// The leader's name.
        leader: String,
        /// The member's node id.
        node_id: u64,
    },
    /// Ask the leader to remove this id from the group.
    Remove {
        /// The leader's name.
        leader: String,
        /// The id to remove.
        node_id: u64,
    },
    /// Request a leadership transfer, because the leader itself is to be removed.
    Transfer {
        /// The leader's name.
        leader: String,
        /// Node id of the voter that should become leader.
        to: u64,
    },
    /// Stop this member, wipe its disk and restart it: its node id was removed from the group and cannot be reused.
    Reset {
        /// The member's name.
        member: String,
    },
    /// Stop this member permanently and wipe its disk: the group was scaled down.
    Retire {
        /// The member's name.
        member: String,
    },
    /// Nothing to do: the voters are exactly the desired members.
    Done,
}

impl Step {
    /// Name of the member that this step sends a request to; `None` if the driver executes the step itself.
    #[must_use]
    pub fn recipient(&self) -> Option<&str> {
        match self {
            Self::Initialize { member, .. } | Self::Join { member, .. } => Some(member),
            Self::AddLearner { leader, .. }
            | Self::Promote { leader, .. }
            | Self::Remove { leader, .. }
            | Self::Transfer { leader, .. } => Some(leader),
            Self::Wait { .. }
            | Self::Stuck { .. }
            | Self::RecordInitialized { .. }
            | Self::Reset { .. }
            | Self::Retire { .. }
            | Self::Done => None,
        }
    }
}

/// Decides the next step.
#[must_use]
pub fn plan(observed: &Observed, wanted: &[WantedMember]) -> Step {
    let Some(first) = wanted.first() else {
        let why = "the list of desired members is empty".to_owned();
        return Step::Wait { why };
    };
    if let Some(group_id) = recovery::unrecorded_successor(observed) {
        return Step::RecordInitialized {
            group_id: group_id.to_owned(),
        };
    }
    let observed = &*recovery::without_replaced(observed);
    if let Some(stuck) = foreign_member(observed) {
        return stuck;
    }
    match &observed.initialization {
        Initialization::Never | Initialization::Asked { .. } => bootstrap(observed, first, wanted.len()),
        Initialization::Done { .. } => match Group::of(observed, wanted) {
            Some(group) => group.next(),
            None => leaderless(observed, wanted),
        },
    }
}

/// The member that is the leader and holds its lease, if any.
#[must_use]
pub fn serving_leader(observed: &Observed) -> Option<&MemberStatus> {
    answered(observed)
        .filter(|status| status.leads())
        .max_by_key(|status| status.term)
}

fn answered(observed: &Observed) -> impl Iterator<Item = &MemberStatus> {
    observed.answers.values().flatten()
}

fn group_of(status: &MemberStatus) -> Option<&str> {
    status
        .node_id
        .and(status.detail.as_ref())
        .and_then(|detail| detail.group_id.as_deref())
}

/// Detects a member that belongs to another group. Such a member must be left alone, because its disk holds the other
/// group's data.
fn foreign_member(observed: &Observed) -> Option<Step> {
    let mut ours = match &observed.initialization {
        Initialization::Never => None,
        Initialization::Asked { group_id, .. } => {
            let mut groups = answered(observed).filter_map(group_of);
            groups
                .find(|theirs| is_bootstrapped_as(theirs, group_id))
                .or(Some(group_id))
        }
        Initialization::Done { group_id } => Some(group_id.as_str()),
    };
    for status in answered(observed) {
        let Some(theirs) = group_of(status) else { continue };
        if *ours.get_or_insert(theirs) != theirs {
            return Some(Step::Stuck {
                why: format!(
                    "{} belongs to the group {theirs}, not to {}: its data directory comes from another \
                     deployment; move it back. It may be the last copy of that group: back it up before you reuse the disk",
                    status.name,
                    ours.unwrap_or_default()
                ),
            });
        }
    }
    None
}

/// Whether `group_id` is the result of the bootstrap that was requested with the UUID `asked`. The last part of the
/// UUID may differ: a group that is restored from a backup inherits that part from the backed-up group.
fn is_bootstrapped_as(group_id: &str, asked: &str) -> bool {
    let parts = group_id.rsplit_once('-').zip(asked.rsplit_once('-'));
    parts.is_some_and(|((own, _), (asked, _))| own == asked)
}

/// The next step while the bootstrap marker does not yet record that the group exists.
fn bootstrap(observed: &Observed, first: &WantedMember, members: usize) -> Step {
    // A member that has an identity proves that the group exists, even if the bootstrap marker does not record that.
    if let Some(group_id) = answered(observed).find_map(group_of) {
        return Step::RecordInitialized {
            group_id: group_id.to_owned(),
        };
    }
    // So does data in quarantine.
    match answered(observed).filter_map(recovery::quarantined_group).max() {
        Some(recovery::UNKNOWN_GROUP) => return in_quarantine(observed),
        Some(group_id) => {
            return Step::RecordInitialized {
                group_id: group_id.to_owned(),
            };
        }
        None => {}
    }
    let member = match &observed.initialization {
        Initialization::Asked { member, .. } => member,
        _ => &first.name,
    };
    if observed.answers.get(member).is_some_and(Option::is_some) {
        Step::Initialize {
            member: member.clone(),
            members,
        }
    } else {
        Step::Wait {
            why: format!("waiting for {member} to start"),
        }
    }
}

/// Members in quarantine repair each other, and their alarms say when they cannot.
fn in_quarantine(observed: &Observed) -> Step {
    let reports = answered(observed).filter_map(recovery::quarantine_report);
    Step::Wait {
        why: Vec::from_iter(reports).join("; "),
    }
}

/// The next step for an existing group without a serving leader: wait, unless no election can ever succeed.
fn leaderless(observed: &Observed, wanted: &[WantedMember]) -> Step {
    if answered(observed).any(|status| recovery::quarantined_group(status).is_some()) {
        return in_quarantine(observed);
    }
    let silent = names(
        wanted
            .iter()
            .map(|member| member.name.as_str())
            .filter(|name| !observed.answers.get(*name).is_some_and(Option::is_some)),
    );
    let newest = answered(observed)
        .filter(|status| status.node_id.is_some())
        .filter_map(|status| Some((status.term, status.applied_index, status.detail.as_ref()?)))
        .max_by_key(|(term, applied, _)| (*term, *applied))
        .map(|(_, _, detail)| detail);
    let Some(newest) = newest else {
        return if silent.is_empty() {
            Step::Stuck {
                why: "every member has lost its disk, and the group's data is gone: restore a backup"
                    .to_owned(),
            }
        } else {
            Step::Wait {
                why: format!("waiting for {silent} to start"),
            }
        };
    };
    let voters: Vec<_> = newest.members.iter().filter(|member| member.voter).collect();
    let lost = voters.iter().filter(|voter| is_lost(observed, voter)).count();
    if !is_quorum(voters.len() - lost, voters.len()) {
        return Step::Stuck {
            why: format!(
                "{} have lost their disks, {lost} of {} voters: the others cannot elect a leader without them, and \
                 hold the last copy of the data. Bring a disk back, or run `quorate-agent recover`",
                names(
                    voters
                        .iter()
                        .filter(|voter| is_lost(observed, voter))
                        .map(|voter| voter.name.as_str())
                ),
                voters.len()
            ),
        };
    }
    Step::Wait {
        why: if silent.is_empty() {
            "no leader is elected yet".to_owned()
        } else {
            format!("no leader is elected yet; unreachable: {silent}")
        },
    }
}

/// Whether the disk that held this node id is gone. True if the member responds without the id, is not repairing
/// it, and no other member reports the id.
fn is_lost(observed: &Observed, member: &GroupMember) -> bool {
    let own = observed.answers.get(&member.name).and_then(Option::as_ref);
    let report = own.and_then(recovery::quarantine_report);
    own.is_some()
        && !report.is_some_and(|report| report.contains(recovery::KEEPS_NODE_ID))
        && !answered(observed).any(|status| status.node_id == Some(member.node_id))
}

const fn is_quorum(live: usize, voters: usize) -> bool {
    live > voters / 2
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(", ")
}

/// A group with a serving leader, whose view of the membership is authoritative.
struct Group<'a> {
    observed: &'a Observed,
    wanted: &'a [WantedMember],
    leader: &'a MemberStatus,
    detail: &'a MemberDetail,
}

impl<'a> Group<'a> {
    fn of(observed: &'a Observed, wanted: &'a [WantedMember]) -> Option<Self> {
        let leader = serving_leader(observed)?;
        Some(Self {
            observed,
            wanted,
            leader,
            detail: leader.detail.as_ref()?,
        })
    }

    /// Tries the rules in order of urgency: restoring fault tolerance first, cleaning up last.
    fn next(&self) -> Step {
        self.join()
            .or_else(|| self.remove_lost())
            .or_else(|| self.promote())
            .or_else(|| self.admit())
            .or_else(|| self.incomplete())
            .or_else(|| self.remove_surplus())
            .or_else(|| self.retire())
            .unwrap_or(Step::Done)
    }

    /// Sends the identity that the leader just allocated to the new member.
    fn join(&self) -> Option<Step> {
        let offer = self.observed.offer.as_ref()?;
        let is_recorded = self
            .detail
            .members
            .iter()
            .any(|member| member.node_id == offer.identity.node_id && member.name == offer.member);
        let is_empty = self
            .answer(&offer.member)
            .is_some_and(|status| status.node_id.is_none());
        (is_recorded && is_empty).then(|| Step::Join {
            member: offer.member.clone(),
            identity: offer.identity.clone(),
        })
    }

    /// Removes node ids whose disks are gone, and ids that were allocated but never reached their member.
    fn remove_lost(&self) -> Option<Step> {
        let lost = self
            .detail
            .members
            .iter()
            .find(|member| is_lost(self.observed, member))?;
        Some(self.remove(lost))
    }

    /// Promotes a learner once it has caught up.
    fn promote(&self) -> Option<Step> {
        let ready = self.detail.members.iter().find(|member| {
            !member.voter
                && self.is_wanted(&member.name)
                && self.is_live(member)
                && self.has_caught_up(member)
        })?;
        Some(Step::Promote {
            leader: self.leader.name.clone(),
            node_id: ready.node_id,
        })
    }

    /// Adds wanted members that are not in the group yet.
    fn admit(&self) -> Option<Step> {
        self.wanted
            .iter()
            .filter(|wanted| self.recorded(&wanted.name).is_none())
            .find_map(|wanted| match self.answer(&wanted.name)?.node_id {
                None => Some(Step::AddLearner {
                    leader: self.leader.name.clone(),
                    member: wanted.clone(),
                }),
                // The member's node id was removed from the group. A node id is the index of the log entry that added
                // the member. The leader has applied that entry but does not list the id, so a later entry must have
                // removed it.
                Some(removed) if removed <= self.leader.applied_index => Some(Step::Reset {
                    member: wanted.name.clone(),
                }),
                Some(_) => None,
            })
    }

    /// Waits until all desired members are voters. Surplus members are not removed before then, because they may hold
    /// the only other copies of the data.
    fn incomplete(&self) -> Option<Step> {
        let missing = self
            .wanted
            .iter()
            .find(|wanted| !self.recorded(&wanted.name).is_some_and(|member| member.voter))?;
        let is_up = self.answer(&missing.name).is_some();
        let what = if is_up { "catch up" } else { "start" };
        Some(Step::Wait {
            why: format!("waiting for {} to {what}", missing.name),
        })
    }

    /// Removes members that are no longer wanted, the leader last.
    fn remove_surplus(&self) -> Option<Step> {
        let is_leader = |member: &&GroupMember| Some(member.node_id) == self.leader.node_id;
        let surplus = || {
            self.detail
                .members
                .iter()
                .filter(|member| !self.is_wanted(&member.name))
        };
        if let Some(member) = surplus().find(|member| !is_leader(member)) {
            return Some(self.remove(member));
        }
        let leader = surplus().next()?;
        let heir = self
            .detail
            .members
            .iter()
            .filter(|member| member.voter && self.is_wanted(&member.name) && self.is_live(member))
            .max_by_key(|member| self.progress(member));
        Some(match heir {
            Some(heir) => Step::Transfer {
                leader: self.leader.name.clone(),
                to: heir.node_id,
            },
            None => Step::Wait {
                why: format!("waiting for a member to take over from {}", leader.name),
            },
        })
    }

    /// Stops members that are neither wanted nor in the group.
    fn retire(&self) -> Option<Step> {
        let gone = self
            .observed
            .answers
            .keys()
            .find(|name| !self.is_wanted(name) && self.recorded(name).is_none())?;
        Some(Step::Retire { member: gone.clone() })
    }

    /// Removes a node id from the group, but only if a quorum of the remaining voters is reachable.
    fn remove(&self, member: &GroupMember) -> Step {
        let stay = || {
            self.detail
                .members
                .iter()
                .filter(|other| other.voter && other.node_id != member.node_id)
        };
        let live = stay().filter(|other| self.is_live(other)).count();
        if member.voter && !is_quorum(live, stay().count()) {
            return Step::Wait {
                why: format!(
                    "{} (node id {}) must be removed, but without it only {live} of {} voters would be reachable",
                    member.name,
                    member.node_id,
                    stay().count()
                ),
            };
        }
        Step::Remove {
            leader: self.leader.name.clone(),
            node_id: member.node_id,
        }
    }

    fn is_wanted(&self, name: &str) -> bool {
        self.wanted.iter().any(|wanted| wanted.name == name)
    }

    fn answer(&self, name: &str) -> Option<&'a MemberStatus> {
        self.observed.answers.get(name).and_then(Option::as_ref)
    }

    fn recorded(&self, name: &str) -> Option<&'a GroupMember> {
        self.detail.members.iter().find(|member| member.name == name)
    }

    fn is_live(&self, member: &GroupMember) -> bool {
        self.answer(&member.name)
            .is_some_and(|status| status.node_id == Some(member.node_id))
    }

    /// The last index that the member holds, as far as the leader or the member itself knows.
    fn progress(&self, member: &GroupMember) -> u64 {
        let applied = self.answer(&member.name).map_or(0, |status| status.applied_index);
        member.matched_index.unwrap_or(0).max(applied)
    }

    /// Whether a learner has caught up enough to be promoted without delaying commits. Its log must at least include
    /// the entry that added it to the group.
    fn has_caught_up(&self, member: &GroupMember) -> bool {
        let progress = self.progress(member);
        // A learner is a usable replica only once it also has the service's data outside the log, such as file content.
        let answer = self
            .answer(&member.name)
            .and_then(|answer| answer.detail.as_ref());
        progress >= member.node_id
            && progress + PROMOTION_LAG_ENTRIES_MAX >= self.leader.commit_index
            && answer.is_none_or(|detail| detail.ready)
    }
}

/// Maximum lag, in log entries, at which a learner is promoted. Under load a learner always lags a little. A hundred
/// entries fit into one or two replication messages.
const PROMOTION_LAG_ENTRIES_MAX: u64 = 100;

#[cfg(test)]
mod tests;
