//! Derives a [`Verdict`] from members' reports.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, MemberReport, Reason, SeenMember, Verdict};

/// Failures are simulated among at most this many voters; a group has at most 7, and one more during a replacement.
const SIMULATED_VOTERS_MAX: usize = 12;

/// The reports that one member has.
struct View<'a> {
    own: &'a MemberReport,
    others: &'a [MemberReport],
}

pub(super) fn judge(own: &MemberReport, others: &[MemberReport], now: u64, stores_changes: bool) -> Verdict {
    let view = View { own, others };
    if own.leads {
        return view.as_leader(now, stores_changes);
    }
    let Some(leader) = own
        .members
        .iter()
        .find(|member| Some(member.node_id) == own.leader_id)
    else {
        return view.without_leader();
    };
    let stated = view
        .report(leader.node_id)
        .and_then(|report| report.verdict.clone());
    stated.unwrap_or_else(|| {
        let problem = format!("{} has not reported on the group yet", leader.name);
        let mut findings = vec![Reason::LeaderNotReporting.finding(problem)];
        findings.extend(view.alarms());
        Verdict::of(Some(&leader.name), 0, findings)
    })
}

impl View<'_> {
    fn reports(&self) -> impl Iterator<Item = &MemberReport> {
        std::iter::once(self.own).chain(self.others)
    }

    /// `None` if the member is unreachable.
    fn report(&self, id: u64) -> Option<&MemberReport> {
        self.reports().find(|report| report.node_id == Some(id))
    }

    fn voters(&self) -> impl Iterator<Item = &SeenMember> {
        self.own.members.iter().filter(|member| member.voter)
    }

    fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    fn without_leader(&self) -> Verdict {
        let missing = self.voters().filter(|voter| voter.unreachable.is_some());
        let missing: Vec<_> = missing.map(|voter| voter.name.as_str()).collect();
        let (all, name) = (self.voters().count(), &self.own.name);
        let reached = format!("{name} reaches {} of {all} voters", all - missing.len());
        let mut findings = vec![if all == 0 {
            Reason::NotJoined.finding(format!("{name} has not joined a group yet"))
        } else if all - missing.len() >= self.quorum() {
            let problem = format!("{reached}, which is a quorum, but no leader is elected");
            Finding {
                reaches_quorum: true,
                ..Reason::NoLeader.finding(problem)
            }
        } else {
            let advice = format!(
                "bring back {}, or see the guide to disaster recovery",
                missing.join(", ")
            );
            Reason::NoLeader
                .finding(format!("there is no quorum: {reached}"))
                .with_advice(advice)
        }];
        findings.extend(
            self.reports()
                .filter(|report| report.serves_read_only)
                .map(|report| {
                    let problem = format!(
                        "{} serves downloads read-only from its own disk, and its files may be stale",
                        report.name
                    );
                    Reason::ReadOnly.finding(problem)
                }),
        );
        findings.extend(self.alarms());
        Verdict::of(None, 0, findings)
    }

    fn as_leader(&self, now: u64, stores_changes: bool) -> Verdict {
        let (mut findings, name) = (Vec::new(), &self.own.name);
        if !self.own.serves {
            findings
                .push(Reason::LeaderNotServing.finding(format!("the leader {name} does not serve clients")));
        }
        let storing = self.voters().filter(|voter| {
            !self
                .report(voter.node_id)
                .is_some_and(|report| report.is_disk_full)
        });
        if !stores_changes && (self.own.is_disk_full || storing.count() < self.quorum()) {
            findings.push(Reason::DiskFull.finding("full disks keep the group from storing changes"));
        }
        findings.extend(self.client_port());
        findings.extend(
            self.own
                .members
                .iter()
                .filter_map(|member| self.of_member(member)),
        );
        findings.extend(self.broken_links());
        findings.extend(self.alarms());
        findings.extend(self.voter_count());
        findings.extend(self.pending_restarts());
        findings.extend(self.stale_backup(now));
        let failures_tolerated = self.failures_tolerated();
        if findings.is_empty()
            && failures_tolerated < self.voters().count() - self.quorum().min(self.voters().count())
        {
            let problem = "too few voters could take over as the leader";
            findings.push(Reason::FewCandidates.finding(problem));
        }
        Verdict::of(Some(name), failures_tolerated, findings)
    }

    /// The worst problem that the leader has with a member.
    fn of_member(&self, member: &SeenMember) -> Option<Finding> {
        let name = &member.name;
        let not_ready = self
            .report(member.node_id)
            .and_then(|report| report.not_ready.as_ref());
        if let Some(why) = &member.unreachable {
            let mut finding =
                Reason::MemberUnreachable.finding(format!("the leader has not reached {name}: {why}"));
            finding.unreachable = Some(name.clone());
            if let Some(service) = self.own.service.filter(|_| !self.own.is_pod) {
                finding.advice = format!(
                    "start it, or check the firewall of its peer port and its MTU. If it is gone for good, run \
                     `quorate-agent members replace {name} --service {service}`"
                );
            }
            Some(finding)
        } else if member.is_behind {
            let problem = format!("{name} does not catch up with the leader");
            Some(Reason::MemberBehind.finding(problem))
        } else if let Some(why) = not_ready {
            Some(Reason::MemberNotReady.finding(format!("{name} is not ready: {why}")))
        } else if member.is_gossip_missing {
            let problem = format!("the leader reaches {name} over TCP, but gets no gossip from it");
            Some(Reason::GossipBlocked.finding(problem))
        } else {
            None
        }
    }

    /// Voters that the leader reaches, but that cannot reach each other. They could not elect the next leader.
    fn broken_links(&self) -> Vec<Finding> {
        // A member that is still starting has not asked the others yet, nor they it. It has its own finding.
        let is_ready = |voter: &&SeenMember| {
            self.report(voter.node_id)
                .is_none_or(|report| report.not_ready.is_none())
        };
        let reached: Vec<_> = self
            .voters()
            .filter(|voter| voter.unreachable.is_none())
            .filter(is_ready)
            .collect();
        let pairs = reached
            .iter()
            .flat_map(|one| reached.iter().map(move |other| (one, other)));
        let broken = pairs.filter(|(one, other)| one.node_id < other.node_id && !self.are_linked(one, other));
        let finding = |(one, other): (&&SeenMember, &&SeenMember)| {
            let problem = format!("{} and {} cannot reach each other", one.name, other.name);
            Reason::LinkBroken.finding(problem)
        };
        broken.map(finding).collect()
    }

    fn are_linked(&self, one: &SeenMember, other: &SeenMember) -> bool {
        let misses = |from: &SeenMember, to: &SeenMember| {
            let mut seen = self
                .report(from.node_id)
                .into_iter()
                .flat_map(|report| &report.members);
            seen.any(|seen| seen.node_id == to.node_id && seen.unreachable.is_some())
        };
        !misses(one, other) && !misses(other, one)
    }

    fn client_port(&self) -> Option<Finding> {
        let misses =
            |report: &&MemberReport| report.misses_client_port && report.leader_id == self.own.node_id;
        let names: Vec<_> = self
            .reports()
            .filter(misses)
            .map(|report| report.name.as_str())
            .collect();
        let problem = format!(
            "{} cannot reach the leader's client port at the virtual IP",
            names.join(", ")
        );
        let advice = format!(
            "check the firewall of {}: clients may be blocked too",
            self.own.name
        );
        (!names.is_empty()).then(|| Reason::ClientPortBlocked.finding(problem).with_advice(advice))
    }

    /// One finding for each distinct alarm, with the members that raise it.
    fn alarms(&self) -> Vec<Finding> {
        let mut raised: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for report in self.reports() {
            for alarm in &report.alarms {
                raised.entry(alarm).or_default().insert(&report.name);
            }
        }
        let alarms = raised.into_iter().map(|(alarm, names)| {
            let verb = if names.len() == 1 { "needs" } else { "need" };
            Reason::MemberAlarm.finding(format!(
                "{} {verb} help: {alarm}",
                Vec::from_iter(names).join(", ")
            ))
        });
        let troubles: BTreeSet<_> = self.reports().flat_map(|report| &report.troubles).collect();
        let troubles = troubles
            .into_iter()
            .map(|trouble| Reason::MembersDisconnected.finding(trouble));
        alarms.chain(troubles).collect()
    }

    fn voter_count(&self) -> Option<Finding> {
        match self.voters().count() {
            2 => Some(Reason::TwoVoters.finding("the group has two voters, and stops when either one does")),
            voters if voters > 0 && voters % 2 == 0 => Some(Reason::EvenVoters.finding(format!(
                "the group has {voters} voters, and survives no more failures than with {}",
                voters - 1
            ))),
            _ => None,
        }
    }

    fn pending_restarts(&self) -> impl Iterator<Item = Finding> {
        let pending = self.reports().filter(|report| !report.needs_restart.is_empty());
        pending.map(|report| {
            let problem = format!(
                "{} has not put {} into force",
                report.name,
                report.needs_restart.join(", ")
            );
            Reason::RestartNeeded.finding(problem)
        })
    }

    fn stale_backup(&self, now: u64) -> Option<Finding> {
        let record = self.reports().filter_map(|report| report.backup).max()?;
        // A time far in the future comes from a wrong clock, and must not silence the finding.
        let age = now.abs_diff(record.completed.unwrap_or(record.expected_since));
        let limit = match record.max_age_seconds {
            seconds if seconds % 3600 == 0 => format!("{} h", seconds / 3600),
            seconds => format!("{seconds} s"),
        };
        let problem = format!("no backup has been completed for more than {limit}");
        (record.max_age_seconds > 0 && age > record.max_age_seconds)
            .then(|| Reason::BackupStale.finding(problem))
    }

    /// The largest number such that clients are still served after any that many voters fail.
    fn failures_tolerated(&self) -> usize {
        let is_sound = |voter: &&SeenMember| {
            let report = self.report(voter.node_id);
            voter.unreachable.is_none()
                && !voter.is_behind
                && report.is_none_or(|report| !report.is_disk_full && report.not_ready.is_none())
        };
        let sound: Vec<_> = self
            .voters()
            .filter(is_sound)
            .take(SIMULATED_VOTERS_MAX)
            .collect();
        let is_fatal = |failed: &u32| {
            let alive = (0..).zip(&sound).filter(|(place, _)| failed & (1 << place) == 0);
            !self.can_serve(&Vec::from_iter(alive.map(|(_, voter)| *voter)))
        };
        let fewest = (0..1_u32 << sound.len())
            .filter(is_fatal)
            .map(u32::count_ones)
            .min();
        fewest.map_or(0, |fewest| fewest.saturating_sub(1) as usize)
    }

    /// Whether one of these voters is eligible, and reaches a quorum of them.
    fn can_serve(&self, alive: &[&SeenMember]) -> bool {
        alive.iter().any(|leader| {
            let followers = alive.iter().filter(|voter| self.are_linked(leader, voter));
            self.report(leader.node_id)
                .is_none_or(|report| report.is_eligible)
                && followers.count() >= self.quorum()
        })
    }
}
