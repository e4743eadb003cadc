//! Resources that the operator rejects, and how it reports that. Also what a new resource inherits from a deleted one
//! of the same name.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::{AdcHub, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator};
use e2e::program::release_program;
use e2e::{AdcUser, eventually};
use serde_json::{Value, json};

/// Where a hub's pods listen.
const ADC_PORT: u16 = 1511;

fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
        .to_string()
}

/// Waits until the `Degraded` condition is true for that reason, and returns its message.
fn degraded(space: &Namespace<'_>, kind: &str, name: &str, reason: &str) -> String {
    let found = space.await_object(kind, name, DEADLINE, |object| {
        let conditions = object["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        let found = conditions.find(|found| found["type"] == "Degraded");
        let found = found.context("it has no condition Degraded")?;
        ensure!(found["status"] == "True" && found["reason"] == reason, "{found}");
        Ok(found["message"].to_string())
    });
    found.unwrap()
}

#[test]
fn second_resource_of_a_name_touches_nothing_of_the_first() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "one-name").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let one = json!({"replicas": 1});
    let hub = AdcHub::apply(&space, "chat", &manifest("AdcHub", "chat", &one)).unwrap();
    let secret = || space.get("secret", "chat-token").unwrap()["data"].clone();
    let before = secret();

    space.apply(&manifest("KvCluster", "chat", &one)).unwrap();
    let why = degraded(&space, "kvcluster", "chat", "NameTaken");
    assert!(why.contains("AdcHub chat") && !why.contains("delete"), "{why}");
    let program = release_program("kubectl-quorate", "QUORATE_KUBECTL").unwrap();
    let mut doctor = Command::new(program);
    doctor.args(["--namespace", space.name(), "doctor", "kvc/chat"]);
    let advice = String::from_utf8_lossy(&doctor.output().unwrap().stdout).into_owned();
    assert!(advice.contains("belongs to the AdcHub chat"), "{advice}");
    assert!(!advice.contains("spec.selector"), "{advice}");

    space.kubectl(&["delete", "kvcluster", "chat"]).unwrap();
    hub.await_settled().unwrap();
    assert_eq!(secret(), before);
}

#[test]
fn pods_that_the_api_server_refuses_are_explained_in_its_words() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "refused").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let spec = json!({"replicas": 1, "scheduling": {"priorityClassName": "missing"}});
    space.apply(&manifest("KvCluster", "vip", &spec)).unwrap();
    let why = degraded(&space, "kvcluster", "vip", "PodsRefused");
    assert!(why.contains("PriorityClass"), "{why}");

    // Members set CPU and memory requests by default, but this quota also demands limits.
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"},
        "spec": {"hard": {"requests.cpu": "2", "requests.memory": "1Gi", "limits.memory": "1Gi"}},
    });
    space.apply(&quota.to_string()).unwrap();
    space
        .apply(&manifest("KvCluster", "settings", &json!({"replicas": 1})))
        .unwrap();
    let why = degraded(&space, "kvcluster", "settings", "PodsRefused");
    assert!(
        why.contains("limits.memory") && !why.contains("requests"),
        "{why}"
    );
    let bounded = json!({"replicas": 1, "resources": {"limits": {"memory": "256Mi"}}});
    KvCluster::apply(&space, "settings", &manifest("KvCluster", "settings", &bounded)).unwrap();
}

/// Deletes a resource, and waits until its pods are gone.
fn delete(space: &Namespace<'_>, kind: &str, name: &str) {
    space.kubectl(&["delete", kind, name]).unwrap();
    space.await_gone("pod", &format!("{name}-0"), DEADLINE).unwrap();
}

#[test]
fn hub_that_was_deleted_comes_back_with_its_passwords() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "hub-again").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let lounge = manifest("AdcHub", "lounge", &json!({"replicas": 1}));
    let hub = AdcHub::apply(&space, "lounge", &lounge).unwrap();
    register(&hub, "ann", "secret");
    let ann = AdcIdentity::new("ann").with_password("secret");
    drop(log_in(&hub, &ann).unwrap());
    drop(hub);

    delete(&space, "adchub", "lounge");
    space.await_gone("secret", "lounge-token", DEADLINE).unwrap();
    let hub = AdcHub::apply(&space, "lounge", &lounge).unwrap();
    eventually("who is registered logs in", DEADLINE, || {
        log_in(&hub, &ann).map(drop)
    })
    .unwrap();
}

fn register(hub: &AdcHub<'_>, nick: &str, password: &str) {
    let put = ["account", "put", nick, "owner"];
    hub.moderate(&put, Some(&format!("{password}\n"))).unwrap();
}

fn log_in(hub: &AdcHub<'_>, who: &AdcIdentity) -> anyhow::Result<AdcUser> {
    let leader = hub.address_of(&hub.leader()?)?;
    AdcUser::log_in_at(SocketAddr::new(leader.parse()?, ADC_PORT), who)
}

#[test]
fn backup_is_refused_where_volumes_hold_the_former_store() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "store-again").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    let url = "http://settings:2390/v1/kv/colour?blocking=true";
    let ask = |arguments: &[&str]| {
        let answer = client.run(&[&["curl", "-sS", "--max-time", "20", url], arguments].concat())?;
        let answer: Value = serde_json::from_str(&answer)?;
        ensure!(answer["valid"] == true && answer["timeout"] == false, "{answer}");
        Ok(answer["value"].clone())
    };
    let plain = manifest("KvCluster", "settings", &json!({"replicas": 1}));
    let store = KvCluster::apply(&space, "settings", &plain).unwrap();
    eventually("a key is set", DEADLINE, || ask(&["-X", "PUT", "-d", "red"])).unwrap();
    drop(store);
    delete(&space, "kvcluster", "settings");

    let restored = json!({"replicas": 1, "restoreFrom": {"type": "Upload"}});
    space
        .apply(&manifest("KvCluster", "settings", &restored))
        .unwrap();
    let why = degraded(&space, "kvcluster", "settings", "OldVolumes");
    assert!(why.contains("left its volumes (data-settings-0"), "{why}");
    assert!(
        space.get("statefulset", "settings").is_err(),
        "nothing runs on them"
    );
    // One of the two remedies: the resource adopts the data on the volumes.
    space
        .kubectl(&[
            "patch",
            "kvcluster",
            "settings",
            "--type=merge",
            "-p",
            r#"{"spec": {"restoreFrom": null}}"#,
        ])
        .unwrap();
    let _store = KvCluster::apply(&space, "settings", &plain).unwrap();
    let colour = eventually("the store responds", DEADLINE, || ask(&[])).unwrap();
    assert_eq!(colour, "red");
}
