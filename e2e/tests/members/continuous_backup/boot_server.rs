//! Going back in time on a boot server with access rules, templates and profiles.

use e2e::machines::{CONFIG_FILE, Machines};
use serde_json::Value;

use super::*;

fn refusing(patterns: &[&str]) -> Value {
    patterns
        .iter()
        .map(|pattern| json!({"pattern": pattern, "refuse": true}))
        .collect()
}

#[test]
fn restored_file_stays_under_its_former_rule_until_that_is_dropped() -> anyhow::Result<()> {
    Setup::tftp().members(1).on_idle_machines(|machines| {
        let archive = TestArchive::directory()?;
        let setup = Setup::tftp().members(1).archive(&archive);
        let file = |patterns: &[&str]| {
            setup
                .clone()
                .options(json!({"names": refusing(patterns)}))
                .file(1)
        };
        machines.configure(1, &file(&["^key"]))?;
        machines.start_configured(1)?;
        eventually("the first base backup", DEADLINE, || {
            archive.run("restore --check")
        })?;
        machines.put(1, "key", b"secret")?;
        machines.put(1, "public", b"public")?;
        machines.cli("files rm key")?;
        machines.configure(1, &file(&["^later"]))?;
        machines.run(1, &["config", "apply", "--yes", "--take-over", CONFIG_FILE])?;
        e2e::archive::await_archived_by(&e2e::Admin::new()?, || machines.status(1))?;
        let to = before(&archive, "deleted the file key")?;
        let moment = format!("{} --to {to}", archive.flags().join(" "));
        let expect_guarded = |machines: &Machines| {
            machines.await_served(1, "public", b"public")?;
            ensure!(machines.serves(1, "key", b"secret").is_err());
            machines.await_cli("status --check", 4, "former rules")?;
            machines.cli_says("config former-rules", 0, "^key")?;
            machines.cli("config former-rules --drop")?;
            machines.await_served(1, "key", b"secret")
        };

        machines.cli(&format!("files restore --prefix key --yes {moment}"))?;
        expect_guarded(machines)?;
        // Going back past the first restore needs the backup's name.
        let backups = archive.run("backup ls")?;
        let mut rows = backups.lines().filter(|row| !row.starts_with(['#', 'N']));
        let name = rows.next().and_then(|row| row.split_whitespace().next());
        let again = format!(
            "--restore-without-config --backup {}",
            name.context(backups.clone())?
        );
        for option in ["", &again] {
            machines.start_restored(
                1,
                &Vec::from_iter(format!("{moment} {option}").split_whitespace()),
            )?;
            expect_guarded(machines).context(option.to_owned())?;
        }
        Ok(())
    })
}

#[test]
fn template_and_table_that_changed_together_are_copied_back_together() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Tftp)?;
    let dir = group.scratch().join("phones");
    fs::create_dir(&dir)?;
    let import = |column: &str| {
        fs::write(dir.join("phone.cfg"), format!("{{{{ phones[mac].{column} }}}}"))?;
        fs::write(
            dir.join("phones.csv"),
            format!("mac,{column}\n805ec0123456,a {column}\n"),
        )?;
        run(&group, &format!("files import {} --prefix phones", dir.display()))?;
        await_archived(&group)
    };
    let rule = json!({"pattern": "^(?<mac>[0-9a-f]{12})$", "to": ["phones/phone.cfg"], "template": {"tables": ["phones/phones.csv"]}});
    let service = json!({"kind": "tftp", "names": [rule]});
    let config = json!({"continuousBackup": archive.continuous_backup(), "service": service});
    group.cli_with_file("config apply --yes", &config)?;
    let index = import("password")?.archived_index;
    import("pin")?;
    let copy = format!(
        "files restore --dir {} --to index:{index} --yes --prefix",
        group.dir().display()
    );
    let typo = archive.run(&format!("{copy} /phones/")).unwrap_err().to_string();
    assert!(typo.contains("no file matches"), "{typo}");
    archive.run(&format!("{copy} phones/"))?;
    assert!(group.get("phones/phone.cfg")?.ends_with(b"password }}"));
    assert!(group.get("phones/phones.csv")?.starts_with(b"mac,password"));
    Ok(())
}

#[test]
fn restore_names_a_device_that_would_boot_its_former_profile() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Tftp)?;
    let script = group.scratch().join("script");
    fs::write(&script, "#!ipxe\n")?;
    let boot = format!("boot --script {}", script.display());
    group.cli(&format!("{boot} --profile installer --device 525400000002"))?;
    let index = await_archived(&group)?.archived_index;
    run(&group, "profiles assign local 525400000002")?;
    await_archived(&group)?;
    let said = archive.run(&format!("restore --check --to index:{index}"))?;
    assert!(
        said.contains("brings back: the boot of 52:54:00:00:00:02 with the profile installer"),
        "{said}"
    );
    Ok(())
}

#[test]
fn missing_directory_and_leading_slash_are_named() -> anyhow::Result<()> {
    let (archive, group) = archived(ServiceKind::Tftp)?;
    let said = format!("{:?}", archive.run("changes --prefix /phones"));
    ensure!(said.contains("no leading slash"), "{said}");

    let missing = group.scratch().join("missing");
    let file = json!({"service": {"kind": "tftp"}, "continuousBackup": {"archive": {"place": missing}}});
    fs::write(group.scratch().join("file.json"), file.to_string())?;
    for (line, code) in [
        ("changes --archive missing", 1),
        ("restore --check --archive missing", 1),
        ("backup --list --archive missing", 0),
        ("config check file.json", 0),
    ] {
        let output = Command::new(e2e::program::agent()?)
            .args(line.split(' '))
            .current_dir(group.scratch())
            .output()?;
        let is_named = String::from_utf8_lossy(&output.stderr).contains("missing does not exist");
        ensure!(
            is_named && output.status.code() == Some(code),
            "{line}: {output:?}"
        );
    }
    Ok(())
}
