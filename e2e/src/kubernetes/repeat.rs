//! Sends requests in a loop from a pod, to check that a rolling change fails none of them.

use anyhow::{Context, ensure};

use super::{ClientPod, DEADLINE};
use crate::clock::eventually;
use crate::process::Process;

/// A command that a pod runs in a loop until it is stopped. Every failure is recorded.
#[derive(Debug)]
pub struct RequestLoop<'a> {
    pod: &'a ClientPod<'a>,
    name: String,
    process: Process,
    _output: tempfile::TempPath,
}

/// Shell script that runs `$2` again and again, with the count in `$n`, until the file `$1` exists. It prints
/// each failure, and at the end the number of successes.
const LOOP: &str = r#"
good=0 n=0
while [ ! -e "$1" ]; do
    n=$((n + 1))
    export n
    if said=$(sh -c "$2" 2>&1); then
        good=$((good + 1))
        # Replace the file atomically, for concurrent readers.
        echo "$good" >"$1.next" && mv "$1.next" "$1.good"
    else
        echo "request $n failed: $said"
    fi
done
echo "good: $good"
"#;

impl<'a> RequestLoop<'a> {
    /// Starts running a shell command in a loop.
    pub fn start(pod: &'a ClientPod<'a>, name: &str, script: &str) -> anyhow::Result<Self> {
        let flag = format!("/tmp/{name}");
        let command = pod.command(&["sh", "-c", LOOP, "sh", &flag, script]);
        let output = tempfile::NamedTempFile::new().context("creating a file for the client's output")?;
        let process = Process::start(name, command, output.path().to_owned())?;
        Ok(Self {
            pod,
            name: name.to_owned(),
            process,
            _output: output.into_temp_path(),
        })
    }

    /// Number of successful requests so far.
    pub fn good(&self) -> anyhow::Result<u64> {
        let count = self.pod.run(&["cat", &format!("/tmp/{}.good", self.name)])?;
        count.trim().parse().context("reading a count")
    }

    /// Waits for `more` further successful requests.
    pub fn await_more(&self, more: u64) -> anyhow::Result<()> {
        let before = self.good().unwrap_or(0);
        eventually(&format!("{} makes progress", self.name), DEADLINE, || {
            let good = self.good()?;
            ensure!(
                good >= before + more,
                "{good} good requests: {}",
                self.process.output()
            );
            Ok(())
        })
    }

    /// Ends the loop after its present request. Returns the
    /// number of successes; a failed request is an error.
    pub fn finish(mut self) -> anyhow::Result<u64> {
        let good = self.good()?;
        self.pod
            .run(&["sh", "-c", "> \"$1\"", "sh", &format!("/tmp/{}", self.name)])?;
        self.process.succeed(DEADLINE)?;
        let said = self.process.output();
        ensure!(!said.contains("failed"), "{}: {said}", self.name);
        Ok(good)
    }
}
