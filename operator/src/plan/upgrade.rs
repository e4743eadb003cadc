//! Rolling updates, one pod at a time: followers first, then one leadership transfer, then the former leader.
//!
//! Each step waits until every member has caught up. A version that does not start halts the update after its first
//! pod, and a rollback replaces only that pod.

use operator_api::GroupMember;
use operator_api::membership::{Initialization, Step};

use super::{Action, Observed, Pod, Progress, UPGRADE_FAILED, UPGRADING};
use crate::validate::{Storage, UpgradeType, Validated};

/// The current step of a rolling update.
pub(super) struct Upgrade {
    pub action: Action,
    pub progress: Progress,
    /// The pod that is replaced or waited for, and why.
    pub pod: Option<(String, String)>,
}

/// The next step of an upgrade; `None` if every pod has the newest revision, or if that revision is not known
/// yet.
pub(super) fn next(group: &Validated, observed: &Observed, step: &Step) -> Option<Upgrade> {
    let wanted = observed.stateful_set.as_ref()?.update_revision.as_ref()?;
    let rollout = Rollout {
        group,
        observed,
        is_membership_right: *step == Step::Done,
        revision: wanted,
    };
    rollout.outdated().next()?;
    // An ephemeral pod has no data to lose before the bootstrap.
    let is_empty = matches!(group.storage, Storage::Ephemeral { .. })
        && group.replicas == 1
        && !matches!(observed.initialization, Initialization::Done { .. });
    if group.upgrade.type_ == UpgradeType::OnDelete && !is_empty {
        return Some(rollout.by_hand());
    }
    if matches!(step, Step::Initialize { .. }) {
        return Some(rollout.replace(
            rollout.outdated().last()?,
            "the pod is outdated, and the group does not exist yet",
        ));
    }
    Some(rollout.next())
}

struct Rollout<'a> {
    group: &'a Validated,
    observed: &'a Observed,
    is_membership_right: bool,
    revision: &'a str,
}

