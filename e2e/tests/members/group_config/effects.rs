//! A change keeps the options of other writers, says what it will do, and is rolled back if it locks clients out.

use super::*;

#[test]
fn apply_keeps_other_writers_options_and_warns_before_it_removes_one() {
    let name = "effects::apply_keeps_other_writers_options_and_warns_before_it_removes_one";
    on_three(
        name,
        &json!({"kind": "tftp", "names": [{"pattern": "^keys/", "refuse": true}]}),
        |machines| {
            let (code, said) = command(machines, "config apply @", json!({"service": {"filesMax": 77}}))?;
            ensure!(
                code == 0 && said.contains("keeps addresses, service.names") && !said.contains("warning"),
                "{said}"
            );
            machines.run(1, &["config", "edit", "--editor", "sed -i s/77/88/"])?;
            let (_, shown) = machines.outcome(1, &["config", "show"])?;
            for part in [
                "addresses: from the members' files",
                "filesMax: from config edit",
                "88",
                "^keys/",
            ] {
                ensure!(shown.contains(part), "{shown}");
            }
            let (code, said) = command(
                machines,
                "config diff @",
                json!({"addresses": null, "service": {"names": [], "filesMax": 1}}),
            )?;
            for part in [
                "removes the virtual IP 10.0.0.100",
                "the access rule for `^keys/`",
                "overwrites service.filesMax",
            ] {
                ensure!(code == 3 && said.contains(part), "{said}");
            }

            machines.configure(2, &file(&json!({"kind": "tftp", "filesMax": 99})))?;
            machines.agent(2)?.signal(Signal::HUP)?;
            await_status(
                machines,
                4,
                "service.filesMax is ignored, because the group has another value from config edit",
            )
        },
    );
}

#[test]
fn taken_address_is_refused_and_blocked_or_unconfirmed_change_is_rolled_back() {
    let name = "effects::taken_address_is_refused_and_blocked_or_unconfirmed_change_is_rolled_back";
    on_three(name, &rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        let (code, said) = command(machines, "config apply @", json!({"addresses": ["10.0.0.4/24"]}))?;
        ensure!(code == 1 && said.contains("another host already has"), "{said}");

        ALL.into_iter()
            .try_for_each(|number| machines.block(number, "ip daddr 10.0.0.101"))?;
        command(
            machines,
            "config apply @",
            json!({"addresses": ["10.0.0.101/24"], "service": rule("kept")}),
        )?;
        await_status(machines, 4, "version 2 of the configuration was rolled back")?;
        command(
            machines,
            "config apply @ --try 1s",
            json!({"service": rule("tried")}),
        )?;
        await_history(machines, "not confirmed in time")?;
        let shown = machines.run(1, &["config", "show"])?;
        ensure!(shown.contains("10.0.0.100") && shown.contains("kept"), "{shown}");
        ensure!(
            machines
                .outcome(1, &["config", "confirm"])?
                .1
                .contains("too late")
        );

        command(
            machines,
            "config apply @ --try 1h",
            json!({"service": rule("tried")}),
        )?;
        let next = || command(machines, "config apply @", json!({"service": rule("next")}));
        ensure!(next()?.1.contains("is being tried"));
        machines.run(1, &["config", "confirm"])?;
        ensure!(next()?.0 == 0);
        Ok(())
    });
}

#[test]
fn unrelated_change_keeps_a_pending_rollback() {
    let name = "effects::unrelated_change_keeps_a_pending_rollback";
    on_three(name, &rule("old"), |machines| {
        await_status(machines, 0, "tftp is healthy")?;
        ALL.into_iter()
            .try_for_each(|number| machines.block(number, "ip daddr 10.0.0.101"))?;
        command(
            machines,
            "config apply @",
            json!({"addresses": ["10.0.0.101/24"]}),
        )?;
        // `apply` removes an option that it has set if its next file omits it.
        let next = json!({"addresses": ["10.0.0.101/24"], "service": {"filesMax": 77}});
        command(machines, "config apply @", next)?;
        await_history(machines, "version 2 of the configuration was rolled back")
    });
}

#[test]
fn rollback_of_a_file_edit_keeps_another_change_on_trial() {
    let name = "effects::rollback_of_a_file_edit_keeps_another_change_on_trial";
    on_three(name, &rule("old"), |machines| {
        command(
            machines,
            "config apply @ --try 1h",
            json!({"service": {"filesMax": 77}}),
        )?;
        for number in ALL {
            machines.configure(number, &file(&rule("new")))?;
            machines.agent(number)?.signal(Signal::HUP)?;
        }
        await_history(machines, "the files of")?;
        let next = || command(machines, "config apply @", json!({"service": {"filesMax": 88}}));
        machines.run(1, &["config", "rollback"])?;
        ensure!(next()?.1.contains("is being tried"));
        machines.run(1, &["config", "rollback", "1"])?;
        ensure!(next()?.0 == 0);
        Ok(())
    });
}

#[test]
fn new_token_ends_the_alarm_of_a_rollback() {
    let name = "effects::new_token_ends_the_alarm_of_a_rollback";
    on_three(name, &rule("old"), |machines| {
        command(
            machines,
            "config apply @ --try 1s",
            json!({"service": rule("tried")}),
        )?;
        await_status(machines, 4, "not confirmed in time")?;
        machines.run(1, &["tokens", "create", "deploy", "--scope", "files"])?;
        await_status(machines, 0, "tftp is healthy")
    });
}
