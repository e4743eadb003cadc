//! Backups in an archive: every backup that reports success can be restored, including a TFTP group's files, and
//! retention removes only old backups of the same lineage.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::path::{Path, PathBuf};

use e2e::data::random_bytes;
use e2e::disk::Disk;
use e2e::machines::{Machines, address};
use e2e::namespace::isolated;
use e2e::{Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde_json::Value;

/// The names of the files in a folder of the archive.
fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let files = entries
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().is_file());
    let mut names: Vec<_> = files
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Takes a backup of the files, and returns the command's output.
fn back_up(group: &Group, archive: &Path, more: &[&str]) -> String {
    let archive = archive.to_str().unwrap();
    let line = [&["backup", "--service", "tftp", "--archive", archive], more].concat();
    group.succeed(&line).unwrap()
}

/// A TFTP group of one member, optionally restored from a backup.
fn single(restore: Option<PathBuf>) -> Group {
    let options = GroupOptions {
        replicas: 1,
        restore,
        ..GroupOptions::default()
    };
    Group::start_with(options).unwrap()
}

/// Runs a command that must fail with a message that contains `words`.
#[track_caller]
fn refused(group: &Group, line: &[&str], words: &str) {
    let error = group.succeed(line).unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

/// Writes a key file with one key for each letter.
fn key_file(dir: &Path, letters: &str) -> String {
    let keys = letters
        .chars()
        .map(|letter| letter.to_string().repeat(32) + "\r\n");
    let file = dir.join(format!("{letters}.key"));
    fs::write(&file, keys.collect::<String>()).unwrap();
    format!("--archive-key={}", file.display())
}

/// The number of files in each content directory, sorted.
fn content_folders(archive: &Path) -> Vec<usize> {
    let entries = fs::read_dir(archive).unwrap().map(|entry| entry.unwrap());
    let folders = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("content"));
    let mut counts: Vec<_> = folders.map(|folder| names(&folder.path()).len()).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn files_come_back_as_they_were_and_old_backups_go() {
    let old = Group::start().unwrap();
    let place = tempfile::tempdir().unwrap();
    let archive = place.path().join("boot");
    let (first, second) = (random_bytes(1, 700_000), random_bytes(2, 300_000));
    old.put("kernel", &first).unwrap();
    old.put("copy/of/kernel", &first).unwrap();
    back_up(&old, &archive, &["--name", "before"]);
    assert_eq!(
        names(&archive.join("content")).len(),
        1,
        "content that two files have is there once"
    );
    old.put("kernel", &second).unwrap();
    old.put("new", &random_bytes(3, 1000)).unwrap();
    back_up(&old, &archive, &[]);
    assert_eq!(names(&archive.join("content")).len(), 3);
    let listed = old
        .succeed(&["backup", "--archive", archive.to_str().unwrap(), "--list"])
        .unwrap();
    let listed: Vec<_> = listed.lines().collect();
    assert!(listed[0].ends_with("_before") && listed.len() == 2, "{listed:?}");

    let new = Group::start_with(GroupOptions {
        restore: Some(archive.join(format!("{}.backup", listed[0]))),
        ..GroupOptions::default()
    })
    .unwrap();
    assert_eq!(new.get("kernel").unwrap(), first);
    let files: Vec<_> = new.ls().unwrap().into_iter().map(|file| file.path).collect();
    assert_eq!(files, ["copy/of/kernel", "kernel"]);
    drop(new);

    // Only one unnamed backup is kept, and the content of the removed ones is deleted too.
    let archive_text = archive.to_str().unwrap();
    old.succeed(&["backup", "--archive", archive_text, "--remove", "before"])
        .unwrap();
    old.succeed(&["files", "rm", "new"]).unwrap();
    back_up(&old, &archive, &["--keep-last", "1"]);
    assert_eq!(names(&archive).len(), 1);
    assert_eq!(names(&archive.join("content")).len(), 2);
}

#[test]
fn encrypted_archive_is_tried_with_its_key_only() {
    let old = Group::start().unwrap();
    let place = tempfile::tempdir().unwrap();
    let (archive, key) = (place.path().join("boot"), place.path().join("key"));
    fs::write(&key, "0123456789abcdef0123456789abcdef\n").unwrap();
    let secret = "a secret that many could read ".repeat(100);
    old.put("secret", secret.as_bytes()).unwrap();
    back_up(&old, &archive, &["--archive-key", key.to_str().unwrap()]);
    let archive = archive.to_str().unwrap();
    let line = ["restore", "--archive", archive, "--trial"];
    let tried = old.succeed(&[&line[..], &["--archive-key", key.to_str().unwrap()]].concat());
    assert!(
        tried
            .unwrap()
            .contains("a temporary group was restored from it, served")
    );
    let refused = old.command(&line).unwrap();
    let words = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && words.contains("it is encrypted"),
        "{words}"
    );
    let text = std::process::Command::new("grep")
        .args(["-r", "that many could", archive])
        .output()
        .unwrap();
    assert!(text.stdout.is_empty());
}

