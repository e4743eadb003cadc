//! Inputs that commit 4d3834e accepted, and that are mistakes today, stop no member and raise an alarm.

use std::fs;

use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::{AdcUser, Group, Setup, Site};
use serde_json::{Value, json};

fn tftp_with(rule: &Value) -> anyhow::Result<Group> {
    Setup::tftp().members(1).options(json!({"names": [rule]})).local()
}

fn apply(group: &Group, service: &Value) -> anyhow::Result<String> {
    group.cli_with_file("config apply", &json!({"service": service}))
}

#[test]
fn rule_with_a_missing_group_runs_with_an_alarm_until_it_is_corrected() -> anyhow::Result<()> {
    let rule = |to| json!({"pattern": "^(a)$", "to": [to, "b"]});
    let group = tftp_with(&rule("$1_x"))?;
    group.put("b", b"fallback")?;
    group.cli_says("files explain a", 0, "the file `b` exists")?;
    group.await_cli("status", 0, "rule 1: to: the pattern has no group `1_x`")?;
    let http = json!({"listen": group.client_address()?});
    apply(&group, &json!({"names": [rule("${1}_x")], "http": http}))?;
    group.await_cli("status", 0, "is healthy")?;
    Ok(())
}

#[test]
fn hub_with_a_nick_twice_in_its_users_file_keeps_that_account_and_follows_the_rest() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let write = |nicks: &[&str]| {
        let user = |nick| json!({"nick": nick, "password": nick, "class": "owner"});
        fs::write(file.path(), Value::from_iter(nicks.iter().map(user)).to_string())
    };
    write(&["ann", "bob"])?;
    let options = json!({"usersFile": file.path()});
    let mut group = Setup::adc().options(options.clone()).local()?;
    group.stop()?;
    write(&["ann", "Ann", "cyd", "Cyd"])?;
    group.launch()?;
    group.await_cli("status", 0, "ann and Ann")?;
    let accounts = group.cli("adc account ls")?;
    assert!(!accounts.contains("bob"), "{accounts}");
    for nick in ["ann", "Cyd"] {
        assert!(accounts.contains(nick), "{accounts}");
        let who = AdcIdentity::new(nick).with_password(nick);
        eventually(nick, DEADLINE, || AdcUser::log_in(group.adc_port(), &who))?;
    }
    let refusal = apply(&group, &options).unwrap_err().to_string();
    assert!(refusal.contains("ann and Ann"), "{refusal}");
    // The former leader must drop its alarm too.
    write(&["ann"])?;
    group.transfer()?;
    group.await_cli("status", 0, "is healthy")?;
    Ok(())
}
