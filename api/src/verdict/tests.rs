//! The verdicts of groups in ordinary trouble.

use super::*;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The reports of a sound group in which `a` leads.
fn group(voters: usize) -> Vec<MemberReport> {
    let members = (0..).zip(&NAMES[..voters]).map(|(node_id, name)| SeenMember {
        node_id,
        name: (*name).to_owned(),
        voter: true,
        ..SeenMember::default()
    });
    let members: Vec<_> = members.collect();
    let report = |member: &SeenMember| MemberReport {
        name: member.name.clone(),
        node_id: Some(member.node_id),
        leader_id: Some(0),
        leads: member.node_id == 0,
        serves: member.node_id == 0,
        is_eligible: true,
        members: members.clone(),
        ..MemberReport::default()
    };
    members.iter().map(report).collect()
}

/// The health, the failures tolerated, and the reasons, after `change`.
fn judged(voters: usize, change: impl Fn(&mut [MemberReport])) -> String {
    let mut reports = group(voters);
    change(&mut reports);
    let verdict = Verdict::judge(&reports[0], &reports[1..], 1000);
    let reasons: Vec<_> = verdict
        .findings
        .iter()
        .map(|finding| finding.reason.as_str())
        .collect();
    format!(
        "{} {} {}",
        verdict.health.name(),
        verdict.failures_tolerated,
        reasons.join(" ")
    )
    .trim_end()
    .to_owned()
}

fn cut(reports: &mut [MemberReport], from: usize, to: usize) {
    reports[from].members[to].unreachable = Some("timed out".to_owned());
}

#[test]
fn a_sound_group_survives_a_minority_and_an_even_one_is_warned() {
    let expected = [
        "healthy 0",
        "degraded 0 TwoVoters",
        "healthy 1",
        "degraded 1 EvenVoters",
        "healthy 2",
    ];
    assert_eq!(
        Vec::from_iter((1..=5).map(|voters| judged(voters, |_| {}))),
        expected
    );
}

#[test]
fn a_voter_that_is_of_no_use_counts_as_failed() {
    assert_eq!(judged(5, |all| cut(all, 0, 1)), "degraded 1 MemberUnreachable");
    assert_eq!(
        judged(3, |all| all[0].members[1].is_behind = true),
        "degraded 0 MemberBehind"
    );
    assert_eq!(
        judged(3, |all| all[1].not_ready = Some("why".to_owned())),
        "degraded 0 MemberNotReady"
    );
    assert!(judged(3, |all| all[1].is_disk_full = true).starts_with("degraded 0"));
}

#[test]
fn followers_that_cannot_reach_each_other_cannot_replace_the_leader() {
    assert_eq!(judged(3, |all| cut(all, 1, 2)), "degraded 0 LinkBroken");
}

#[test]
fn a_member_that_is_starting_is_not_blamed_on_a_firewall() {
    let starting = |all: &mut [MemberReport]| {
        all[1].not_ready = Some("it has not caught up with a leader".to_owned());
        cut(all, 1, 0);
        cut(all, 1, 2);
    };
    assert_eq!(judged(3, starting), "degraded 0 MemberNotReady");
}

#[test]
fn a_failure_is_survivable_only_if_an_eligible_voter_remains() {
    assert_eq!(judged(3, |all| all[2].is_eligible = false), "healthy 1");
    assert_eq!(
        judged(3, |all| all[1..]
            .iter_mut()
            .for_each(|one| one.is_eligible = false)),
        "degraded 0 FewCandidates"
    );
}

#[test]
fn a_leader_that_serves_nobody_is_down() {
    assert_eq!(judged(3, |all| all[0].serves = false), "down 0 LeaderNotServing");
    assert_eq!(
        judged(3, |all| all[1..]
            .iter_mut()
            .for_each(|one| one.is_disk_full = true)),
        "down 0 DiskFull"
    );
    assert_eq!(
        judged(3, |all| all[1].misses_client_port = true),
        "degraded 1 ClientPortBlocked"
    );
}

#[test]
fn added_findings_apply_their_effect_and_the_worst_comes_first() {
    let all = group(3);
    let mut verdict = Verdict::judge(&all[0], &all[1..], 0);
    let mut add = |finding| {
        verdict.add(finding);
        (verdict.health, verdict.failures_tolerated)
    };
    assert_eq!(
        add(Reason::FilesDiffer.finding("notice")),
        (GroupHealth::Healthy, 1)
    );
    assert_eq!(
        add(Finding::new("OfALaterVersion", "unknown", "")),
        (GroupHealth::Degraded, 1)
    );
    assert_eq!(
        add(Reason::WritesStalled.finding("outage")),
        (GroupHealth::Down, 0)
    );
    let problems = Vec::from_iter(verdict.findings.iter().map(|finding| finding.problem.as_str()));
    assert_eq!(problems, ["outage", "unknown", "notice"]);
}

#[test]
fn the_newest_record_decides_whether_the_backup_is_stale() {
    let record = |changed, completed| BackupRecord {
        changed,
        completed: Some(completed),
        expected_since: 0,
        max_age_seconds: 100,
    };
    assert_eq!(
        judged(3, |all| all[1].backup = Some(record(1, 800))),
        "degraded 1 BackupStale"
    );
    let renewed = |all: &mut [MemberReport]| {
        (all[1].backup, all[2].backup) = (Some(record(1, 800)), Some(record(2, 950)))
    };
    assert_eq!(judged(3, renewed), "healthy 1");
}

#[test]
fn a_follower_repeats_its_leaders_verdict_and_judges_by_itself_without_one() {
    let mut all = group(3);
    all[0].verdict = Some(Verdict::judge(&all[0], &all[1..], 0));
    assert_eq!(Some(Verdict::judge(&all[1], &all[..1], 0)), all[0].verdict);
    (all[1].leader_id, all[1].serves_read_only) = (None, true);
    [0, 2].into_iter().for_each(|to| cut(&mut all, 1, to));
    let verdict = Verdict::judge(&all[1], &[], 0);
    assert_eq!(verdict.summary(), "down: there is no leader");
    assert!(
        verdict.findings[0]
            .to_string()
            .contains("b reaches 1 of 3 voters; bring back a, c")
    );
    assert!(verdict.findings[1].problem.contains("may be stale"));
}

#[test]
fn a_member_that_does_not_lead_outweighs_one_that_only_takes_it_for_the_leader() {
    let mut all = group(3);
    (all[0].leads, all[0].leader_id) = (false, None);
    let status = |report: &MemberReport| {
        let status = serde_json::json!({
            "service": "kv", "name": report.name, "nodeId": report.node_id, "pid": 1, "role": "follower", "term": 1,
            "commitIndex": 1, "appliedIndex": 1, "clientAddress": "", "adminAddress": "",
            "version": "", "serving": false, "ready": true, "firstLogIndex": 1, "lastLogIndex": 1, "snapshotIndex": 0,
            "members": [], "serviceDetail": null, "verdict": Verdict::judge(report, &[], 0),
        });
        serde_json::from_value::<MemberStatus>(status).unwrap()
    };
    let statuses = [status(&all[0]), status(&all[1])];
    assert_eq!(Verdict::of_statuses(&statuses, "").health, GroupHealth::Down);
    assert_eq!(
        Verdict::of_statuses(&statuses[1..], "").health,
        GroupHealth::Degraded
    );
}
