//! Runs a test in an isolated network namespace, where it can use any address, bind ports below 1024, and disconnect
//! machines.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, ensure};

/// Environment variable that marks the re-executed test as running inside the namespaces. It names the file that the
/// test writes once it has passed.
const INSIDE: &str = "QUORATE_E2E_INSIDE";

/// Runs the body of a test in network, mount and process namespaces of its own: everything that it starts or mounts ends
/// with it. `test` is the name that `cargo test` prints. Needs root. The test calls this first and does nothing else.
pub fn isolated(test: &str, body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let arguments = ["--exact", test, "--nocapture", "--test-threads=1"];
    // The marker file is needed because a test binary also exits with 0 when no test matches the name.
    run_isolated(&arguments.map(OsString::from), body).with_context(|| format!("{test} in its own network"))
}

/// Runs `body` in new namespaces, as [`isolated`] does for a test. It re-executes the running binary with `arguments`,
/// which must lead to this call again.
pub fn run_isolated(arguments: &[OsString], body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    if let Some(passed) = std::env::var_os(INSIDE) {
        ip("link set lo up")?;
        body()?;
        return std::fs::write(passed, "").context("telling that the test passed");
    }
    let program = std::env::current_exe().context("finding the running test")?;
    let place = tempfile::tempdir().context("creating a directory")?;
    let passed = place.path().join("passed");
    let status = Command::new("setpriv")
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
        .status()
        .context("running unshare")?;
    ensure!(status.success(), "it failed: {status}; does it run as root?");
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

#[doc(hidden)]
pub use run_isolated as apart;
