//! Backs up a KvCluster under write load and an AdcHub with `kubectl quorate`, and restores them into new resources.
//! `kv.rs` covers linearizability under kills, and `lab_partition.rs` covers members without a quorum.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::net::SocketAddr;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::faults::kill_processes;
use e2e::kubernetes::{AdcHub, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, end_and_check};
use e2e::kv::faults::await_answers;
use e2e::program::release_program;
use e2e::{AdcUser, eventually};
use serde_json::{Value, json};

/// One of the sample manifests that ship with the product.
const SAMPLE: &str = include_str!("../../../crds/samples/kvcluster-open.yaml");

/// Number of responses to wait for between two steps.
const SOME: u64 = 30;

/// Runs `kubectl quorate` in the namespace.
pub(super) fn quorate(space: &Namespace<'_>, arguments: &[&str]) -> Output {
    let program = release_program("kubectl-quorate", "QUORATE_KUBECTL").unwrap();
    let mut command = Command::new(program);
    command.args(["--namespace", space.name()]).args(arguments);
    command.output().unwrap()
}

/// The output of a command that succeeded.
pub(super) fn said(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// The error output of a command that failed.
fn refused(output: &Output) -> String {
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Reads a key consistently from a pod, through the store's Service.
fn ask(pod: &ClientPod<'_>, store: &str, arguments: &[&str]) -> Value {
    let url = format!("http://{store}:2390/v1/kv/marker?blocking=true");
    let command = [&["curl", "-sS", "--max-time", "20"], arguments, &[&url]].concat();
    eventually("the Service responds", DEADLINE, || {
        let answer: Value = serde_json::from_str(&pod.run(&command)?)?;
        ensure!(answer["valid"] == true && answer["timeout"] == false, "{answer}");
        Ok(answer)
    })
    .unwrap()
}

fn set(pod: &ClientPod<'_>, store: &str, value: &str) {
    ask(pod, store, &["-X", "PUT", "-d", value]);
}

fn get(pod: &ClientPod<'_>, store: &str) -> Value {
    ask(pod, store, &[])["value"].clone()
}

#[test]
fn backup_taken_under_load_is_restored_into_new_resources() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "restore").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let settings = KvCluster::apply(&space, "settings", SAMPLE).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    settings
        .change(&json!({"service": {"type": "NodePort"}}))
        .unwrap();
    settings.await_ready().unwrap();
    eventually("there is a node port", DEADLINE, || settings.node_ports()).unwrap();
    set(&client, "settings", "before");

    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("settings.backup");
    let file = file.to_str().unwrap();
    let load = settings.load().unwrap();
    await_answers(&load.load, SOME).unwrap();
    let words = said(&quorate(&space, &["backup", "settings", file]));
    assert!(
        words.contains("backed up KvCluster/settings from settings-"),
        "{words}"
    );
    await_answers(&load.load, SOME).unwrap();
    println!("{:?}", end_and_check(load).unwrap());
    set(&client, "settings", "after");

    // A backup that is requested during an election waits for the new leader.
    kill_processes(&space, &settings.leader().unwrap()).unwrap();
    let after = place.path().join("after.backup");
    said(&quorate(&space, &["backup", "settings", after.to_str().unwrap()]));

    // One command restores the backup into a new resource like the old one.
    let words = said(&quorate(&space, &["restore", "copy", file, "--like", "settings"]));
    assert!(words.contains("copy-0 bootstrapped it"), "{words}");
    let copy = KvCluster::apply(&space, "copy", &manifest("KvCluster", "copy", &json!({}))).unwrap();
    copy.await_settled().unwrap();
    assert_eq!(get(&client, "copy"), "before");
    assert_eq!(get(&client, "settings"), "after", "the old store keeps serving");
    set(&client, "copy", "its own");
    assert_eq!(get(&client, "settings"), "after");

    // An existing resource is not overwritten.
    let words = refused(&quorate(&space, &["restore", "settings", file]));
    assert!(words.contains("is not waiting for a backup"), "{words}");
    let words = refused(&quorate(&space, &["restore", "copy", file]));
    assert!(words.contains("is already bootstrapped"), "{words}");
    assert_eq!(get(&client, "copy"), "its own");

    // Restore from a Secret, as a declarative setup would. The Secret is not needed afterwards.
    let from = format!("--from-file=backup={file}");
    space
        .kubectl(&["create", "secret", "generic", "old", &from])
        .unwrap();
    let spec = json!({
        "replicas": 1,
        "restoreFrom": {"type": "Secret", "secret": {"name": "old"}},
    });
    let other = KvCluster::apply(&space, "other", &manifest("KvCluster", "other", &spec)).unwrap();
    assert_eq!(get(&client, "other"), "before");
    space.kubectl(&["delete", "secret", "old"]).unwrap();
    let uid = other.uid("other-0").unwrap();
    other.change(&json!({"restoreFrom": null})).unwrap();
    other.await_leader_after(&uid).unwrap();
    assert_eq!(get(&client, "other"), "before");
}

fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": spec,
    })
    .to_string()
}

/// Where a hub's pods listen.
const ADC_PORT: u16 = 1511;

/// A hub that has sent nothing for this long has finished greeting a new user.
const QUIET: Duration = Duration::from_millis(300);

/// Runs `quorate-agent adc` against a hub's leader.
fn adc(hub: &AdcHub<'_>, words: &[&str]) -> String {
    hub.moderate(words, None).unwrap()
}

/// Logs a user in at a hub's leader.
fn log_in(hub: &AdcHub<'_>, who: &AdcIdentity) -> anyhow::Result<AdcUser> {
    let leader = hub.address_of(&hub.leader()?)?;
    AdcUser::log_in_at(SocketAddr::new(leader.parse()?, ADC_PORT), who)
}

fn refused_with(hub: &AdcHub<'_>, who: &AdcIdentity, code: &str) {
    let error = format!("{:#}", log_in(hub, who).unwrap_err());
    assert!(error.contains(code), "{error}");
}

#[test]
fn restored_hub_has_its_users_bans_and_chat_history() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "restore-hub").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let people = json!([{"nick": "op", "password": "secret", "class": "owner"}]).to_string();
    let from = format!("--from-literal=users.json={people}");
    space
        .kubectl(&["create", "secret", "generic", "people", &from])
        .unwrap();
    let spec = json!({"replicas": 1, "registeredUsers": {"secretRef": {"name": "people"}}});
    let old = AdcHub::apply(&space, "old", &manifest("AdcHub", "old", &spec)).unwrap();
    let place = tempfile::tempdir().unwrap();
    let op = AdcIdentity::new("op").with_password("secret");
    let bob = AdcIdentity::new("bob");
    eventually("the Secret's users are registered", DEADLINE, || {
        let accounts = adc(&old, &["account", "ls"]);
        ensure!(accounts.contains("op "), "{accounts}");
        Ok(())
    })
    .unwrap();
    let mut owner = log_in(&old, &op).unwrap();
    owner.say("remember me").unwrap();
    owner
        .expect("its own words", |line| line.contains("remember\\sme"))
        .unwrap();
    drop(log_in(&old, &bob).unwrap());
    adc(&old, &["topic", "news"]);
    adc(&old, &["ban", "bob", "spam"]);
    refused_with(&old, &bob, "ISTA 231");

    let file = place.path().join("hub.backup");
    let file = file.to_str().unwrap();
    let words = said(&quorate(&space, &["backup", "old", file]));
    assert!(words.contains("backed up AdcHub/old from old-0"), "{words}");
    // A key-value store refuses the backup of a hub.
    let spec = json!({"replicas": 1, "restoreFrom": {"type": "Upload"}});
    space.apply(&manifest("KvCluster", "store", &spec)).unwrap();
    let words = refused(&quorate(&space, &["restore", "store", file]));
    assert!(words.contains("a backup of a adc group"), "{words}");
    space.kubectl(&["delete", "kvcluster", "store"]).unwrap();

    // This hub of three members has no users Secret, so its accounts can only come from the backup.
    let spec = json!({"replicas": 3, "restoreFrom": {"type": "Upload"}});
    space.apply(&manifest("AdcHub", "new", &spec)).unwrap();
    let words = said(&quorate(&space, &["restore", "new", file]));
    assert!(words.contains("new-0 bootstrapped it"), "{words}");
    let new = AdcHub::apply(&space, "new", &manifest("AdcHub", "new", &spec)).unwrap();
    new.await_settled().unwrap();
    refused_with(&new, &AdcIdentity::new("op").with_password("guess"), "ISTA 223");
    refused_with(&new, &bob, "ISTA 231");
    let _owner = log_in(&new, &op).unwrap();
    // A user who was never in the old hub receives its topic and chat history.
    let mut carol = log_in(&new, &AdcIdentity::new("carol")).unwrap();
    carol.lines_until_quiet(QUIET);
    let heard = |what: &str| carol.seen.iter().any(|line| line.contains(what));
    assert!(heard("DEnews") && heard("remember\\sme"), "{:?}", carol.seen);
    // The two hubs are independent from now on: a ban that is lifted in the new one stays in the old one.
    adc(&new, &["unban", "1"]);
    drop(log_in(&new, &bob).unwrap());
    refused_with(&old, &bob, "ISTA 231");
}
