//! Computes a resource's status: its conditions and its members. Pure.
//!
//! The status has no values that drift over time, so an idle group causes no status writes.

pub(crate) mod boot;
mod caches;
pub(crate) mod endpoints;
pub(crate) mod events;
mod health;
pub(crate) mod kstatus;
pub(crate) mod records;

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use operator_api::admin::Succession;
use operator_api::membership::Initialization;
use operator_api::resources::{
    GroupStatus, InitializationStatus, LeaderRef, MemberReport, MemberRole, UpgradeStep,
};
use operator_api::verdict::{GroupHealth, Verdict};
use operator_api::{LeaderEpoch, MemberStatus, ServiceKind};

use crate::names::DATA_CLAIM;
use crate::plan::backups::{BackupHealth, BackupSummary};
use crate::plan::caches::UPDATING as UPDATING_CACHES;
use crate::plan::{Observed, Plan, Progress, UPGRADING, recovery};
use crate::validate::Validated;

/// The inputs from which a status is computed.
pub(crate) struct Report<'a> {
    /// The wanted state of the group.
    pub group: &'a Validated,
    /// The group as it was seen.
    pub observed: &'a Observed,
    pub plan: &'a Plan,
    /// The bootstrap marker, including this reconcile's own writes.
    pub initialization: &'a Initialization,
    /// The pod that the Service routes to.
    pub route: Option<String>,
    /// State of the group's backups; `None` without an archive, and until the backups are listed.
    pub backups: Option<&'a BackupSummary>,
    /// The error of this reconcile, if any.
    pub problem: Option<&'a str>,
    /// How many reconciles in a row have failed before this one.
    pub failures: u32,
    /// For how many seconds the group's progress has been the same.
    pub unchanged_seconds: u64,
    /// Whether the client Service is a `LoadBalancer` without an address.
    pub lacks_balancer: bool,
}

/// The status of a group. Conditions that did not change keep their transition time.
pub(crate) fn status(report: &Report<'_>, former: Option<&GroupStatus>, now: &Time) -> GroupStatus {
    let (group, observed) = (report.group, report.observed);
    let members = members(report);
    let wanted = if report.plan.is_hibernation() {
        0
    } else {
        group.replicas_usize()
    };
    let leader = leader(observed);
    let addresses = group.agent.leader_addresses().filter(|_| leader.is_some());
    let ready = members
        .iter()
        .filter(|member| member.ready && is_wanted(group, &member.name))
        .count();
    GroupStatus {
        observed_generation: group.generation,
        reconciled_generation: match (&report.plan.progress, report.problem) {
            (Progress::Complete, None) => group.generation,
            _ => former.and_then(|former| former.reconciled_generation),
        },
        conditions: conditions(report, ready, former, now),
        replicas: i32::try_from(observed.pods.len()).unwrap_or(i32::MAX),
        ready_replicas: i32::try_from(ready).unwrap_or(i32::MAX),
        members_ready: Some(format!("{ready}/{wanted}")),
        selector: Some(group.names.selector_text()),
        addresses: addresses.map(|address| address.to_string()).collect(),
        leader,
        route: report.route.clone(),
        version: oldest_version(&members),
        members,
        caches: caches::reports(group, observed),
        initialization: InitializationStatus::from_mark(report.initialization),
        image: Some(group.pod.image.clone()),
        volume_claim_prefix: Some(group.names.claim_template.clone()).filter(|prefix| prefix != DATA_CLAIM),
        upgrade_step: report.plan.upgrading.as_ref().map(|(pod, reason)| UpgradeStep {
            pod: pod.clone(),
            reason: bounded(reason),
        }),
        last_backup_trial: match report.backups {
            Some(backups) => backups.last_trial.clone(),
            None => former.and_then(|former| former.last_backup_trial.clone()),
        },
    }
}

/// Why the operator cannot reconcile a resource.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Obstacle<'a> {
    /// The conditions' reason.
    pub reason: &'static str,
    /// The conditions' message.
    pub why: &'a str,
    /// Whether it lasts until an administrator acts.
    pub is_permanent: bool,
}

