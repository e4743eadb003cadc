//! No template can crash a member.

use e2e::{Setup, Site as _};
use serde_json::json;

fn elifs(count: usize) -> String {
    let branches: String = (1..=count)
        .map(|host| format!("{{% elif name == '{host}' %}}host {host}\n"))
        .collect();
    format!("{{% if name == '0' %}}\n{branches}{{% endif %}}")
}

#[test]
fn template_beyond_a_limit_fails_alone() -> anyhow::Result<()> {
    let rule = json!({"pattern": "^(?<name>.*)$", "to": ["t"], "template": {}});
    let group = Setup::tftp()
        .members(1)
        .options(json!({"names": [rule]}))
        .local()?;
    let member = group.leader()?.pid;
    let ask = |template: &str| {
        // A faulty template would not replace a working one.
        group.cli_outcome("files rm t")?;
        group.put("t", template.as_bytes())?;
        group.download("7", &[])
    };
    for (template, reason) in [
        (elifs(10_001).as_str(), "line 10002: more than 10000 `elif`"),
        (
            "{% set ns = namespace() %}{% set ns.a = ns %}{{ ns.a|string }}",
            "a value that contains itself",
        ),
        (
            "{% set a = 'x' * 10**8 %}{% set b = a ~ a %}",
            "needs more than 256 MiB",
        ),
    ] {
        let (_, message) = ask(template)?.refusal()?;
        assert!(message.contains(reason), "{message}");
    }
    // The stored template ends its worker, which keeps no correction out. The reverse change is refused.
    group.put("t", b"{{ name }}")?;
    let refusal = group.put(
        "t",
        b"{% set ns = namespace() %}{% set ns.a = ns %}{{ ns.a|string }}",
    );
    assert!(refusal.unwrap_err().to_string().contains("contains itself"));
    assert_eq!(ask(&elifs(10_000))?.file()?.bytes, b"host 7\n");
    let longest = format!("{{{{ name{} }}}}", "|lower".repeat(10_000));
    assert_eq!(ask(&longest)?.file()?.bytes, b"7");
    assert_eq!(group.leader()?.pid, member);
    Ok(())
}
