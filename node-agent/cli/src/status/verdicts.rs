//! The verdict of each group in `quorate-agent status`. No I/O.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base::printable;
use operator_api::admin::Role;
use operator_api::verdict::{Finding, Verdict};
use operator_api::{MemberStatus, ServiceKind};

/// The verdict of each service that has a member in `rows`. Rows without details are members that did not respond.
pub(super) fn of_groups(rows: &[MemberStatus]) -> BTreeMap<ServiceKind, Verdict> {
    let mut verdicts = BTreeMap::new();
    for service in ServiceKind::ALL {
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
        let mut verdict = Verdict::of_statuses(members(), &format!("quorate-agent recover {service}"));
        for row in members().filter(|row| is_only_admin_port_silent(rows, row)) {
            let problem = format!(
                "the leader reaches {}, but this machine does not reach its admin port",
                row.name
            );
            verdict.add(Finding::new(
                "AdminPortBlocked",
                problem,
                format!("open {} in the firewall", row.admin_address),
            ));
        }
        // A machine in quarantine is outside the group, so the verdict of another member may lack its alarm.
        for row in members().filter(|row| row.node_id.is_none()) {
            if let Some(alarm) = row.detail.as_ref().and_then(|detail| detail.alarm.as_ref())
                && !verdict
                    .findings
                    .iter()
                    .any(|finding| is_alarm_of(finding, &row.name))
            {
                verdict.add(Finding::new(
                    "MemberAlarm",
                    format!("{} needs help: {alarm}", row.name),
                    "",
                ));
            }
        }
        verdicts.insert(service, verdict);
    }
    verdicts
}

fn is_alarm_of(finding: &Finding, member: &str) -> bool {
    let (names, _) = finding.problem.split_once(" help: ").unwrap_or_default();
    names.split([',', ' ']).any(|name| name == member)
}

/// Whether a member that did not respond to this command does respond to its group's leader.
fn is_only_admin_port_silent(rows: &[MemberStatus], row: &MemberStatus) -> bool {
    let group = rows.iter().filter(|other| other.service == row.service);
    let verdicts = group.filter_map(|other| other.detail.as_ref()?.verdict.as_ref());
    let mut led = verdicts.filter(|verdict| verdict.leader.is_some()).peekable();
    let is_complete = |verdict: &Verdict| {
        let is_missed = |finding: &Finding| {
            matches!(
                finding.reason.as_str(),
                "MemberUnreachable" | "LeaderNotReporting"
            )
        };
        !verdict.findings.iter().any(is_missed)
    };
    row.pid.is_none() && row.role != Role::Cache && led.peek().is_some() && led.all(is_complete)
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
