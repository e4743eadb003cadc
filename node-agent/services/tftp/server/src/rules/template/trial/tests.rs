use std::sync::Arc;

use expect_test::{Expect, expect};

use super::*;

const BY_NAME: &str = "^(?<mac>[0-9a-f]{12})[.]cfg$";
const SHEET: &str = "mac,Password,VLAN\n80:5e:c0:00:00:01,a,20\n80:5e:c0:00:00:02,b,\n";
const TEMPLATE: &str = "{{ p[mac].password }}{% if p[mac].vlan %}tagged{% endif %}";

/// Judges the change between two pairs of a template and a table, with time for `devices_max` devices.
fn judged(pattern: &str, versions: [(&str, &str); 2], mut devices_max: usize) -> String {
    let [template, table] = ["t", "p"].map(|name| FilePath::try_new(name).unwrap());
    let [before, after] = versions.map(|(text, rows)| Version {
        template: Template::parse(&template, text.into(), Arc::new(|_| Ok(None))).unwrap(),
        tables: vec![(&table, Table::parse(&table, rows.into()).unwrap())],
    });
    let route = Route {
        pattern: pattern.to_owned(),
        name: None,
        client: [192, 0, 2, 1].into(),
    };
    let verdict = judge((before, after), (&route, &[]), &mut || {
        devices_max -= 1;
        devices_max > 0
    });
    let objection = verdict
        .objection
        .map(|found| format!("refused: {} [{}]", found.reason, found.devices));
    Vec::from_iter(objection.into_iter().chain(verdict.warnings)).join("\n")
}

fn check(pattern: &str, versions: [(&str, &str); 2], expected: &Expect) {
    expected.assert_eq(&judged(pattern, versions, usize::MAX));
}

#[test]
fn edit_that_serves_every_device_passes_in_silence() {
    let renamed = SHEET.replace("Password", "Secret");
    for after in [
        (TEMPLATE, &*SHEET.replace(",a,", ",c,")),
        (TEMPLATE, &SHEET.replace("Password", "pass_word").replace(':', "")),
        (TEMPLATE, &format!("{SHEET}805ec0000003,c,\n")),
        (&TEMPLATE.replace("password", "secret"), &renamed),
        ("{{ p[mac].secret or p[mac].password }}", &renamed),
        ("{{ p[mac].vlan }}{{ request.password is defined }}", &renamed),
    ] {
        assert_eq!(
            judged(BY_NAME, [(TEMPLATE, SHEET), after], usize::MAX),
            "",
            "{after:?}"
        );
    }
}

#[test]
fn renamed_column_is_refused_however_the_template_uses_it() {
    let renamed = SHEET.replace("VLAN", "Network");
    for template in [
        "{{ p[mac].vlan }}",
        TEMPLATE,
        "{{ p[mac]['v' ~ 'lan']|default(1) }}",
        "{% if 'T46' in request.user_agent %}{{ p[mac].vlan }}{% endif %}",
    ] {
        let verdict = judged(BY_NAME, [(template, SHEET), (template, &renamed)], usize::MAX);
        let wanted = "refused: the table p would lack the column `VLAN`, which the template t uses";
        assert!(verdict.starts_with(wanted), "{template}: {verdict}");
    }
}

#[test]
fn template_that_fails_for_one_device_is_refused_with_its_name() {
    let after = ("{{ 100 // p[mac].vlan|int }}", SHEET);
    check(
        BY_NAME,
        [(TEMPLATE, SHEET), after],
        &expect![
            "refused: the template t would fail for 1 device: line 1: invalid operation: unable to calculate 100 // 0 [805ec0000002.cfg]"
        ],
    );
}