/// The status of a resource whose group the operator cannot even observe. Of `former`, it keeps only the records.
pub(crate) fn blocked(
    former: Option<&GroupStatus>,
    generation: Option<i64>,
    obstacle: Obstacle<'_>,
    now: &Time,
) -> GroupStatus {
    let before = former.map_or(&[][..], |former| &former.conditions);
    let had_backups = before.iter().any(|condition| condition.type_ == "BackedUp");
    let unobserved = ["Available", "LeaderElected", "Healthy"]
        .into_iter()
        .chain(had_backups.then_some("BackedUp"));
    let unknown = |type_| {
        let message = format!("the operator does not observe the group: {}", obstacle.why);
        ConditionValue::unknown(type_, obstacle.reason, message).condition(before, generation, now)
    };
    let kept = former.cloned().unwrap_or_default();
    let status = GroupStatus {
        conditions: unobserved.map(unknown).collect(),
        reconciled_generation: kept.reconciled_generation,
        selector: kept.selector,
        volume_claim_prefix: kept.volume_claim_prefix,
        initialization: kept.initialization,
        last_backup_trial: kept.last_backup_trial,
        ..GroupStatus::default()
    };
    held_back(status, former, generation, obstacle, now)
}

/// Adds to a status that the spec of this `generation` is not applied. The other conditions stay as they were observed.
pub(crate) fn held_back(
    mut status: GroupStatus,
    former: Option<&GroupStatus>,
    generation: Option<i64>,
    Obstacle {
        reason,
        why,
        is_permanent,
    }: Obstacle<'_>,
    now: &Time,
) -> GroupStatus {
    let before = former.map_or(&[][..], |former| &former.conditions);
    let values = [("Ready", false), ("Progressing", false), ("Degraded", true)]
        .map(|(type_, is_true)| ConditionValue::new(type_, is_true, reason, why.to_owned()));
    let values = values
        .into_iter()
        .chain(kstatus::unfinished(reason, why, is_permanent));
    let mut conditions = Vec::from_iter(values.map(|value| value.condition(before, generation, now)));
    status
        .conditions
        .retain(|other| conditions.iter().all(|own| own.type_ != other.type_));
    conditions.append(&mut status.conditions);
    for condition in &mut conditions {
        condition.observed_generation = generation;
    }
    GroupStatus {
        observed_generation: generation,
        conditions,
        ..status
    }
}

/// Whether a status must be written. `written` is the operator's last write and its age. `stored` is the status from
/// the watch cache, which may lag behind.
pub(crate) fn must_be_written<S: PartialEq>(
    status: &S,
    written: Option<(&S, Duration)>,
    stored: Option<&S>,
) -> bool {
    let is_stored = stored == Some(status);
    match written {
        // Also write again if the watch has not delivered the last write in time, because that write was then lost.
        Some((written, age)) => written != status || (!is_stored && age >= WATCHED_WITHIN),
        None => !is_stored,
    }
}

struct ConditionValue {
    type_: &'static str,
    /// `None` if it was not observed.
    is_true: Option<bool>,
    reason: String,
    message: String,
}

impl ConditionValue {
    fn new(type_: &'static str, is_true: bool, reason: &str, message: String) -> Self {
        Self {
            is_true: Some(is_true),
            ..Self::unknown(type_, reason, message)
        }
    }

    fn unknown(type_: &'static str, reason: &str, message: String) -> Self {
        Self {
            type_,
            is_true: None,
            reason: reason.to_owned(),
            message,
        }
    }

    fn condition(self, former: &[Condition], generation: Option<i64>, now: &Time) -> Condition {
        let status = match self.is_true {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        };
        let same = former
            .iter()
            .find(|condition| condition.type_ == self.type_ && condition.status == status);
        Condition {
            type_: self.type_.to_owned(),
            status: status.to_owned(),
            reason: self.reason,
            message: bounded(&self.message),
            last_transition_time: same.map_or_else(|| now.clone(), |same| same.last_transition_time.clone()),
            observed_generation: generation,
        }
    }
}

fn conditions(report: &Report<'_>, ready: usize, former: Option<&GroupStatus>, now: &Time) -> Vec<Condition> {
    let verdict = health::verdict(report);
    let degraded = degraded(report, &verdict);
    let [reconciling, stalled] = kstatus::of_group(report, &degraded);
    // kstatus reads a false `Ready` as "in progress", so a group that has finished hibernating has no such condition.
    let is_hibernated = report.plan.is_hibernation() && report.plan.progress == Progress::Complete;
    let verdicts = [
        (!is_hibernated).then(|| ready_verdict(report, ready)),
        Some(available(report, &verdict, former)),
        Some(leader_elected(report)),
        Some(progressing(report)),
        Some(degraded),
        (!report.plan.is_hibernation()).then(|| health::healthy(&verdict)),
        clients_must_repeat(report),
        hibernated(report),
        report
            .backups
            .and_then(|backups| backups.standing.as_ref())
            .map(backed_up),
        Some(reconciling),
        Some(stalled),
        Some(paused(report)),
    ];
    let former = former.map_or(&[][..], |former| &former.conditions);
    let generation = report.group.generation;
    verdicts
        .into_iter()
        .flatten()
        .map(|verdict| verdict.condition(former, generation, now))
        .collect()
}

