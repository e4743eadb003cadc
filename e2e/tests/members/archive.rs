//! Backups in an archive: every backup that reports success can be restored, including a TFTP group's files, and
//! retention removes only old backups of the same lineage.

use std::fs;
use std::path::{Path, PathBuf};

use e2e::data::random_bytes;
use e2e::disk::Disk;
use e2e::{Group, GroupOptions, Setup, Site};
use serde_json::Value;

/// The names of the files in a folder of the archive.
fn names(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        names.extend(
            entry
                .path()
                .is_file()
                .then(|| entry.file_name().display().to_string()),
        );
    }
    names.sort();
    Ok(names)
}

/// Takes a backup of the files, with further flags.
fn back_up(group: &Group, archive: &Path, flags: &str) -> anyhow::Result<String> {
    group.cli(format!("backup --service tftp --archive {} {flags}", archive.display()).trim_end())
}

/// A TFTP group of one member, optionally restored from a backup.
fn single(restore: Option<PathBuf>) -> anyhow::Result<Group> {
    Group::start_with(GroupOptions {
        replicas: 1,
        restore,
        ..GroupOptions::default()
    })
}

/// Writes a key file with one key for each letter, and returns the flag that names it.
fn key_file(dir: &Path, letters: &str) -> anyhow::Result<String> {
    let keys = letters
        .chars()
        .map(|letter| letter.to_string().repeat(32) + "\r\n");
    let file = dir.join(format!("{letters}.key"));
    fs::write(&file, keys.collect::<String>())?;
    Ok(format!("--archive-key={}", file.display()))
}

/// The number of files in each content directory, sorted.
fn content_folders(archive: &Path) -> anyhow::Result<Vec<usize>> {
    let mut counts = Vec::new();
    for entry in fs::read_dir(archive)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("content") {
            counts.push(names(&entry.path())?.len());
        }
    }
    counts.sort_unstable();
    Ok(counts)
}

#[test]
fn files_come_back_as_they_were_and_old_backups_go() -> anyhow::Result<()> {
    let old = Group::start()?;
    let archive = old.scratch().join("boot");
    let (place, content) = (archive.display(), archive.join("content"));
    let (first, second) = (random_bytes(1, 700_000), random_bytes(2, 300_000));
    old.put("kernel", &first)?;
    old.put("copy/of/kernel", &first)?;
    back_up(&old, &archive, "--name before")?;
    let stored = names(&content)?.len();
    assert_eq!(stored, 1, "content that two files have is there once");
    old.put("kernel", &second)?;
    old.put("new", &random_bytes(3, 1000))?;
    back_up(&old, &archive, "--keep-last 9")?;
    assert_eq!(names(&content)?.len(), 3);
    let listed = old.cli(&format!("backup --archive {place} --list"))?;
    let listed: Vec<_> = listed.lines().collect();
    assert!(listed[0].ends_with("_before") && listed.len() == 2, "{listed:?}");

    let new = Group::start_with(GroupOptions {
        restore: Some(archive.join(format!("{}.backup", listed[0]))),
        ..GroupOptions::default()
    })?;
    assert_eq!(new.get("kernel")?, first);
    let files: Vec<_> = new.ls()?.into_iter().map(|file| file.path).collect();
    assert_eq!(files, ["copy/of/kernel", "kernel"]);
    drop(new);

    // Only one unnamed backup is kept, and the content of the removed ones is deleted too.
    old.cli(&format!("backup --archive {place} --remove before"))?;
    old.cli("files rm new")?;
    back_up(&old, &archive, "--keep-last 1")?;
    assert_eq!(names(&archive)?.len(), 1);
    assert_eq!(names(&content)?.len(), 2);
    Ok(())
}