#[test]
fn damaged_content_is_found_and_the_next_backup_repairs_it() {
    let group = single(None);
    let archive = group.scratch().join("boot");
    // In an archive without a key, a file that starts with the encryption marker is ordinary content.
    group
        .put("kernel", &[b"QRSEAL01", &random_bytes(1, 1000)[..]].concat())
        .unwrap();
    back_up(&group, &archive, &[]);
    let check = ["restore", "--archive", archive.to_str().unwrap(), "--check"];
    group.succeed(&check).unwrap();
    let content = archive.join("content").join(&names(&archive.join("content"))[0]);
    let mut bytes = fs::read(&content).unwrap();
    bytes[500] ^= 1;
    fs::write(&content, bytes).unwrap();
    back_up(&group, &archive, &["--trust-content"]);
    refused(&group, &check, "its file kernel");
    let file = archive.join(&names(&archive)[0]);
    refused(
        &group,
        &["restore", file.to_str().unwrap(), "--check"],
        "file kernel",
    );
    back_up(&group, &archive, &[]);
    group.succeed(&check).unwrap();
}

#[test]
fn empty_group_neither_takes_the_archive_of_a_lost_one_nor_hides_its_backups() {
    let (lost, empty) = (single(None), single(None));
    let archive = empty.scratch().join("boot");
    let place = archive.to_str().unwrap();
    lost.put("kernel", b"precious").unwrap();
    back_up(&lost, &archive, &[]);
    drop(lost);
    let precious = names(&archive).remove(0);
    // Earlier versions wrote no catalog.
    fs::remove_dir_all(archive.join("meta")).unwrap();
    let line = ["backup", "--service=tftp", "--archive", place, "--keep-last=1"];
    refused(&empty, &line, "holds backups of another group");
    assert_eq!(fs::read_dir(&archive).unwrap().count(), 2);

    back_up(&empty, &archive, &["--adopt-archive", "--keep-last=1"]);
    empty.succeed(&line).unwrap();
    assert_eq!((names(&archive).len(), &names(&archive)[0]), (2, &precious));
    refused(
        &empty,
        &["restore", "--archive", place],
        "name the backup to restore",
    );

    let successor = single(Some(archive.join(&precious)));
    assert_eq!(successor.get("kernel").unwrap(), b"precious");
    back_up(&successor, &archive, &[]);
    let listed = empty.command(&["backup", "--archive", place, "--list"]).unwrap();
    let headings = String::from_utf8(listed.stderr).unwrap();
    assert!(
        headings.lines().nth(2).unwrap().contains("a successor of"),
        "{headings}"
    );
    let report = empty.scratch().join("report");
    back_up(
        &successor,
        &archive,
        &["--keep-last=1", "--report", report.to_str().unwrap()],
    );
    let report: Value = serde_json::from_slice(&fs::read(report).unwrap()).unwrap();
    assert_eq!(
        (&report["removedCount"], &report["oldestKept"]),
        (&2.into(), &report["name"])
    );
    assert_eq!(names(&archive).len(), 2);
}

