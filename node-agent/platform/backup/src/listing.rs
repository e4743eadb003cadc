//! `quorate-agent backup --list`: the backups of an archive, and the groups that wrote them.

use std::io::Write;

use replication::same_lineage;
use serde_json::{Value, json};
use uuid::Uuid;

use super::continuous::timeline::Period;
use super::history::{ArchiveEntry, History};

/// Prints the names, oldest first. The headings go to standard error, because scripts read one name from each line.
pub(super) fn print(history: &History, periods: &[(Uuid, Period)]) -> std::io::Result<()> {
    let mut last = String::new();
    for entry in history.entries() {
        let heading = heading(history, entry);
        if heading != last {
            writeln!(std::io::stderr(), "# {heading}")?;
            last = heading;
        }
        writeln!(std::io::stdout(), "{}", entry.name)?;
    }
    for (timeline, period) in periods {
        writeln!(std::io::stderr(), "# timeline {timeline} is recoverable {period}")?;
    }
    Ok(())
}

/// Prints one line of JSON for each backup, oldest first.
pub(super) fn print_json(history: &History, periods: &[(Uuid, Period)]) -> anyhow::Result<()> {
    for entry @ ArchiveEntry { name, origin } in history.entries() {
        let timeline = history.timeline_of(entry);
        let mut line = match origin {
            Ok(origin) => serde_json::to_value(origin)?,
            Err(why) => json!({"unreadable": why.to_string()}),
        };
        if let Ok(origin) = origin
            && history.is_base(name)
            && let Some((_, period)) = periods
                .iter()
                .rfind(|(own, period)| Some(*own) == timeline && period.first_index <= origin.index)
        {
            line["recoverable"] = serde_json::to_value(period)?;
        }
        line["name"] = Value::from(name.to_string());
        writeln!(std::io::stdout(), "{line}")?;
    }
    Ok(())
}

fn heading(history: &History, entry: &ArchiveEntry) -> String {
    let origin = match &entry.origin {
        Ok(origin) => origin,
        Err(why) => return format!("unreadable: {why}"),
    };
    let all = history
        .entries()
        .iter()
        .filter_map(|entry| entry.origin.as_ref().ok());
    let mut earlier = all
        .map(|other| other.group_id)
        .take_while(|other| *other != origin.group_id);
    let descent = match earlier.find(|other| same_lineage(*other, origin.group_id)) {
        Some(first) => format!(", a successor of {first}"),
        None if origin.is_restored() => ", restored from a backup".to_owned(),
        None => String::new(),
    };
    let key = origin
        .key
        .map_or_else(|| "not encrypted".to_owned(), |key| format!("key {key}"));
    let timeline = history.timeline_of(entry).filter(|own| *own != origin.group_id);
    let timeline = timeline.map_or_else(String::new, |own| format!(", timeline {own}"));
    format!(
        "{} group {}{descent}{timeline}; {key}",
        origin.service.escape_debug(),
        origin.group_id
    )
}
