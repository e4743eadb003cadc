//! Commands find their group and its members in the same way, and their exit codes tell the result.

use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::Machines;
use e2e::{Group, Setup, Site, eventually};
use rustix::process::Signal;
use serde_json::json;

#[test]
fn closed_pipe_changes_no_exit_code() -> anyhow::Result<()> {
    let mut group = Setup::tftp().members(1).local()?;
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
    let group = Setup::adc().local()?;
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
            ("members remove adc-9", 0, "no member adc-9"),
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
            let (found, text) = e2e::process::outcome(command)?;
            ensure!(found == code && text.contains(expected), "{line}: {text}");
        }
    }
    Ok(())
}

#[test]
fn machine_with_only_a_hub_needs_no_flags_and_reports_a_repeated_key() -> anyhow::Result<()> {
    Setup::adc().members(1).on_idle_machines(|machines| {
        let secret = machines.secret_file()?;
        let yaml = format!(
            "seeds: [10.0.0.1]\nsecretFile: {}\nservice:\n  kind: adc\n  name: First\n",
            secret.display()
        );
        machines.write_file(1, "member.yaml", format!("{yaml}  name: Last # again\n"))?;
        let file = "/var/lib/quorate/member.yaml";
        machines.start(1, &["run", "--config", file])?;
        let apply = format!("config apply {file}");
        let repeated = "line 6: the key `name` is repeated";
        machines.await_cli("status --check", 4, repeated)?;
        machines.cli_says("config show", 0, "Last")?;
        machines.cli_says(&apply, 1, repeated)?;
        machines.write_file(1, "member.yaml", yaml)?;
        machines.reload(1)?;
        eventually("the edit is committed, and the alarm ends", DEADLINE, || {
            machines.cli_says("config show", 0, "First")?;
            machines.cli_says("status --check", 0, "")
        })?;
        for (line, code, part) in [
            (apply.as_str(), 0, "version 2 is unchanged"),
            ("config history --json", 0, r#""version":1"#),
            ("members ls", 0, "leader"),
            ("adc ban 192.0.2.1", 0, "banned"),
            ("adc bans --json", 0, r#""id":1"#),
            ("backup /var/lib/quorate/backup --max-age 1w", 0, "bytes"),
            ("recover", 1, "needs no recovery"),
        ] {
            machines.cli_says(line, code, part)?;
        }
        Ok(())
    })
}

#[test]
fn commands_work_through_one_follower_and_list_without_a_quorum() -> anyhow::Result<()> {
    Setup::tftp().spares(1).on_idle_machines(|machines| {
        for number in 1..=3 {
            machines.edit(number, |file| file["priority"] = number.into())?;
            machines.start_configured(number)?;
        }
        eventually("machine 3 leads", DEADLINE, || {
            ensure!(machines.await_whole()? == 3);
            Ok(())
        })?;
        for number in [2, 3] {
            machines.block(number, "ip saddr 10.0.0.4")?;
        }
        machines.write_file(4, "file", "content")?;
        machines.configure(4, &json!({}))?;
        machines.write_file(4, "new.yaml", "service: {cacheBytesMax: 1Mi}")?;
        let token = machines.disk(1).join("tftp/keys/token");
        for (line, expected) in [
            ("files put /var/lib/quorate/file a/100%?", "7 bytes"),
            ("files get a/100%?", "content"),
            ("files rm a/100%?", ""),
            ("files put /var/lib/quorate/file kept", "7 bytes"),
            ("profiles assign local default", "boots"),
            (
                "backup --archive /var/lib/quorate/archive --backup named",
                "named",
            ),
            ("status", "leader"),
            ("config diff /var/lib/quorate/member.json --json", "[]"),
            ("config apply /var/lib/quorate/new.yaml", "restart 10.0.0.2"),
        ] {
            let line = format!("{line} --admin 10.0.0.1:9401 --token-file {}", token.display());
            machines.at(4).cli_says(&line, 0, expected)?;
        }
        last_machine_lists_its_copy(machines)
    })
}

fn last_machine_lists_its_copy(machines: &mut Machines) -> anyhow::Result<()> {
    let committed = machines.status(3)?.commit_index;
    eventually("machine 1 has all files", DEADLINE, || {
        let status = machines.status(1)?;
        ensure!(status.applied_index >= committed && status.detail.is_some_and(|detail| detail.ready));
        Ok(())
    })?;
    machines.kill_all([2, 3]);
    for (line, part) in [
        ("files ls", "kept"),
        ("files history", "a/100%?"),
        ("profiles ls", "default"),
        ("members ls", "10.0.0.3"),
        ("devices", "devices"),
    ] {
        for part in [part, r#""stale":true"#, "possibly stale"] {
            machines.cli_says(&format!("{line} --json --wait 0"), 0, part)?;
        }
    }
    machines.cli_says("config history", 0, "possibly stale")?;
    machines
        .cli_says("files export /var/lib/quorate/out --wait 0", 1, "no leader")
        .map(drop)
}

#[test]
fn leader_without_a_quorum_warns_of_its_backup_and_kv_waits() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let leader = group.all_ready()?;
    let members = group.statuses().into_iter().flatten();
    for follower in members.filter(|status| status.name != leader.name) {
        e2e::process::signal(e2e::group::pid(&follower)?, Signal::STOP)?;
    }
    let file = group.scratch().join("backup").display().to_string();
    for (line, expected) in [
        (
            &["backup", &file, "--wait", "0"][..],
            "may lack the newest writes",
        ),
        (&["kv", "get", "a", "--wait", "1s"], "no leader"),
    ] {
        eventually(expected, DEADLINE, || {
            let text = String::from_utf8(group.command(line)?.stderr)?;
            ensure!(text.contains(expected), "{text}");
            Ok(())
        })?;
    }
    Ok(())
}
