//! Formats a group's state as a tree for `kubectl quorate status`. Pure.

use std::fmt::Write;

use operator_api::Bytes;
use operator_api::resources::CacheReport;

use crate::view::Group;

/// Shows a group as a tree, with one line for each fact and each member.
pub(crate) fn tree(group: &Group) -> String {
    let mut text = String::new();
    writeln!(
        text,
        "{} in {}: {}",
        group.title(),
        group.namespace,
        standing(group)
    )
    .ok();
    let members = members(group);
    let rows: Vec<_> = [
        address(group).map(|line| ("address", line)),
        route(group).map(|line| ("route", line)),
        (!group.hibernates()).then(|| ("leader", leader(group))),
        upgrade(group).map(|line| ("upgrade", line)),
        group.origin.as_ref().map(|origin| ("origin", origin.to_string())),
        backups(group).map(|line| ("backups", line)),
        recoverable(group).map(|line| ("pitr", line)),
        trial(group).map(|line| ("trial", line)),
        group
            .is_paused
            .then(|| ("paused", "the operator changes nothing until `resume`".to_owned())),
    ]
    .into_iter()
    .flatten()
    .chain(
        group
            .status
            .caches
            .iter()
            .map(|caches| ("caches", cached(caches))),
    )
    .chain(advice(group).map(|line| ("advice", line)))
    .chain(group.unseen.iter().map(|line| ("unseen", line.clone())))
    .collect();
    for (label, line) in rows {
        writeln!(text, "├─ {label:<8} {line}").ok();
    }
    writeln!(text, "└─ members  {}", count(group)).ok();
    let last = members.len().saturating_sub(1);
    for (index, line) in members.iter().enumerate() {
        let branch = if index == last { "└─" } else { "├─" };
        writeln!(text, "   {branch} {}", line.trim_end()).ok();
    }
    text
}

fn standing(group: &Group) -> String {
    // A hibernated group has no `Ready` condition.
    if let (None, Some(hibernated)) = (group.condition("Ready"), group.condition("Hibernated")) {
        return format!("not Ready (Hibernated): {}", hibernated.message);
    }
    match group.condition("Ready") {
        Some(ready) if ready.status == "True" => "Ready".to_owned(),
        Some(ready) => format!("not Ready ({}): {}", ready.reason, ready.message),
        None => "not reconciled yet".to_owned(),
    }
}

fn address(group: &Group) -> Option<String> {
    let address = group.address.as_ref()?;
    let hosts = if address.hosts.is_empty() {
        "no address yet".to_owned()
    } else {
        address.hosts.join(", ")
    };
    Some(format!(
        "{hosts} {} ({})",
        address.ports.join(", "),
        address.type_
    ))
}

fn route(group: &Group) -> Option<String> {
    if group.hibernates() {
        return None;
    }
    if group.routes.is_empty() {
        return Some("no EndpointSlice: clients cannot connect".to_owned());
    }
    let lines: Vec<_> = group
        .routes
        .values()
        .map(|route| {
            let pod = route.pod.as_deref().unwrap_or("no pod yet");
            let epoch = route.epoch.as_deref().unwrap_or("none");
            let addresses = route.addresses.join(", ");
            format!("{pod} {addresses} epoch {epoch}")
        })
        .collect();
    Some(lines.join("; "))
}

fn leader(group: &Group) -> String {
    match group.leader() {
        Some(leader) => format!("{} epoch {}", leader.status.name, leader.epoch),
        None => "none with a quorum".to_owned(),
    }
}

fn backups(group: &Group) -> Option<String> {
    let backed_up = group.condition("BackedUp")?;
    Some(match backed_up.status.as_str() {
        "True" => backed_up.message.clone(),
        _ => format!("not BackedUp ({}): {}", backed_up.reason, backed_up.message),
    })
}

fn recoverable(group: &Group) -> Option<String> {
    let period = group.continuous_backup.as_ref()?;
    let lag = period
        .lag_seconds
        .map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds} s"));
    Some(match period.from.as_ref().zip(period.until.as_ref()) {
        Some((from, until)) => format!("recoverable from {from} to {until}; lag {lag}"),
        None => "no moment is known to be recoverable".to_owned(),
    })
}

