//! The templates in `tftp_jinja/`, and generated ones, give the same bytes as in Python's Jinja2.

use std::fs;
use std::process::Command;

use e2e::process::run;
use e2e::program::source_root;
use e2e::{Group, Setup};
use serde_json::json;

/// Renders the template `argv[1]` of the working directory, with the options that the manual names.
const JINJA2: &str = r#"
import json, sys, jinja2
name = sys.argv[1]
environment = jinja2.Environment(loader=jinja2.FileSystemLoader("."), autoescape=name.endswith(".xml"),
                                 trim_blocks=True, lstrip_blocks=True, keep_trailing_newline=True)
request = {"query": {"uuid": "a b"}, "user_agent": "iPXE/1.21", "server": "127.0.0.1"}
with open("site.json", "rb") as site:
    text = environment.get_template(name).render(site=json.load(site), request=request, address="127.0.0.1")
sys.stdout.buffer.write(text.encode())
"#;

/// The seed and the number of the generated templates.
const SEED: &str = "1";
const GENERATED: usize = 1500;

fn group() -> anyhow::Result<Group> {
    let rules = json!({"names": [{"pattern": "[.](txt|xml)$", "template": {"tables": ["site.json"]}}]});
    Setup::tftp().members(1).options(rules).local()
}

#[test]
fn generated_expressions_give_the_text_of_jinja2_or_a_clear_error() -> anyhow::Result<()> {
    let (group, directory) = (group()?, tempfile::tempdir()?);
    let mut python = Command::new("/usr/bin/python3");
    python.args([
        "-c",
        include_str!("tftp_jinja/expressions.py"),
        SEED,
        &GENERATED.to_string(),
    ]);
    python.current_dir(&directory);
    let cases: Vec<(String, String, Option<String>)> = serde_json::from_str(&run(python, None)?)?;
    group.import(directory.path())?;
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-w", "\x1f%{http_code}\x1e"]);
    curl.args(cases.iter().map(|(name, ..)| group.url("http", name)));
    let responses = run(curl, None)?;
    let responses = Vec::from_iter(responses.split_terminator('\x1e'));
    assert_eq!(responses.len(), GENERATED);
    let (mut wrong, mut refused) = (Vec::new(), Vec::new());
    for ((name, template, theirs), response) in cases.iter().zip(responses) {
        let (ours, status) = response.rsplit_once('\x1f').unwrap();
        let is_clear_error = status == "500" && ours.starts_with(&format!("the template {name}: line "));
        let case = format!("{name}: {template}\n  Jinja2: {theirs:?}\n  {status}: {ours:?}");
        match theirs {
            Some(theirs) if status == "200" && ours == theirs => {}
            None if is_clear_error => {}
            Some(_) if is_clear_error => refused.push(case),
            _ => wrong.push(case),
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    // An engine that refuses everything must not pass.
    assert!(refused.len() <= GENERATED / 50, "{}", refused.join("\n"));
    Ok(())
}

#[test]
fn templates_give_the_bytes_of_jinja2() -> anyhow::Result<()> {
    let group = group()?;
    let directory = source_root().join("e2e/tests/members/tftp_jinja");
    for entry in fs::read_dir(&directory)?.map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        group.put(&name, &fs::read(entry.path())?)?;
    }
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for name in [
        "methods.txt",
        "optional.txt",
        "filters.txt",
        "extends.txt",
        "escaping.xml",
    ] {
        let request = group
            .http(&format!("{name}?uuid=a%20b"))
            .args(["-A", "iPXE/1.21"]);
        ours.push(String::from_utf8(request.bytes()?)?);
        let mut python = Command::new("/usr/bin/python3");
        python.args(["-c", JINJA2, name]).current_dir(&directory);
        theirs.push(run(python, None)?);
    }
    assert_eq!(ours, theirs);
    Ok(())
}