/// The `Ready` condition: the leader serves clients, the Service routes to it, every member is ready, and no rolling
/// update is under way.
fn ready_verdict(report: &Report<'_>, ready: usize) -> ConditionValue {
    let wanted = report.group.replicas_usize();
    let verdict = |is_true, reason, message| ConditionValue::new("Ready", is_true, reason, message);
    if report.plan.is_hibernation() {
        return verdict(false, "Hibernated", hibernates(report));
    }
    let Some(leader) = report.observed.leader() else {
        return verdict(false, "NoLeader", no_leader(report));
    };
    if report.route.as_deref() != Some(leader.name.as_str()) {
        let at = report.route.as_deref().unwrap_or("no pod");
        return verdict(
            false,
            "RouteStale",
            format!("the Service routes to {at}, and {} leads", leader.name),
        );
    }
    if ready < wanted {
        return verdict(
            false,
            "MembersNotReady",
            format!("{ready} of {wanted} members are ready: {}", standing(report)),
        );
    }
    let voters = leader.detail.as_ref().map_or(0, |detail| {
        detail.members.iter().filter(|member| member.voter).count()
    });
    if voters != wanted {
        return verdict(
            false,
            "MembershipChanging",
            format!("{voters} members vote, {wanted} are wanted: {}", standing(report)),
        );
    }
    if let Progress::Moving(UPGRADING, why) = &report.plan.progress {
        return verdict(false, UPGRADING, why.clone());
    }
    verdict(
        true,
        "Ready",
        format!("{} leads, and {ready} of {wanted} members are ready", leader.name),
    )
}

/// The `Available` condition. Its reason tells alerts whether the group has yet to serve, or is being deleted.
fn available(report: &Report<'_>, verdict: &Verdict, former: Option<&GroupStatus>) -> ConditionValue {
    let mut available = serving(report, verdict);
    let conditions = former.iter().flat_map(|former| &former.conditions);
    let was_starting = conditions
        .into_iter()
        .any(|was| was.type_ == "Available" && was.reason == STARTING);
    if available.reason == NOT_SERVING {
        if report.observed.is_being_deleted {
            DELETING.clone_into(&mut available.reason);
        } else if was_starting || *report.initialization == Initialization::Never {
            STARTING.clone_into(&mut available.reason);
        }
    }
    available
}

fn serving(report: &Report<'_>, verdict: &Verdict) -> ConditionValue {
    let detail = |leader: &MemberStatus| leader.detail.clone();
    match report.observed.leader() {
        // There is a leader, but it serves no clients, for example because it cannot open its client port.
        Some(leader) if !detail(leader).is_some_and(|detail| detail.serving) => {
            let why = detail(leader).and_then(|detail| detail.alarm);
            let why = why.unwrap_or_else(|| "it reports no cause".to_owned());
            let message = format!("{} leads and cannot serve: {why}", leader.name);
            ConditionValue::new("Available", false, NOT_SERVING, message)
        }
        Some(_) if verdict.health == GroupHealth::Down => {
            ConditionValue::new("Available", false, NOT_SERVING, health::healthy(verdict).message)
        }
        Some(leader) => ConditionValue::new(
            "Available",
            true,
            "Serving",
            format!("{} serves clients and has a quorum", leader.name),
        ),
        None if report.plan.is_hibernation() => {
            ConditionValue::new("Available", false, "Hibernated", hibernates(report))
        }
        None => ConditionValue::new("Available", false, NOT_SERVING, no_leader(report)),
    }
}

fn leader_elected(report: &Report<'_>) -> ConditionValue {
    match leader(report.observed) {
        Some(leader) => {
            let detail = report.observed.leader().and_then(|leader| leader.detail.as_ref());
            let reason = match detail {
                Some(detail) if !detail.serving => "TakingOver",
                _ => events::SERVES,
            };
            let why = detail
                .and_then(|detail| detail.succession.as_ref())
                .and_then(takeover_note);
            let why = why.unwrap_or_default();
            ConditionValue::new(
                "LeaderElected",
                true,
                reason,
                format!("{} leads, epoch {}{why}", leader.name, leader.epoch),
            )
        }
        None if report.plan.is_hibernation() => {
            ConditionValue::new("LeaderElected", false, "Hibernated", hibernates(report))
        }
        None => ConditionValue::new("LeaderElected", false, "NoLeader", no_leader(report)),
    }
}

