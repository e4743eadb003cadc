//! Runs a test in an isolated network namespace, where it can use any address, bind ports below 1024, and disconnect
//! machines.

use std::ffi::OsString;
use std::fs::File;
use std::process::Command;

use anyhow::{Context, ensure};

/// Environment variable that marks the re-executed test as running inside the namespaces. It names the file that the
/// test writes once it has passed.
const INSIDE: &str = "QUORATE_E2E_INSIDE";

/// The number of lines of a failed test's output that its error quotes, from the end.
const LINES_QUOTED_MAX: usize = 300;

/// Runs the body of a test in network, mount and process namespaces of its own: everything that it starts or mounts ends
/// with it. `test` is the name that `cargo test` prints. Needs root. The test calls this first and does nothing else.
///
/// The test's output is captured as that of other tests is, and its end is part of the error.
pub fn isolated(test: &str, body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let arguments = ["--exact", test, "--nocapture", "--test-threads=1"];
    if is_inside() {
        return run_inside(body);
    }
    let output = tempfile::NamedTempFile::new().context("creating a file for the output")?;
    let ran = run_again(&arguments.map(OsString::from), Some(output.as_file()));
    let output = std::fs::read(output.path()).context("reading the test's output")?;
    let output = String::from_utf8_lossy(&output);
    if ran.is_ok() {
        eprint!("{output}");
    }
    let lines = Vec::from_iter(output.lines());
    let end = lines[lines.len().saturating_sub(LINES_QUOTED_MAX)..].join("\n");
    ran.with_context(|| format!("{test} in its own network:\n{end}"))
}

/// Like [`isolated`], for the test that this thread runs.
pub fn isolate(body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    // The test harness names each test's thread after the test.
    isolated(std::thread::current().name().context("this is no test")?, body)
}

/// Runs `body` in new namespaces, as [`isolated`] does for a test. It re-executes the running binary with `arguments`,
/// which must lead to this call again.
pub fn run_isolated(arguments: &[OsString], body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    if is_inside() {
        run_inside(body)
    } else {
        run_again(arguments, None)
    }
}

fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

fn run_inside(body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    ip("link set lo up")?;
    body()?;
    // The marker file is needed because a test binary also exits with 0 when no test matches the name.
    let passed = std::env::var_os(INSIDE).unwrap_or_default();
    std::fs::write(passed, "").context("telling that the test passed")
}

/// Re-executes the running binary in new namespaces. Without `output`, it inherits this process's streams.
fn run_again(arguments: &[OsString], output: Option<&File>) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("finding the running test")?;
    let place = tempfile::tempdir().context("creating a directory")?;
    let passed = place.path().join("passed");
    let mut command = Command::new("setpriv");
    if let Some(output) = output {
        command.stdout(output.try_clone()?).stderr(output.try_clone()?);
    }
    let status = command
        .args([
            // The child dies with this process, even if this one is killed.
            "--pdeathsig",
            "KILL",
            "unshare",
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ])
        .arg(program)
        .args(arguments)
        .env(INSIDE, &passed)
        // Commands find a local group through this directory, and must not find another test's.
        .env("XDG_RUNTIME_DIR", place.path())
        .status()
        .context("running unshare")?;
    ensure!(
        rustix::process::geteuid().is_root() || status.success(),
        "new namespaces need root"
    );
    ensure!(status.success(), "it failed: {status}");
    ensure!(passed.exists(), "there is no such test");
    Ok(())
}

/// Runs ip(8) with these space-separated arguments.
pub fn ip(words: &str) -> anyhow::Result<()> {
    run("ip", &words.split(' ').collect::<Vec<_>>())
}

/// Runs a command, which must succeed.
pub fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("running {program}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{program} {}: {error}",
        arguments.join(" ")
    );
    Ok(())
}
