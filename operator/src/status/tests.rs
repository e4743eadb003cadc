mod kstatus;

use std::collections::BTreeMap;

use expect_test::expect;
use k8s_openapi::jiff::Timestamp;
use operator_api::resources::TftpCluster;

use super::*;
use crate::ip_family::IpFamily;
use crate::plan::{Action, CacheSet, Pod};
use crate::validate::{Settings, validate};

fn service(annotations: serde_json::Value) -> Validated {
    let resource: TftpCluster = serde_json::from_value(serde_json::json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": "TftpCluster",
        "metadata": {
            "name": "boot", "namespace": "racks", "uid": "1", "generation": 2, "annotations": annotations,
        },
        "spec": {"replicas": 1},
    }))
    .unwrap();
    let settings = Settings {
        agent_image: Some("agent:1".to_owned()),
        cluster_domain: "cluster.local".to_owned(),
        ip_family: IpFamily::V4,
        ..Settings::default()
    };
    validate(&resource, &settings).unwrap()
}

/// A group of one that leads and serves.
fn observed() -> Observed {
    let status: MemberStatus = serde_json::from_value(serde_json::json!({
        "service": "tftp", "name": "boot-0", "nodeId": 1, "pid": 1, "role": "leader", "term": 2,
        "commitIndex": 10, "appliedIndex": 10, "clientAddress": "", "adminAddress": "",
        "groupId": "g", "leaderId": 1, "serving": true, "ready": true, "firstLogIndex": 1, "lastLogIndex": 10,
        "snapshotIndex": 0, "alarm": null, "version": "0.1.0", "serviceDetail": [],
        "members": [{"nodeId": 1, "name": "boot-0", "peerAddress": "", "adminAddress": "", "voter": true}],
    }))
    .unwrap();
    let pod = Pod {
        name: "boot-0".to_owned(),
        node: Some("n1".to_owned()),
        ready_seconds: Some(1),
        ..Pod::default()
    };
    Observed {
        pods: BTreeMap::from([("boot-0".to_owned(), pod)]),
        initialization: Initialization::Done {
            group_id: "g".to_owned(),
        },
        answers: BTreeMap::from([("boot-0".to_owned(), Some(status))]),
        ..Observed::default()
    }
}

fn plan(progress: Progress) -> Plan {
    Plan {
        pods: 1,
        action: Action::Nothing,
        progress,
        upgrading: None,
    }
}

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

fn report(service: &Validated, observed: &Observed, plan: &Plan, route: Option<&str>) -> GroupStatus {
    let report = Report {
        group: service,
        observed,
        plan,
        initialization: &observed.initialization,
        route: route.map(str::to_owned),
        backups: None,
        problem: None,
        failures: 0,
        unchanged_seconds: 0,
        lacks_balancer: false,
    };
    status(&report, None, &at(0))
}

fn lines(status: &GroupStatus) -> String {
    let lines = status.conditions.iter().map(|condition| {
        format!(
            "{} {} {}: {}\n",
            condition.type_, condition.status, condition.reason, condition.message
        )
    });
    lines.collect()
}