#[test]
fn encrypted_archive_is_tried_with_its_key_only() -> anyhow::Result<()> {
    let old = Group::start()?;
    let (archive, key) = (old.scratch().join("boot"), old.scratch().join("key"));
    fs::write(&key, "0123456789abcdef0123456789abcdef\n")?;
    let key = format!("--archive-key {}", key.display());
    let secret = "a secret that many could read ".repeat(100);
    old.put("secret", secret.as_bytes())?;
    back_up(&old, &archive, &key)?;
    let trial = format!("restore --archive {} --trial", archive.display());
    let tried = old.cli(&format!("{trial} {key}"))?;
    assert!(tried.contains("a temporary group was restored from it, served"));
    old.cli_refuses(&trial, "--archive-key")?;
    let mut grep = std::process::Command::new("grep");
    let found = grep.args(["-r", "that many could"]).arg(&archive).output()?;
    assert!(found.stdout.is_empty());
    Ok(())
}

#[test]
fn damaged_content_is_found_and_the_next_backup_repairs_it() -> anyhow::Result<()> {
    let group = single(None)?;
    let archive = group.scratch().join("boot");
    // In an archive without a key, a file that starts with the encryption marker is ordinary content.
    group.put("kernel", &[b"QRSEAL01", &random_bytes(1, 1000)[..]].concat())?;
    back_up(&group, &archive, "")?;
    let check = format!("restore --archive {} --check", archive.display());
    group.cli(&check)?;
    let content = archive.join("content").join(&names(&archive.join("content"))?[0]);
    let mut bytes = fs::read(&content)?;
    bytes[500] ^= 1;
    fs::write(&content, bytes)?;
    back_up(&group, &archive, "--trust-content")?;
    group.cli_refuses(&check, "its file kernel")?;
    let file = archive.join(&names(&archive)?[0]);
    group.cli_refuses(&format!("restore {} --check", file.display()), "file kernel")?;
    back_up(&group, &archive, "")?;
    group.cli(&check).map(drop)
}

#[test]
fn empty_group_neither_takes_the_archive_of_a_lost_one_nor_hides_its_backups() -> anyhow::Result<()> {
    let (lost, empty) = (single(None)?, single(None)?);
    let archive = empty.scratch().join("boot");
    let place = archive.display().to_string();
    lost.put("kernel", b"precious")?;
    back_up(&lost, &archive, "--keep-last=9")?;
    drop(lost);
    let precious = names(&archive)?.remove(0);
    // Earlier versions wrote no catalog.
    fs::remove_dir_all(archive.join("meta"))?;
    let line = format!("backup --service=tftp --archive {place} --keep-last=1");
    empty.cli_refuses(&line, "holds backups of another group")?;
    assert_eq!(fs::read_dir(&archive)?.count(), 3);

    back_up(&empty, &archive, "--adopt-archive --keep-last=1")?;
    empty.cli(&line)?;
    assert_eq!((names(&archive)?.len(), &names(&archive)?[0]), (2, &precious));
    empty.cli_refuses(
        &format!("restore --archive {place}"),
        "name the backup to restore",
    )?;

    let successor = single(Some(archive.join(&precious)))?;
    assert_eq!(successor.get("kernel")?, b"precious");
    back_up(&successor, &archive, "--keep-last=9")?;
    let headings = String::from_utf8(empty.command(&["backup", "--archive", &place, "--list"])?.stderr)?;
    let third = headings.lines().nth(2).unwrap_or_default();
    assert!(third.contains("a successor of"), "{headings}");
    let report = empty.scratch().join("report");
    let flags = format!("--keep-last=1 --report {}", report.display());
    back_up(&successor, &archive, &flags)?;
    let report: Value = serde_json::from_slice(&fs::read(report)?)?;
    assert_eq!(report["removedCount"], 2);
    assert_eq!(report["oldestKept"], report["name"]);
    assert_eq!(names(&archive)?.len(), 2);
    Ok(())
}

#[test]
fn retention_removes_only_the_backups_of_its_own_schedule() -> anyhow::Result<()> {
    let group = single(None)?;
    let archive = group.scratch().join("boot");
    let runs = [
        "",
        "--keep-last=1",
        "--keep-last=2 --schedule=weekly",
        "--keep-last=1 --schedule=timer",
    ];
    let mut taken = Vec::new();
    for flags in runs.repeat(3) {
        back_up(&group, &archive, flags)?;
        taken.extend(names(&archive)?.pop());
    }
    assert_eq!(
        names(&archive)?,
        [0, 4, 6, 8, 9, 10, 11].map(|run| taken[run].clone())
    );
    Ok(())
}

