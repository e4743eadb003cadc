//! On machines a restore is a command, and the restored group has its state on a majority before it takes a write.

use anyhow::ensure;
use e2e::machines::{CONFIG_FILE, Machines};
use e2e::{Setup, Site as _, curl};
use serde_json::json;

/// Stores a key, takes a backup, and destroys the group. Returns the backup's path on every machine.
fn lose_group(machines: &mut Machines) -> anyhow::Result<String> {
    let backup = machines.scratch().join("backup").display().to_string();
    machines.cli("kv set old restored --blocking")?;
    // The others take a while to get this much.
    for key in 0..32 {
        let value = machines.scratch().join("value");
        std::fs::write(&value, e2e::data::random_bytes(key, 60_000))?;
        curl(format!("http://10.0.0.1:2391/v1/kv/{key}?blocking=true"))
            .args(["--fail", "-T"])
            .args([&value])
            .text()?;
    }
    machines.cli(&format!("backup {backup}"))?;
    (1..=3).try_for_each(|number| machines.wipe(number))?;
    Ok(backup)
}

#[test]
fn restored_group_takes_no_write_until_a_majority_has_its_state_and_then_outlives_its_first_member()
-> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let backup = lose_group(machines)?;
        machines.start_restored(3, &[&backup])?;
        machines.start_all(1..=2)?;
        e2e::eventually("the first write", e2e::clock::DEADLINE, || {
            ensure!(
                curl("http://10.0.0.3:2391/v1/kv/new")
                    .put("acknowledged")
                    .text()?
                    .contains(r#""valid":true"#)
            );
            Ok(())
        })?;
        machines.wipe(3)?;
        machines.await_cli("kv get new", 0, "acknowledged")?;
        ensure!(curl("http://10.0.0.1:2391/v1/kv/old?raw").text()? == "restored");
        Ok(())
    })
}

#[test]
fn restore_overwrites_no_group_is_ignored_by_none_and_happens_once() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let backup = machines.scratch().join("backup").display().to_string();
        machines.cli(&format!("backup {backup}"))?;
        let (code, said) = machines.restore_into(1, &[&backup])?;
        ensure!(code == 1 && said.contains("never overwrites"), "{said}");
        machines.start_restored(1, &[&backup])?;
        machines.await_log(1, "holds a backup to restore, but")?;

        machines.wipe(3)?;
        machines.start_restored(2, &[&backup])?;
        machines.start_configured(3)?;
        machines.await_log(2, "holds a backup to restore too")?;
        machines.wipe(1)?;
        machines.start_configured(1)?;
        machines.await_whole()?;
        ensure!(!machines.data(2).join("restore").exists());
        Ok(())
    })
}

#[test]
fn member_starts_neither_after_a_failed_restore_nor_with_restore_options() -> anyhow::Result<()> {
    Setup::kv().members(1).on_idle_machines(|machines| {
        let refuses = |machines: &Machines, words: &[&str], part: &str| {
            let (code, said) = machines.outcome(1, &[&["run", "--config", CONFIG_FILE], words].concat())?;
            ensure!(
                code != 0 && said.contains(part),
                "{words:?} exits with {code}: {said}"
            );
            Ok(())
        };
        let (code, said) = machines.restore_into(1, &["/var/lib/quorate/mistyped"])?;
        ensure!(code == 1 && said.contains("mistyped"), "{said}");
        refuses(machines, &[], "has not finished")?;
        for words in [
            &["--restore", "file"][..],
            &["--archive=place", "--to=2h"],
            &["--restore-without-config"],
        ] {
            refuses(machines, words, "restore --into")?;
        }
        machines.edit(1, |file| file["restoreFrom"] = json!("/file"))?;
        refuses(machines, &[], "restore --into")?;
        machines
            .cli_refuses(&format!("config check {CONFIG_FILE}"), "restore --into")
            .map(drop)
    })
}
