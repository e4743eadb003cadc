//! Going back in time on a boot server with access rules, templates and profiles.

use e2e::machines::{CONFIG_FILE, Machines};
use e2e::namespace::isolated;
use serde_json::{Value, json};

use super::*;

fn apply_names(archive: &TestArchive, group: &Group, names: &Value) -> anyhow::Result<()> {
    let file = group.scratch().join("names.json");
    let config =
        json!({"continuousBackup": archive.continuous_backup(), "service": {"kind": "tftp", "names": names}});
    fs::write(&file, config.to_string())?;
    run(group, &format!("config apply --yes {}", file.display())).map(drop)
}

fn refusing(patterns: &[&str]) -> Value {
    patterns
        .iter()
        .map(|pattern| json!({"pattern": pattern, "refuse": true}))
        .collect()
}

#[test]
fn file_does_not_return_without_the_rule_that_protected_it() -> anyhow::Result<()> {
    let name = "continuous_backup::boot_server::file_does_not_return_without_the_rule_that_protected_it";
    isolated(name, || {
        const RULE: &str = "the access rule for `^key` (refusing all clients)";
        let (place, archive) = (tempfile::tempdir()?, TestArchive::directory()?);
        let mut machines = Machines::connect(1, place.path())?;
        let file = |patterns: &[&str]| json!({"seeds": ["10.0.0.1"], "service": {"kind": "tftp", "names": refusing(patterns)}, "continuousBackup": archive.continuous_backup()});
        machines.configure(1, &file(&["^key"]))?;
        machines.start_configured(1)?;
        eventually("the first base backup", DEADLINE, || {
            archive.run("restore --check")
        })?;
        machines.put(1, "key", b"secret")?;
        machines.put(1, "public", b"public")?;
        machines.run(1, &["files", "rm", "key"])?;
        let mut weakened = file(&["^key", "^later"]);
        weakened["service"]["names"][0]["from"] = json!(["192.0.2.0/24"]);
        for next in [file(&["^interim"]), weakened] {
            machines.configure(1, &next)?;
            machines.run(1, &["config", "apply", "--yes", CONFIG_FILE])?;
        }
        e2e::archive::await_archived_by(&e2e::Admin::new()?, || machines.status(1))?;
        let moment = format!(
            "{} --to {}",
            archive.flags().join(" "),
            before(&archive, "deleted the file key")?
        );

        let copy = format!("files restore --prefix key --yes {moment}");
        let (code, said) = machines.outcome(1, &Vec::from_iter(copy.split(' ')))?;
        ensure!(code == 1 && said.contains(RULE), "{said}");
        let check = format!("restore --check {moment}");
        for said in [said, machines.outcome(1, &Vec::from_iter(check.split(' ')))?.1] {
            ensure!(
                said.contains("added and removed the access rule for `^interim`"),
                "{said}"
            );
        }

        let restore = |machines: &mut Machines, option: &str| {
            machines.kill(1);
            fs::remove_dir_all(machines.disk(1).join("tftp"))?;
            fs::write(place.path().join("m1.log"), "")?;
            machines.start(
                1,
                &Vec::from_iter(format!("run --config {CONFIG_FILE} {moment} {option}").split_whitespace()),
            )
        };
        for option in ["", "--restore-without-config"] {
            restore(&mut machines, option)?;
            eventually("the restore stops", DEADLINE, || {
                let log = machines.agent(1)?.output();
                ensure!(log.contains(&format!("would lack {RULE}")), "{log}");
                Ok(())
            })?;
        }
        machines.configure(1, &file(&["^key", "^later"]))?;
        restore(&mut machines, "--restore-without-config")?;
        eventually("the files are restored", DEADLINE, || {
            machines.serves(1, "public", b"public")
        })?;
        ensure!(machines.serves(1, "key", b"secret").is_err());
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
    apply_names(&archive, &group, &json!([rule]))?;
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
    run(
        &group,
        &format!(
            "boot --script {} --profile installer --device 525400000002",
            script.display()
        ),
    )?;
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
