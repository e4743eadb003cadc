//! Commands find their group and its members in the same way, and their exit codes tell the result.

use anyhow::ensure;
use e2e::{Group, GroupOptions};

#[test]
fn closed_pipe_changes_no_exit_code() -> anyhow::Result<()> {
    let mut group = Group::start_with(GroupOptions {
        replicas: 1,
        ..GroupOptions::default()
    })?;
    group.put("a", b"text\n")?;
    let check = |group: &Group, line: &str, expected| {
        let (_, closed) = std::io::pipe()?;
        let mut command = group.agent_command(&Vec::from_iter(line.split(' ')))?;
        let status = command.stdout(closed.try_clone()?).stderr(closed).status()?;
        ensure!(status.code() == Some(expected), "{line}: {status}");
        Ok(())
    };
    for (line, expected) in [
        ("files get a", 1),
        ("files ls", 0),
        ("files explain missing", 1),
        ("kv get a", 5),
    ] {
        check(&group, line, expected)?;
    }
    group.stop()?;
    check(&group, "status", 1)
}
