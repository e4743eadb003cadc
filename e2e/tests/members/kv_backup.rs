//! A backup taken under load contains everything that was acknowledged before it, and a new group can be restored from
//! it.

use std::fs;

use e2e::clock::DEADLINE;
use e2e::{Group, GroupOptions, ServiceClient, Setup, Site as _};

/// Number of writes before the backup, and after it.
const WRITES: usize = 100;

/// A patient client of one member. Consecutive numbers rotate through the members.
fn client(group: &Group, number: usize) -> anyhow::Result<ServiceClient> {
    Ok(group.client_of(number % group.size() + 1)?.within(DEADLINE * 2))
}

/// Sets `k-1`, `k-2` ... in sequence before, during and after a backup of a new group. Returns the number of writes.
fn back_up_under_load(file: &str) -> anyhow::Result<usize> {
    let group = Setup::kv().local()?;
    let mut all = 0;
    let mut write = || {
        all += 1;
        client(&group, all)?.write(&format!("k-{all}"), &all.to_string())
    };
    (0..WRITES).try_for_each(|_| write())?;
    let said = std::thread::scope(|scope| {
        let backup = scope.spawn(|| group.succeed(&["backup", file]));
        while !backup.is_finished() {
            write()?;
        }
        backup.join().expect("running a command does not panic")
    })?;
    assert!(said.starts_with("kv group "), "{said}");
    (0..WRITES).try_for_each(|_| write())?;
    Ok(all)
}

/// Flips a bit of the backup, and checks that both inspecting and restoring it fail.
fn refuses_a_damaged_backup(file: &str) -> anyhow::Result<()> {
    let mut damaged = fs::read(file)?;
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    fs::write(file, damaged)?;
    let fresh = Group::prepare(Setup::kv().group_options())?;
    let reason = "the backup is damaged: its checksum does not match";
    fresh.cli_refuses(&format!("restore {file} --check"), reason)?;
    fresh.cli_refuses(&format!("restore {file}"), reason)
}

#[test]
fn group_is_restored_from_a_backup_taken_under_load() -> anyhow::Result<()> {
    let place = tempfile::tempdir()?;
    let file = place.path().join("kv.backup").display().to_string();
    let all = back_up_under_load(&file)?;

    let mut new = Group::start_with(GroupOptions {
        restore: Some(file.clone().into()),
        ..Setup::kv().group_options()
    })?;
    let value = |number| client(&new, number)?.read(&format!("k-{number}"));
    let mut held = 0;
    while value(held + 1)? == Some((held + 1).to_string()) {
        held += 1;
    }
    assert!(held >= WRITES, "only {held} acknowledged writes are there");
    assert!(held < all, "the backup holds what was written after it");
    for number in held + 1..=all {
        assert_eq!(value(number)?, None, "one moment of the store");
    }
    // The restored group survives a failover like any other.
    let killed = new.kill_leader()?;
    let living = usize::from(killed.name.ends_with("-0"));
    client(&new, living)?.write("k-1", "new")?;
    new.all_ready()?;
    for member in 0..new.size() {
        assert_eq!(client(&new, member)?.read("k-1")?.as_deref(), Some("new"));
    }
    // A restore does not overwrite existing data.
    new.stop()?;
    let again = format!("restore {file} --kv-port {}", new.kv_port());
    new.cli_refuses(&again, "exists already")?;
    drop(new);
    refuses_a_damaged_backup(&file)
}

#[test]
fn a_tftp_group_says_that_its_backup_needs_an_archive() -> anyhow::Result<()> {
    let group = Setup::tftp().local()?;
    let file = group.scratch().join("tftp.backup");
    let backup = format!("backup --service tftp {}", file.display());
    group.cli_refuses(&backup, "use an --archive")?;
    assert!(!file.exists());
    Ok(())
}

#[test]
fn closed_store_passes_a_test_restore_and_starts_no_open_local_group() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let [tokens, backup, snapshot, other] =
        ["tokens", "backup", "snapshot", "secret"].map(|name| dir.path().join(name).display().to_string());
    let secret = "t".repeat(32);
    fs::write(&other, &secret)?;
    let token = serde_json::json!({"name": "app", "token": secret, "access": "admin"});
    fs::write(&tokens, serde_json::json!({"tokens": [token]}).to_string())?;
    let closed = Setup::kv()
        .members(1)
        .options(serde_json::json!({"tokensFile": tokens}));
    let group = closed.local()?;
    group.await_cli("config history", 0, "the members' files")?;
    group.cli(&format!("backup {backup}"))?;
    let save = ["--user", &format!("app:{secret}"), "snapshot", "save", &snapshot];
    e2e::process::run(e2e::etcd::client(&[group.kv_port()], "etcdctl", &save)?, None)?;
    let fresh = Group::prepare(Setup::kv().group_options())?;
    fresh.cli(&format!("restore {snapshot} --check --secret-file {other}"))?;
    for file in [&backup, &snapshot] {
        fresh.cli(&format!("restore {file} --trial"))?;
        fresh.cli_refuses(&format!("restore {file}"), "would lack service.tokensFile")?;
    }
    // An etcd serves the keys without the tokens, so its files no longer need them.
    let etcd = dir.path().join("etcd");
    let to_etcd = [
        "snapshot",
        "restore",
        &snapshot,
        "--data-dir",
        &etcd.display().to_string(),
    ];
    e2e::process::run(e2e::etcd::client(&[], "etcdutl", &to_etcd)?, None)?;
    Group::start_with(GroupOptions {
        restore: Some(etcd.join("member/snap/db")),
        ..Setup::kv().members(1).group_options()
    })?;
    let restored = Group::start_with(GroupOptions {
        restore: Some(snapshot.into()),
        ..closed.group_options()
    })?;
    let get = e2e::etcd::client(&[restored.kv_port()], "etcdctl", &["get", "key"])?;
    let refusal = e2e::process::run(get, None).unwrap_err();
    assert!(
        format!("{refusal:#}").contains("user name is empty"),
        "{refusal:#}"
    );
    Ok(())
}
