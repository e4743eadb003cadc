//! A file name has one owner, and a writable source gets the uploads below it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::machines::address;
use e2e::{Setup, Site as _, curl};
use serde_json::json;

#[test]
fn source_takes_imported_names_and_keeps_a_differing_one_until_that_is_accepted() -> anyhow::Result<()> {
    let (root, group) = (tempfile::tempdir()?, Setup::tftp().members(1).local()?);
    let write = |name: &str, text: &str| fs::write(root.path().join(name), text);
    ["edited", "removed", "differs"]
        .iter()
        .try_for_each(|name| write(name, "old"))?;
    let import = format!("files import {}", root.path().display());
    group.cli_says(&format!("{import} --check"), 3, "file edited: sha256: none")?;
    group.cli_says(&format!("{import} --json"), 0, r#""changed":true"#)?;
    group.cli_says(&format!("{import} --json"), 0, r#""changed":false"#)?;
    let put = format!("files put {}", root.path().join("edited").display());
    group.cli_says(&put, 0, "edited is unchanged")?;

    write("differs", "new")?;
    let source = json!({"type": "directory", "name": "srv", "directory": root.path()});
    group.cli_with_file(
        "config apply",
        &json!({"service": {"kind": "tftp", "sources": [source]}}),
    )?;
    group.await_cli(
        "status --check",
        4,
        "other versions of 1 of its files, including differs",
    )?;
    ensure!(group.get("differs")? == b"old");
    write("edited", "new")?;
    fs::remove_file(root.path().join("removed"))?;
    group.cli("files accept srv")?;
    eventually("the group follows the source", DEADLINE, || {
        ensure!(group.get("edited")? == b"new" && group.get("differs")? == b"new" && group.ls()?.len() == 2);
        Ok(())
    })?;
    let other = group.scratch().join("other");
    fs::write(&other, "other")?;
    for line in [
        format!("files put {} edited", other.display()),
        "files rm edited".to_owned(),
    ] {
        group.cli_says(&format!("{line} --check"), 1, "belongs to the file source `srv`")?;
        group.cli_says(&line, 1, "belongs to the file source `srv`")?;
    }
    let history: serde_json::Value = serde_json::from_str(&group.cli("files history edited --json")?)?;
    ensure!(group.cli(&format!("files get edited --id {}", history[0]["id"]))? == "old");
    Ok(())
}

#[test]
fn upload_reaches_a_writable_source_across_a_failover_and_the_absence_of_its_machine() -> anyhow::Result<()> {
    let source = json!({"type": "directory", "name": "srv", "directory": "/var/lib/quorate/srv", "member": address(1), "writable": true});
    let uploads = json!([{"prefix": "backup/", "overwrite": true}]);
    let setup = Setup::tftp()
        .options(json!({"sources": [source], "uploads": uploads, "http": {"listen": "0.0.0.0:80"}}));
    setup.on_idle_machines(|machines| {
        let root = machines.disk(1).join("srv");
        fs::create_dir(&root)?;
        fs::write(root.join("menu"), "first")?;
        (1..=3).try_for_each(|number| machines.start_configured(number))?;
        machines.await_whole()?;
        let (sent, written) = (machines.scratch().join("sent"), root.join("backup/sw1"));
        let upload = |leader: usize, text: &str| {
            fs::write(&sent, text)?;
            let url = format!("tftp://{}/backup/sw1", address(leader));
            eventually("the upload succeeds", DEADLINE, || {
                curl(&url).args(["-T", &sent.to_string_lossy()]).text()
            })
        };
        let await_written = |text: &str| {
            eventually("the directory has the upload", DEADLINE, || {
                ensure!(
                    fs::read_to_string(&written)? == text
                        && written.metadata()?.permissions().mode() & 0o777 == 0o640
                );
                Ok(())
            })
        };
        upload(machines.await_whole()?, "monday")?;
        await_written("monday")?;

        machines.kill(1);
        upload(
            eventually("another leader", DEADLINE, || machines.leader(&[2, 3], 3))?,
            "tuesday",
        )?;
        machines.start_configured(1)?;
        await_written("tuesday")?;
        let leader = machines.await_whole()?;
        machines.await_cli("files ls --prefix backup/ --json", 0, r#""source":"srv""#)?;
        ensure!(
            curl("http://10.0.0.2/backup/sw1").on(3).response()?.1 != "tuesday",
            "another client reads the upload"
        );

        for (url, name) in [
            (format!("tftp://{}", address(leader)), "new"),
            ("http://10.0.0.3".to_owned(), "menu"),
        ] {
            fs::write(root.join(name), "fresh")?;
            ensure!(curl(format!("{url}/{name}")).text()? == "fresh");
        }
        machines.cli_says("files ls", 0, "backup/sw1")?;
        fs::remove_file(&written)?;
        eventually("the removal takes effect", DEADLINE, || {
            ensure!(!machines.cli("files ls")?.contains("backup/sw1"));
            Ok(())
        })
    })
}
