//! The page's log section: the log's indexes, and descriptions of its latest entries.

use std::fmt::{self, Display, Write};
use std::time::Duration;

use operator_api::MemberStatus;
use operator_api::admin::MemberDetail;
use replication::RecentEntry;

use super::Now;
use super::text::{Text, ago, count};

pub(super) fn write(
    page: &mut String,
    status: &MemberStatus,
    detail: &MemberDetail,
    entries: Option<Result<&[RecentEntry], &str>>,
    now: Now,
) -> fmt::Result {
    let id = status
        .node_id
        .map_or_else(|| "none yet".to_owned(), |id| id.to_string());
    let numbers: [(&str, &dyn Display); 7] = [
        ("node id", &id),
        ("term", &count(status.term)),
        ("committed", &count(status.commit_index)),
        ("applied", &count(status.applied_index)),
        ("first in log", &count(detail.first_log_index)),
        ("last in log", &count(detail.last_log_index)),
        ("snapshot at", &count(detail.snapshot_index)),
    ];
    page.write_str("<section id=\"log\"><h2>Log</h2>\n<dl class=\"card\">")?;
    for (label, value) in numbers {
        write!(page, "<div><dt>{label}</dt><dd>{value}</dd></div>")?;
    }
    page.write_str("</dl>\n")?;
    match entries {
        None => {}
        Some(Ok([])) => {
            page.write_str("<p class=\"card soft\">This member holds no log entries yet.</p>")?;
        }
        Some(Ok(entries)) => write_entries(page, status, entries, now)?,
        Some(Err(error)) => {
            write!(
                page,
                "<p class=\"card bad\">The log cannot be read: {}</p>",
                Text(error)
            )?;
        }
    }
    page.write_str("</section>\n")
}

fn write_entries(page: &mut String, status: &MemberStatus, entries: &[RecentEntry], now: Now) -> fmt::Result {
    page.write_str(
        "<div class=\"card scroll\" tabindex=\"0\"><table>\n<thead><tr><th class=\"number\">entry</th><th class=\"number\">term</th>\
         <th>when</th><th>what</th></tr></thead>\n<tbody>\n",
    )?;
    for entry in entries {
        let age = |unix_ms| ago(Duration::from_millis(now.unix_ms.saturating_sub(unix_ms)));
        let names = match entry.words.names.as_str() {
            "" => String::new(),
            names => format!(" <b>{}</b>", Text(names)),
        };
        let open = match entry.index > status.commit_index {
            true => " <span class=\"soft\">(not committed yet)</span>",
            false => "",
        };
        writeln!(
            page,
            "<tr><td class=\"number\">{}</td><td class=\"number\">{}</td><td>{}</td><td class=\"wide\">{}{names}{open}</td></tr>",
            count(entry.index),
            count(entry.term),
            entry.unix_ms.map_or_else(String::new, age),
            Text(&entry.words.what),
        )?;
    }
    page.write_str("</tbody></table></div>\n")
}
