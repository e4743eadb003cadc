//! A restore drill never becomes the latest state of the original's archive unnoticed.

use e2e::machines::{CONFIG_FILE, Machines};
use e2e::namespace::isolated;
use serde_json::json;

use super::*;

#[test]
fn group_from_a_file_leaves_the_archive_alone_also_after_a_restart() -> anyhow::Result<()> {
    let name = "continuous_backup::drill::group_from_a_file_leaves_the_archive_alone_also_after_a_restart";
    isolated(name, || {
        const BACKUP: &str = "/var/lib/quorate/drill.backup";
        let (place, archive) = (tempfile::tempdir()?, TestArchive::directory()?);
        let mut machines = Machines::connect(1, place.path())?.running(ServiceKind::Kv);
        let file = json!({"seeds": ["10.0.0.1"], "service": {"kind": "kv"}, "continuousBackup": archive.continuous_backup()});
        machines.configure(1, &file)?;
        machines.start_configured(1)?;
        eventually("the first base backup", DEADLINE, || {
            archive.run("restore --check")
        })?;
        machines.run(1, &["backup", "--service", "kv", BACKUP])?;
        machines.kill(1);
        fs::remove_dir_all(machines.disk(1).join("kv"))?;
        let before = archive.run("backup --list")?;
        for flags in [&["--restore", BACKUP][..], &[]] {
            machines.start(1, &[&["run", "--config", CONFIG_FILE], flags].concat())?;
            eventually("the archive is refused", DEADLINE, || {
                let (_, status) = machines.outcome(1, &["status", "--service", "kv"])?;
                ensure!(status.contains("it may be a copy"), "{status}");
                Ok(())
            })?;
        }
        ensure!(archive.run("backup --list")? == before);
        Ok(())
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
    assert_eq!(
        run(&archive.restore(ServiceKind::Kv, "latest")?, "kv get key")?,
        "original"
    );
    eventually("the finding ends", DEADLINE, || {
        run(&original, "status --check").map(drop)
    })
}