impl<'a> Rollout<'a> {
    fn outdated(&self) -> impl Iterator<Item = &'a Pod> {
        self.observed
            .pods
            .values()
            .filter(|pod| !pod.is_terminating && pod.revision != self.revision)
    }

    fn updated(&self) -> impl Iterator<Item = &'a Pod> {
        self.observed
            .pods
            .values()
            .filter(|pod| !pod.is_terminating && pod.revision == self.revision)
    }

    fn by_hand(&self) -> Upgrade {
        let names: Vec<_> = self.outdated().map(|pod| pod.name.as_str()).collect();
        Upgrade {
            action: Action::Nothing,
            progress: Progress::Moving(
                "UpgradePending",
                format!(
                    "delete {} one by one to upgrade them: `upgrade.type` is OnDelete, or the only copy of the data goes with its pod",
                    names.join(", ")
                ),
            ),
            pod: None,
        }
    }

    fn next(&self) -> Upgrade {
        if let Some(pod) = self.observed.pods.values().find(|pod| pod.is_terminating) {
            return wait(&pod.name, format!("{} is being replaced", pod.name));
        }
        if self.observed.pods.len() < self.group.replicas_usize() {
            return Upgrade {
                action: Action::Nothing,
                progress: Progress::Moving(UPGRADING, "waiting for a replaced pod to be created".to_owned()),
                pod: None,
            };
        }
        // Replace broken outdated pods first, which costs no availability. Skip this if an updated pod is broken too,
        // because the new version may be at fault.
        let is_sound = self.updated().all(|pod| pod.trouble.is_none());
        let broken = self
            .outdated()
            .find(|pod| is_sound && self.is_broken(pod) && self.is_safe(pod));
        if let Some(broken) = broken {
            return self.replace(broken, "the pod is outdated and not running");
        }
        if let Some(held_up) = self.updated().find_map(|pod| self.held_up_by(pod)) {
            return held_up;
        }
        if let Some(behind) = self.outdated().find(|pod| !self.is_ready(pod)) {
            return if self.is_membership_right && self.is_safe(behind) {
                self.replace(behind, "the pod is outdated and not ready")
            } else {
                wait(
                    &behind.name,
                    format!("waiting for {} to be ready first", behind.name),
                )
            };
        }
        if !self.is_membership_right {
            return Upgrade {
                action: Action::Nothing,
                progress: Progress::Moving(
                    UPGRADING,
                    "waiting for every member to be in the group".to_owned(),
                ),
                pod: None,
            };
        }
        self.replace_ready()
    }

    /// Replaces the next pod, once every pod is ready and every member is in the group.
    fn replace_ready(&self) -> Upgrade {
        let Some(leader) = self.observed.leader() else {
            return Upgrade {
                action: Action::Nothing,
                progress: Progress::Moving(UPGRADING, "waiting for a leader".to_owned()),
                pod: None,
            };
        };
        // Replace the follower with the most lag first, because it contributes least to the quorum.
        let follower = self
            .outdated()
            .filter(|pod| pod.name != leader.name)
            .min_by_key(|pod| (self.applied(pod), std::cmp::Reverse(&pod.name)));
        if let Some(follower) = follower {
            return if self.is_safe(follower) {
                self.replace(follower, &self.wanted())
            } else {
                wait(
                    &follower.name,
                    format!("waiting until the group has a quorum without {}", follower.name),
                )
            };
        }
        let Some(last) = self.outdated().next() else {
            return wait(&leader.name, "waiting".to_owned());
        };
        let heir = self.updated().max_by_key(|pod| self.applied(pod));
        match heir.and_then(|heir| self.observed.answer(&heir.name)?.node_id) {
            Some(to) => Upgrade {
                action: Action::Membership(Step::Transfer {
                    leader: leader.name.clone(),
                    to,
                }),
                progress: Progress::Moving(
                    UPGRADING,
                    format!("{} transfers leadership before it is replaced", leader.name),
                ),
                pod: Some((last.name.clone(), "it is the former leader".to_owned())),
            },
            // A group of one has no other member to transfer leadership to.
            None => self.replace(last, "the pod is outdated, and it is the only member"),
        }
    }

    /// Waits for an updated pod that is not ready, or halts the update if that pod is failing or past the deadline.
    /// `None` if it is ready.
    fn held_up_by(&self, pod: &Pod) -> Option<Upgrade> {
        if self.is_ready(pod) {
            return None;
        }
        let is_late = pod.unready_seconds > i64::from(self.group.upgrade.progress_deadline_seconds);
        let why = match &pod.trouble {
            Some(trouble) => trouble.clone(),
            None if is_late => format!(
                "it was not ready within {} s",
                self.group.upgrade.progress_deadline_seconds
            ),
            None => return Some(wait(&pod.name, format!("waiting for {} to be ready", pod.name))),
        };
        Some(Upgrade {
            action: Action::Nothing,
            progress: Progress::Halted(
                UPGRADE_FAILED,
                format!(
                    "the new version does not run on {}: {why}. The other pods keep the former version; \
                     correct the resource, or roll the change back",
                    pod.name
                ),
            ),
            pod: Some((pod.name.clone(), why)),
        })
    }

    /// The message for replacing a healthy pod, with the progress of the update.
    fn wanted(&self) -> String {
        format!(
            "the pod is outdated; {} of {} pods have the new version",
            self.updated().count(),
            self.group.replicas
        )
    }

    fn replace(&self, pod: &Pod, why: &str) -> Upgrade {
        Upgrade {
            action: Action::Replace {
                pod: pod.name.clone(),
                uid: pod.uid.clone(),
                why: why.to_owned(),
            },
            progress: Progress::Moving(UPGRADING, format!("{} is replaced: {why}", pod.name)),
            pod: Some((pod.name.clone(), why.to_owned())),
        }
    }

    /// Whether the pod's member is not running, so that replacing the pod costs no availability.
    fn is_broken(&self, pod: &Pod) -> bool {
        let is_silent = self.observed.answer(&pod.name).is_none();
        is_silent && (pod.trouble.is_some() || pod.unready_seconds > UNREACHABLE_SECONDS_MAX)
    }

    fn is_ready(&self, pod: &Pod) -> bool {
        let for_long_enough = pod
            .ready_seconds
            .is_some_and(|seconds| seconds >= self.group.upgrade.min_ready_seconds.into());
        for_long_enough && self.observed.is_member_ready(&pod.name)
    }

    fn applied(&self, pod: &Pod) -> u64 {
        self.observed
            .answer(&pod.name)
            .map_or(0, |status| status.applied_index)
    }

    /// Whether the pod can be replaced without losing the quorum. A majority of the voters, not counting this pod, must
    /// respond and replicate from the leader. Responding is not enough, because a new leader may not know the new
    /// address of a member that has just restarted.
    ///
    /// Without a leader, only a pod that is unreachable anyway may be replaced. A sole member may be replaced unless
    /// the group is scaling up.
    fn is_safe(&self, pod: &Pod) -> bool {
        let leading = self.observed.leader();
        let Some((leader, detail)) = leading.and_then(|leader| Some((leader, leader.detail.as_ref()?)))
        else {
            return self.observed.answer(&pod.name).is_none();
        };
        let follows = |voter: &GroupMember| {
            let matched = voter.matched_index.unwrap_or(0);
            matched > 0 && matched + LAG_ENTRIES_MAX >= leader.commit_index
        };
        let voters: Vec<_> = detail.members.iter().filter(|member| member.voter).collect();
        if let [only] = voters.as_slice() {
            // If the group is to grow, its only member must stay: the others may not have its data yet.
            return only.name != pod.name || self.group.replicas == 1;
        }
        let live = voters
            .iter()
            .filter(|voter| voter.name != pod.name)
            .filter(|voter| {
                self.observed
                    .answer(&voter.name)
                    .is_some_and(|status| status.node_id == Some(voter.node_id))
            })
            .filter(|voter| voter.name == leader.name || follows(voter))
            .count();
        live > voters.len() / 2
    }
}

fn wait(pod: &str, why: String) -> Upgrade {
    Upgrade {
        action: Action::Nothing,
        progress: Progress::Moving(UPGRADING, why.clone()),
        pod: Some((pod.to_owned(), why)),
    }
}

/// Maximum lag, in log entries, at which a follower still counts as replicating. Under load it is always a few messages
/// behind.
const LAG_ENTRIES_MAX: u64 = 1000;

/// How long an unreachable pod may be unready before it counts as broken. A process starts within seconds; replaying a
/// long log takes longer.
const UNREACHABLE_SECONDS_MAX: i64 = 60;
