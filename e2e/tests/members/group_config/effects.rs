//! A change by a command replaces a whole document, says what it will do, and is rolled back if it locks clients out.

use super::*;

/// Puts these options of the service on trial.
fn try_for(machines: &Machines, time: &str, service: Value) -> anyhow::Result<(i32, String)> {
    change_with(machines, &format!("--try {time}"), json!({"service": service}))
}

fn command_says(
    machines: &Machines,
    (line, input): (&str, &Value),
    code: i32,
    parts: &[&str],
) -> anyhow::Result<()> {
    let (found, said) = command(machines, line, input)?;
    ensure!(
        found == code && parts.iter().all(|part| said.contains(part)),
        "{line}: {found}: {said}"
    );
    Ok(())
}

#[test]
fn apply_replaces_only_a_document_that_it_owns_and_warns_before_it_removes_a_rule() -> anyhow::Result<()> {
    on_three(refusing("^keys/"), |machines| {
        let says =
            |line, input: &Value, code, parts: &[&str]| command_says(machines, (line, input), code, parts);
        let limit = json!({"service": {"filesMax": 77}});
        let owned = "the members' files own the service's options";
        says("config apply @", &limit, 1, &[owned, "--take-over"])?;
        says("config apply @ --check", &limit, 1, &[owned])?;
        let missing = ["service.names is missing"];
        says("config apply @ --take-over --yes", &limit, 1, &missing)?;
        says(
            "config diff @",
            &limit,
            3,
            &[owned, "the access rule for `^keys/`"],
        )?;
        let same = file(refusing("^keys/"));
        says("config apply @", &same, 0, &["version 1 is unchanged"])?;
        says(
            "config apply @ --take-over --check",
            &same,
            3,
            &["the owner of the service's options"],
        )?;
        let quiet = json!({"logLevel": "warn", "service": {"filesMax": 77}});
        says(
            "config apply @",
            &quiet,
            1,
            &["logLevel is a setting of each machine"],
        )?;

        machines.cli_says(
            "config edit --editor true --take-over",
            0,
            "version 2 is committed",
        )?;
        let owners =
            "the group's options belong to the members' files\nthe service's options belong to the commands";
        machines.cli_says("config show", 0, owners)?;
        says(
            "config apply @",
            &limit,
            1,
            &["service.names is missing or empty"],
        )?;
        let open = json!({"service": {"filesMax": 77, "names": null}});
        says(
            "config apply @",
            &open,
            0,
            &["keeps addresses", "the access rule for `^keys/`"],
        )?;
        says("config apply @ --json", &open, 0, &[r#""changed":false"#])?;
        says(
            "config apply @",
            &json!({"service": {}}),
            0,
            &["version 4 is committed, and changes service.filesMax"],
        )?;
        says(
            "config diff @",
            &json!({"addresses": null}),
            3,
            &["removes the virtual IP 10.0.0.100"],
        )?;
        await_status(machines, 0, "files have another service.names")
    })
}

#[test]
fn taken_address_is_refused_and_blocked_or_unconfirmed_change_is_rolled_back() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        let (code, said) = change_with(machines, "", json!({"addresses": ["10.0.0.4/24"]}))?;
        ensure!(code == 1 && said.contains("another host already has"), "{said}");

        block_all(machines, "ip daddr 10.0.0.101")?;
        let blocked = json!({"addresses": ["10.0.0.101/24"], "service": names("kept")});
        change(machines, blocked)?;
        await_status(machines, 4, "version 2 of the configuration was rolled back")?;
        try_for(machines, "1s", names("tried"))?;
        await_history(machines, "not confirmed in time")?;
        let shown = machines.cli("config show")?;
        ensure!(shown.contains("10.0.0.100") && shown.contains("kept"), "{shown}");
        ensure!(machines.cli_outcome("config confirm")?.1.contains("too late"));

        try_for(machines, "1h", names("tried"))?;
        await_status(machines, 0, "is being tried for another")?;
        let next = || change_with(machines, "", json!({"service": names("next")}));
        ensure!(next()?.1.contains("is being tried"));
        machines.cli("config confirm")?;
        ensure!(next()?.0 == 0);
        Ok(())
    })
}

#[test]
fn unconfirmed_takeover_that_changes_no_option_is_rolled_back() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        let owners = "the service's options belong to the members' files";
        eventually("the group stores its options", DEADLINE, || {
            machines.cli_says("config show", 0, "version 1")
        })?;
        machines.cli_says(
            "config edit --editor true --take-over --try 1s",
            0,
            "version 2 is committed",
        )?;
        await_history(machines, "not confirmed in time")?;
        machines.cli_says("config show", 0, owners).map(drop)
    })
}

#[test]
fn unrelated_change_keeps_a_pending_rollback() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        block_all(machines, "ip daddr 10.0.0.101")?;
        change(machines, json!({"addresses": ["10.0.0.101/24"]}))?;
        change(machines, json!({"service": {"filesMax": 77}}))?;
        await_history(machines, "version 2 of the configuration was rolled back")
    })
}

#[test]
fn files_change_their_own_document_while_the_other_one_is_on_trial() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        let tried = json!({"addresses": ["10.0.0.101/24"]});
        command(machines, "config apply @ --take-over --try 10s", tried)?;
        for number in ALL {
            machines.configure(number, &file(rule("new")))?;
            machines.reload(number)?;
        }
        await_history(machines, "not confirmed in time")?;
        let shown = machines.cli("config show")?;
        ensure!(shown.contains("10.0.0.100") && shown.contains("new"), "{shown}");
        Ok(())
    })
}

#[test]
fn new_token_ends_the_alarm_of_a_rollback() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        try_for(machines, "1s", names("tried"))?;
        await_status(machines, 4, "not confirmed in time")?;
        machines.cli_says(
            "config show",
            0,
            "the service's options belong to the members' files",
        )?;
        machines.cli("tokens create deploy --scope files")?;
        await_status(machines, 0, "tftp is healthy")
    })
}
