//! The verdict of each group in `quorate-agent status`. No I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base::printable;
use operator_api::admin::Role;
use operator_api::verdict::Verdict;
use operator_api::{MemberStatus, ServiceKind};

/// The verdict of each service that has a member in `rows`. Rows without details are members that did not respond.
pub(super) fn of_groups(rows: &[MemberStatus]) -> BTreeMap<ServiceKind, Verdict> {
    let mut verdicts = BTreeMap::new();
    for service in ServiceKind::known() {
        let members = || {
            rows.iter()
                .filter(move |row| row.service == service && row.role != Role::Cache)
        };
        // An edge cache that is cut off from its group knows nothing of the group's health, and still serves.
        let is_cache =
            |row: &MemberStatus| row.service == service && row.role == Role::Cache && row.pid.is_some();
        if members().next().is_none() || rows.iter().any(is_cache) && members().all(|row| row.pid.is_none()) {
            continue;
        }
        let verdict = Verdict::of_statuses(members(), &format!("quorate-agent recover {service}"));
        verdicts.insert(service, verdict);
    }
    verdicts
}

/// A line for each verdict, followed by an indented line for each of its findings.
pub(super) fn render(verdicts: &BTreeMap<ServiceKind, Verdict>) -> String {
    let mut text = String::new();
    for (service, verdict) in verdicts {
        // Writing to a String cannot fail.
        writeln!(text, "{service} is {}", verdict.summary()).ok();
        for finding in &verdict.findings {
            writeln!(text, "  {}", printable(&finding.to_string())).ok();
        }
    }
    text
}
