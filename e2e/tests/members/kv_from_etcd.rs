//! A group is restored from an etcd snapshot, and responds to `etcdctl` as that etcd did.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::process::Command;

use e2e::etcd::{Store, programs};
use e2e::process::Process;
use e2e::{Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde_json::Value;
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

/// Users, roles and a long key. Enough roles that their bucket takes several pages.
const GUARD: &str = r#"
set -e
etcdctl put secret 1
etcdctl put "app/$(printf %05000d 0)" long
etcdctl user add root:password
etcdctl user grant-role root root
etcdctl user add app:pw
etcdctl role add app
etcdctl role grant-permission app readwrite --prefix app/
etcdctl user grant-role app app
for number in 1 2 3 4 5; do etcdctl role add "$(printf %02000d $number)"; done
etcdctl auth enable
etcdctl --user root:password snapshot save "$1"
"#;

/// Succeeds if the users of [`GUARD`] have their passwords and rights, and others are refused.
const GUARDED: &str = r#"
set -ex
refuses() { etcdctl "${@:2}" 2>&1 | grep -q "$1"; }
test "$(etcdctl --user app:pw get --prefix app/0 --print-value-only)" = long
etcdctl --user app:pw put app/new 1
test "$(etcdctl --user root:password role list | wc -l)" = 6
refuses 'permission denied' --user app:pw get secret
refuses 'authentication failed' --user app:password get app/new
refuses 'user name is empty' get app/new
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
    assert!(
        (revision + 1..100_000_000_000_000).contains(&restored),
        "{restored}"
    );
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

#[test]
fn users_and_roles_move_from_etcd_and_back() {
    let place = TempDir::new().unwrap();
    let [from, back] =
        ["from.db", "back.db"].map(|name| place.path().join(name).to_str().unwrap().to_owned());
    let old = Store::Etcd.start(1).unwrap();
    printed(old.leader, "bash", &["-c", GUARD, "guard", &from]);
    drop(old);

    let group = Group::start_with(GroupOptions {
        service: ServiceKind::Kv,
        restore: Some(from.clone().into()),
        ..GroupOptions::default()
    })
    .unwrap();
    let port = group.kv_port();
    printed(port, "bash", &["-c", GUARDED]);
    let save = r#"etcdctl --user root:password user add late:comer && etcdctl --user root:password snapshot save "$1""#;
    printed(port, "bash", &["-c", save, "save", &back]);
    let checked = group.succeed(&["restore", &from, "--check"]).unwrap();
    assert!(
        checked.ends_with("users: 2, roles: 6, authentication: enabled\n"),
        "{checked}"
    );
    group
        .succeed(&["restore", &from, "--trial", "--drop-users"])
        .unwrap();
    drop(group);

    let (data, first) = (place.path().join("data"), e2e::ports::free_run(2).unwrap());
    printed(
        first,
        "etcdutl",
        &["snapshot", "restore", &back, "--data-dir", data.to_str().unwrap()],
    );
    let (mut etcd, url) = (Command::new(programs().unwrap().join("etcd")), |port: u16| {
        format!("http://127.0.0.1:{port}")
    });
    etcd.arg("--data-dir")
        .arg(data)
        .args(["--listen-peer-urls", &url(first + 1)]);
    etcd.args([
        "--listen-client-urls",
        &url(first),
        "--advertise-client-urls",
        &url(first),
    ]);
    let _etcd = Process::start("etcd", etcd, place.path().join("etcd.log")).unwrap();
    printed(
        first,
        "etcdctl",
        &[
            "--dial-timeout=60s",
            "--user",
            "late:comer",
            "user",
            "get",
            "late",
        ],
    );
    printed(first, "bash", &["-c", GUARDED]);
}