#[test]
fn keys_are_rotated_and_content_goes_with_the_last_backup_of_its_key() {
    let group = single(None);
    let archive = group.scratch().join("boot");
    let place = archive.to_str().unwrap();
    let [old, new, both] = ["o", "n", "no"].map(|letters| key_file(group.scratch(), letters));
    let check = |key| ["restore", "--archive", place, "--check", key];
    group.put("switch.cfg", b"secret").unwrap();
    back_up(&group, &archive, &[]);
    refused(&group, &check(&old), "is not encrypted");
    back_up(&group, &archive, &[&old, "--name=before"]);
    for key in [&both, &new] {
        back_up(&group, &archive, &[key, "--keep-last=1"]);
        assert_eq!(content_folders(&archive), [0, 1, 1]);
        group.succeed(&check(&new)).unwrap();
    }
    group
        .succeed(&[&check(&both)[..], &["--backup=before"]].concat())
        .unwrap();

    let renamed = archive.join("20990101T000000.000Z.backup");
    fs::copy(archive.join(&names(&archive)[0]), &renamed).unwrap();
    refused(&group, &check(&both), "under another name");
    fs::remove_file(renamed).unwrap();
    group
        .succeed(&["backup", "--archive", place, &new, "--remove=before"])
        .unwrap();
    assert_eq!(content_folders(&archive), [0, 0, 1]);
}

#[test]
fn one_file_backup_fails_unless_it_can_be_restored() {
    let store = Group::start_with(GroupOptions {
        service: ServiceKind::Kv,
        replicas: 1,
        ..GroupOptions::default()
    })
    .unwrap();
    let dir = store.scratch().join("disk");
    let disk = Disk::small(&dir).unwrap();
    let (file, pipe) = (dir.join("kv.backup"), dir.join("socket"));
    let file = file.to_str().unwrap();
    store.succeed(&["backup", file]).unwrap();
    let _listener = std::os::unix::net::UnixListener::bind(&pipe).unwrap();
    refused(
        &store,
        &["backup", pipe.to_str().unwrap()],
        "name an ordinary file",
    );
    disk.fill().unwrap();
    refused(&store, &["backup", file], "No space left");
    store.succeed(&["restore", file, "--check"]).unwrap();
    disk.free().unwrap();

    // `--service` defaults to kv, whichever service runs at `--admin`.
    let files = single(None);
    let admin = format!("--admin=127.0.0.1:{}", files.admin_port(0));
    let token = format!("--token-file={}", files.dir().join("token").display());
    let mut agent = std::process::Command::new(e2e::program::agent().unwrap());
    let ended = agent.args(["backup", &admin, &token, file]).output().unwrap();
    let words = String::from_utf8_lossy(&ended.stderr);
    assert!(
        !ended.status.success() && words.contains("use an --archive"),
        "{words}"
    );
}

#[test]
fn same_command_bootstraps_machines_on_the_first_day_and_restores_them_after_a_disaster() {
    let name =
        "archive::same_command_bootstraps_machines_on_the_first_day_and_restores_them_after_a_disaster";
    isolated(name, || {
        let place = tempfile::tempdir()?;
        let mut machines = Machines::connect(3, place.path())?;
        let secret = format!("--secret-file={}", machines.secret_file()?.display());
        let seeds = format!("--seeds={}", [1, 2, 3].map(address).join(","));
        let (key, archive) = (key_file(place.path(), "k"), place.path().join("boot"));
        fs::create_dir(&archive)?;
        let archive = archive.to_str().unwrap();
        let line = [
            "run",
            "tftp",
            &seeds,
            &secret,
            "--restore-archive",
            archive,
            &key,
            "--restore-optional",
        ];
        let start = |machines: &mut Machines| {
            (1..=3).try_for_each(|number| machines.start(number, &line))?;
            machines.leader(&[1, 2, 3], 3)
        };
        let backup = ["backup", "--service=tftp", "--archive", archive, &key];
        let leader = start(&mut machines)?;
        machines.put(leader, "kernel", b"precious")?;
        machines.run(leader, &backup)?;

        machines.reset()?;
        let leader = start(&mut machines)?;
        machines.serves(leader, "kernel", b"precious")?;
        assert_eq!(fs::read_dir(machines.disk(1).join("tftp/restored"))?.count(), 0);
        machines.run(leader, &backup).map(drop)
    })
    .unwrap();
}
