//! A change keeps the options of other writers, says what it will do, and is rolled back if it locks clients out.

use super::*;

/// Puts these options of the service on trial.
fn try_for(machines: &Machines, time: &str, service: Value) -> anyhow::Result<(i32, String)> {
    let line = format!("config apply @ --try {time}");
    command(machines, &line, json!({"service": service}))
}

#[test]
fn apply_keeps_other_writers_options_and_warns_before_it_removes_one() -> anyhow::Result<()> {
    on_three(refusing("^keys/"), |machines| {
        let (code, said) = apply_input(machines, json!({"service": {"filesMax": 77}}))?;
        ensure!(
            code == 0 && said.contains("keeps addresses, service.names") && !said.contains("warning"),
            "{said}"
        );
        machines.run(1, &["config", "edit", "--editor", "sed -i s/77/88/"])?;
        let (_, shown) = machines.cli_outcome("config show")?;
        for part in [
            "addresses: from the members' files",
            "filesMax: from config edit",
            "88",
            "^keys/",
        ] {
            ensure!(shown.contains(part), "{shown}");
        }
        let weaker = json!({"addresses": null, "service": {"names": [], "filesMax": 1}});
        let (code, said) = command(machines, "config diff @", weaker)?;
        for part in [
            "removes the virtual IP 10.0.0.100",
            "the access rule for `^keys/`",
            "overwrites service.filesMax",
        ] {
            ensure!(code == 3 && said.contains(part), "{said}");
        }

        machines.configure(2, &file(Setup::tftp().options(json!({"filesMax": 99}))))?;
        machines.reload(2)?;
        await_status(machines, 4, "service.names is missing or empty")
    })
}

#[test]
fn taken_address_is_refused_and_blocked_or_unconfirmed_change_is_rolled_back() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        let (code, said) = apply_input(machines, json!({"addresses": ["10.0.0.4/24"]}))?;
        ensure!(code == 1 && said.contains("another host already has"), "{said}");

        block_all(machines, "ip daddr 10.0.0.101")?;
        let blocked = json!({"addresses": ["10.0.0.101/24"], "service": names("kept")});
        apply_input(machines, blocked)?;
        await_status(machines, 4, "version 2 of the configuration was rolled back")?;
        try_for(machines, "1s", names("tried"))?;
        await_history(machines, "not confirmed in time")?;
        let shown = machines.cli("config show")?;
        ensure!(shown.contains("10.0.0.100") && shown.contains("kept"), "{shown}");
        ensure!(machines.cli_outcome("config confirm")?.1.contains("too late"));

        try_for(machines, "1h", names("tried"))?;
        await_status(machines, 0, "is being tried for another")?;
        let next = || apply_input(machines, json!({"service": names("next")}));
        ensure!(next()?.1.contains("is being tried"));
        machines.cli("config confirm")?;
        ensure!(next()?.0 == 0);
        Ok(())
    })
}

#[test]
fn unrelated_change_keeps_a_pending_rollback() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        block_all(machines, "ip daddr 10.0.0.101")?;
        apply_input(machines, json!({"addresses": ["10.0.0.101/24"]}))?;
        // `apply` removes an option that it has set if its next file omits it.
        let next = json!({"addresses": ["10.0.0.101/24"], "service": {"filesMax": 77}});
        apply_input(machines, next)?;
        await_history(machines, "version 2 of the configuration was rolled back")
    })
}

#[test]
fn rollback_of_a_file_edit_keeps_another_change_on_trial() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        try_for(machines, "1h", json!({"filesMax": 77}))?;
        for number in ALL {
            machines.configure(number, &file(rule("new")))?;
            machines.reload(number)?;
        }
        await_history(machines, "the files of")?;
        let next = || apply_input(machines, json!({"service": {"filesMax": 88}}));
        machines.cli("config rollback")?;
        ensure!(next()?.1.contains("is being tried"));
        machines.cli("config rollback 1")?;
        ensure!(next()?.0 == 0);
        Ok(())
    })
}

#[test]
fn new_token_ends_the_alarm_of_a_rollback() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        try_for(machines, "1s", names("tried"))?;
        await_status(machines, 4, "not confirmed in time")?;
        machines.cli("tokens create deploy --scope files")?;
        await_status(machines, 0, "tftp is healthy")
    })
}
