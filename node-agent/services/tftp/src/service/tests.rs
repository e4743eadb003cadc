use member::config::document::read;
use operator_api::ServiceKind;
fn check(
    effective: &member::config::Effective,
    reads_files: bool,
) -> anyhow::Result<member::service::Checked> {
    super::check(member::service::Inputs {
        effective,
        reads_files,
    })
}

fn refusal(text: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("map"), "r ^a b\nr ( c\n").unwrap();
    let name = if text.starts_with('{') {
        "tftp.json"
    } else {
        "tftp.yaml"
    };
    std::fs::write(dir.path().join(name), text).unwrap();
    let error = read(&dir.path().join(name), ServiceKind::Tftp, check)
        .unwrap_err()
        .to_string();
    error.split_once(name).unwrap().1.to_owned()
}

#[test]
fn a_mistake_is_refused_with_its_line() {
    let rules = "{\"service\": {\n\"ignoreCase\": true,\n\"names\": [\n{\"pattern\": \"a\"},\n{\"pattern\": \"(\"},\n{}]}}";
    for (text, line, part) in [
        (rules, 5, "rule 2"),
        ("service: tftp", 1, "an object"),
        (&rules.replace('\n', "\n\t"), 5, "rule 2"),
        (
            "# Rules.\nservice:\n  names:\n  - pattern: a\n  - pattern: (\n",
            5,
            "rule 2",
        ),
        ("service:\n  nams:\n  - pattern: a\n", 2, "nams"),
        ("{\"timing\": \"lan\",\n\"timing\": \"edge\"}", 2, "repeated"),
        (
            &rules.replace(r#""(""#, r#""(a)", "to": ["$1_x"]"#),
            5,
            "no group `1_x`",
        ),
        ("{\n\"seeds\": [\"a\"],\n\"adresses\": []}", 3, "adresses"),
        (
            "{\"service\": {\n\"filesMax\": 1,\n\"sessionMax\": 1}}",
            3,
            "sessionMax",
        ),
        (
            "{\"service\": {\n\"filesMax\": 0,\n\"sessionsMax\": 0}}",
            3,
            "sessionsMax",
        ),
        ("{\"service\": {\n\"filesMax\": \"many\"}}", 2, "many"),
        ("{\n\"timing\": \"lan\",\n}", 3, "trailing comma"),
        ("{\"service\": {\n\"mapFile\": \"map\"}}", 2, "line 2"),
        ("{\"service\": {\n\n\"mapFile\": \"gone\"}}", 3, "gone"),
    ] {
        let refusal = refusal(text);
        assert!(
            refusal.starts_with(&format!(", line {line}: ")) && refusal[8..].contains(part),
            "{text}{refusal}"
        );
    }
}