#[test]
fn removed_row_and_failing_new_row_are_named_but_accepted() {
    let template = "{{ p[mac].vlan|bool }}";
    let before = "mac,vlan\n805ec0000001,yes\n805ec0000002,no\n";
    let after = "mac,vlan\n805ec0000001,yes\n805ec0000003,nein\n";
    check(
        BY_NAME,
        [(template, before), (template, after)],
        &expect![[r#"
        the template t no longer gives 1 device a file: 805ec0000002.cfg
        the template t fails for 1 device (805ec0000003.cfg): line 1: invalid operation: `bool` needs true, yes, on or 1, or false, no, off, 0 or nothing"#]],
    );
}

#[test]
fn change_that_declines_every_device_is_refused() {
    let after = ("{{ p[mac ~ '0'].password }}", SHEET);
    check(
        BY_NAME,
        [(TEMPLATE, SHEET), after],
        &expect![
            "refused: the template t would give no device a file: line 1: undefined value: `(...)[...]` is undefined [805ec0000001.cfg, 805ec0000002.cfg]"
        ],
    );
}

#[test]
fn empty_template_does_not_replace_a_working_one() {
    let verdict = judged(BY_NAME, [(TEMPLATE, SHEET), ("\n", SHEET)], usize::MAX);
    assert!(
        verdict.starts_with("refused: the template t would give no device a file: its output is empty"),
        "{verdict}"
    );
}

#[test]
fn sheet_without_rows_is_refused_with_the_names_of_its_devices() {
    let verdict = judged(
        BY_NAME,
        [(TEMPLATE, SHEET), (TEMPLATE, "mac,Password,VLAN\n")],
        usize::MAX,
    );
    assert!(
        verdict.ends_with("[805ec0000001.cfg, 805ec0000002.cfg]"),
        "{verdict}"
    );
}

#[test]
fn devices_are_found_by_query_by_address_and_inside_json() {
    let rows = r#"{"805ec0000001": {"n": 1}, "805ec0000002": {"n": 2}}"#;
    let list = r#"[{"mac": "805ec0000001", "n": 1}, {"mac": "805ec0000002", "n": 2}]"#;
    for (pattern, row, table, name) in [
        ("^boot$", "p[request.query.id]", rows, "boot?id=805ec0000002"),
        (
            "^boot$",
            "p[address]",
            r#"{"10.0.0.1": {"n": 1}, "10.0.0.2": {"n": 2}}"#,
            "boot from 10.0.0.2",
        ),
        (
            BY_NAME,
            "p.phones[mac]",
            &format!(r#"{{"phones": {rows}}}"#),
            "805ec0000002.cfg",
        ),
        (
            BY_NAME,
            "(p|selectattr('mac', 'eq', mac)|first)",
            list,
            "805ec0000002.cfg",
        ),
        ("^all$", "p['805ec0000002']", rows, "all"),
    ] {
        let (template, edited) = (format!("{{{{ {row}.n + 1 }}}}"), table.replace(": 2", ": null"));
        let verdict = judged(pattern, [(&template, table), (&template, &edited)], usize::MAX);
        let is_named = verdict.contains("would fail for 1 device") && verdict.ends_with(&format!("[{name}]"));
        assert!(is_named, "{row}: {verdict}");
    }
}

#[test]
fn edited_rows_come_first_and_untried_devices_are_counted() {
    let (template, edited) = ("{{ p[mac].password[0] }}", SHEET.replace(",b,", ",,"));
    expect![[r#"
        refused: the template t would fail for 1 device: line 1: undefined value: `p[...].password[0]` is undefined [805ec0000002.cfg]
        the template t was not tried for 1 device, for lack of time"#]].assert_eq(&judged(BY_NAME, [(template, SHEET), (template, &edited)], 1));
}

#[test]
fn template_that_no_made_up_request_renders_is_reported_as_untried() {
    let template = "{{ p[request.user_agent.split('/')[1]].password }}";
    check(
        BY_NAME,
        [(template, SHEET), (template, SHEET)],
        &expect![
            "the template t could not be tried, so check it with `files explain`: line 1: undefined value: `(...)[...]` is undefined"
        ],
    );
}
