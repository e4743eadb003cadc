//! A group is restored from an etcd snapshot, and responds to `etcdctl` as that etcd did.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::process::Command;

use e2e::etcd::{Store, programs};
use e2e::{Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Creates, overwrites, deletes and recreates keys, some in one transaction and some with a lease. Values are arbitrary
/// bytes.
const FILL: &str = r#"
set -eo pipefail
for key in a b c d; do etcdctl put $key 1; done
for value in 2 3 4; do etcdctl put a $value; done
etcdctl del c
etcdctl put c again
printf '\xff\x00\n' | etcdctl put bytes
etcdctl txn <<< $'\nput e 1\nput f 1\ndel d\n\n\n'
lease=$(etcdctl lease grant 1000 | cut -d ' ' -f 2)
etcdctl put leased 1 --lease=$lease
etcdctl put leased 2 --lease=$lease
etcdctl del b
etcdctl snapshot save "$1"
"#;

/// One snapshot with authentication enabled, and one after it was disabled again.
const GUARD: &str = r#"
set -e
etcdctl put secret 1
etcdctl user add root:password
etcdctl user grant-role root root
etcdctl auth enable
etcdctl --user root:password snapshot save "$1"
etcdctl --user root:password auth disable
etcdctl snapshot save "$1.open"
"#;

/// What a command prints about the store at a port.
fn printed(port: u16, program: &str, arguments: &[&str]) -> String {
    let path = std::env::var_os("PATH").unwrap();
    let path = std::env::join_paths(
        [programs().unwrap()]
            .into_iter()
            .chain(std::env::split_paths(&path)),
    );
    let output = Command::new(program)
        .args(arguments)
        .env("PATH", path.unwrap())
        .env("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{port}"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// All keys as `etcdctl` prints them, and the revision of the store.
fn all_keys(port: u16) -> (Value, u64) {
    let etcdctl = programs().unwrap().join("etcdctl");
    let answer = printed(
        port,
        etcdctl.to_str().unwrap(),
        &["get", "--prefix", "", "--write-out", "json"],
    );
    let mut answer: Value = serde_json::from_str(&answer).unwrap();
    let header = answer.as_object_mut().unwrap().remove("header").unwrap();
    (answer, header["revision"].as_u64().unwrap())
}

#[test]
fn group_is_restored_from_an_etcd_snapshot() {
    let place = TempDir::new().unwrap();
    let snapshot = place.path().join("snapshot.db");
    let old = Store::Etcd.start(1).unwrap();
    printed(
        old.leader,
        "bash",
        &["-c", FILL, "fill", snapshot.to_str().unwrap()],
    );
    let (expected, revision) = all_keys(old.leader);
    assert_eq!(expected["count"], 6, "{expected}");
    drop(old);

    let group = Group::prepare(GroupOptions {
        service: ServiceKind::Kv,
        ..GroupOptions::default()
    })
    .unwrap();
    let check = |file: &str| group.command(&["restore", "--check", file]).unwrap();
    let said = String::from_utf8(check(snapshot.to_str().unwrap()).stdout).unwrap();
    assert_eq!(said, format!("the keys of an etcd at revision {revision}\n"));
    let other = place.path().join("other");
    fs::write(&other, "something else").unwrap();
    let refused = check(other.to_str().unwrap());
    let words = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success()
            && words.contains("neither a backup")
            && words.contains("nor a snapshot of etcd"),
        "{words}"
    );
    drop(group);

    let group = Group::start_with(GroupOptions {
        service: ServiceKind::Kv,
        restore: Some(snapshot),
        ..GroupOptions::default()
    })
    .unwrap();
    let (found, restored) = all_keys(group.kv_port());
    assert_eq!(found, expected);
    assert!(restored > revision, "{restored}");
    // A watcher that resumes from a revision of the old store has to list the keys again.
    let etcdctl = programs().unwrap().join("etcdctl");
    let resumed = format!(
        "{} watch a --rev {} 2>&1 || true",
        etcdctl.display(),
        revision + 1
    );
    let words = printed(group.kv_port(), "bash", &["-c", &resumed]);
    assert!(words.contains("compacted"), "{words}");
}

/// Sends a request to the first member's admin port as soon as that is open, and returns the body of the response.
fn send(group: &Group, method: &str, path: &str, body: &str) -> String {
    let token = fs::read_to_string(group.dir().join("token")).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*"])
        .args(["--retry-connrefused", "--retry", "30", "--retry-delay", "1"])
        .args(["--request", method, "--data-binary", body])
        .args(["--oauth2-bearer", token.trim()])
        .args(["--header", "content-type: application/json"])
        .arg(format!("http://127.0.0.1:{}/v1/{path}", group.admin_port(0)));
    String::from_utf8(curl.output().unwrap().stdout).unwrap()
}

#[test]
fn snapshot_with_users_becomes_an_open_store_only_when_asked() {
    let place = TempDir::new().unwrap();
    let snapshot = place.path().join("snapshot.db");
    let snapshot = snapshot.to_str().unwrap();
    let old = Store::Etcd.start(1).unwrap();
    printed(old.leader, "bash", &["-c", GUARD, "guard", snapshot]);
    drop(old);
    let mut group = Group::prepare(GroupOptions {
        service: ServiceKind::Kv,
        replicas: 1,
        ..GroupOptions::default()
    })
    .unwrap();
    for how in ["--check", "--trial"] {
        let error = group
            .succeed(&["restore", snapshot, how])
            .unwrap_err()
            .to_string();
        assert!(error.contains("authentication enabled"), "{error}");
        group
            .succeed(&["restore", snapshot, how, "--drop-users"])
            .unwrap();
    }
    group
        .succeed(&["restore", &format!("{snapshot}.open"), "--check"])
        .unwrap();

    // A member that receives the snapshot, or finds it at `restoreFrom`, accepts it only if it requires tokens.
    group.launch().unwrap();
    group.stop().unwrap();
    let tokens = place.path().join("tokens.json");
    fs::write(
        &tokens,
        r#"{"tokens": [{"name": "app", "token": "0123456789abcdef", "access": "read"}]}"#,
    )
    .unwrap();
    for has_tokens in [false, true] {
        let data = TempDir::new().unwrap();
        let file = data.path().join("sent");
        fs::copy(snapshot, &file).unwrap();
        let member = group.run_member("kv-0", |config| {
            config["dataDir"] = json!(data.path().join("data"));
            (config["restoreFrom"], config["acceptsBackup"]) = (json!(file), json!(true));
            config["service"]["tokensFile"] = json!(has_tokens.then_some(&tokens));
        });
        let _member = member.unwrap();
        let sent = send(&group, "PUT", "backup", &format!("@{snapshot}"));
        let id = r#"{"groupId": "7c9e6679-7425-40de-944b-e07fc1f90ae7"}"#;
        let bootstrapped = send(&group, "POST", "membership/initialize", id);
        assert_eq!(sent.contains("authentication enabled"), !has_tokens, "{sent}");
        let expected = if has_tokens {
            "nodeId"
        } else {
            "authentication enabled"
        };
        assert!(bootstrapped.contains(expected), "{bootstrapped}");
    }
}
