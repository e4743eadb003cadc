//! A source that lacks files is no order to delete them, and removed files come back from the trash.

use std::fs;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::Machines;
use e2e::{Setup, Site, eventually};
use serde_json::{Value, json};

use super::repeated_commands::check_and_repeat;

/// Runs a test on one member, which has imported the files `a` and `b` from the directory `boot` on its disk.
fn with_source(test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    Setup::tftp().members(1).on_idle_machines(|machines| {
        machines.write_file(1, "boot/a", "1")?;
        machines.write_file(1, "boot/b", "1")?;
        start(machines, &["boot"], &[])?;
        await_files(machines, "a=1 b=1", "is healthy")?;
        test(machines)
    })
}

fn move_away(machines: &Machines, path: &str) -> std::io::Result<()> {
    let gone = machines.disk(1).join(format!("gone-{}", path.replace('/', "-")));
    fs::rename(machines.disk(1).join(path), gone)
}

fn start(machines: &mut Machines, sources: &[&str], flags: &[&str]) -> anyhow::Result<()> {
    let source =
        |name| json!({"type": "directory", "name": name, "directory": format!("/var/lib/quorate/{name}")});
    machines.edit(1, |file| {
        file["service"]["sources"] = sources.iter().map(source).collect()
    })?;
    machines.start_with(1, flags)
}

/// Waits until the status has `finding`, and the group has the `files`, given as `NAME=SIZE`.
fn await_files(machines: &Machines, files: &str, finding: &str) -> anyhow::Result<()> {
    let what = format!("the group has {files}, and says `{finding}`");
    eventually(&what, DEADLINE, || {
        let (_, status) = machines.cli_outcome("status")?;
        let listed: Vec<Value> = serde_json::from_str(&machines.cli("files ls --json")?)?;
        let listed = listed
            .iter()
            .map(|file| format!("{}={}", file["path"], file["size"]));
        let listed = Vec::from_iter(listed).join(" ").replace('"', "");
        ensure!(listed == files && status.contains(finding), "{listed}\n{status}");
        Ok(())
    })
}

#[test]
fn new_directory_removes_nothing_until_accepted_and_undelete_reverts_that() -> anyhow::Result<()> {
    with_source(|machines| {
        machines.kill(1);
        move_away(machines, "boot")?;
        machines.write_file(1, "boot/a", "22")?;
        machines.write_file(1, "boot/c", "1")?;
        start(machines, &["boot"], &[])?;
        await_files(machines, "a=1 b=1 c=1", "files accept boot")?;
        machines.cli_says("files accept boot --check", 3, "source boot: differences")?;
        ensure!(machines.cli("files history")?.contains("no matching file"));
        machines.cli_says("files accept boot --json", 0, r#""changed":true"#)?;
        await_files(machines, "a=2 c=1", "is healthy")?;
        machines.await_cli("files accept boot --check", 0, "")?;
        machines.cli_says("files accept boot --json", 0, r#""changed":false"#)?;
        machines.cli_says("files history b", 0, "removed by the source boot")?;
        machines.write_file(1, "boot/a", "333")?;
        await_files(machines, "a=3 c=1", "is healthy")?;

        machines.cli("files undelete --since 1h")?;
        await_files(machines, "a=1 b=1 c=1", "files accept boot")?;
        machines.cli("files export /var/lib/quorate/boot")?;
        await_files(machines, "a=1 b=1 c=1", "is healthy")?;
        move_away(machines, "boot/b")?;
        await_files(machines, "a=1 c=1", "is healthy")?;
        machines.cli_says("files purge b", 0, "2 versions purged")?;
        ensure!(
            machines
                .cli_outcome("files undelete b")?
                .1
                .contains("no matching file")
        );
        Ok(())
    })
}

#[test]
fn restored_group_keeps_the_files_of_a_source_that_it_lacks() -> anyhow::Result<()> {
    with_source(|machines| {
        machines.cli("backup --service tftp --archive /var/lib/quorate/archive")?;
        machines.kill(1);
        move_away(machines, "tftp")?;
        let secret = machines.secret_file()?.display().to_string();
        machines.cli(&format!(
            "restore --into /var/lib/quorate/tftp --archive /var/lib/quorate/archive --secret-file {secret}"
        ))?;
        start(machines, &[], &[])?;
        await_files(machines, "a=1 b=1", "files keep boot")?;
        check_and_repeat(machines, "files ls --json", &["files keep boot"])?;
        await_files(machines, "a=1 b=1", "is healthy")
    })
}

#[test]
fn dropped_source_keeps_its_files_until_the_added_one_is_imported() -> anyhow::Result<()> {
    with_source(|machines| {
        start(machines, &["next"], &[])?;
        await_files(machines, "a=1 b=1", "until the source `next` has been imported")?;
        machines.write_file(1, "next/a", "22")?;
        await_files(machines, "a=2", "is healthy")?;
        machines.cli_says("files history a", 0, "overwritten by the source next")?;
        machines.cli_says("files history b", 0, "removed by dropping the source boot")?;
        Ok(())
    })
}

#[test]
fn omitted_source_keeps_its_files_until_a_command_confirms_it_and_can_return() -> anyhow::Result<()> {
    with_source(|machines| {
        machines.await_cli("config history", 0, "the members' files")?;
        start(machines, &[], &[])?;
        await_files(machines, "a=1 b=1", "service.sources is missing or empty")?;
        machines.cli("config confirm")?;
        await_files(machines, "", "is healthy")?;
        start(machines, &["boot"], &[])?;
        await_files(machines, "a=1 b=1", "is healthy")
    })
}
