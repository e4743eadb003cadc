//! Backs up a KvCluster under write load and an AdcHub with `kubectl quorate`, and restores them into new resources.
//! `kv.rs` covers linearizability under kills, and `lab_partition.rs` covers members without a quorum.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::process::Output;
use std::time::Duration;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::faults::kill_processes;
use e2e::kubernetes::{
    AdcHub, ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, end_and_check, manifest,
};
use e2e::kv::faults::await_answers;
use e2e::{Setup, eventually};
use serde_json::{Value, json};

/// One of the sample manifests that ship with the product.
const SAMPLE: &str = include_str!("../../../crds/samples/kvcluster-open.yaml");

/// Number of responses to wait for between two steps.
const SOME: u64 = 30;

/// Runs `kubectl quorate` in the namespace.
pub(super) fn quorate(space: &Namespace<'_>, arguments: &[&str]) -> Output {
    space.plugin(arguments).unwrap().output().unwrap()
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

fn set(pod: &ClientPod<'_>, store: &str, value: &str) {
    pod.key(store, "marker", Some(value)).unwrap();
}

fn get(pod: &ClientPod<'_>, store: &str) -> Value {
    pod.key(store, "marker", None).unwrap()
}

#[test]
fn backup_taken_under_load_is_restored_into_new_resources() -> anyhow::Result<()> {
    ClusterTest::shared("restore").run(|space, _operator| {
        let settings = KvCluster::apply(space, "settings", SAMPLE)?;
        let client = ClientPod::start(space, "client", None)?;
        settings.change(&json!({"service": {"type": "NodePort"}}))?;
        settings.await_ready()?;
        eventually("there is a node port", DEADLINE, || settings.node_ports())?;
        set(&client, "settings", "before");

        let place = tempfile::tempdir()?;
        let file = place.path().join("settings.backup");
        let file = file.to_str().unwrap();
        let load = settings.load()?;
        await_answers(&load.load, SOME)?;
        let words = said(&quorate(space, &["backup", "settings", file]));
        assert!(
            words.contains("backed up KvCluster/settings from settings-"),
            "{words}"
        );
        await_answers(&load.load, SOME)?;
        println!("{:?}", end_and_check(load)?);
        set(&client, "settings", "after");

        // A backup that is requested during an election waits for the new leader.
        kill_processes(space, &settings.leader()?)?;
        let after = place.path().join("after.backup");
        said(&quorate(space, &["backup", "settings", after.to_str().unwrap()]));

        // One command restores the backup into a new resource like the old one.
        let words = said(&quorate(space, &["restore", "copy", file, "--like", "settings"]));
        assert!(words.contains("copy-0 bootstrapped it"), "{words}");
        let copy = KvCluster::apply(space, "copy", &manifest("KvCluster", "copy", &json!({})))?;
        copy.await_settled()?;
        assert_eq!(get(&client, "copy"), "before");
        assert_eq!(get(&client, "settings"), "after", "the old store keeps serving");
        set(&client, "copy", "its own");
        assert_eq!(get(&client, "settings"), "after");

        // An existing resource is not overwritten.
        let words = refused(&quorate(space, &["restore", "settings", file]));
        assert!(words.contains("is not waiting for a backup"), "{words}");
        let words = refused(&quorate(space, &["restore", "copy", file]));
        assert!(words.contains("is already bootstrapped"), "{words}");
        assert_eq!(get(&client, "copy"), "its own");

        // Restore from a Secret, as a declarative setup would. The Secret is not needed afterwards.
        let from = format!("--from-file=backup={file}");
        space.kubectl(&["create", "secret", "generic", "old", &from])?;
        let restore = json!({"restoreFrom": {"type": "Secret", "secret": {"name": "old"}}});
        let other = Setup::kv().members(1).fields(restore).pods(space, "other")?;
        assert_eq!(get(&client, "other"), "before");
        space.kubectl(&["delete", "secret", "old"])?;
        let uid = other.uid("other-0")?;
        other.change(&json!({"restoreFrom": null}))?;
        other.await_leader_after(&uid)?;
        assert_eq!(get(&client, "other"), "before");
        Ok(())
    })
}

/// A hub that has sent nothing for this long has finished greeting a new user.
const QUIET: Duration = Duration::from_millis(300);

/// Runs `quorate-agent adc` against a hub's leader.
fn adc(hub: &AdcHub<'_>, words: &[&str]) -> String {
    hub.moderate(words, None).unwrap()
}

fn refused_with(hub: &AdcHub<'_>, who: &AdcIdentity, code: &str) {
    let error = format!("{:#}", hub.log_in(who).unwrap_err());
    assert!(error.contains(code), "{error}");
}

#[test]
fn restored_hub_has_its_users_bans_and_chat_history() -> anyhow::Result<()> {
    ClusterTest::shared("restore-hub").run(|space, _operator| {
        let people = json!([{"nick": "op", "password": "secret", "class": "owner"}]).to_string();
        let from = format!("--from-literal=users.json={people}");
        space.kubectl(&["create", "secret", "generic", "people", &from])?;
        let spec = json!({"replicas": 1, "registeredUsers": {"secretRef": {"name": "people"}}});
        let old = AdcHub::apply(space, "old", &manifest("AdcHub", "old", &spec))?;
        let place = tempfile::tempdir()?;
        let op = AdcIdentity::new("op").with_password("secret");
        let bob = AdcIdentity::new("bob");
        eventually("the Secret's users are registered", DEADLINE, || {
            let accounts = adc(&old, &["account", "ls"]);
            ensure!(accounts.contains("op "), "{accounts}");
            Ok(())
        })?;
        let mut owner = old.log_in(&op)?;
        owner.say("remember me")?;
        owner.expect("its own words", |line| line.contains("remember\\sme"))?;
        drop(old.log_in(&bob)?);
        adc(&old, &["topic", "news"]);
        adc(&old, &["ban", "bob", "spam"]);
        refused_with(&old, &bob, "ISTA 231");

        let file = place.path().join("hub.backup");
        let file = file.to_str().unwrap();
        let words = said(&quorate(space, &["backup", "old", file]));
        assert!(words.contains("backed up AdcHub/old from old-0"), "{words}");
        // A key-value store refuses the backup of a hub.
        let spec = json!({"replicas": 1, "restoreFrom": {"type": "Upload"}});
        space.apply(&manifest("KvCluster", "store", &spec))?;
        let words = refused(&quorate(space, &["restore", "store", file]));
        assert!(words.contains("a backup of a adc group"), "{words}");
        space.kubectl(&["delete", "kvcluster", "store"])?;

        // This hub of three members has no users Secret, so its accounts can only come from the backup.
        let spec = json!({"replicas": 3, "restoreFrom": {"type": "Upload"}});
        space.apply(&manifest("AdcHub", "new", &spec))?;
        let words = said(&quorate(space, &["restore", "new", file]));
        assert!(words.contains("new-0 bootstrapped it"), "{words}");
        let new = AdcHub::apply(space, "new", &manifest("AdcHub", "new", &spec))?;
        new.await_settled()?;
        refused_with(&new, &AdcIdentity::new("op").with_password("guess"), "ISTA 223");
        refused_with(&new, &bob, "ISTA 231");
        let _owner = new.log_in(&op)?;
        // A user who was never in the old hub receives its topic and chat history.
        let mut carol = new.log_in(&AdcIdentity::new("carol"))?;
        carol.lines_until_quiet(QUIET);
        let heard = |what: &str| carol.seen.iter().any(|line| line.contains(what));
        assert!(heard("DEnews") && heard("remember\\sme"), "{:?}", carol.seen);
        // The two hubs are independent from now on: a ban that is lifted in the new one stays in the old one.
        adc(&new, &["unban", "1"]);
        drop(new.log_in(&bob)?);
        refused_with(&old, &bob, "ISTA 231");
        Ok(())
    })
}