/// Suffix for the `LeaderElected` message that says how the leader took over; `None` if it had no predecessor.
fn takeover_note(succession: &Succession) -> Option<String> {
    let former = succession.former.as_ref()?;
    let seconds = Duration::from_millis(succession.pause_ms).as_secs_f64();
    Some(if succession.handed_over {
        format!(": {former} transferred leadership")
    } else {
        format!(": {former} became unreachable, and the failover took {seconds:.2} s")
    })
}

fn no_leader(report: &Report<'_>) -> String {
    let silent: Vec<_> = report
        .observed
        .answers
        .iter()
        .filter(|(_, answer)| answer.is_none())
        .map(|(name, _)| name.as_str())
        .collect();
    if *report.initialization == Initialization::Never {
        format!("the group is not bootstrapped yet: {}", standing(report))
    } else if let Some(advice) = recovery::lost_quorum(report.group, report.observed) {
        advice
    } else if silent.is_empty() {
        "there is no leader with a quorum".to_owned()
    } else {
        format!(
            "there is no leader with a quorum; unreachable: {}",
            silent.join(", ")
        )
    }
}

fn standing(report: &Report<'_>) -> String {
    let pending = report.plan.progress.pending();
    pending.map_or("every step is done", |(_, why)| why).to_owned()
}

fn progressing(report: &Report<'_>) -> ConditionValue {
    match &report.plan.progress {
        Progress::Complete => ConditionValue::new(
            "Progressing",
            false,
            events::COMPLETE,
            "the group matches its spec".to_owned(),
        ),
        Progress::Moving(reason, why) | Progress::Deferred(reason, why) => {
            ConditionValue::new("Progressing", true, reason, why.clone())
        }
        Progress::Halted(reason, why) => ConditionValue::new("Progressing", false, reason, why.clone()),
    }
}

/// The `Degraded` condition: the group needs an administrator, or runs with reduced redundancy.
fn degraded(report: &Report<'_>, of_group: &Verdict) -> ConditionValue {
    let verdict = |reason: &str, message| ConditionValue::new("Degraded", true, reason, message);
    if let Some(pod) = report.observed.pods.values().find(|pod| pod.is_out_of_memory) {
        let why = format!(
            "the kernel has killed {} for its memory: raise `resources.limits.memory`",
            pod.name
        );
        return verdict("OOMKilled", why);
    }
    if let Progress::Halted(reason, why) = &report.plan.progress {
        return verdict(reason, why.clone());
    }
    if let Some(problem) = report.problem {
        return verdict("ReconcileFailed", format!("{problem}; retrying"));
    }
    let alarm = report.observed.answers.values().flatten().find_map(|status| {
        let alarm = status.detail.as_ref()?.alarm.as_ref()?;
        Some(format!("{}: {alarm}", status.name))
    });
    if let Some(alarm) = alarm {
        return verdict("MemberAlarm", alarm);
    }
    let refusal = report.observed.stateful_set.as_ref();
    if let Some(refusal) = refusal.and_then(|stateful_set| stateful_set.refusal.as_ref()) {
        return verdict(
            PODS_REFUSED,
            format!(
                "the API server refuses the pods: {refusal}; change the resource, or the rule that refuses them"
            ),
        );
    }
    let trouble = report.observed.pods.values().find_map(|pod| {
        let trouble = pod.trouble.as_ref()?;
        let advice = match pod.node {
            None if report.observed.answers.contains_key(&pod.name) => {
                recovery::lost_node(report.group, report.observed, &pod.name)
            }
            _ => String::new(),
        };
        Some(format!("{}: {trouble}{advice}", pod.name))
    });
    if let Some(trouble) = trouble {
        return verdict("PodNotRunning", trouble);
    }
    if let Some((reason, why)) = unheard(report.group, report.observed) {
        return verdict(reason, why);
    }
    if let Some((reason, why)) = overdue(report) {
        return verdict(reason, why);
    }
    if let Some(finding) = health::lasting(report, of_group) {
        return verdict(&finding.reason, finding.to_string());
    }
    let (reason, why) = match of_group.health == GroupHealth::Healthy || report.plan.is_hibernation() {
        true => ("AsWanted", "no known problems"),
        false => (
            "Settling",
            "what the condition Healthy reports may be the passing effect of a change",
        ),
    };
    ConditionValue::new("Degraded", false, reason, why.to_owned())
}

