//! The binaries' build script finds the commit in every form in which users get the sources.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use e2e::program::source_root;
use tempfile::TempDir;

/// The compiled build script, and a repository `clone` with the files that it reads.
struct Sources(TempDir);

impl Sources {
    fn new() -> Self {
        let sources = Self(tempfile::tempdir().unwrap());
        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "packaging/commit.rs", "-o"]);
        succeed(rustc.arg(sources.path("script")).current_dir(source_root()));
        for file in [".gitattributes", "packaging/archived-commit"] {
            let copy = sources.path("clone").join(file);
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(source_root().join(file), copy).unwrap();
        }
        sources.git("clone", "init --initial-branch main");
        sources.git("clone", "add .");
        sources
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn git(&self, dir: &str, arguments: &str) -> String {
        let mut git = Command::new("git");
        git.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.invalid"]);
        succeed(git.args(arguments.split(' ')).current_dir(self.path(dir)))
    }

    /// Makes a commit and returns its abbreviated hash.
    fn commit(&self, dir: &str) -> String {
        self.git(dir, "commit --allow-empty --message change");
        self.git(dir, "rev-parse HEAD")[..12].to_owned()
    }

    /// Runs the script as cargo does, in a package directory below `dir`.
    fn run(&self, dir: &str, given: &str) -> Output {
        let mut script = Command::new(self.path("script"));
        script
            .env("CARGO_PKG_VERSION", "1.2.3")
            .env("QUORATE_COMMIT", given);
        let package = self.path(dir).join("packaging");
        script.current_dir(package).output().unwrap()
    }

    /// The values of one of the script's instructions to cargo.
    fn instructions(&self, dir: &str, given: &str, prefix: &str) -> Vec<String> {
        let output = String::from_utf8(self.run(dir, given).stdout).unwrap();
        let values = output.lines().filter_map(|line| line.strip_prefix(prefix));
        values.map(str::to_owned).collect()
    }

    fn found(&self, dir: &str, given: &str) -> String {
        self.instructions(dir, given, "cargo::rustc-env=BUILD_COMMIT=")
            .concat()
    }

    /// Makes a commit, and checks that cargo would rerun the script for it and that the script finds it.
    fn notices_a_commit(&self, dir: &str) {
        let watched = self.instructions(dir, "", "cargo::rerun-if-changed=");
        let package = self.path(dir).join("packaging");
        let read = || Vec::from_iter(watched.iter().map(|path| content(&package.join(path))));
        let before = read();
        let commit = self.commit(dir);
        assert_ne!(read(), before, "the commit changed none of {watched:?}");
        assert_eq!(self.found(dir, ""), commit);
    }
}

/// The text of a file or the entries of a directory. It must exist, or cargo would rerun the script on every build.
fn content(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => format!("{:?}", Vec::from_iter(entries)),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn checkouts_name_their_head_and_notice_each_commit() {
    let sources = Sources::new();
    sources.commit("clone");
    sources.notices_a_commit("clone");
    sources.git("clone", "pack-refs --all");
    sources.notices_a_commit("clone");
    sources.git("clone", "worktree add ../worktree");
    sources.notices_a_commit("worktree");
    sources.git("clone", "checkout --detach");
    sources.notices_a_commit("clone");
}

#[test]
fn sources_without_git_name_the_archived_or_given_commit() {
    let sources = Sources::new();
    let archived = sources.commit("clone");
    sources.git("clone", "archive --prefix archive/ --output ../archive.tar HEAD");
    // Both copies lie inside a repository that has other commits.
    sources.commit("clone");
    let mut tar = Command::new("tar");
    succeed(
        tar.args(["-xf", "../archive.tar"])
            .current_dir(sources.path("clone")),
    );
    assert_eq!(sources.found("clone/archive", ""), archived);
    sources.git("clone", "checkout-index --all --prefix context/");
    assert_eq!(sources.found("clone/context", ""), "unknown");
    let given = "0123456789abcdef0123456789abcdef01234567";
    assert_eq!(sources.found("clone/context", given), given[..12]);
    let refused = sources.run("clone/context", "main");
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("QUORATE_COMMIT is `main`"));
}
