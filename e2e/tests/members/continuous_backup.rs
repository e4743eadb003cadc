//! Continuous backup of running groups: finding a mistake, taking it back, timelines and gaps.

mod boot_server;
mod drill;
mod moments;
mod timelines;

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::archive::{TestArchive, await_archived};
use e2e::clock::{DEADLINE, eventually};
use e2e::{Group, Setup, Site};
use operator_api::ServiceKind;
use serde_json::json;

fn archived(service: ServiceKind) -> anyhow::Result<(TestArchive, Group)> {
    let (archive, group) = (TestArchive::directory()?, Setup::of(service).members(1).local()?);
    archive.attach(&group)?;
    Ok((archive, group))
}

/// Runs commands that are separated by semicolons, and returns their output.
fn run(group: &Group, lines: &str) -> anyhow::Result<String> {
    let lines = lines.replace("kv ", "kv --blocking ");
    lines.split("; ").map(|line| group.cli(line)).collect()
}

/// The moment before the first listed change that has these words.
fn before(archive: &TestArchive, words: &str) -> anyhow::Result<String> {
    let changes = archive.run("changes")?;
    let line = changes.lines().find(|line| line.contains(words));
    let moment = line.and_then(|line| line.split("  ").nth(1));
    Ok(moment.with_context(|| changes.clone())?.to_owned())
}

fn await_finding(group: &Group, reason: &str) -> anyhow::Result<()> {
    group.await_cli("status --json", 0, reason).map(drop)
}

/// The value of `key` in a store that is restored to this moment.
fn restored_value(archive: &TestArchive, to: &str) -> anyhow::Result<String> {
    run(&archive.restore(ServiceKind::Kv, to)?, "kv get key")
}

#[test]
fn deleted_keys_are_found_and_copied_back_while_later_writes_stay() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    run(
        &group,
        "kv set app/a 1; kv set app/b 1; kv set other 1; kv delete app/ --recurse",
    )?;
    run(&group, "kv set app/b 2; kv set app/c 2; kv set other 2")?;
    await_archived(&group)?;
    let to = before(&archive, "deleted 2 keys under app/")?;
    for (options, keys) in [
        ("--delete", "app/b 2 app/c 2 other 2"),
        ("--yes --only-missing", "app/a 1 app/b 2 app/c 2 other 2"),
        ("--yes", "app/a 1 app/b 1 app/c 2 other 2"),
        ("--yes --delete", "app/a 1 app/b 1 other 2"),
    ] {
        archive.run(&format!(
            "kv restore --dir {} --prefix app/ --to {to} {options}",
            group.dir().display()
        ))?;
        assert_eq!(
            Vec::from_iter(run(&group, "kv range")?.split_whitespace()).join(" "),
            keys
        );
    }
    Ok(())
}

#[test]
fn copied_prefix_has_binary_keys_and_ttls_and_spares_leased_keys() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    // The key is `app/` and the byte 0xff.
    let etcd = |method: &str| {
        let url = format!("http://127.0.0.1:{}/v3/kv/{method}", group.kv_port());
        let body = json!({"key": "YXBwL/8="}).to_string();
        anyhow::Ok(e2e::curl(url).args(["-d", &body]).response()?.1)
    };
    let lease = run(&group, "kv lease grant 999")?;
    let leased = format!("--lease {}", lease.split_whitespace().next().context("no lease")?);
    etcd("put")?;
    run(
        &group,
        &format!("kv set app/ttl 1 --ttl 999; kv set app/former 1 {leased}; kv set app/taken 1"),
    )?;
    let index = await_archived(&group)?.archived_index;
    run(
        &group,
        &format!("kv delete app/ --recurse; kv set app/lock 2 {leased}; kv set app/taken 2 {leased}"),
    )?;
    ensure!(etcd("deleterange")?.contains("deleted"));
    let dir = group.dir().display().to_string();
    archive.run(&format!(
        "kv restore --dir {dir} --prefix app/ --to index:{index} --delete --yes"
    ))?;
    ensure!(etcd("deleterange")?.contains("deleted"));
    let keys = run(&group, "kv range")?;
    assert_eq!(
        Vec::from_iter(keys.split_whitespace()).join(" "),
        "app/lock 2 app/taken 2 app/ttl 1"
    );
    Ok(())
}

#[test]
fn files_that_no_full_backup_has_survive_retention_and_are_copied_back() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Tftp)?;
    let dir = group.dir().display().to_string();
    let kernel = e2e::data::random_bytes(1, 700_000);
    group.put("boot/kernel", &kernel)?;
    group.put("boot/menu", b"old")?;
    run(&group, "files rm boot/kernel")?;
    group.put("boot/menu", b"new")?;
    await_archived(&group)?;
    for _ in 0..2 {
        archive.run(&format!("backup --dir {dir} --keep-last 1"))?;
    }
    let to = before(&archive, "deleted the file boot/kernel")?;
    archive.run(&format!(
        "files restore --dir {dir} --prefix boot/ --to {to} --yes"
    ))?;
    assert!(group.get("boot/kernel")? == kernel && group.get("boot/menu")? == b"old");
    Ok(())
}

