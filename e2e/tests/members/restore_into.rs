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
fn restore_is_checked_and_repeated_and_takes_no_folder_with_other_files() -> anyhow::Result<()> {
    Setup::kv().members(1).on_machines(|machines| {
        let backup = machines.scratch().join("backup").display().to_string();
        machines.cli(&format!("backup {backup}"))?;
        machines.wipe(1)?;
        let says = |flag, code, part: &str| {
            let (found, said) = machines.restore_into(1, &[&backup, flag])?;
            ensure!(
                found == code && said.contains(part),
                "{flag} exits with {found}: {said}"
            );
            Ok(())
        };
        for (into, part) in [("", "add the service's name"), ("adc", "belongs to a kv group")] {
            let secret = machines.secret_file()?.display().to_string();
            machines.cli_says(
                &format!("restore --into /var/lib/quorate/{into} --secret-file {secret} --check {backup}"),
                1,
                part,
            )?;
        }
        says("--check", 3, "backup: none ->")?;
        ensure!(!machines.data(1).exists());
        machines.write_file(1, "kv/restore/notes", "mine")?;
        says("--json", 1, "has other files")?;
        std::fs::remove_file(machines.data(1).join("restore/notes"))?;
        says("--json", 0, r#""changed":true"#)?;
        says("--json", 0, r#""changed":false"#)?;
        says("--check", 0, "")
    })
}

#[test]
fn restored_boot_server_takes_no_change_until_a_majority_has_its_files() -> anyhow::Result<()> {
    Setup::tftp().on_machines(|machines| {
        let image = e2e::data::random_bytes(1, 2 * e2e::data::MIB);
        machines.put(1, "image", &image)?;
        machines.put(1, "old", b"old")?;
        machines.cli("backup --archive /var/lib/quorate/archive")?;
        (1..=3).try_for_each(|number| machines.wipe(number))?;
        // The others need 4 s for the image.
        machines.limit_rate(1, "8mbit")?;
        machines.start_restored(1, &["--archive", "/var/lib/quorate/archive"])?;
        machines.start_all(2..=3)?;
        machines.await_cli("files rm old", 0, "")?;
        machines.wipe(1)?;
        e2e::eventually("the others serve the image", e2e::clock::DEADLINE, || {
            machines.serves(machines.await_leader()?, "image", &image)
        })
    })
}

#[test]
fn group_that_grows_from_one_restored_member_takes_no_write_until_a_second_has_its_state()
-> anyhow::Result<()> {
    Setup::kv().members(1).spares(1).on_machines(|machines| {
        let backup = machines.scratch().join("backup").display().to_string();
        machines.cli(&format!("backup --no-encryption {backup}"))?;
        machines.reset()?;
        // These are the files of pods, whose operator makes the following requests.
        for number in [1, 2] {
            let at = |port| json!({"listen": format!("0.0.0.0:{port}"), "advertise": format!("10.0.0.{number}:{port}")});
            let mut file = json!({
                "name": format!("kv-{number}"), "dataDir": "/var/lib/quorate/kv", "peer": at(7411), "admin": at(9411),
                "tokenFile": machines.secret_file()?, "restoreWithoutConfig": true,
                "service": {"kind": "kv", "access": "open", "listen": "0.0.0.0:2390", "memberListen": "0.0.0.0:2391"},
            });
            file["restoreFrom"] = json!(backup);
            machines.write_file(number, "member.json", file.to_string())?;
            machines.start_configured(number)?;
        }
        let token = std::fs::read_to_string(machines.secret_file()?)?;
        let ask = |number: usize, step: &str, body: serde_json::Value| {
            let request = curl(format!("https://10.0.0.{number}:9411/v1/membership/{step}"));
            let request = request.args(["--insecure", "--fail"]).token(&token).post(&body.to_string());
            e2e::eventually(step, e2e::clock::DEADLINE, || request.json())
        };
        ask(1, "initialize", json!({"groupId": "00112233-4455-4677-8899-aabbccddeeff", "members": 3}))?;
        let await_put = |part: &str| {
            e2e::eventually(part, e2e::clock::DEADLINE, || {
                let (_, said) = curl("http://10.0.0.1:2391/v1/kv/new").put("x").args(["-m", "20"]).response()?;
                assert!(said.contains(part) || !said.contains(r#""valid":true"#), "{said}");
                ensure!(said.contains(part), "{said}");
                Ok(())
            })
        };
        await_put(r#""timeout":true"#)?;
        let second = json!({"name": "kv-2", "peerAddress": "10.0.0.2:7411", "adminAddress": "10.0.0.2:9411"});
        ask(2, "join", ask(1, "add-learner", second)?)?;
        await_put(r#""valid":true"#)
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