#[test]
fn default_retention_of_a_restored_group_removes_no_backup_that_a_stated_one_has_kept() -> anyhow::Result<()>
{
    let lost = single(None)?;
    let archive = lost.scratch().join("boot");
    for _ in 0..15 {
        back_up(&lost, &archive, "--keep-days=90")?;
    }
    let restored = single(names(&archive)?.pop().map(|newest| archive.join(newest)))?;
    back_up(&restored, &archive, "--keep-last=14 --default-keep-last=14")?;
    assert_eq!(names(&archive)?.len(), 16);
    back_up(&restored, &archive, "--keep-last=15 --default-keep-last=14")?;
    assert_eq!(names(&archive)?.len(), 15);
    Ok(())
}

#[test]
fn keys_are_rotated_and_content_goes_with_the_last_backup_of_its_key() -> anyhow::Result<()> {
    let group = single(None)?;
    let archive = group.scratch().join("boot");
    let place = archive.display();
    let key = |letters| key_file(group.scratch(), letters);
    let (old, new, both) = (key("o")?, key("n")?, key("no")?);
    let check = |key: &str| format!("restore --archive {place} --check {key}");
    group.put("switch.cfg", b"secret")?;
    back_up(&group, &archive, "--keep-last=9")?;
    group.cli_refuses(&check(&old), "is not encrypted")?;
    back_up(&group, &archive, &format!("{old} --name=before"))?;
    for flags in ["--keep-last=1", &new] {
        group.cli_refuses(
            &format!("backup --service tftp --archive {place} {flags}"),
            "with another key",
        )?;
    }
    for key in [&both, &new] {
        back_up(&group, &archive, &format!("{key} --keep-last=1"))?;
        assert_eq!(content_folders(&archive)?, [0, 1, 1]);
        group.cli(&check(&new))?;
    }
    group.cli(&format!("{} --backup=before", check(&both)))?;

    let renamed = archive.join("20990101T000000.000Z.backup");
    fs::copy(archive.join(&names(&archive)?[0]), &renamed)?;
    group.cli_refuses(&check(&both), "under another name")?;
    fs::remove_file(renamed)?;
    group.cli(&format!("backup --archive {place} {new} --remove=before"))?;
    assert_eq!(content_folders(&archive)?, [0, 0, 1]);
    Ok(())
}

#[test]
fn check_below_a_directory_removes_nothing_that_was_there() -> anyhow::Result<()> {
    let group = single(None)?;
    let (dir, archive) = (group.scratch(), group.scratch().join("restored"));
    back_up(&group, &archive, "")?;
    let check = ["restore", "--check", "--archive", "restored", "--dir", "."];
    let checked = std::process::Command::new(e2e::program::agent()?)
        .args(check)
        .current_dir(dir)
        .output()?;
    assert!(checked.status.success(), "{checked:?}");
    assert_eq!(names(&archive)?.len(), 1);
    Ok(())
}

#[test]
fn one_file_backup_fails_unless_it_can_be_restored() -> anyhow::Result<()> {
    let store = Setup::kv().members(1).local()?;
    let dir = store.scratch().join("disk");
    let disk = Disk::small(&dir)?;
    let [file, socket] = ["kv.backup", "socket"].map(|name| dir.join(name).display().to_string());
    store.cli(&format!("backup {file}"))?;
    let _listener = std::os::unix::net::UnixListener::bind(&socket)?;
    store.cli_refuses(&format!("backup {socket}"), "name an ordinary file")?;
    disk.fill()?;
    store.cli_refuses(&format!("backup {file}"), "No space left")?;
    store.cli(&format!("restore {file} --check"))?;
    disk.free()?;

    // `--service` defaults to kv, whichever service runs at `--admin`.
    let files = single(None)?;
    let admin = format!("--admin={}", files.admin_address(1)?);
    let token = format!("--token-file={}", files.dir().join("token").display());
    let mut backup = std::process::Command::new(e2e::program::agent()?);
    backup.args(["backup", &admin, &token, &file]);
    let (code, said) = e2e::process::outcome(backup)?;
    assert!(code != 0 && said.contains("use an --archive"), "{said}");
    Ok(())
}
