//! The manual, the alerts and the product all take a finding's effect from the table of reasons.

use std::collections::BTreeMap;
use std::fs;

use e2e::program::source_root;
use operator_api::verdict::{GroupHealth, Reason};

use crate::tidy::sources;

#[test]
fn manual_lists_each_reason_with_its_effect() {
    let page = fs::read_to_string(source_root().join("docs/concepts/health.md")).unwrap();
    let mut documented = BTreeMap::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        documented.extend(
            cells[1]
                .split(", ")
                .map(|reason| (reason.trim_matches('`'), cells[2])),
        );
    }
    let declared = Reason::effects().map(|(reason, effect)| match effect {
        GroupHealth::Healthy => (reason, "notice"),
        effect => (reason, effect.name()),
    });
    assert_eq!(documented, BTreeMap::from_iter(declared));
}

#[test]
fn alert_on_degraded_groups_ignores_exactly_the_notices() {
    let alerts = fs::read_to_string(source_root().join("charts/quorate/files/alerts.yaml")).unwrap();
    let notices = Reason::effects().filter(|(_, effect)| *effect == GroupHealth::Healthy);
    let notices = Vec::from_iter(notices.map(|(reason, _)| reason)).join("|");
    let selector = format!("quorate_group_findings{{reason!~\"{notices}\"}}");
    assert!(alerts.contains(&selector), "alerts.yaml lacks {selector}");
}

#[test]
fn agent_and_operator_report_no_reason_outside_the_table() {
    let mut untyped = sources().unwrap();
    untyped.retain(|path, text| {
        (path.starts_with("node-agent") || path.starts_with("operator")) && text.contains("Finding::new(")
    });
    assert!(untyped.is_empty(), "use Reason::finding in {:?}", untyped.keys());
}
