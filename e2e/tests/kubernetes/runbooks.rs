//! The commands of docs/runbooks.md, run as they stand there.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::process::Command;

use e2e::kubernetes::faults::kill_processes;
use e2e::kubernetes::{ClusterTest, Namespace, TftpCluster};
use e2e::program::release_program;

const RUNBOOKS: &str = include_str!("../../../docs/runbooks.md");

const SAMPLE: &str = include_str!("../../../crds/samples/tftpcluster.yaml");

/// The namespace that the page's commands name.
const NAMESPACE: &str = "lab";

/// The `kubectl` commands in the page's code blocks and code spans.
fn commands() -> Vec<Vec<&'static str>> {
    let blocks = RUNBOOKS.lines().filter(|line| line.starts_with("kubectl "));
    let inline = RUNBOOKS.split('`').skip(1).step_by(2);
    let lines = blocks.chain(inline.filter(|text| !text.contains('\n')));
    let words = lines.map(|line| {
        line.split('#')
            .next()
            .unwrap_or(line)
            .split_whitespace()
            .collect()
    });
    words
        .filter(|words: &Vec<_>| matches!(words[..], ["kubectl", _, ..]))
        .collect()
}

/// Runs a command. Returns what it printed, or why it failed.
fn run(space: &Namespace<'_>, words: &[&str]) -> Result<String, String> {
    let words: Vec<_> = words
        .iter()
        .map(|word| if *word == NAMESPACE { space.name() } else { word })
        .collect();
    let printed = match words[..] {
        ["kubectl", "quorate", ref arguments @ ..] => {
            let program = release_program("kubectl-quorate", "QUORATE_KUBECTL").unwrap();
            let output = Command::new(program).args(arguments).output().unwrap();
            if !output.status.success() {
                return Err(format!("{output:?}"));
            }
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        ref words => space.cluster().kubectl(&words[1..]),
    };
    printed.map_err(|error| format!("{error:#}"))
}

#[test]
fn commands_of_the_runbooks_work() -> anyhow::Result<()> {
    ClusterTest::shared("runbooks").run(|space, _operator| {
        let boot = TftpCluster::apply(space, "boot", SAMPLE)?;
        boot.await_settled()?;
        boot.put("kernel", b"bytes")?;
        // Restart a member, so that it has a log from before its last restart.
        kill_processes(space, "boot-0")?;
        boot.await_settled()?;

        let mut commands = commands();
        // Run the deletions last, because the other commands assume a healthy group.
        commands.sort_by_key(|words| words.contains(&"delete"));
        assert!(commands.len() >= 12, "{commands:?}");
        let failed: Vec<_> = commands
            .iter()
            .filter_map(|words| {
                let error = run(space, words).err()?;
                Some(format!("{}: {error}", words.join(" ")))
            })
            .collect();
        assert!(failed.is_empty(), "{}", failed.join("\n"));
        Ok(())
    })
}
