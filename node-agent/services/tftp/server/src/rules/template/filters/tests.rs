//! Jinja2's filters are compared with Jinja2 in `e2e/tests/members/tftp_jinja.rs`. The results of Ansible's are those of
//! ansible-core 2.19, except where a test says otherwise.

use crate::rules::template::tests::filled;

fn check(cases: &[(&str, &str)]) {
    for (expression, wanted) in cases {
        let text = filled(&format!("{{{{ {expression} }}}}"));
        assert_eq!(text.as_deref(), Ok(*wanted), "{expression}");
    }
}

#[test]
fn bool_reads_the_words_of_a_spreadsheet() {
    check(&[
        (
            "['FALSE', 'no', '0', 'Off', '', 0, none, absent]|map('bool')|unique|list",
            "[False]",
        ),
        (
            "['TRUE', 'yes', '1', 'On', 1, true]|map('bool')|unique|list",
            "[True]",
        ),
    ]);
}

#[test]
fn filters_of_jinja2_accept_its_arguments() {
    check(&[
        ("''|int ~ ' 12 '|int ~ 'x'|float", "0120.0"),
        ("'a long display name'|truncate(8)", "a..."),
        ("'http://a/\"'|e", "http://a/&#34;"),
        ("'the door-bell rings'|wordwrap(9)", "the door-\nbell\nrings"),
        ("'%-4s|' % 'ë' ~ '{:.>4.2}{{'.format('äöü')", "ë   |..äö{"),
        ("{'a': 'R&D', 'b': none}|xmlattr", " a=\"R&amp;D\""),
    ]);
}

#[test]
fn filters_of_ansible_give_its_text() {
    check(&[
        (
            "'/a/b.iso'|basename ~ ' ' ~ '/a/b.iso'|dirname ~ ' ' ~ '/a'|dirname",
            "b.iso /a /",
        ),
        (
            "'Zoë'|b64encode ~ 'ab'|b64encode('utf-16-le') ~ 'Wm/Dqw=='|b64decode",
            "Wm/Dqw==YQBiAA==Zoë",
        ),
        (
            "{'z': '<Zoë>', 'f': 1e20}|to_json",
            r#"{"z": "<Zo\u00eb>", "f": 1e+20}"#,
        ),
        (
            "{'b': [], 'a': [1]}|to_nice_json",
            "{\n    \"a\": [\n        1\n    ],\n    \"b\": []\n}",
        ),
        (
            r"'host-12.lab'|regex_replace('^(?P<n>\\w+)-(\\d+)\\..*$', '\\2_\\g<n>$1')",
            "12_host$1",
        ),
        (r"'ab'|regex_replace('(.*)', '[\\1]')", "[ab][]"),
        (r"'Zoë O_x!'|regex_replace('[\\W_]+', '-')", "Zoë-O-x-"),
        (r"'a\n'|regex_replace('a$', 'b')", "b\n"),
        (
            "'secret'|password_hash('sha512', 'saltsalt', rounds=5000)",
            "$6$saltsalt$TVLlQcbpFVof5W3Yz4DTP6gRstiNuHwwTt6GLc1E5n0U0aDehy0S5knV8wiOQSpT0Y77vwPZN.Pq.H91p5hVO1",
        ),
        (
            "'secret'|password_hash('sha256', 'saltsalt', rounds=1000)",
            "$5$rounds=1000$saltsalt$eKLZU9t9OoPWrqOQsoTIKG0aYkZ5rGOoOQhiIvoSWX2",
        ),
    ]);
}

#[test]
fn yaml_has_the_layout_and_the_quotes_of_ansible() {
    let list = "[1, {'x': none, 'y': [[1, 2], []]}, 'a: b']";
    check(&[
        (
            &format!("{{'b': {list}, 'a': {{'on': 'yes', 'z': 'Zoë', 'e': ''}}}}|to_nice_yaml"),
            "a:\n    e: ''\n    'on': 'yes'\n    z: Zoë\nb:\n- 1\n-   x: null\n    y:\n    -   - 1\n        - 2\n    - []\n- 'a: b'\n",
        ),
        (
            &format!("{list}|to_nice_yaml(indent=2)"),
            "- 1\n- x: null\n  y:\n  - - 1\n    - 2\n  - []\n- 'a: b'\n",
        ),
        (
            "['52:54:00:12:34:56', '1.10', 1e20, \"it's #1\"]|to_nice_yaml",
            "- '52:54:00:12:34:56'\n- '1.10'\n- 1.0e+20\n- 'it''s #1'\n",
        ),
        // Ansible spreads this string over several lines.
        (r"'a\nb'|to_nice_yaml", "\"a\\nb\"\n"),
    ]);
}

#[test]
fn omitted_salt_is_the_same_in_each_rendering_and_differs_between_hashes() {
    let template = "{% for _ in 'ab' %}{{ 'secret'|password_hash(rounds=1000) }} {% endfor %}";
    let text = filled(template).unwrap();
    let (first, second) = text.trim_end().split_once(' ').unwrap();
    assert_ne!(first, second);
    assert_eq!(filled(template).unwrap(), text);
}

#[test]
fn what_a_filter_cannot_do_as_ansible_does_is_an_error() {
    for (expression, part) in [
        ("'WAHR'|bool", "`bool` needs true"),
        ("''|password_hash", "a password has 1 to"),
        ("'a'|password_hash('md5')", "must be 'sha512' or 'sha256'"),
        ("'a'|regex_replace('(?<=a)b', '')", "cannot be used"),
        (r"'a'|regex_replace('a', '\\1')", "no group `1`"),
        (r"'ë'|regex_replace('\\b', '')", "ASCII"),
        ("{'a': typo}|to_json", "`typo` is undefined"),
    ] {
        let error = filled(&format!("{{{{ {expression} }}}}")).unwrap_err();
        assert!(error.contains(part), "{expression}: {error}");
    }
}
