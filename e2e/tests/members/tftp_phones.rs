//! The guide "Provision phones from a spreadsheet" works as written, and a faulty edit takes no phone's file away.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::program::{agent, guide_blocks};
use e2e::{Group, Setup, curl};
use serde_json::json;

const RECEPTION: &str = "805ec0123456.cfg";

/// Waits until a phone gets this text for the name over both protocols; `None` stands for a refusal.
fn gets(group: &Group, name: &str, wanted: Option<&str>) -> anyhow::Result<()> {
    for url in ["tftp", "http"].map(|scheme| group.url(scheme, name)) {
        eventually(&url, DEADLINE, || {
            let got = curl(&url).args(["-f"]).text();
            ensure!(got.as_deref().ok() == wanted, "{got:?}");
            Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn the_guide_provisions_phones_and_faulty_edits_change_nothing() -> anyhow::Result<()> {
    let group = Group::start()?;
    let block = |language| guide_blocks("phones", language).unwrap().concat();
    let (sheet, wanted) = (block("csv"), block("text"));
    for (name, text) in [
        ("phones.csv", &sheet),
        ("phone.cfg", &block("jinja")),
        ("rules.json", &block("json")),
    ] {
        fs::write(group.scratch().join(name), text)?;
    }
    let script = format!(
        "quorate-agent() {{ \"$0\" \"$@\" --dir \"$DIR\"; }}\n{}",
        block("sh")
    );
    let mut shell = Command::new("bash");
    shell.args(["-euo", "pipefail", "-c", &script]).arg(agent()?);
    shell.env("DIR", group.dir()).current_dir(group.scratch());
    let printed = e2e::process::run(shell, None)?;
    assert!(printed.ends_with(&wanted), "{printed}");
    gets(&group, RECEPTION, Some(&wanted))?;
    gets(&group, "phones/phones.csv", None)?;
    gets(&group, "805ec0000000.cfg", None)?;
    group.put("unknown.cfg", b"ask for {{ mac }}")?;
    gets(&group, "805ec0000000.cfg", Some("ask for 805ec0000000"))?;

    let twice = format!("{sheet}805EC0123456;103;Other;x;\n");
    let refusal = group.put("phones/phones.csv", twice.as_bytes()).unwrap_err();
    assert!(refusal.to_string().contains("lines 2 and 4"), "{refusal}");
    group.await_leader_alarm(Some("lines 2 and 4"))?;
    gets(&group, RECEPTION, Some(&wanted))?;
    group.put("phones/phones.csv", sheet.replace("Workshop", "Lab").as_bytes())?;
    group.await_leader_alarm(None)?;

    group.put("phones/phone.cfg", b"{% if %}").unwrap_err();
    group.kill_leader()?;
    gets(&group, RECEPTION, Some(&wanted))?;
    // This mistake shows only in a rendering.
    let refusal = group.put("phones/phone.cfg", b"{{ phones[mac].extention }}");
    let refusal = refusal.unwrap_err().to_string();
    assert!(
        refusal.contains("extention") && refusal.contains(RECEPTION),
        "{refusal}"
    );
    gets(&group, RECEPTION, Some(&wanted))
}

const SHEET: &str = "mac,Password\n80:5e:c0:12:34:56,pw1\n80:5e:c0:ab:cd:ef,pw2\n";

/// A group of one member that renders `phone.cfg` with `phones.csv`, which come from these `sources` or from puts.
fn phones(sources: &serde_json::Value) -> anyhow::Result<Group> {
    let rule = json!({"pattern": "^(?<mac>[0-9a-f]{12})[.]cfg$", "to": ["phone.cfg"], "template": {"tables": ["phones.csv"]}});
    Setup::tftp()
        .members(1)
        .options(json!({"names": [rule], "sources": sources}))
        .local()
}

/// Saves the files in a new directory, and runs `files import` on it. Returns its messages; it must succeed.
fn import(group: &Group, files: &[(&str, &str)], flags: &[&str]) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    for (name, text) in files {
        fs::write(directory.path().join(name), text)?;
    }
    messages(
        group,
        &[&["files", "import", &directory.path().to_string_lossy()], flags].concat(),
    )
}

/// Runs a command that must succeed, and returns its standard error.
fn messages(group: &Group, words: &[&str]) -> anyhow::Result<String> {
    let output = group.command(words)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// Replaces a file of a source at once, so that no member reads a part of it.
fn save(directory: impl AsRef<Path>, name: &str, text: &str) -> std::io::Result<()> {
    let new = directory.as_ref().join(".new");
    fs::write(&new, text)?;
    fs::rename(new, directory.as_ref().join(name))
}

#[test]
fn edit_that_takes_files_away_names_the_phones_and_needs_force() -> anyhow::Result<()> {
    let group = phones(&json!([]))?;
    let files = [
        ("phone.cfg", "{% include 'line.inc' %}"),
        ("line.inc", "{{ phones[mac].password }}"),
        ("phones.csv", SHEET),
    ];
    import(&group, &files, &[])?;
    gets(&group, RECEPTION, Some("pw1"))?;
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
    gets(&group, RECEPTION, Some("pw1"))?;

    // The column and its use change together, and one phone leaves.
    let renamed = "mac,Secret\n80:5e:c0:12:34:56,pw3\n";
    let files = [("phones.csv", renamed), ("line.inc", "{{ phones[mac].secret }}")];
    let said = import(&group, &files, &[])?;
    assert!(said.contains("1 device a file: 805ec0abcdef.cfg"), "{said}");
    gets(&group, RECEPTION, Some("pw3"))?;
    group.await_leader_alarm(None)?;

    // No member serves an earlier version in place of a forced one.
    let file = group.scratch().join("phones.csv");
    fs::write(&file, SHEET)?;
    let said = messages(&group, &["files", "put", "--force", &file.to_string_lossy()])?;
    assert!(said.contains(RECEPTION), "{said}");
    gets(&group, RECEPTION, None)?;
    import(&group, &[("phones.csv", "mac,Secret\n")], &["--force"])?;
    Ok(())
}

#[test]
fn source_renames_a_column_only_together_with_its_use() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    save(&directory, "phone.cfg", "{{ phones[mac].password }}")?;
    save(&directory, "phones.csv", SHEET)?;
    let group = phones(&json!([{"type": "directory", "name": "site", "directory": directory.path()}]))?;
    gets(&group, RECEPTION, Some("pw1"))?;
    save(&directory, "phones.csv", &SHEET.replace("Password", "Secret"))?;
    group.await_leader_alarm(Some("lack the column `Password`"))?;
    gets(&group, RECEPTION, Some("pw1"))?;
    save(&directory, "phone.cfg", "{{ phones[mac].secret }}!")?;
    gets(&group, RECEPTION, Some("pw1!"))?;
    group.await_leader_alarm(None)
}

#[test]
fn sheet_of_50000_phones_with_35_columns_is_served() -> anyhow::Result<()> {
    let group = phones(&json!([]))?;
    let header = String::from_iter((1..35).map(|column| format!(",c{column}")));
    let cells = ",some value".repeat(33);
    let rows = String::from_iter((0..50_000).map(|row| format!("805ec0{row:06x}{cells},{row}\n")));
    group.put("phone.cfg", b"{{ phones[mac].c34 }}")?;
    group.put("phones.csv", format!("mac{header}\n{rows}").as_bytes())?;
    gets(&group, "805ec000c34f.cfg", Some("49999"))
}

#[test]
fn broken_table_of_a_source_leaves_the_former_in_force() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    save(&directory, "t", "{{ site.line }}")?;
    save(&directory, "site.json", r#"{"line": 117}"#)?;
    let group = Setup::tftp()
        .members(1)
        .options(json!({
            "names": [{"pattern": "^t$", "template": {"tables": ["site.json"]}}],
            "sources": [{"type": "directory", "name": "site", "directory": directory.path()}],
        }))
        .local()?;
    gets(&group, "t", Some("117"))?;
    save(&directory, "site.json", r#"{"line": 118,}"#)?;
    group.await_leader_alarm(Some("the table site.json: invalid JSON"))?;
    gets(&group, "t", Some("117"))?;
    save(&directory, "site.json", r#"{"line": 118}"#)?;
    gets(&group, "t", Some("118"))?;
    group.await_leader_alarm(None)
}
