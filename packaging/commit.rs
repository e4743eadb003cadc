//! The build script of the three binaries: finds the commit that they are built from.
//!
//! It sets two variables for `env!`: `BUILD_COMMIT`, the first 12 digits of the commit's hash or `unknown`, and
//! `BUILD_VERSION`, the text of `--version`. No library uses it, so a new commit rebuilds only the binaries.
//!
//! The commit is the first of these that exists:
//!
//! 1. the environment variable `QUORATE_COMMIT`, for sources without `.git` such as a Docker build context;
//! 2. the hash that `git archive` has written into `packaging/archived-commit`;
//! 3. `HEAD` of the checkout. Uncommitted changes are not recorded.

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a build script reads the environment, and instructs cargo on standard output"
)]

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    let commit = match env::var("QUORATE_COMMIT") {
        Ok(given) if !given.is_empty() => Some(abbreviate(&given).ok_or_else(|| {
            format!("QUORATE_COMMIT is `{given}`: expected a commit hash of at least {DIGITS} hex digits")
        })?),
        _ => workspace_root().and_then(|root| archived(&root).or_else(|| checked_out(&root))),
    };
    let commit = commit.as_deref().unwrap_or("unknown");
    let version = env::var("CARGO_PKG_VERSION")?;
    println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=BUILD_VERSION={version} (commit {commit})");
    Ok(())
}

/// The path is relative to the package, because clones that share a target directory also share this script's output.
fn workspace_root() -> Option<PathBuf> {
    let mut parents = ["..", "../.."].into_iter().map(PathBuf::from);
    parents.find(|parent| parent.join(ARCHIVED_COMMIT).is_file())
}

fn archived(root: &Path) -> Option<String> {
    let file = root.join(ARCHIVED_COMMIT);
    watch(&file);
    abbreviate(fs::read_to_string(file).ok()?.split_whitespace().next()?)
}

fn checked_out(root: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        // Without `--git-dir`, git would find the repository of another project that contains these sources.
        let mut command = Command::new("git");
        command.arg("--git-dir").arg(root.join(".git"));
        let output = command.arg("rev-parse").args(arguments).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim_end().to_owned())
    };
    let commit = abbreviate(&git(&["HEAD"])?)?;
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    let path = |name: &str| git(&["--git-path", name]).map(PathBuf::from);
    // A branch in `packed-refs` gets a file of its own with its next commit; until then, watch its directory.
    let branch = path(&branch)?;
    let branch = branch.ancestors().find(|path| path.exists())?.to_owned();
    // Cargo reruns a script on every build if it watches a missing file.
    let files = [path("HEAD")?, path("reftable")?, branch];
    for file in files.iter().filter(|file| file.exists()) {
        watch(file);
    }
    Some(commit)
}

fn watch(file: &Path) {
    println!("cargo::rerun-if-changed={}", file.display());
}

fn abbreviate(hash: &str) -> Option<String> {
    let is_hash = hash.len() >= DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| hash[..DIGITS].to_ascii_lowercase())
}

/// `.gitattributes` makes `git archive` replace the placeholders in this file.
const ARCHIVED_COMMIT: &str = "packaging/archived-commit";

/// A fixed length, because git's own abbreviation depends on the size of the clone.
const DIGITS: usize = 12;