#[test]
fn restored_hub_has_the_latest_passwords_unless_the_flag_takes_those_of_the_moment() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Adc)?;
    for nick in ["ann", "bob", "cat"] {
        group.client()?.write(nick, "hush")?;
    }
    run(
        &group,
        "adc bot add Sky; adc ban eve spam; adc account rm ann; adc bot rm Sky",
    )?;
    group.client()?.write("bob", "changed")?;
    await_archived(&group)?;
    let to = before(&archive, "eve")?;
    let restored = archive.restore(ServiceKind::Adc, &to)?;
    let client = restored.client()?;
    ensure!(client.has("bob", "changed")? && !client.has("ann", "hush")?);
    let said = archive.run(&format!("restore --check --credentials-of-moment --to {to}"))?;
    for part in [
        "brings back: the account ann; the bot Sky",
        "earlier version of: the group's configuration, with any tokens and users in it; the password of bob\n",
        "lacks: the ban of",
    ] {
        assert!(said.contains(part), "{said}");
    }
    assert!(!(said + &archive.run("changes")?).contains("hush"));
    Ok(())
}

#[test]
fn restored_group_starts_a_timeline_and_the_old_one_stays_restorable() -> anyhow::Result<()> {
    let (archive, mut old) = archived(ServiceKind::Kv)?;
    run(&old, "kv set key 1; kv set key 2")?;
    await_archived(&old)?;
    old.stop()?;
    let new = archive.restore(ServiceKind::Kv, "revision:1")?;
    assert_eq!(run(&new, "kv get key")?, "1");
    archive.attach(&new)?;
    run(&new, "kv set key 3")?;
    await_archived(&new)?;
    for (to, value) in [("latest", "3"), ("revision:2", "2")] {
        assert_eq!(restored_value(&archive, to)?, value);
    }
    Ok(())
}

#[test]
fn lost_archive_is_reported_and_gets_a_new_base_backup() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    fs::remove_dir_all(archive.files())?;
    run(&group, "kv set key 1")?;
    await_finding(&group, "BackupLagging")?;
    fs::create_dir(archive.files())?;
    await_finding(&group, "BackupGap")?;
    await_archived(&group)?;
    assert_eq!(restored_value(&archive, "latest")?, "1");
    Ok(())
}

#[test]
fn raised_keep_days_reach_the_archive_before_the_next_base_backup() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    let mut config = json!({"continuousBackup": archive.continuous_backup(), "service": {"kind": "kv"}});
    config["continuousBackup"]["keepDays"] = 30.into();
    group.cli_with_file("config apply", &config)?;
    eventually("the archive records the retention", DEADLINE, || {
        let succession = fs::read_to_string(archive.files().join("timelines/succession.json"))?;
        ensure!(
            succession.replace(' ', "").contains(r#""keepDays":30"#),
            "{succession}"
        );
        Ok(())
    })
}

#[test]
fn idle_group_uploads_nothing_for_its_write_probe() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Tftp)?;
    group.put("menu", b"text")?;
    let files = || Command::new("find").arg(archive.files()).arg("-ls").output();
    let status = await_archived(&group)?;
    eventually("the head is written", DEADLINE, || {
        let heads = fs::read_dir(archive.files().join("heads"))?.collect::<Result<Vec<_>, _>>()?;
        let is_last = |head: &fs::DirEntry| {
            head.path()
                .to_string_lossy()
                .ends_with(&format!("-{}", status.archived_index))
        };
        ensure!(matches!(&heads[..], [head] if is_last(head)), "{heads:?}");
        Ok(())
    })?;
    let before = files()?;
    group.cli("status --probe")?;
    eventually("the probe is covered", DEADLINE, || {
        ensure!(await_archived(&group)?.covered_index > status.covered_index);
        Ok(())
    })?;
    assert_eq!(files()?, before);
    Ok(())
}

#[test]
fn outage_of_the_archive_leaves_a_gap_only_when_the_log_outgrows_its_limit() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    for (megabytes, periods) in [(60, 1), (320, 2)] {
        archive.set_mounted(false)?;
        for _ in 0..megabytes {
            let set = group.admin_command(&["kv", "set", "key", "--blocking"])?;
            e2e::process::run(set, Some(&"x".repeat(1_000_000)))?;
        }
        archive.set_mounted(true)?;
        assert_eq!(await_archived(&group)?.gap_unix_ms.is_some(), periods > 1);
        assert_eq!(
            archive.run("backup --list")?.matches("is recoverable").count(),
            periods
        );
    }
    Ok(())
}

#[test]
fn encrypted_archive_gets_no_plaintext_when_its_key_is_omitted() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    let config =
        json!({"continuousBackup": {"archive": {"place": archive.files()}}, "service": {"kind": "kv"}});
    group.cli_with_file("config apply", &config)?;
    run(&group, "kv set key plaintext")?;
    await_finding(&group, "the archive is encrypted")?;
    let mut grep = Command::new("grep");
    grep.args(["-r", "plaintext"]).arg(archive.files());
    assert_eq!(grep.status()?.code(), Some(1));
    Ok(())
}

#[test]
fn name_of_base_backups_is_free_until_the_archive_has_a_timeline() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    let line = format!("backup --dir {} --backup PITR-base", group.dir().display());
    TestArchive::directory()?.run(&line)?;
    let refusal = archive.run(&line).unwrap_err().to_string();
    assert!(refusal.contains("choose another"), "{refusal}");
    Ok(())
}

#[test]
fn writes_while_the_key_file_was_wrong_are_restored_with_the_right_key() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Kv)?;
    archive.set_key("x")?;
    await_finding(&group, "with another key")?;
    run(&group, "kv set key meanwhile")?;
    eventually("the write waits outside the archive", DEADLINE, || {
        let status = group
            .admin()
            .get_as(&group.leader()?.admin_address, "/v1/backup/continuous", "")?;
        ensure!(serde_json::from_str::<serde_json::Value>(&status.body)?["lagSeconds"].as_u64() > Some(3));
        Ok(())
    })?;
    archive.set_key("k")?;
    await_archived(&group)?;
    assert_eq!(restored_value(&archive, "latest")?, "meanwhile");
    Ok(())
}