#[test]
fn group_that_is_well_is_ready() {
    let status = report(
        &service(serde_json::json!({})),
        &observed(),
        &plan(Progress::Complete),
        Some("boot-0"),
    );
    expect![[r#"
        Ready True Ready: boot-0 leads, and 1 of 1 members are ready
        Available True Serving: boot-0 serves clients and has a quorum
        LeaderElected True Elected: boot-0 leads, epoch 2.1
        Progressing False Complete: the group matches its spec
        Degraded False AsWanted: no known problems
        Healthy True Healthy: healthy: boot-0 leads, and one more failure or restart stops the group
        ClientsMustRepeat True AddressTranslation: do not let GRUB download through the Service: after a failover, a download resumes only when its client retransmits, and GRUB never does
        Reconciling False Complete: the group matches its spec
        Stalled False Complete: the group matches its spec
        Paused False NotPaused: the operator reconciles this resource
    "#]]
    .assert_eq(&lines(&status));
    assert_eq!(status.members_ready.as_deref(), Some("1/1"));
    assert_eq!(status.version.as_deref(), Some("0.1.0"));
    assert_eq!(status.observed_generation, Some(2));
}

#[test]
fn leader_is_told_with_what_happened_before() {
    let mut observed = observed();
    let mut elected = |serving: bool, succession: serde_json::Value| {
        let leader = observed.answers.get_mut("boot-0").unwrap().as_mut().unwrap();
        let detail = leader.detail.as_mut().unwrap();
        (detail.serving, detail.leading) = (serving, Some(true));
        detail.succession = serde_json::from_value(succession).unwrap();
        let service = service(serde_json::json!({}));
        let status = report(&service, &observed, &plan(Progress::Complete), Some("boot-0"));
        let lines = lines(&status);
        let mut found = lines.lines().filter(|line| line.starts_with("LeaderElected"));
        found.next().unwrap().to_owned()
    };
    let succession = |former: Option<&str>, handed_over: bool| serde_json::json!({"former": former, "handedOver": handed_over, "pauseMs": 423});
    expect!["LeaderElected True TakingOver: boot-0 leads, epoch 2.1"]
        .assert_eq(&elected(false, serde_json::Value::Null));
    expect!["LeaderElected True Elected: boot-0 leads, epoch 2.1"]
        .assert_eq(&elected(true, succession(None, false)));
    expect!["LeaderElected True Elected: boot-0 leads, epoch 2.1: boot-2 became unreachable, and the failover took 0.42 s"]
        .assert_eq(&elected(true, succession(Some("boot-2"), false)));
    expect!["LeaderElected True Elected: boot-0 leads, epoch 2.1: boot-2 transferred leadership"]
        .assert_eq(&elected(true, succession(Some("boot-2"), true)));
}

#[test]
fn group_whose_members_do_not_hear_each_other_is_degraded() {
    let service = service(serde_json::json!({}));
    let mut observed = observed();
    for name in ["boot-1", "boot-2"] {
        observed.pods.insert(name.to_owned(), Pod::default());
    }
    observed.answers.insert("boot-2".to_owned(), None);
    let mut degraded = |states: [&str; 2], troubles: &[&str]| {
        let member = |(ordinal, state): (usize, &&str)| {
            serde_json::json!({
                "name": format!("boot-{}", ordinal + 1), "address": "10.0.0.1:7400", "state": state, "phi": 0, "silentMs": 0,
            })
        };
        let members: Vec<_> = states.iter().enumerate().map(member).collect();
        let neighbours = serde_json::json!({"members": members, "agreed": true, "troubles": troubles});
        let leader = observed.answers.get_mut("boot-0").unwrap().as_mut().unwrap();
        leader.detail.as_mut().unwrap().neighbours = Some(serde_json::from_value(neighbours).unwrap());
        let status = report(&service, &observed, &plan(Progress::Complete), Some("boot-0"));
        let found = lines(&status)
            .lines()
            .find(|line| line.starts_with("Degraded"))
            .unwrap()
            .to_owned();
        (found, status.members)
    };
    assert!(degraded(["up", "up"], &[]).0.contains("AsWanted"));
    let (found, members) = degraded(
        ["up", "suspected"],
        &["boot-1 cannot reach boot-0, though boot-0 can reach boot-1"],
    );
    assert_eq!(
        found,
        "Degraded True MemberSilent: the leader boot-0 gets no heartbeats from boot-2; if the node of boot-2 is gone for good, run \
         `kubectl quorate -n racks replace boot boot-2`, or the operator replaces it after 1800 s"
    );
    assert_eq!(members.last().unwrap().state.as_deref(), Some("suspected"));
    let (found, _) = degraded(["up", "leaving"], &["boot-1 and boot-2 cannot reach each other"]);
    assert_eq!(
        found,
        "Degraded True MembersDisconnected: boot-1 and boot-2 cannot reach each other"
    );
}

#[test]
fn address_that_follows_the_leader_is_shown_while_there_is_one() {
    let service = service(serde_json::json!({}));
    let mut agent = service.agent.clone();
    agent.addresses = vec!["10.0.0.100/24".to_owned()];
    let service = Validated { agent, ..service };
    let mut observed = observed();
    let complete = plan(Progress::Complete);
    let status = report(&service, &observed, &complete, Some("boot-0"));
    assert_eq!(status.addresses, ["10.0.0.100"]);
    let repeats = "ClientsMustRepeat False AddressFollowsLeader: GRUB may download from 10.0.0.100";
    assert!(lines(&status).contains(repeats), "{}", lines(&status));
    observed.answers.insert("boot-0".to_owned(), None);
    assert!(report(&service, &observed, &complete, None).addresses.is_empty());
}

#[test]
fn cache_report_comes_from_the_member_polled_last() {
    let mut group = service(serde_json::json!({}));
    let mut caches = group.clone();
    caches.names = group.names.of_cache("harbour".to_owned());
    caches.replicas = 2;
    group.caches = vec![caches];
    let mut observed = observed();
    let mut listed = |member: &str, caches: serde_json::Value| {
        let mut status = observed.answers["boot-0"].clone().unwrap();
        let neighbours =
            serde_json::json!({"members": [], "agreed": false, "troubles": [], "caches": caches});
        status.detail.as_mut().unwrap().neighbours = serde_json::from_value(neighbours).unwrap();
        observed.answers.insert(member.to_owned(), Some(status));
    };
    let cache = |name: &str, lacks: u64, silent: u64| {
        serde_json::json!({
            "name": name, "adminAddress": "", "clientAddress": "", "lacksBytes": lacks, "silentMs": silent,
        })
    };
    listed(
        "boot-0",
        serde_json::json!([
            cache("boot-cache-harbour-0", 9000, 70_000),
            cache("boot-cache-harbour-1", 1, 0)
        ]),
    );
    listed(
        "boot-1",
        serde_json::json!([cache("boot-cache-harbour-0", 1000, 0), cache("other", 1 << 30, 0)]),
    );
    let set = CacheSet {
        ready: 1,
        ..CacheSet::default()
    };
    observed.caches.insert("boot-cache-harbour".to_owned(), set);
    let complete = plan(Progress::Complete);
    let reported = report(&group, &observed, &complete, Some("boot-0")).caches;
    expect![[r#"[{"name":"harbour","replicas":2,"readyReplicas":1,"lacksBytes":1024}]"#]]
        .assert_eq(&serde_json::to_string(&reported).unwrap());
    observed.answers.clear();
    assert_eq!(
        report(&group, &observed, &complete, None).caches[0].lacks_bytes,
        None
    );
}

#[test]
fn leader_that_the_service_does_not_lead_to_is_not_ready() {
    let status = report(
        &service(serde_json::json!({})),
        &observed(),
        &plan(Progress::Complete),
        None,
    );
    assert!(
        lines(&status)
            .starts_with("Ready False RouteStale: the Service routes to no pod, and boot-0 leads\n"),
        "{}",
        lines(&status)
    );
}

#[test]
fn unreachable_group_names_its_unreachable_members() {
    let mut observed = observed();
    observed.answers.insert("boot-0".to_owned(), None);
    let waiting = plan(Progress::Moving(
        "Waiting",
        "waiting for boot-0 to start".to_owned(),
    ));
    let status = report(
        &service(serde_json::json!({})),
        &observed,
        &waiting,
        Some("boot-0"),
    );
    expect![[r#"
        Ready False NoLeader: there is no leader with a quorum; unreachable: boot-0
        Available False NotServing: there is no leader with a quorum; unreachable: boot-0
        LeaderElected False NoLeader: there is no leader with a quorum; unreachable: boot-0
        Progressing True Waiting: waiting for boot-0 to start
        Degraded False Settling: what the condition Healthy reports may be the passing effect of a change
        Healthy False Down: down: there is no leader. no member responds; start the members
        ClientsMustRepeat True AddressTranslation: do not let GRUB download through the Service: after a failover, a download resumes only when its client retransmits, and GRUB never does
        Reconciling True Waiting: waiting for boot-0 to start
        Stalled False Waiting: waiting for boot-0 to start
        Paused False NotPaused: the operator reconciles this resource
    "#]]
    .assert_eq(&lines(&status));
}

#[test]
fn hibernating_group_reports_no_missing_members() {
    let mut observed = observed();
    let hibernation = |progress| Plan {
        pods: 0,
        ..plan(progress)
    };
    let of = |observed: &Observed, progress| {
        report(
            &service(serde_json::json!({})),
            observed,
            &hibernation(progress),
            None,
        )
    };
    let ends = Progress::Moving(
        "Hibernating",
        "stopping boot-0; their volumes are kept".to_owned(),
    );
    let stopping = lines(&of(&observed, ends));
    assert!(stopping.contains("Hibernated False PodsEnd"), "{stopping}");
    observed.pods.clear();
    observed.answers.insert("boot-0".to_owned(), None);
    let status = of(&observed, Progress::Complete);
    expect![[r#"
        Available False Hibernated: the group has no pods and keeps every volume; `hibernate: false` wakes it
        LeaderElected False Hibernated: the group has no pods and keeps every volume; `hibernate: false` wakes it
        Progressing False Complete: the group matches its spec
        Degraded False AsWanted: no known problems
        ClientsMustRepeat True AddressTranslation: do not let GRUB download through the Service: after a failover, a download resumes only when its client retransmits, and GRUB never does
        Hibernated True NoPods: the group has no pods and keeps every volume; `hibernate: false` wakes it
        Reconciling False Complete: the group matches its spec
        Stalled False Complete: the group matches its spec
        Paused False NotPaused: the operator reconciles this resource
    "#]].assert_eq(&lines(&status));
    assert_eq!(status.members_ready.as_deref(), Some("0/0"));
    assert_eq!(status.members, []);
}

#[test]
fn paused_group_says_what_is_pending() {
    let pending = plan(Progress::Moving("Upgrading", "boot-0 is replaced".to_owned()));
    let status = report(
        &service(serde_json::json!({"quorate.dev/pause": "true"})),
        &observed(),
        &pending,
        Some("boot-0"),
    );
    let last = lines(&status).lines().last().map(str::to_owned);
    assert_eq!(
        last.as_deref(),
        Some(
            "Paused True PausedByAnnotation: the operator changes nothing while quorate.dev/pause is \"true\"; \
             pending: boot-0 is replaced. \
             Changes of its Secrets, users and devices wait too, even revocations"
        )
    );
}

#[test]
fn conditions_keep_their_time_until_they_flip() {
    let service = service(serde_json::json!({}));
    let (observed, plan) = (observed(), plan(Progress::Complete));
    let former = report(&service, &observed, &plan, Some("boot-0"));
    let later = |route: Option<&str>| {
        let report = Report {
            group: &service,
            observed: &observed,
            plan: &plan,
            initialization: &observed.initialization,
            route: route.map(str::to_owned),
            backups: None,
            problem: None,
            failures: 0,
            unchanged_seconds: 0,
            lacks_balancer: false,
        };
        status(&report, Some(&former), &at(60))
    };
    // The status is the same, so nothing is written.
    assert_eq!(later(Some("boot-0")), former);
    let times: Vec<_> = later(None)
        .conditions
        .iter()
        .map(|condition| (condition.type_.clone(), condition.last_transition_time.clone()))
        .collect();
    assert_eq!(times[0], ("Ready".to_owned(), at(60)));
    assert_eq!(times[1], ("Available".to_owned(), at(0)));
}

#[test]
fn lag_is_told_only_when_it_matters() {
    let mut status = observed().answers["boot-0"].clone().unwrap();
    status.applied_index = 10;
    assert_eq!(lag(&status, 1010), None);
    assert_eq!(lag(&status, 1011), Some(1024));
    assert_eq!(lag(&status, 1300), Some(2048));
}

#[test]
fn oldest_version_counts_by_numbers() {
    let member = |version: &str| MemberReport {
        name: String::new(),
        node_id: None,
        role: None,
        node: None,
        ready: true,
        state: None,
        lag: None,
        version: Some(version.to_owned()),
        alarm: None,
    };
    let members = [member("1.10.0"), member("1.9.3")];
    assert_eq!(oldest_version(&members).as_deref(), Some("1.9.3"));
}

#[test]
fn invalid_spec_leaves_observed_conditions_and_makes_others_unknown() {
    let former = report(
        &service(serde_json::json!({})),
        &observed(),
        &plan(Progress::Complete),
        Some("boot-0"),
    );
    let obstacle = Obstacle {
        reason: "InvalidSpec",
        why: "`image` is not set",
        is_permanent: true,
    };
    let unobserved = blocked(Some(&former), Some(3), obstacle, &at(60));
    assert!(lines(&unobserved).contains("Available Unknown InvalidSpec"));
    assert_eq!(
        (&unobserved.leader, &unobserved.initialization),
        (&None, &former.initialization)
    );
    let status = held_back(former.clone(), Some(&former), Some(3), obstacle, &at(60));
    let text = lines(&status);
    assert!(
        text.starts_with("Ready False InvalidSpec: `image` is not set\n"),
        "{text}"
    );
    assert!(text.contains("Available True Serving"), "{text}");
    assert!(text.contains("Stalled True InvalidSpec"), "{text}");
    assert_eq!(status.leader, former.leader);
}

#[test]
fn status_is_written_when_it_changed_or_was_lost() {
    let of = |replicas| GroupStatus {
        replicas,
        ..GroupStatus::default()
    };
    let (old, new) = (of(1), of(2));
    let ago = Duration::from_secs;
    for (written, stored, expected) in [
        // The operator has just started.
        (None, None, true),
        (None, Some(&old), true),
        (None, Some(&new), false),
        (Some((&old, ago(1))), Some(&old), true),
        (Some((&old, ago(1))), Some(&new), true),
        // The watch is late, then something is wrong.
        (Some((&new, ago(4))), Some(&old), false),
        (Some((&new, ago(5))), Some(&old), true),
        (Some((&new, ago(5))), Some(&new), false),
    ] {
        assert_eq!(
            must_be_written(&new, written, stored),
            expected,
            "{written:?}, {stored:?}"
        );
    }
}
