//! A group is restored from an etcd snapshot, and responds to `etcdctl` as that etcd did.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use e2e::etcd::{Store, client};
use e2e::process::{Process, run};
use e2e::{Group, GroupOptions, Setup, Site as _};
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
etcdctl snapshot save snapshot.db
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
etcdctl --user root:password snapshot save snapshot.db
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

/// What a script prints about the store at a port. It runs in `place`, and must succeed.
fn printed(place: &Path, port: u16, script: &str) -> anyhow::Result<String> {
    let mut shell = client(&[port], "bash", &["-c", script])?;
    shell.current_dir(place);
    run(shell, None)
}

/// All keys as `etcdctl` prints them, and the revision of the store.
fn all_keys(port: u16) -> anyhow::Result<(Value, u64)> {
    let get = client(
        &[port],
        "etcdctl",
        &["get", "--prefix", "", "--write-out", "json"],
    )?;
    let mut answer: Value = serde_json::from_str(&run(get, None)?)?;
    let header = answer["header"].take();
    Ok((answer, header["revision"].as_u64().context("no revision")?))
}

fn restore(snapshot: &Path) -> anyhow::Result<Group> {
    Group::start_with(GroupOptions {
        restore: Some(snapshot.to_owned()),
        ..Setup::kv().group_options()
    })
}

#[test]
fn group_is_restored_from_an_etcd_snapshot() -> anyhow::Result<()> {
    let temp = TempDir::new()?;
    let (place, snapshot) = (temp.path(), temp.path().join("snapshot.db"));
    let old = Store::Etcd.start(1)?;
    printed(place, old.leader, FILL)?;
    let (expected, revision) = all_keys(old.leader)?;
    assert_eq!(expected["count"], 6, "{expected}");
    drop(old);

    let group = Group::prepare(Setup::kv().group_options())?;
    let said = group.cli(&format!("restore --check {}", snapshot.display()))?;
    assert_eq!(said, format!("the keys of an etcd at revision {revision}\n"));
    let other = place.join("other");
    fs::write(&other, "something else")?;
    for part in ["neither a backup", "nor a snapshot of etcd"] {
        group.cli_refuses(&format!("restore --check {}", other.display()), part)?;
    }
    drop(group);

    let group = restore(&snapshot)?;
    let (found, restored) = all_keys(group.kv_port())?;
    assert_eq!(found, expected);
    let later = revision + 1..100_000_000_000_000;
    assert!(later.contains(&restored), "{restored}");
    // A watcher that resumes from a revision of the old store has to list the keys again.
    let resumed = format!("etcdctl watch a --rev {} 2>&1 || true", revision + 1);
    let words = printed(place, group.kv_port(), &resumed)?;
    assert!(words.contains("compacted"), "{words}");
    Ok(())
}

#[test]
fn users_and_roles_move_from_etcd_and_back() -> anyhow::Result<()> {
    let temp = TempDir::new()?;
    let (place, snapshot) = (temp.path(), temp.path().join("snapshot.db"));
    let old = Store::Etcd.start(1)?;
    printed(place, old.leader, GUARD)?;
    drop(old);

    let group = restore(&snapshot)?;
    printed(place, group.kv_port(), GUARDED)?;
    let save = "etcdctl --user root:password user add late:comer && etcdctl --user root:password snapshot save back.db";
    printed(place, group.kv_port(), save)?;
    let checked = group.cli(&format!("restore {} --check", snapshot.display()))?;
    let users = "users: 2, roles: 6, authentication: enabled\n";
    assert!(checked.ends_with(users), "{checked}");
    group.cli(&format!("restore {} --trial --drop-users", snapshot.display()))?;
    drop(group);

    let port = e2e::ports::free_run(2)?;
    printed(place, port, "etcdutl snapshot restore back.db --data-dir data")?;
    let start = format!(
        "exec etcd --data-dir data --listen-peer-urls http://127.0.0.1:{} --listen-client-urls $URL --advertise-client-urls $URL",
        port + 1
    );
    let mut etcd = client(&[port], "bash", &["-c", &start])?;
    etcd.current_dir(place);
    let _etcd = Process::start("etcd", etcd, place.join("etcd.log"))?;
    let log_in = "etcdctl --dial-timeout=60s --user late:comer user get late";
    printed(place, port, log_in)?;
    printed(place, port, GUARDED).map(drop)
}