/// Reason and message if a change has made no progress for `upgrade.progressDeadlineSeconds`.
fn overdue(report: &Report<'_>) -> Option<(&'static str, String)> {
    let (Progress::Moving(_, why) | Progress::Deferred(UPDATING_CACHES, why)) = &report.plan.progress else {
        return None;
    };
    let deadline = u64::try_from(report.group.upgrade.progress_deadline_seconds).unwrap_or(u64::MAX);
    (report.unchanged_seconds > deadline).then(|| {
        let why = format!(
            "nothing has changed for {deadline} s: {why}; `kubectl quorate doctor {}` looks for the cause",
            report.group.names.resource
        );
        ("ProgressDeadlineExceeded", why)
    })
}

/// Reason and message for `Degraded` if the leader cannot reach some members, or members cannot reach each other.
fn unheard(group: &Validated, observed: &Observed) -> Option<(&'static str, String)> {
    let leader = observed.leader()?;
    let neighbours = leader.detail.as_ref()?.neighbours.as_ref()?;
    let is_expected = |name: &str| observed.pods.get(name).is_some_and(|pod| !pod.is_terminating);
    let silent: Vec<_> = neighbours
        .members
        .iter()
        .filter(|member| member.is_silent() && is_expected(&member.name))
        .map(|member| member.name.as_str())
        .collect();
    if let Some(first) = silent.first() {
        let message = format!(
            "the leader {} gets no heartbeats from {}{}",
            leader.name,
            silent.join(", "),
            recovery::lost_node(group, observed, first)
        );
        return Some(("MemberSilent", message));
    }
    let troubles = &neighbours.troubles;
    (!troubles.is_empty()).then(|| ("MembersDisconnected", troubles.join("; ")))
}

/// The `ClientsMustRepeat` condition: whether TFTP clients must retransmit to resume a transfer after a failover. They
/// must if they are behind NAT, because a new leader cannot send the first packet through it.
fn clients_must_repeat(report: &Report<'_>) -> Option<ConditionValue> {
    (report.group.names.kind == ServiceKind::Tftp).then(|| {
        if let Some(address) = report.group.agent.leader_addresses().next() {
            let message = format!("GRUB may download from {address}: this virtual IP moves to a new leader, which resumes the download");
            return ConditionValue::new("ClientsMustRepeat", false, "AddressFollowsLeader", message);
        }
        ConditionValue::new(
            "ClientsMustRepeat",
            true,
            "AddressTranslation",
            "do not let GRUB download through the Service: after a failover, a download resumes only when its \
             client retransmits, and GRUB never does"
                .to_owned(),
        )
    })
}

/// The `BackedUp` condition. It is present after a schedule's first backup, and while any backup has a problem.
fn backed_up(standing: &BackupHealth) -> ConditionValue {
    match standing {
        BackupHealth::Kept(name) => {
            ConditionValue::new("BackedUp", true, "Kept", format!("the archive has {name}"))
        }
        BackupHealth::Missed(reason, why) => ConditionValue::new("BackedUp", false, reason, why.clone()),
    }
}

/// The `Hibernated` condition, which is present only while the group should have no pods. Alerts on missing members use
/// it to skip hibernating groups.
fn hibernated(report: &Report<'_>) -> Option<ConditionValue> {
    let (is_true, reason) = match report.plan.progress {
        Progress::Complete => (true, "NoPods"),
        _ => (false, "PodsEnd"),
    };
    let is_to = report.plan.is_hibernation();
    is_to.then(|| ConditionValue::new("Hibernated", is_true, reason, hibernates(report)))
}

fn hibernates(report: &Report<'_>) -> String {
    match report.plan.progress.pending() {
        None => "the group has no pods and keeps every volume; `hibernate: false` wakes it".to_owned(),
        Some((_, why)) => format!("the group is to hibernate: {why}"),
    }
}

