//! The archive holds one history in each timeline, and counts as a survivor.

use e2e::archive::await_archived_by;
use e2e::machines::Machines;

use super::*;

fn await_all_archived(machines: &Machines) -> anyhow::Result<()> {
    await_archived_by(&e2e::Admin::new()?, || machines.status(machines.await_leader()?)).map(drop)
}

fn set(machines: &Machines, key: &str) -> anyhow::Result<()> {
    machines
        .await_cli(&format!("kv --blocking set {key} 1"), 0, "")
        .map(drop)
}

#[test]
fn reverted_disk_starts_a_timeline_although_its_log_has_overtaken_the_archive() -> anyhow::Result<()> {
    let archive = TestArchive::directory()?;
    Setup::kv().members(1).archive(&archive).on_machines(|machines| {
        let image = machines.scratch().join("image");
        set(machines, "first")?;
        await_all_archived(machines)?;
        machines.kill(1);
        e2e::namespace::run(
            "cp",
            &[
                "-a",
                &machines.data(1).to_string_lossy(),
                &image.to_string_lossy(),
            ],
        )?;
        machines.start_configured(1)?;
        set(machines, "undone")?;
        await_all_archived(machines)?;
        machines.kill(1);
        fs::remove_dir_all(machines.data(1))?;
        e2e::namespace::run(
            "cp",
            &[
                "-a",
                &image.to_string_lossy(),
                &machines.data(1).to_string_lossy(),
            ],
        )?;

        archive.set_mounted(false)?;
        machines.start_configured(1)?;
        (0..9).try_for_each(|_| set(machines, "new"))?;
        archive.set_mounted(true)?;
        await_all_archived(machines)?;
        machines.await_cli("status --check", 0, "")?;
        let keys = run(&archive.restore(ServiceKind::Kv, "latest")?, "kv range")?;
        assert_eq!(
            Vec::from_iter(keys.split_whitespace()),
            ["first", "1", "new", "1"]
        );
        assert_eq!(archive.run("backup --list")?.matches("is recoverable").count(), 2);
        Ok(())
    })
}

#[test]
fn lost_file_can_be_skipped_and_the_next_leader_uploads_it_again() -> anyhow::Result<()> {
    let (archive, group) = (TestArchive::directory()?, Setup::tftp().members(1).local()?);
    group.put("readme", b"text")?;
    archive.attach(&group)?;
    group.put("menu", b"menu")?;
    await_archived(&group)?;
    archive.set_mounted(false)?;
    group.kill_leader()?;
    archive.set_mounted(true)?;
    let mut find = Command::new("find");
    find.arg(archive.files())
        .args(["-path", "*/content-*/*", "-delete"]);
    e2e::process::run(find, None)?;
    archive.run("restore --check --skip-file readme")?;
    await_finding(&group, "BackupGap")?;
    eventually("the archive is whole again", DEADLINE, || {
        archive.run("restore --check")
    })
    .map(drop)
}

#[test]
fn recover_stops_if_the_archive_has_more_than_the_survivor() -> anyhow::Result<()> {
    let archive = TestArchive::directory()?;
    Setup::kv().archive(&archive).on_machines(|machines| {
        await_all_archived(machines)?;
        machines.make_leader(2)?;
        machines.kill(1);
        machines.at(2).await_cli("kv --blocking set missed 1", 0, "")?;
        await_archived_by(&e2e::Admin::new()?, || {
            machines.status(machines.leader(&[2, 3], 3)?)
        })?;
        machines.kill_all([2, 3]);
        machines.start_configured(1)?;
        machines.await_cli("recover kv --force", 1, "a restore from it loses less")?;
        machines
            .await_cli("recover kv --force --ignore-archive", 0, "")
            .map(drop)
    })
}
