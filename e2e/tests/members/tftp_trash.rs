//! A source that lacks files is no order to delete them, and removed files come back from the trash.

use std::fs;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::eventually;
use e2e::machines::{CONFIG_FILE, Machines};
use e2e::namespace::isolated;
use serde_json::{Value, json};

/// One member, whose sources are directories on its disk.
struct Site(Machines);

fn on_site(test: &str, run: impl FnOnce(&mut Site) -> anyhow::Result<()>) {
    isolated(&format!("tftp_trash::{test}"), || {
        let place = tempfile::tempdir()?;
        let mut site = Site(Machines::connect(1, place.path())?);
        site.write("boot", &[("a", "1"), ("b", "1")])?;
        site.start(&["boot"], &[])?;
        site.awaits("a=1 b=1", "is healthy")?;
        run(&mut site)
    })
    .expect("the test passes");
}

impl Site {
    fn write(&self, directory: &str, files: &[(&str, &str)]) -> std::io::Result<()> {
        let directory = self.0.disk(1).join(directory);
        fs::create_dir_all(&directory)?;
        files
            .iter()
            .try_for_each(|(name, text)| fs::write(directory.join(name), text))
    }

    fn move_away(&self, path: &str) -> std::io::Result<()> {
        fs::rename(
            self.0.disk(1).join(path),
            self.0.disk(1).join(format!("gone-{}", path.replace('/', "-"))),
        )
    }

    fn start(&mut self, sources: &[&str], flags: &[&str]) -> anyhow::Result<()> {
        let source = |name| json!({"type": "directory", "name": name, "directory": format!("/var/lib/quorate/{name}")});
        let service = json!({"kind": "tftp", "sources": Vec::from_iter(sources.iter().map(source))});
        self.0
            .configure(1, &json!({"seeds": ["10.0.0.1"], "service": service}))?;
        self.0
            .start(1, &[&["run", "--config", CONFIG_FILE], flags].concat())
    }

    fn run(&self, line: &str) -> anyhow::Result<String> {
        self.0.run(1, &Vec::from_iter(line.split(' ')))
    }

    /// Waits until the status has `finding`, and the group has the `files`, given as `NAME=SIZE`.
    fn awaits(&self, files: &str, finding: &str) -> anyhow::Result<()> {
        eventually(
            &format!("the group has {files}, and says `{finding}`"),
            DEADLINE,
            || {
                let (_, status) = self.0.outcome(1, &["status"])?;
                let listed: Vec<Value> = serde_json::from_str(&self.run("files ls --json")?)?;
                let listed = listed
                    .iter()
                    .map(|file| format!("{}={}", file["path"], file["size"]));
                let listed = Vec::from_iter(listed).join(" ").replace('"', "");
                ensure!(listed == files && status.contains(finding), "{listed}\n{status}");
                Ok(())
            },
        )
    }
}

#[test]
fn new_directory_removes_nothing_until_accepted_and_undelete_reverts_that() {
    on_site(
        "new_directory_removes_nothing_until_accepted_and_undelete_reverts_that",
        |site| {
            site.0.kill(1);
            site.move_away("boot")?;
            site.write("boot", &[("a", "22"), ("c", "1")])?;
            site.start(&["boot"], &[])?;
            site.awaits("a=1 b=1 c=1", "files accept boot")?;
            site.run("files accept boot")?;
            site.awaits("a=2 c=1", "is healthy")?;
            ensure!(
                site.run("files history b")?
                    .contains("removed by the source boot")
            );
            site.write("boot", &[("a", "333")])?;
            site.awaits("a=3 c=1", "is healthy")?;

            site.run("files undelete --since 1h")?;
            site.awaits("a=1 b=1 c=1", "files accept boot")?;
            site.run("files export /var/lib/quorate/boot")?;
            site.awaits("a=1 b=1 c=1", "is healthy")?;
            site.move_away("boot/b")?;
            site.awaits("a=1 c=1", "is healthy")?;
            ensure!(site.run("files purge b")?.contains("2 versions purged"));
            ensure!(
                site.0
                    .outcome(1, &["files", "undelete", "b"])?
                    .1
                    .contains("no matching file")
            );
            Ok(())
        },
    );
}

#[test]
fn restored_group_keeps_the_files_of_a_source_that_it_lacks() {
    on_site(
        "restored_group_keeps_the_files_of_a_source_that_it_lacks",
        |site| {
            site.run("backup --service tftp --archive /var/lib/quorate/archive")?;
            site.0.kill(1);
            site.move_away("tftp")?;
            site.start(&[], &["--restore-archive", "/var/lib/quorate/archive"])?;
            site.awaits("a=1 b=1", "files keep boot")?;
            site.run("files keep boot")?;
            site.awaits("a=1 b=1", "is healthy")
        },
    );
}

#[test]
fn dropped_source_keeps_its_files_until_the_added_one_is_imported() {
    on_site(
        "dropped_source_keeps_its_files_until_the_added_one_is_imported",
        |site| {
            site.start(&["next"], &[])?;
            site.awaits("a=1 b=1", "until the source `next` has been imported")?;
            site.write("next", &[("a", "22")])?;
            site.awaits("a=2", "is healthy")?;
            ensure!(
                site.run("files history a")?
                    .contains("overwritten by the source next")
            );
            ensure!(
                site.run("files history b")?
                    .contains("removed by dropping the source boot")
            );
            Ok(())
        },
    );
}