fn paused(report: &Report<'_>) -> ConditionValue {
    if report.group.is_paused {
        let pending = match report.plan.progress.pending() {
            None => "nothing is pending in its spec".to_owned(),
            Some((_, why)) => format!("pending: {why}"),
        };
        return ConditionValue::new(
            "Paused",
            true,
            "PausedByAnnotation",
            format!(
                "the operator changes nothing while quorate.dev/pause is \"true\"; {pending}. Changes of its Secrets, users and devices wait too, even revocations"
            ),
        );
    }
    ConditionValue::new(
        "Paused",
        false,
        "NotPaused",
        "the operator reconciles this resource".to_owned(),
    )
}

fn leader(observed: &Observed) -> Option<LeaderRef> {
    let leader = observed.leader()?;
    Some(LeaderRef {
        name: leader.name.clone(),
        epoch: LeaderEpoch {
            term: leader.term,
            node_id: leader.node_id?,
        }
        .to_string(),
    })
}

fn members(report: &Report<'_>) -> Vec<MemberReport> {
    let observed = report.observed;
    let committed = observed.leader().map(|leader| leader.commit_index);
    let state = |name: &str| {
        let neighbours = observed.leader()?.detail.as_ref()?.neighbours.as_ref()?;
        let seen = neighbours.members.iter().find(|member| member.name == name)?;
        Some(seen.state.clone())
    };
    // A hibernating member is not reported as missing.
    let is_there = |name: &str| !report.plan.is_hibernation() || observed.pods.contains_key(name);
    let answers = observed.answers.iter().filter(|(name, _)| is_there(name));
    let entries = answers.map(|(name, answer)| {
        let pod = observed.pods.get(name);
        let detail = answer.as_ref().and_then(|status| status.detail.as_ref());
        MemberReport {
            name: name.clone(),
            node_id: answer
                .as_ref()
                .and_then(|status| i64::try_from(status.node_id?).ok()),
            role: answer.as_ref().map(|status| MemberRole::from(status.role)),
            node: pod.and_then(|pod| pod.node.clone()),
            ready: detail.is_some_and(|detail| detail.ready)
                && pod.is_some_and(|pod| pod.ready_seconds.is_some()),
            state: state(name),
            lag: answer.as_ref().and_then(|status| lag(status, committed?)),
            version: detail.and_then(version),
            alarm: detail.and_then(|detail| detail.alarm.as_deref()).map(bounded),
        }
    });
    entries.take(MEMBERS_MAX).collect()
}

fn version(detail: &operator_api::admin::MemberDetail) -> Option<String> {
    (!detail.version.is_empty()).then(|| detail.version.clone())
}

/// A member's replication lag in log entries; `None` if the lag is small. The lag is rounded up to a power of two,
/// because under load the exact number would cause constant status writes.
fn lag(status: &MemberStatus, committed: u64) -> Option<i64> {
    let lag = committed.saturating_sub(status.applied_index);
    (lag > LAG_TOLD_MIN).then(|| i64::try_from(lag.next_power_of_two()).unwrap_or(i64::MAX))
}

fn oldest_version(members: &[MemberReport]) -> Option<String> {
    let versions = members.iter().filter_map(|member| member.version.as_ref());
    versions.min_by_key(|version| numbers(version)).cloned()
}

/// The numbers in a version, to compare them: `1.10.0` is later than `1.9.0`.
fn numbers(version: &str) -> Vec<u64> {
    version
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|part| part.parse().ok())
        .collect()
}

fn is_wanted(group: &Validated, name: &str) -> bool {
    (0..group.replicas).any(|ordinal| group.names.pod(ordinal) == name)
}

fn bounded(text: &str) -> String {
    text.chars().take(MESSAGE_CHARS_MAX).collect()
}

/// The reasons of `Available` for a group that has served before, for a new one, and for one in a deleted namespace.
const NOT_SERVING: &str = "NotServing";
pub(crate) const STARTING: &str = "Starting";
pub(crate) const DELETING: &str = "Deleting";

/// Reason of `Degraded` and `Stalled` if the API server rejects the pods.
const PODS_REFUSED: &str = "PodsRefused";

/// How long the watch may take to deliver a status that the operator wrote.
const WATCHED_WITHIN: Duration = Duration::from_secs(5);

/// Maximum length of a message in the status schema, in characters.
const MESSAGE_CHARS_MAX: usize = 1000;

/// Maximum number of members in the status schema.
const MEMBERS_MAX: usize = 16;

/// Minimum replication lag, in log entries, that the status reports. This many entries fit into one or two replication
/// messages.
const LAG_TOLD_MIN: u64 = 1000;

#[cfg(test)]
mod tests;