fn trial(group: &Group) -> Option<String> {
    let trial = group.status.last_backup_trial.as_ref()?;
    let outcome = if trial.passed { "passed" } else { "failed" };
    Some(format!("the test restore of {} {outcome}", trial.backup))
}

fn advice(group: &Group) -> impl Iterator<Item = String> {
    let lost_nodes = group.pods.keys().filter_map(|name| group.lost_node(name));
    group.lost_quorum().into_iter().chain(lost_nodes)
}

fn upgrade(group: &Group) -> Option<String> {
    let step = group.status.upgrade_step.as_ref()?;
    Some(format!("{}: {}", step.pod, step.reason))
}

fn cached(caches: &CacheReport) -> String {
    let lacks = caches.lacks_bytes.and_then(|bytes| u64::try_from(bytes).ok());
    let lacks = lacks.map_or_else(String::new, |bytes| format!(", up to {} to fetch", Bytes(bytes)));
    format!(
        "{}: {} of {} ready{lacks}",
        caches.name, caches.ready_replicas, caches.replicas
    )
}

fn count(group: &Group) -> String {
    let ready = group
        .answered()
        .filter(|status| status.detail.as_ref().is_some_and(|detail| detail.ready))
        .count();
    let version = group.status.version.as_deref().unwrap_or("unknown");
    format!("{ready} of {} ready, version {version}", group.wanted())
}

/// A line for each member, in columns.
fn members(group: &Group) -> Vec<String> {
    let rows: Vec<_> = group.names().iter().map(|name| member(group, name)).collect();
    let widths: Vec<_> = (0..COLUMNS)
        .map(|column| {
            let lengths = rows.iter().map(|row| row[column].chars().count());
            lengths.max().unwrap_or(0)
        })
        .collect();
    rows.iter()
        .map(|row| {
            let cells = row.iter().zip(&widths);
            let padded: Vec<_> = cells.map(|(cell, width)| format!("{cell:<width$}")).collect();
            padded.join("  ")
        })
        .collect()
}

fn member(group: &Group, name: &str) -> [String; COLUMNS] {
    let pod = group.pods.get(name);
    let node = pod
        .and_then(|pod| pod.node.as_deref())
        .map_or_else(|| "no node".to_owned(), |node| format!("on {node}"));
    let answer = match group.answers.get(name) {
        Some(Ok(status)) => status,
        Some(Err(why)) => {
            return row([name, "unreachable", "", &node, "", &trouble(pod, why)]);
        }
        None => return row([name, "no pod", "", &node, "", ""]),
    };
    let id = answer
        .node_id
        .map_or_else(|| "no id".to_owned(), |id| format!("id {id}"));
    let lag = group
        .lag(name)
        .map_or_else(String::new, |lag| format!("lag {lag}"));
    let detail = answer.detail.as_ref();
    let alarm = detail.and_then(|detail| detail.alarm.clone());
    let state = match (alarm, detail.is_some_and(|detail| detail.ready)) {
        (Some(alarm), _) => alarm,
        (None, true) => "ready".to_owned(),
        (None, false) => "not ready".to_owned(),
    };
    let role = match detail {
        Some(detail) if answer.role == operator_api::Role::Leader && !detail.serving => {
            "leader without quorum".to_owned()
        }
        _ => answer.role.to_string(),
    };
    row([name, &role, &id, &node, &lag, &state])
}

fn trouble(pod: Option<&crate::view::Pod>, why: &str) -> String {
    pod.and_then(|pod| pod.trouble.clone())
        .unwrap_or_else(|| why.to_owned())
}

fn row(cells: [&str; COLUMNS]) -> [String; COLUMNS] {
    cells.map(str::to_owned)
}

/// Columns of a member's line: name, role, node id, node, lag, state.
const COLUMNS: usize = 6;

#[cfg(test)]
mod tests;
