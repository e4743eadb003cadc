//! The templates in `tftp_jinja/` give the same bytes as in Python's Jinja2.

use std::fs;
use std::process::Command;

use e2e::program::source_root;
use e2e::{Group, GroupOptions};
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

#[test]
fn templates_give_the_bytes_of_jinja2() {
    let rules = json!({"names": [{"pattern": "[.](txt|xml)$", "template": {"tables": ["site.json"]}}]});
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_options: Some(rules),
        ..GroupOptions::default()
    })
    .unwrap();
    let directory = source_root().join("e2e/tests/members/tftp_jinja");
    for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        group.put(&name, &fs::read(entry.path()).unwrap()).unwrap();
    }
    let printed = |command: &mut Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for name in [
        "methods.txt",
        "optional.txt",
        "filters.txt",
        "extends.txt",
        "escaping.xml",
    ] {
        let url = format!("http://127.0.0.1:{}/{name}?uuid=a%20b", group.tftp_port());
        ours.push(printed(Command::new("curl").args([
            "-sS",
            "-A",
            "iPXE/1.21",
            &url,
        ])));
        let mut python = Command::new("/usr/bin/python3");
        theirs.push(printed(python.args(["-c", JINJA2, name]).current_dir(&directory)));
    }
    assert_eq!(ours, theirs);
}
