//! The guide "Provision phones from a spreadsheet" works as written, and a faulty edit takes no phone's file away.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::program::{agent, guide_blocks};
use e2e::{Group, GroupOptions};
use serde_json::json;

const RECEPTION: &str = "805ec0123456.cfg";

fn block(language: &str) -> String {
    guide_blocks("phones", language).unwrap().concat()
}

/// Waits until a phone gets this text for the name over both protocols; `None` stands for a refusal.
fn gets(group: &Group, name: &str, wanted: Option<&str>) {
    for scheme in ["tftp", "http"] {
        let url = format!("{scheme}://127.0.0.1:{}/{name}", group.tftp_port());
        eventually(&url, DEADLINE, || {
            let output = Command::new("curl").args(["-fsS", &url]).output()?;
            let got = output.status.success().then_some(output.stdout.as_slice());
            ensure!(got == wanted.map(str::as_bytes), "{output:?}");
            Ok(())
        })
        .unwrap();
    }
}

/// Waits until the leader's alarm contains the text; `None` stands for no alarm.
fn alarms(group: &Group, part: Option<&str>) {
    eventually("the alarm", DEADLINE, || {
        match (e2e::group::detail(&group.leader()?)?.alarm.clone(), part) {
            (None, None) => {}
            (alarm, _) => ensure!(
                alarm
                    .as_ref()
                    .zip(part)
                    .is_some_and(|(alarm, part)| alarm.contains(part)),
                "{alarm:?}"
            ),
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn the_guide_provisions_phones_and_faulty_edits_change_nothing() {
    let group = Group::start().unwrap();
    let (sheet, wanted) = (block("csv"), block("text"));
    for (name, text) in [
        ("phones.csv", &sheet),
        ("phone.cfg", &block("jinja")),
        ("rules.json", &block("json")),
    ] {
        fs::write(group.scratch().join(name), text).unwrap();
    }
    let script = format!(
        "quorate-agent() {{ \"$0\" \"$@\" --dir \"$DIR\"; }}\n{}",
        block("sh")
    );
    let mut shell = Command::new("bash");
    shell
        .args(["-euo", "pipefail", "-c", &script])
        .arg(agent().unwrap());
    let output = shell
        .env("DIR", group.dir())
        .current_dir(group.scratch())
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stdout.ends_with(wanted.as_bytes()),
        "{output:?}"
    );
    gets(&group, RECEPTION, Some(&wanted));
    gets(&group, "phones/phones.csv", None);
    gets(&group, "805ec0000000.cfg", None);
    group.put("unknown.cfg", b"ask for {{ mac }}").unwrap();
    gets(&group, "805ec0000000.cfg", Some("ask for 805ec0000000"));

    let twice = format!("{sheet}805EC0123456;103;Other;x;\n");
    let refusal = group.put("phones/phones.csv", twice.as_bytes()).unwrap_err();
    assert!(refusal.to_string().contains("lines 2 and 4"), "{refusal}");
    alarms(&group, Some("lines 2 and 4"));
    gets(&group, RECEPTION, Some(&wanted));
    group
        .put("phones/phones.csv", sheet.replace("Workshop", "Lab").as_bytes())
        .unwrap();
    alarms(&group, None);

    group.put("phones/phone.cfg", b"{% if %}").unwrap_err();
    group.kill_leader().unwrap();
    gets(&group, RECEPTION, Some(&wanted));
    // This mistake shows only in a rendering.
    group
        .put("phones/phone.cfg", b"{{ phones[mac].extention }}")
        .unwrap();
    let explained = group.succeed(&["files", "explain", RECEPTION]).unwrap();
    assert!(
        explained.contains("extention") && explained.ends_with(&wanted),
        "{explained}"
    );
}

#[test]
fn broken_table_of_a_source_leaves_the_former_in_force() {
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| {
        fs::write(directory.path().join(".new"), text).unwrap();
        fs::rename(directory.path().join(".new"), directory.path().join(name)).unwrap();
    };
    save("t", "{{ site.line }}");
    save("site.json", r#"{"line": 117}"#);
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(json!({
            "names": [{"pattern": "^t$", "template": {"tables": ["site.json"]}}],
            "sources": [{"type": "directory", "name": "site", "directory": directory.path()}],
        })),
        ..GroupOptions::default()
    })
    .unwrap();
    gets(&group, "t", Some("117"));
    save("site.json", r#"{"line": 118,}"#);
    alarms(&group, Some("the table site.json: invalid JSON"));
    gets(&group, "t", Some("117"));
    save("site.json", r#"{"line": 118}"#);
    gets(&group, "t", Some("118"));
    alarms(&group, None);
}
