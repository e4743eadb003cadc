//! A restore drill never becomes the latest state of the original's archive unnoticed.

use super::*;

#[test]
fn group_from_a_file_leaves_the_archive_alone_also_after_a_restart() -> anyhow::Result<()> {
    Setup::kv().members(1).on_idle_machines(|machines| {
        const BACKUP: &str = "/var/lib/quorate/drill.backup";
        let archive = TestArchive::directory()?;
        machines.edit(1, |file| file["continuousBackup"] = archive.continuous_backup())?;
        machines.start_configured(1)?;
        eventually("the first base backup", DEADLINE, || {
            archive.run("restore --check")
        })?;
        machines.run(1, &["backup", "--service", "kv", BACKUP])?;
        machines.kill(1);
        let before = archive.run("backup --list")?;
        machines.start_restored(1, &[BACKUP])?;
        machines.await_cli("status --service kv", 0, "it may be a copy")?;
        machines.start_configured(1)?;
        machines.await_cli("status --service kv", 0, "it may be a copy")?;
        ensure!(archive.run("backup --list")? == before);
        Ok(())
    })
}

#[test]
fn member_that_has_read_no_backup_knows_that_its_group_is_a_copy() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        let (archive, file) = (
            TestArchive::directory()?,
            machines.scratch().join("drill").display().to_string(),
        );
        for number in 1..=3 {
            machines.edit(number, |file| {
                file["continuousBackup"] = archive.continuous_backup()
            })?;
            machines.start_configured(number)?;
        }
        eventually("the first base backup", DEADLINE, || {
            archive.run("restore --check")
        })?;
        machines.cli(&format!("backup {file}"))?;
        machines.kill_all(1..=3);
        (1..=3).try_for_each(|number| fs::remove_dir_all(machines.data(number)))?;
        let before = archive.run("backup --list")?;
        machines.start_restored(1, &[&file])?;
        machines.start_all(2..=3)?;
        machines.await_leader()?;
        eventually("the others vote, and have the record", DEADLINE, || {
            machines.leader(&[1, 2, 3], 3)?;
            (2..=3)
                .try_for_each(|number| Ok(fs::metadata(machines.data(number).join("origin.json")).map(drop)?))
        })?;
        machines.kill(1);
        machines.await_leader()?;
        machines.at(2).await_cli("status", 0, "it may be a copy")?;
        ensure!(archive.run("backup --list")? == before);
        Ok(())
    })
}

#[test]
fn second_restore_from_the_former_source_is_refused() -> anyhow::Result<()> {
    Setup::kv().members(1).on_machines(|machines| {
        let (own, source) = (
            TestArchive::directory()?,
            machines.scratch().join("source").display().to_string(),
        );
        machines.cli(&format!("backup --archive {source}"))?;
        machines.kill(1);
        machines.edit(1, |file| file["continuousBackup"] = own.continuous_backup())?;
        machines.start_restored(1, &["--archive", &source])?;
        eventually("the first base backup", DEADLINE, || own.run("restore --check"))?;
        machines.wipe(1)?;
        let (code, said) = machines.restore_into(1, &["--archive", &source])?;
        ensure!(
            code == 1 && said.contains("a later group of this lineage has continued"),
            "{said}"
        );
        Ok(())
    })
}

#[test]
fn members_say_what_their_group_began_from() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let archive = machines.scratch().join("archive").display().to_string();
        machines.await_cli("status", 0, "the kv group began empty")?;
        machines.cli(&format!("backup --archive {archive} --backup nightly"))?;
        (1..=3).try_for_each(|number| machines.wipe(number))?;
        machines.start_restored(1, &["--archive", &archive, "--backup", "nightly"])?;
        machines.start_all(2..=3)?;
        machines.await_cli("status --check", 0, "Z_nightly")?;
        eventually("the others copy the record", DEADLINE, || {
            (2..=3)
                .try_for_each(|number| Ok(fs::metadata(machines.data(number).join("origin.json")).map(drop)?))
        })?;
        machines.kill(1);
        machines.at(2).await_cli("status", 0, "Z_nightly").map(drop)
    })
}

#[test]
fn original_reports_a_drill_in_its_archive_until_it_is_backed_up() -> anyhow::Result<()> {
    let (archive, original) = archived(ServiceKind::Kv)?;
    archive.attach(&archive.restore(ServiceKind::Kv, "latest")?)?;
    await_finding(&original, "newest backup is of another group")?;
    run(&original, "kv set key original")?;
    await_archived(&original)?;
    let refusal = archive.run("restore --check").unwrap_err().to_string();
    assert!(refusal.contains("several groups wrote"), "{refusal}");
    archive.run(&format!("backup --dir {}", original.dir().display()))?;
    assert_eq!(restored_value(&archive, "latest")?, "original");
    original.await_cli("status --check", 0, "").map(drop)
}

#[test]
fn restore_is_refused_while_the_original_has_its_virtual_ip() -> anyhow::Result<()> {
    let setup = Setup::kv().members(1).virtual_ip().spares(1);
    setup.on_machines(|machines| {
        machines.cli("backup /var/lib/quorate/backup")?;
        let backup = machines.write_file(2, "backup", fs::read(machines.disk(1).join("backup"))?)?;
        let mut file = setup.file(2);
        file["seeds"] = json!([machines.address(2)]);
        machines.configure(2, &file)?;
        let (code, said) = machines.restore_into(2, &[&backup])?;
        ensure!(
            code == 1 && said.contains("another host has the virtual IP"),
            "{said}"
        );
        machines.kill(1);
        eventually("the address is free", DEADLINE, || {
            machines.start_restored(2, &[&backup])
        })?;
        eventually("the restored group takes the address", DEADLINE, || {
            ensure!(machines.holders("10.0.0.100")? == [2]);
            Ok(())
        })
    })
}

#[test]
fn group_from_a_file_is_backed_up_only_to_an_archive_without_later_data() -> anyhow::Result<()> {
    Setup::kv().members(1).on_machines(|machines| {
        let [earlier, later, file] =
            ["earlier", "later", "file"].map(|name| machines.scratch().join(name).display().to_string());
        machines.cli(&format!("backup --archive {earlier}"))?;
        machines.cli(&format!("backup {file}"))?;
        machines.cli("kv set key later")?;
        machines.cli(&format!("backup --archive {later}"))?;
        machines.start_restored(1, &[&file])?;
        machines.await_cli("status --check", 0, "")?;
        machines.cli(&format!("backup --archive {earlier}"))?;
        machines.cli_says(&format!("backup --archive {later}"), 1, "it may be a copy")?;
        machines.cli(&format!("backup --archive {later} --adopt-archive"))?;
        machines.cli(&format!("backup --archive {later}")).map(drop)
    })
}
