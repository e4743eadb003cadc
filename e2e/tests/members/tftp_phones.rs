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
    let refusal = group.put("phones/phone.cfg", b"{{ phones[mac].extention }}");
    let refusal = refusal.unwrap_err().to_string();
    assert!(
        refusal.contains("extention") && refusal.contains(RECEPTION),
        "{refusal}"
    );
    gets(&group, RECEPTION, Some(&wanted));
}

const SHEET: &str = "mac,Password\n80:5e:c0:12:34:56,pw1\n80:5e:c0:ab:cd:ef,pw2\n";

/// A group of one member that renders `phone.cfg` with `phones.csv`, which come from these `sources` or from puts.
fn phones(sources: &serde_json::Value) -> Group {
    let rule = json!({"pattern": "^(?<mac>[0-9a-f]{12})[.]cfg$", "to": ["phone.cfg"], "template": {"tables": ["phones.csv"]}});
    Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(json!({"names": [rule], "sources": sources})),
        ..GroupOptions::default()
    })
    .unwrap()
}

/// Saves the files in a new directory, and runs `files import` on it. Returns whether that succeeds, and its messages.
fn import(group: &Group, files: &[(&str, &str)], flags: &[&str]) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(directory.path().join(name), text).unwrap();
    }
    let command = [&["files", "import", directory.path().to_str().unwrap()], flags].concat();
    let output = group.command(&command).unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn edit_that_takes_files_away_names_the_phones_and_needs_force() {
    let group = phones(&json!([]));
    let files = [
        ("phone.cfg", "{% include 'line.inc' %}"),
        ("line.inc", "{{ phones[mac].password }}"),
        ("phones.csv", SHEET),
    ];
    assert!(import(&group, &files, &[]).0);
    gets(&group, RECEPTION, Some("pw1"));
    let renamed = SHEET.replace("Password", "Secret");
    for (name, text, reason) in [
        ("phones.csv", "mac,Password\n", "it has no rows"),
        ("phones.csv", &renamed, "lack the column `Password`"),
        ("line.inc", "{{ phones[mac].secret }}", "would fail for 2 devices"),
    ] {
        let refusal = group.put(name, text.as_bytes()).unwrap_err().to_string();
        assert!(
            refusal.contains(reason) && refusal.contains(RECEPTION),
            "{refusal}"
        );
    }
    gets(&group, RECEPTION, Some("pw1"));

    // The column and its use change together, and one phone leaves.
    let renamed = "mac,Secret\n80:5e:c0:12:34:56,pw3\n";
    let (is_stored, said) = import(
        &group,
        &[("phones.csv", renamed), ("line.inc", "{{ phones[mac].secret }}")],
        &[],
    );
    assert!(
        is_stored && said.contains("1 device a file: 805ec0abcdef.cfg"),
        "{said}"
    );
    gets(&group, RECEPTION, Some("pw3"));
    alarms(&group, None);

    // No member serves an earlier version in place of a forced one.
    let file = group.scratch().join("phones.csv");
    fs::write(&file, SHEET).unwrap();
    let forced = group
        .command(&["files", "put", "--force", file.to_str().unwrap()])
        .unwrap();
    assert!(
        forced.status.success() && String::from_utf8_lossy(&forced.stderr).contains(RECEPTION),
        "{forced:?}"
    );
    gets(&group, RECEPTION, None);
    assert!(import(&group, &[("phones.csv", "mac,Secret\n")], &["--force"]).0);
}

#[test]
fn source_renames_a_column_only_together_with_its_use() {
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| {
        fs::write(directory.path().join(".new"), text).unwrap();
        fs::rename(directory.path().join(".new"), directory.path().join(name)).unwrap();
    };
    save("phone.cfg", "{{ phones[mac].password }}");
    save("phones.csv", SHEET);
    let group = phones(&json!([{"type": "directory", "name": "site", "directory": directory.path()}]));
    gets(&group, RECEPTION, Some("pw1"));
    save("phones.csv", &SHEET.replace("Password", "Secret"));
    alarms(&group, Some("lack the column `Password`"));
    gets(&group, RECEPTION, Some("pw1"));
    save("phone.cfg", "{{ phones[mac].secret }}!");
    gets(&group, RECEPTION, Some("pw1!"));
    alarms(&group, None);
}

#[test]
fn sheet_of_50000_phones_with_35_columns_is_served() {
    let group = phones(&json!([]));
    let header = String::from_iter((1..35).map(|column| format!(",c{column}")));
    let cells = ",some value".repeat(33);
    let rows = String::from_iter((0..50_000).map(|row| format!("805ec0{row:06x}{cells},{row}\n")));
    group.put("phone.cfg", b"{{ phones[mac].c34 }}").unwrap();
    group
        .put("phones.csv", format!("mac{header}\n{rows}").as_bytes())
        .unwrap();
    gets(&group, "805ec000c34f.cfg", Some("49999"));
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
