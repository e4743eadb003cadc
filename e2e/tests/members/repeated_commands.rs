//! A command that changes something can be checked, and commits nothing when it is repeated.

use anyhow::ensure;
use e2e::{Setup, Site};
use serde_json::{Value, json};

/// Checks each line, runs it, and does both again. Only the first run may change what `listing` prints.
pub(super) fn check_and_repeat(site: &impl Site, listing: &str, lines: &[&str]) -> anyhow::Result<()> {
    for line in lines {
        for is_first in [true, false] {
            let before = site.cli(listing)?;
            site.cli_says(&format!("{line} --check"), if is_first { 3 } else { 0 }, "")?;
            ensure!(
                site.cli(listing)? == before,
                "{line} --check has changed something"
            );
            let result: Value = serde_json::from_str(&site.cli(&format!("{line} --json"))?)?;
            let has_changed = site.cli(listing)? != before;
            ensure!(
                result["changed"] == is_first && has_changed == is_first,
                "{line}: {result}"
            );
        }
    }
    Ok(())
}

#[test]
fn hubs_moderation_is_checked_and_repeated() -> anyhow::Result<()> {
    let group = Setup::adc().members(1).local()?;
    let put = |password: &str| {
        let command = group.admin_command(&["adc", "account", "put", "ann", "operator", "--json"])?;
        let result: Value = serde_json::from_str(&e2e::process::run(command, Some(password))?)?;
        anyhow::Ok(result["changed"] == true)
    };
    ensure!([put("one")?, put("one")?, put("two")?] == [true, false, true]);
    let lines = [
        "adc ban 192.0.2.0/24",
        "adc ban Eve",
        "adc unban 1",
        "adc topic news",
        "adc topic",
        "adc account rename ann anna",
        "adc account rm anna",
        "adc bot add Sky --command weather",
        "adc bot set Sky --command rain",
        "adc bot rm Sky",
    ];
    check_and_repeat(&group, "adc audit", &lines)
}

#[test]
fn trash_is_checked_and_repeated() -> anyhow::Result<()> {
    let group = Setup::tftp().members(1).local()?;
    let file = group.scratch().join("file");
    for (name, content) in [("replaced", "old"), ("replaced", "new"), ("removed", "old")] {
        std::fs::write(&file, content)?;
        group.cli(&format!("files put {} {name}", file.display()))?;
    }
    let lines = [
        "files undelete replaced",
        "files rm removed",
        "files undelete --prefix remo",
    ];
    check_and_repeat(&group, "files ls --json", &lines)?;
    ensure!(group.cli("files get replaced")? == "old");
    check_and_repeat(&group, "files history", &["files purge replaced"])?;
    for code in [3, 0] {
        group.cli_says("devices ignore serial:0000 --check", code, "")?;
        group.cli("devices ignore serial:0000")?;
    }
    Ok(())
}

#[test]
fn users_tokens_backups_and_members_are_checked_and_repeated() -> anyhow::Result<()> {
    Setup::kv()
        .options(json!({"access": null}))
        .on_machines(|machines| {
            machines.await_cli("kv user ls", 0, "")?;
            let add = "kv user add app --save-ca /var/lib/quorate/ca --prefix a/ --read-only";
            check_and_repeat(machines, "kv user ls", &[add])?;
            machines.cli_says(&format!("{add} --prefix b/ --json"), 5, "the user app exists")?;
            check_and_repeat(machines, "kv user ls", &["kv user rm app"])?;

            check_and_repeat(machines, "tokens ls", &["tokens create ci --scope read"])?;
            machines.cli_says("tokens create ci --scope read", 1, "exists")?;
            check_and_repeat(machines, "tokens ls", &["tokens revoke ci"])?;

            let archive = "--archive /var/lib/quorate/archive";
            for name in ["kept", "kept", "gone"] {
                machines.cli(&format!("backup {archive} --backup {name}"))?;
            }
            check_and_repeat(
                machines,
                &format!("backup ls {archive}"),
                &[&format!("backup rm gone {archive}")],
            )?;
            machines.cli_says(&format!("backup rm kept {archive}"), 1, "2 backups match")?;

            machines.make_leader(1)?;
            machines.kill(3);
            for (line, code, part) in [
                ("members remove 10.0.0.3 --check", 3, "member 10.0.0.3"),
                ("members remove 10.0.0.3 --json", 0, r#""changed":true"#),
                ("members remove 10.0.0.3 --json", 0, r#""changed":false"#),
                (
                    "members transfer 10.0.0.2 --check",
                    3,
                    "leader: `10.0.0.1` -> `10.0.0.2`",
                ),
                ("members transfer 10.0.0.1 --json", 0, r#""changed":false"#),
            ] {
                machines.cli_says(line, code, part)?;
            }
            Ok(())
        })
}
