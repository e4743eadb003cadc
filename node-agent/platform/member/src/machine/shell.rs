//! Runs an administrator's shell command with a timeout.

use std::process::Stdio;
use std::time::Duration;

use base::printable;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;

/// Runs `command` with `/bin/sh` and these additional environment variables. After `limit`, kills it together with its
/// child processes.
///
/// # Errors
/// How the command failed, as the rest of a sentence, with the start of its error output.
pub(super) async fn run(command: &str, variables: &[(&str, &str)], limit: Duration) -> Result<(), String> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).envs(variables.iter().copied());
    shell
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let spawned = shell.process_group(0).kill_on_drop(true).spawn();
    let mut child = spawned.map_err(|error| format!("cannot start: {error}"))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let (mut errors, mut said) = (child.stderr.take(), Vec::new());
    // Do not wait for the end of the error output: a daemon that the command has started may keep it open.
    let ended = timeout(limit, async {
        tokio::select! {
            ended = child.wait() => ended,
            () = collect(&mut errors, &mut said) => child.wait().await,
        }
    });
    match ended.await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => {
            timeout(OUTPUT_TIMEOUT, collect(&mut errors, &mut said))
                .await
                .ok();
            let said = String::from_utf8_lossy(&said);
            Err(match said.lines().find(|line| !line.trim().is_empty()) {
                Some(line) => format!("failed ({status}): {}", printable(line)),
                None => format!("failed ({status})"),
            })
        }
        Ok(Err(error)) => Err(format!("was lost: {error}")),
        Err(_) => {
            if let Some(group) = group {
                kill_process_group(group, Signal::KILL).ok();
            }
            Err(format!("did not finish within {limit:?}"))
        }
    }
}

/// Reads the error output to its end, and keeps the first [`OUTPUT_BYTES_MAX`] bytes.
async fn collect(errors: &mut Option<ChildStderr>, said: &mut Vec<u8>) {
    let Some(errors) = errors else { return };
    let mut chunk = [0; 1024];
    while let Ok(length @ 1..) = errors.read(&mut chunk).await {
        said.extend(chunk[..length].iter().take(OUTPUT_BYTES_MAX - said.len()));
    }
}

/// Maximum length of the error output that an alarm quotes.
const OUTPUT_BYTES_MAX: usize = 200;

/// How long the rest of a failed command's error output may take to arrive.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENT: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn failure_quotes_only_the_start_of_the_error_output() {
        let why = run(
            "yes \"$WORD\" | head -c 1000000 >&2; exit 3",
            &[("WORD", "$(no)")],
            PATIENT,
        )
        .await;
        assert_eq!(why.unwrap_err(), "failed (exit status: 3): $(no)");
    }

    #[tokio::test]
    async fn command_that_hangs_is_killed() {
        let why = run("tail -f /dev/null; true", &[], Duration::from_millis(50)).await;
        assert_eq!(why.unwrap_err(), "did not finish within 50ms");
    }
}
