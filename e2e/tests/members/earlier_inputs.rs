//! Inputs that commit 4d3834e accepted, and that are mistakes today, stop no member and raise an alarm.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::raw::RawClient;
use e2e::{AdcUser, Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde_json::{Value, json};

fn tftp_with(rule: &Value) -> Group {
    Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(json!({"names": [rule]})),
        ..GroupOptions::default()
    })
    .unwrap()
}

fn await_verdict(group: &Group, part: &str) {
    eventually(part, DEADLINE, || {
        let status = group.succeed(&["status"])?;
        ensure!(status.contains(part), "{status}");
        Ok(())
    })
    .unwrap();
}

fn apply(group: &Group, service: &Value) -> anyhow::Result<String> {
    let file = group.scratch().join("applied.json");
    fs::write(&file, json!({"service": service}).to_string())?;
    group.succeed(&["config", "apply", file.to_str().unwrap()])
}

#[test]
fn rule_with_a_missing_group_runs_with_an_alarm_until_it_is_corrected() {
    let rule = |to| json!({"pattern": "^(a)$", "to": [to, "b"]});
    let group = tftp_with(&rule("$1_x"));
    group.put("b", b"fallback").unwrap();
    let explained = group.succeed(&["files", "explain", "a"]).unwrap();
    assert!(explained.contains("the file `b` exists"), "{explained}");
    await_verdict(&group, "rule 1: to: the pattern has no group `1_x`");
    apply(
        &group,
        &json!({"names": [rule("${1}_x")], "http": {"listen": format!("127.0.0.1:{}", group.tftp_port())}}),
    )
    .unwrap();
    await_verdict(&group, "is healthy");
}

#[test]
fn rollback_to_a_refuse_rule_that_admits_uploads_prints_the_warning() {
    let rule = |pattern| json!({"pattern": pattern, "refuse": true});
    let group = tftp_with(&rule("^backup/"));
    for pattern in ["^backup/", "^backup/.*$"] {
        apply(
            &group,
            &json!({"names": [rule(pattern)], "uploads": [{"prefix": "backup/"}]}),
        )
        .unwrap();
    }
    let output = group.command(&["config", "rollback"]).unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains("admits uploads"),
        "{printed}"
    );
}

#[test]
fn value_that_is_escaped_twice_raises_an_alarm_until_the_template_is_corrected() {
    let group = tftp_with(&json!({"pattern": "^a.xml$", "template": {"tables": ["site.json"]}}));
    group.put("site.json", br#"{"password": "R&amp;D"}"#).unwrap();
    group.put("a.xml", b"{{ site.password }}").unwrap();
    let explained = group.succeed(&["files", "explain", "a.xml"]).unwrap();
    assert!(explained.contains("looks escaped already"), "{explained}");
    let mut client = RawClient::connect(group.tftp_port()).unwrap();
    client.download_as("a.xml", "octet", &[], |_| Ok(())).unwrap();
    await_verdict(&group, "the template a.xml: it escapes a value");
    group.put("a.xml", b"{{ site.password|safe }}").unwrap();
    await_verdict(&group, "is healthy");
}

#[test]
fn hub_with_a_nick_twice_in_its_users_file_starts_and_keeps_its_accounts() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |nicks: &[&str]| {
        let user = |nick| json!({"nick": nick, "password": nick, "class": "owner"});
        fs::write(file.path(), Value::from_iter(nicks.iter().map(user)).to_string()).unwrap();
    };
    write(&["ann", "bob"]);
    let options = json!({"usersFile": file.path()});
    let mut group = Group::start_with(GroupOptions {
        service: ServiceKind::Adc,
        adc_options: Some(options.clone()),
        ..GroupOptions::default()
    })
    .unwrap();
    group.stop().unwrap();
    write(&["ann", "Ann", "cyd", "Cyd"]);
    group.launch().unwrap();
    await_verdict(&group, "ann and Ann");
    let accounts = group.succeed(&["adc", "account", "ls"]).unwrap();
    for nick in ["ann", "bob", "Cyd"] {
        assert!(accounts.contains(nick), "{accounts}");
        let who = AdcIdentity::new(nick).with_password(nick);
        eventually(nick, DEADLINE, || AdcUser::log_in(group.adc_port(), &who)).unwrap();
    }
    let refusal = apply(&group, &options).unwrap_err().to_string();
    assert!(refusal.contains("ann and Ann"), "{refusal}");
    // The former leader must drop its alarm too.
    write(&["ann"]);
    group.transfer().unwrap();
    await_verdict(&group, "is healthy");
}
