use std::collections::BTreeMap;

use expect_test::{Expect, expect};

use super::*;
use crate::fixture::{condition, edit_status, group, hibernating};

fn well() -> Cluster {
    Cluster {
        version: Ok((1, 33)),
        served: Ok(KINDS.iter().map(|kind| kind.plural.to_owned()).collect()),
        policy: Ok(Policy::Enforced),
        operators: Ok(vec![Operator {
            name: "quorate/quorate".to_owned(),
            pods: Some(OperatorPods { wanted: 2, ready: 2 }),
            lease: Ok(Some(Lease {
                holder: Some("quorate-abc".to_owned()),
                is_renewed: true,
            })),
        }]),
    }
}

fn check(cluster: &Cluster, groups: &[Group], with_good: bool, expected: &Expect) {
    expected.assert_eq(&render(&examine(cluster, groups), groups.len(), with_good));
}

#[test]
fn nothing_is_wrong() {
    check(
        &well(),
        &[group()],
        true,
        &expect![[r#"
            cluster
              ok       version   the API server is 1.33
              ok       crds      all CRDs are installed
              ok       policy    former leaders cannot overwrite EndpointSlices
              ok       operator  2 of 2 pods of quorate/quorate are ready
              ok       lease     quorate-abc is active and renews its Lease
            lab/TftpCluster/boot
              ok       operator  the operator reports no problem
              ok       leader    boot-1 leads
              ok       route     boot-leader-ipv4 routes to boot-1, epoch 7.3
              ok       service   ClusterIP is 10.96.0.12
              ok       member    boot-0 is a follower, ready
              ok       member    boot-1 is a leader, ready
              ok       member    boot-2 is a follower, ready
              ok       verdict   healthy: boot-1 leads, and the group survives 1 failure
              ok       spread    no members share a node
              ok       budget    1 pod may be evicted
              ok       storage   3 volumes are bound
            16 checks, 1 group: 0 problems, 0 warnings, 0 unknown
        "#]],
    );
    check(
        &well(),
        &[group()],
        false,
        &expect![[r#"
        16 checks, 1 group: 0 problems, 0 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn member_that_leaves_in_a_scale_down_is_no_problem() {
    let mut group = group();
    group
        .answers
        .insert("boot-3".to_owned(), Err("refused".to_owned()));
    group
        .pods
        .insert("boot-3".to_owned(), crate::view::Pod::default());
    let report = render(&examine(&well(), &[group]), 1, true);
    assert!(
        report.contains("boot-3 is leaving") && report.contains(" 0 problems, 0 warnings"),
        "{report}"
    );
}

#[test]
fn cluster_that_lacks_everything() {
    let bare = Cluster {
        version: Ok((1, 29)),
        served: Ok(Vec::new()),
        policy: Ok(Policy::Missing),
        operators: Ok(Vec::new()),
    };
    check(
        &bare,
        &[],
        false,
        &expect![[r#"
        cluster
          PROBLEM  version   the API server is 1.29
                             -> use Kubernetes 1.33 or newer: the CRDs' validation rules and the admission policy need it
          warning  crds      the API server does not serve TftpCluster, KvCluster, AdcHub
                             -> apply crds/ of this version, or install the chart with `crds.enabled`
          warning  policy    the admission policy for the leaders' EndpointSlices is not installed
                             -> install the chart with `admissionPolicy.enabled`: without it a former leader can overwrite the EndpointSlice
          PROBLEM  operator  no operator is installed
                             -> install charts/quorate: running groups keep serving and fail over, but nothing repairs or upgrades them
        4 checks, 0 groups: 2 problems, 2 warnings, 0 unknown
    "#]],
    );
    let blind = Cluster {
        version: Err("refused".to_owned()),
        served: Err("refused".to_owned()),
        policy: Err("forbidden".to_owned()),
        operators: Err("forbidden".to_owned()),
    };
    check(
        &blind,
        &[],
        false,
        &expect![[r#"
        cluster
          unknown  version   could not be checked: refused
          unknown  crds      could not be checked: refused
          unknown  policy    could not be checked: forbidden
          unknown  operator  could not be checked: forbidden
        4 checks, 0 groups: 0 problems, 0 warnings, 4 unknown
    "#]],
    );
}

#[test]
fn operator_that_hangs() {
    let mut cluster = well();
    cluster.policy = Ok(Policy::Unbound);
    let operators = cluster.operators.as_mut().unwrap();
    operators[0].pods.as_mut().unwrap().ready = 0;
    operators[0].lease.as_mut().unwrap().as_mut().unwrap().is_renewed = false;
    check(
        &cluster,
        &[],
        false,
        &expect![[r#"
        cluster
          warning  policy    the admission policy for the leaders' EndpointSlices is not bound
                             -> apply the ValidatingAdmissionPolicyBinding of the chart: without it a former leader can overwrite the EndpointSlice
          PROBLEM  operator  none of 2 pods of quorate/quorate is ready
                             -> see `kubectl describe` and the logs of its pods: running groups keep serving, but nothing repairs or upgrades them
          PROBLEM  lease     quorate-abc holds the Lease of quorate/quorate and did not renew it
                             -> another pod takes over 15 s after the last renewal; if none does, see the operator's logs
        5 checks, 0 groups: 2 problems, 1 warning, 0 unknown
    "#]],
    );
}

#[test]
fn operator_outside_of_any_deployment() {
    let mut cluster = well();
    let operators = cluster.operators.as_mut().unwrap();
    (operators[0].name, operators[0].pods) = ("lab/quorate-operator".to_owned(), None);
    check(
        &cluster,
        &[],
        true,
        &expect![[r#"
        cluster
          ok       version   the API server is 1.33
          ok       crds      all CRDs are installed
          ok       policy    former leaders cannot overwrite EndpointSlices
          ok       operator  quorate-abc is active outside any Deployment, and renews the Lease lab/quorate-operator
        4 checks, 0 groups: 0 problems, 0 warnings, 0 unknown
    "#]],
    );
    let operators = cluster.operators.as_mut().unwrap();
    operators[0].lease.as_mut().unwrap().as_mut().unwrap().is_renewed = false;
    check(
        &cluster,
        &[],
        false,
        &expect![[r#"
        cluster
          PROBLEM  operator  no operator is installed, and the last holder of the Lease lab/quorate-operator does not renew it
                             -> install charts/quorate, or start the operator again: running groups keep serving and fail over, but nothing repairs or upgrades them
        4 checks, 0 groups: 1 problem, 0 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn lease_of_an_operator_that_is_gone_counts_only_where_no_other_one_is() {
    let installed = well().operators.unwrap();
    let [works, gone] = [true, false].map(|is_renewed| {
        let mut operator = installed[0].clone();
        (operator.name, operator.pods) = (format!("lab/renewed-{is_renewed}"), None);
        operator.lease.as_mut().unwrap().as_mut().unwrap().is_renewed = is_renewed;
        operator
    });
    let counted = |installed: &[Operator], outside: &[&Operator]| -> Vec<String> {
        let outside = outside.iter().copied().cloned().collect();
        let operators = without_stale_leases(installed.to_vec(), outside);
        operators.into_iter().map(|operator| operator.name).collect()
    };
    assert_eq!(counted(&[], &[&gone]), ["lab/renewed-false"]);
    assert_eq!(counted(&[], &[&gone, &works]), ["lab/renewed-true"]);
    assert_eq!(
        counted(&installed, &[&works, &gone]),
        ["quorate/quorate", "lab/renewed-true"]
    );
}

#[test]
fn route_that_did_not_follow() {
    let mut group = group();
    let route = group.routes.get_mut("boot-leader-ipv4").unwrap();
    (route.pod, route.epoch) = (Some("boot-0".to_owned()), Some("6.1".to_owned()));
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
        lab/TftpCluster/boot
          PROBLEM  route     boot-leader-ipv4 routes to boot-0, and boot-1 leads
                             -> check again: the leader normally updates the EndpointSlice at once, or else the operator does after 2 s. If this persists, see the leader's log for the API server's response (RBAC, admission policy)
        16 checks, 1 group: 1 problem, 0 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn epochs_that_differ() {
    let mut older = group();
    older.routes.get_mut("boot-leader-ipv4").unwrap().epoch = Some("6.3".to_owned());
    let mut later = group();
    later.routes.get_mut("boot-leader-ipv4").unwrap().epoch = Some("10.3".to_owned());
    check(
        &well(),
        &[older, later],
        false,
        &expect![[r#"
        lab/TftpCluster/boot
          warning  route     boot-leader-ipv4 routes to boot-1 under the epoch 6.3 instead of 7.3
                             -> check again: the leader normally updates the EndpointSlice at once. If this persists, see its log for the API server's response
          warning  route     boot-leader-ipv4 has the epoch 10.3, later than the leader's 7.3
                             -> check again: leadership may just have moved. If this persists, the group was bootstrapped again: delete the EndpointSlice
        27 checks, 2 groups: 0 problems, 2 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn one_member_is_gone_and_another_unwell() {
    let mut group = group();
    group
        .answers
        .insert("boot-0".to_owned(), Err("its pod is Pending".to_owned()));
    let pod = group.pods.get_mut("boot-0").unwrap();
    (pod.trouble, pod.restarts) = (
        Some("the pod is unschedulable: 0/3 nodes are available".to_owned()),
        4,
    );
    edit_status(&mut group, "boot-2", |status| {
        status.applied_index = 90;
        status.detail.as_mut().unwrap().ready = false;
    });
    group.budget.as_mut().unwrap().disruptions_allowed = 0;
    group.volumes.get_mut("data-boot-0").unwrap().phase = "Pending".to_owned();
    group.volumes.get_mut("data-boot-2").unwrap().requested = Some("2Gi".to_owned());
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
            lab/TftpCluster/boot
              PROBLEM  member    boot-0 is unreachable: the pod is unschedulable: 0/3 nodes are available
                                 -> `kubectl quorate logs --previous` shows its log before the restart; `kubectl describe pod` shows the pod's events
              warning  member    boot-0 has restarted 4 times
                                 -> `kubectl quorate logs --previous` shows its log before the restart
              warning  member    boot-2 is not ready (applied 90 of 120)
                                 -> see the verdict below, and the member's log
              warning  verdict   degraded: boot-1 leads, and one more failure or restart stops the group
                                 -> the leader has not reached boot-0: it does not respond; check its pod and its node. boot-2 is not ready: it has not caught up
              warning  budget    no pod may be evicted now, so that draining a node of this group waits
                                 -> evictions are allowed again once every member is ready
              PROBLEM  storage   the volume data-boot-0 is Pending
                                 -> see the events of the PersistentVolumeClaim: its storage class may be missing or full
              warning  storage   the volume data-boot-2 has 1Gi, and 2Gi is wanted
                                 -> see the events of the PersistentVolumeClaim: the expansion may need a pod restart, or the difference may be only rounding
            18 checks, 1 group: 2 problems, 5 warnings, 0 unknown
        "#]],
    );
}

#[test]
fn no_leader_and_a_deposed_leader() {
    let mut group = group();
    edit_status(&mut group, "boot-1", |status| {
        status.detail.as_mut().unwrap().serving = false;
    });
    check(
        &well(),
        std::slice::from_ref(&group),
        false,
        &expect![[r#"
            lab/TftpCluster/boot
              PROBLEM  leader    no leader serves clients: consistent requests fail
                                 -> delete no volume, and follow the verdict below. If no member has data, restore a backup (docs/guides/disaster-recovery.md)
              PROBLEM  verdict   down: there is no leader
                                 -> boot-2 reaches 3 of 3 voters, which is a quorum, but no leader is elected; if that lasts, check their disks and the network between them
            15 checks, 1 group: 2 problems, 0 warnings, 0 unknown
        "#]],
    );
    edit_status(&mut group, "boot-0", |status| {
        (status.role, status.term) = (operator_api::Role::Leader, 8);
        status.detail.as_mut().unwrap().serving = true;
    });
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
        lab/TftpCluster/boot
          PROBLEM  route     boot-leader-ipv4 routes to boot-1, and boot-0 leads
                             -> check again: the leader normally updates the EndpointSlice at once, or else the operator does after 2 s. If this persists, see the leader's log for the API server's response (RBAC, admission policy)
        16 checks, 1 group: 1 problem, 0 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn group_that_hibernates_has_no_problem() {
    check(
        &well(),
        &[hibernating()],
        false,
        &expect![[r#"
        8 checks, 1 group: 0 problems, 0 warnings, 0 unknown
    "#]],
    );
}

#[test]
fn members_on_one_node_of_an_unreconciled_resource() {
    let mut group = group();
    for pod in group.pods.values_mut() {
        pod.node = Some("node-0".to_owned());
    }
    group.is_paused = true;
    group.status.observed_generation = None;
    group.status.conditions[1] = serde_json::from_value(condition(
        "Degraded",
        "True",
        "UpgradeFailed",
        "boot-0 does not start",
    ))
    .unwrap();
    group.address.as_mut().unwrap().has_selector = true;
    group.budget = None;
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
            lab/TftpCluster/boot
              warning  pause     the operator changes nothing: the group is paused
                                 -> run `kubectl quorate resume`; until then nothing is repaired, scaled or upgraded
              PROBLEM  operator  no operator has reconciled this resource
                                 -> see whether an operator runs and watches this namespace (its option `--namespaces`)
              warning  operator  Degraded (UpgradeFailed): boot-0 does not start
                                 -> follow the advice in the message; `kubectl describe` shows the related events
              PROBLEM  service   the Service has a selector, so Kubernetes routes clients to followers too
                                 -> remove `spec.selector` from the Service, and find out who added it
              warning  verdict   degraded: boot-1 leads, and one more failure or restart stops the group
                                 -> boot-0, boot-1, boot-2 share the node node-0; add a node that they can run on. If the operator then moves none, run `kubectl quorate replace`
              warning  spread    boot-0, boot-1, boot-2 share the node node-0
                                 -> add a node that they can run on. If the operator then moves none, run `kubectl quorate replace`
              warning  budget    there is no PodDisruptionBudget: draining nodes may take a majority away
                                 -> the operator recreates it within seconds: check that the operator is running
            18 checks, 1 group: 2 problems, 5 warnings, 0 unknown
        "#]],
    );
}

#[test]
fn name_of_another_resource_is_left_to_it() {
    let mut second = group();
    second.kind = "KvCluster".to_owned();
    second.name_taken_by = Some("AdcHub boot".to_owned());
    (second.address, second.routes, second.pods) = (None, BTreeMap::new(), BTreeMap::new());
    check(
        &well(),
        &[second],
        false,
        &expect![[r#"
            lab/KvCluster/boot
              PROBLEM  service   the Service boot belongs to the AdcHub boot
                                 -> rename this resource: two resources with the same name in one namespace need the same Service name
            7 checks, 1 group: 1 problem, 0 warnings, 0 unknown
        "#]],
    );
}

#[test]
fn upgrade_is_told_with_what_stands_in_its_way() {
    let check = |groups: &[Group], expected: &Expect| {
        expected.assert_eq(&render(&examine_upgrade(&well(), groups), groups.len(), true));
    };
    let with = |spec: serde_json::Value| Group {
        spec: Some(serde_json::from_value(spec).unwrap()),
        ..group()
    };
    let mut behind = group();
    edit_status(&mut behind, "boot-2", |status| {
        status.detail.as_mut().unwrap().ready = false
    });
    let mut paused = group();
    paused.is_paused = true;
    check(
        &[group(), hibernating(), behind, paused],
        &expect![[r#"
        lab/TftpCluster/boot
          ok       pods      the pods are replaced one at a time: boot-0, boot-2, boot-1, which transfers leadership first
          ok       clients   transfers continue
          ok       pods      the group hibernates, and will start with the new version when it wakes
          warning  pods      the upgrade would wait for these members to be ready: boot-2
                             -> `kubectl quorate doctor` says what is wrong
          ok       clients   transfers continue
          warning  pods      no pod would be upgraded: the group is paused
                             -> run `kubectl quorate resume` to let the upgrade proceed
        6 checks, 4 groups: 0 problems, 2 warnings, 0 unknown
    "#]],
    );
    check(
        &[
            with(serde_json::json!({"image": "mirror/agent:1"})),
            with(serde_json::json!({"upgrade": {"type": "OnDelete"}})),
            with(
                serde_json::json!({"replicas": 1, "storage": {"type": "Ephemeral", "whenDeleted": "Delete"}}),
            ),
        ],
        &expect![[r#"
            lab/TftpCluster/boot
              warning  image     its members keep the image mirror/agent:1, which the resource names
                                 -> change `image` after the upgrade, or remove it; until then no pod is replaced
              warning  pods      the pods keep their version until you delete them: `upgrade.type` is OnDelete
                                 -> delete one at a time, the leader last, and wait until each is ready
              ok       clients   transfers continue
              ok       pods      the pods are replaced one at a time: boot-0, boot-2, boot-1, which transfers leadership first
              PROBLEM  storage   the upgrade would lose all data: the only member's disk is deleted with its pod (Ephemeral)
                                 -> set `replicas: 3` before the upgrade, or take a backup
            5 checks, 3 groups: 1 problem, 2 warnings, 0 unknown
        "#]],
    );
}

#[test]
fn lost_disks_name_the_recovery_and_the_last_copy() {
    let mut group = group();
    for name in ["boot-0", "boot-1", "boot-2"] {
        edit_status(&mut group, name, |status| {
            status.node_id = status.node_id.filter(|_| name == "boot-0");
            let detail = status.detail.as_mut().unwrap();
            detail.group_id = detail.group_id.take().filter(|_| name == "boot-0");
            (detail.serving, detail.ready) = (false, false);
        });
    }
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
            lab/TftpCluster/boot
              PROBLEM  leader    no leader serves clients: consistent requests fail
                                 -> delete no volume, and follow the verdict below. If no member has data, restore a backup (docs/guides/disaster-recovery.md)
              warning  member    boot-0 is not ready (applied 120 of 120)
                                 -> see the verdict below, and the member's log
              warning  member    boot-1 is not ready (applied 120 of 120)
                                 -> see the verdict below, and the member's log
              warning  member    boot-2 is not ready (applied 120 of 120)
                                 -> see the verdict below, and the member's log
              PROBLEM  verdict   down: there is no leader
                                 -> the quorum is lost: the data of boot-1, boot-2 is gone. The last copy is on boot-0: keep it, and run `kubectl quorate -n lab recover boot` to create a new group from it
            15 checks, 1 group: 2 problems, 3 warnings, 0 unknown
        "#]],
    );
}

#[test]
fn pod_without_a_node_has_no_log_and_can_be_replaced() {
    let mut group = group();
    let pending = crate::view::Pod {
        phase: "Pending".to_owned(),
        trouble: Some("the pod is unschedulable: volume node affinity conflict".to_owned()),
        ..crate::view::Pod::default()
    };
    group.pods.insert("boot-2".to_owned(), pending);
    group
        .answers
        .insert("boot-2".to_owned(), Err("its pod is Pending".to_owned()));
    check(
        &well(),
        &[group],
        false,
        &expect![[r#"
            lab/TftpCluster/boot
              PROBLEM  member    boot-2 is unreachable: the pod is unschedulable: volume node affinity conflict
                                 -> `kubectl describe pod` shows the pod's events; if the node of boot-2 is gone for good, run `kubectl quorate -n lab replace boot boot-2`
              warning  verdict   degraded: boot-1 leads, and one more failure or restart stops the group
                                 -> the leader has not reached boot-2: it does not respond; check its pod and its node
            16 checks, 1 group: 1 problem, 1 warning, 0 unknown
        "#]],
    );
}
