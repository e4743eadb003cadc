//! Clients see a change of a directory source as a whole.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::site::ensure_alarm;
use e2e::{Group, Setup, Site as _, eventually};
use serde_json::json;

/// The group's files as `NAME=SIZE`, read at one moment.
fn files(group: &Group) -> anyhow::Result<String> {
    let files = group.ls()?.into_iter();
    Ok(Vec::from_iter(files.map(|file| format!("{}={}", file.path, file.size))).join(" "))
}

/// Waits until the group has the files `after`. Until then it must have the files `before`.
fn await_change(group: &Group, before: &str, after: &str) -> anyhow::Result<()> {
    let seen = eventually("the files have changed", DEADLINE, || {
        let seen = files(group)?;
        ensure!(seen != before, "{seen}");
        Ok(seen)
    })?;
    ensure!(seen == after, "{seen}, expected {after}");
    Ok(())
}

/// Switches the link `boot` to a new directory with a menu of `size` bytes and a kernel of 100 times that size.
fn release(root: &Path, size: usize) -> std::io::Result<()> {
    let directory = root.join(size.to_string());
    fs::create_dir(&directory)?;
    fs::write(directory.join("menu"), "m".repeat(size))?;
    fs::write(directory.join(format!("vmlinuz-{size}")), "k".repeat(100 * size))?;
    symlink(directory, root.join("next"))?;
    fs::rename(root.join("next"), root.join("boot"))
}

#[test]
fn release_replaces_the_previous_one_at_once_or_not_at_all() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    release(root.path(), 1)?;
    let source = json!({"type": "directory", "name": "boot", "directory": root.path().join("boot")});
    let group = Setup::tftp()
        .options(json!({"sources": [source], "contentBytesMax": 1000}))
        .local()?;
    let (first, second) = ("menu=1 vmlinuz-1=100", "menu=2 vmlinuz-2=200");
    eventually("the directory is imported", DEADLINE, || {
        ensure!(files(&group)? == first);
        Ok(())
    })?;
    release(root.path(), 2)?;
    await_change(&group, first, second)?;

    release(root.path(), 20)?;
    // The kernel does not fit.
    group.await_leader_alarm(Some("vmlinuz-20"))?;
    assert_eq!(files(&group)?, second);
    release(root.path(), 3)?;
    await_change(&group, second, "menu=3 vmlinuz-3=300")
}

#[test]
fn many_small_files_of_a_source_are_imported_up_to_the_limit() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    for number in 0..1100 {
        fs::write(root.path().join(format!("{number:04}")), number.to_string())?;
    }
    let source = json!({"type": "directory", "name": "phones", "directory": root.path()});
    let group = Setup::tftp()
        .options(json!({"sources": [source], "filesMax": 1000}))
        .local()?;
    let expected =
        Vec::from_iter((0..1000).map(|number| format!("{number:04}={}", number.to_string().len()))).join(" ");
    let what = "the files that fit are imported, and an alarm counts the others";
    eventually(what, DEADLINE, || {
        ensure_alarm(&group.leader()?, Some("100 of its files"))?;
        ensure!(files(&group)? == expected);
        Ok(())
    })
}

#[test]
fn source_that_is_tied_to_no_member_by_a_change_raises_an_alarm() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    fs::write(root.path().join("menu"), "1")?;
    let mut source = json!({"type": "directory", "name": "boot", "directory": root.path()});
    let group = Setup::tftp()
        .members(1)
        .options(json!({"sources": [source]}))
        .local()?;
    group.await_cli("files ls", 0, "menu")?;
    source["member"] = json!("typo");
    let config = json!({"service": {"kind": "tftp", "sources": [source]}});
    group.cli_with_file("config apply", &config)?;
    group
        .await_cli("status --check", 4, "which is not a member")
        .map(drop)
}
