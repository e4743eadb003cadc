//! Commands find their group and its members in the same way, and their exit codes tell the result.

use std::process::Command;

use anyhow::ensure;
use e2e::{Group, GroupOptions};
use operator_api::ServiceKind;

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

#[test]
fn commands_find_the_only_hub_locally_and_through_variables() -> anyhow::Result<()> {
    let group = Group::start_with(GroupOptions {
        service: ServiceKind::Adc,
        ..GroupOptions::default()
    })?;
    let remote = [
        ("QUORATE_ADMIN", format!("127.0.0.1:{}", group.admin_port(0))),
        (
            "QUORATE_TOKEN_FILE",
            group.dir().join("token").display().to_string(),
        ),
    ];
    for (is_remote, leader) in [(false, "adc-1"), (true, "adc-2")] {
        for (line, code, expected) in [
            ("status", 0, "adc-2"),
            ("status --service kv", 1, "service"),
            ("members ls", 0, "ROLE"),
            (
                &format!("members transfer {leader}"),
                0,
                &format!("{leader} leads"),
            ),
            ("members remove adc-9", 1, "no member adc-9"),
            ("members replace 1", 1, "still responds"),
            (&format!("backup {leader}.backup"), 0, "bytes"),
            ("recover", 1, "needs no recovery"),
        ] {
            let mut command = Command::new(group.agent_command(&[])?.get_program());
            command.args(line.split(' ')).current_dir(group.scratch());
            if is_remote {
                command
                    .env("XDG_RUNTIME_DIR", group.scratch())
                    .envs(remote.clone());
            } else {
                // `--dir` overrides both variables.
                command
                    .arg("--dir")
                    .arg(group.dir())
                    .envs(remote.each_ref().map(|(name, _)| (name, "/absent")));
            }
            let output = command.output()?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(
                output.status.code() == Some(code) && text.contains(expected),
                "{line}: {text}"
            );
        }
    }
    Ok(())
}
