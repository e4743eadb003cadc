//! Inputs that commit 4d3834e accepted, and that are mistakes today, stop no member and raise an alarm.

use std::fs;

use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::raw::RawClient;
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
fn rollback_to_a_refuse_rule_that_admits_uploads_prints_the_warning() -> anyhow::Result<()> {
    let rule = |pattern| json!({"pattern": pattern, "refuse": true});
    let group = tftp_with(&rule("^backup/"))?;
    for pattern in ["^backup/", "^backup/.*$"] {
        let service = json!({"names": [rule(pattern)], "uploads": [{"prefix": "backup/"}]});
        apply(&group, &service)?;
    }
    let output = group.command(&["config", "rollback"])?;
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains("admits uploads"),
        "{printed}"
    );
    Ok(())
}

#[test]
fn value_that_is_escaped_twice_raises_an_alarm_until_the_template_is_corrected() -> anyhow::Result<()> {
    let group = tftp_with(&json!({"pattern": "^a.xml$", "template": {"tables": ["site.json"]}}))?;
    group.put("site.json", br#"{"password": "R&amp;D"}"#)?;
    group.put("a.xml", b"{{ site.password }}")?;
    group.cli_says("files explain a.xml", 0, "looks escaped already")?;
    let mut client = RawClient::connect(group.tftp_port())?;
    client.download_as("a.xml", "octet", &[], |_| Ok(()))?;
    group.await_cli("status", 0, "the template a.xml: it escapes a value")?;
    group.put("a.xml", b"{{ site.password|safe }}")?;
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

#[test]
fn assignments_can_be_read_exported_imported_and_removed_as_files() -> anyhow::Result<()> {
    let group = Setup::tftp().members(1).local()?;
    let (script, out) = (group.scratch().join("menu"), group.scratch().join("out"));
    fs::write(&script, "#!ipxe\n")?;
    group.cli(&format!(
        "boot --script {} --profile menu --device 525400000001",
        script.display()
    ))?;
    group.cli("profiles assign --once menu 525400000002")?;
    let [always, once] = [1, 2].map(|last| format!("quorate-boot/devices/mac-52540000000{last}"));
    group.cli_says(&format!("files get {once}"), 0, "set quorate-once")?;
    group.cli_says(&format!("files export {}", out.display()), 0, "this omits")?;
    assert!(!out.join(&once).exists());
    group.cli(&format!("files rm {always} {once}"))?;
    assert!(!group.cli("profiles ls")?.contains("52:54"));

    group.cli(&format!("files put {} {always}", out.join(&always).display()))?;
    group.await_cli("profiles ls --json", 0, r#""profile":"menu""#)?;
    group.cli_says("files ls", 0, &always).map(drop)
}
