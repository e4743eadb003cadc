//! The status page: one self-contained HTML document.
//!
//! It shows the whole group, and the last ten minutes of this member. A short script keeps it up to date; without
//! JavaScript, it reloads itself. All untrusted text (names, addresses, requested files) is escaped by `Text`.

mod detail;
mod events;
mod history;
mod log;
mod measures;
mod members;
mod others;
mod section;
mod text;

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::http::header;
use axum::response::{Html, IntoResponse, Response};
use futures::future::BoxFuture;
use operator_api::admin::MemberStatus;
use prometheus::proto::MetricFamily;
use replication::{NodeId, NodeStatus, RecentEntry};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;
use uuid::Uuid;

pub use detail::write_table;
use history::{History, Recorded};
pub use measures::{Measure, Source};
use members::Group;
use others::{PeerStatus, PeerStatusCache};
pub use section::{Counted, Parts, Section, counted};
pub use text::{Text, Unit, ago};

/// The member that a page shows.
pub trait Member: Send + Sync + 'static {
    /// Its Raft status, combined with its service's health.
    fn node_status(&self) -> NodeStatus;
    /// Its metrics, as of now.
    fn metrics(&self) -> Vec<MetricFamily>;
    /// Descriptions of its latest log entries, newest first.
    fn recent(&self, entries_max: u64) -> BoxFuture<'_, std::io::Result<Vec<RecentEntry>>>;
    /// Extends a timeout that suits a quiet LAN by the group's measured delays.
    fn stretch(&self, timeout: Duration) -> Duration {
        timeout
    }
}

/// The status page's history, and the task that samples it.
pub struct Page {
    member: Arc<dyn Member>,
    section: &'static Section,
    version: &'static str,
    history: Arc<History>,
    peers: PeerStatusCache,
    /// The sampling task, which is aborted on drop.
    _notes: JoinSet<()>,
}

impl Page {
    /// Starts sampling the member's status and metrics. Needs a Tokio runtime.
    pub fn new(section: &'static Section, version: &'static str, member: Arc<dyn Member>) -> Self {
        let history = Arc::new(History::new(section));
        let mut notes = JoinSet::new();
        notes.spawn(history::follow(member.clone(), history.clone()));
        Self {
            member,
            section,
            version,
            history,
            peers: PeerStatusCache::default(),
            _notes: notes,
        }
    }

    /// Renders the page, with a Content Security Policy that allows only its own script and style.
    /// `status` holds only what the reader may see. A reader who has not logged in has no `parts`, and gets no log entries.
    pub async fn response(&self, status: MemberStatus, parts: Option<Parts>) -> Response {
        let members = status.detail.as_ref().map_or(&[][..], |detail| &detail.members);
        let looked = self.peers.look(&*self.member, &status, members).await;
        let nonce = Uuid::new_v4().simple().to_string();
        let policy = format!(
            "default-src 'none'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        let headers = [
            (header::CONTENT_SECURITY_POLICY, policy),
            (header::CACHE_CONTROL, "no-store".to_owned()),
            (header::REFERRER_POLICY, "no-referrer".to_owned()),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
            (header::VARY, "accept".to_owned()),
        ];
        let shown = PageData {
            status: &status,
            responses: &looked.responses,
            log: looked.log.as_deref().map_err(String::as_str),
            history: &self.history.kept(),
            section: self.section,
            parts: parts.as_ref(),
            now: Now::read(),
            version: self.version,
        };
        (headers, Html(shown.html(&nonce))).into_response()
    }
}

/// Everything that the page shows, as of one moment.
struct PageData<'a> {
    status: &'a MemberStatus,
    responses: &'a BTreeMap<NodeId, PeerStatus>,
    log: Result<&'a [RecentEntry], &'a str>,
    history: &'a Recorded,
    section: &'a Section,
    /// `None` if the reader has not logged in.
    parts: Option<&'a Parts>,
    now: Now,
    version: &'a str,
}

impl PageData<'_> {
    /// Renders the page as HTML.
    fn html(&self, nonce: &str) -> String {
        let mut page = String::with_capacity(PAGE_BYTES_USUAL);
        // Writing to a String cannot fail.
        self.write(&mut page, nonce).ok();
        page
    }

    fn write(&self, page: &mut String, nonce: &str) -> fmt::Result {
        let Self { status, now, .. } = *self;
        let (name, section) = (Text(&status.name), self.section);
        write!(
            page,
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <noscript><meta http-equiv=\"refresh\" content=\"{RELOAD_SECONDS}\"></noscript>\n\
             <title>{name} · {role} · Quorate</title>\n<style nonce=\"{nonce}\">\n{STYLE}</style>\n</head>\n<body>\n\
             <p id=\"stale\" class=\"card alarm\" role=\"alert\" hidden></p>\n<main>\n\
             <header><h1>{name}</h1><span class=\"role {role}\">{role}</span>\
             <span class=\"soft\">{service} · clients at {clients}</span></header>\n",
            role = members::shown_role(status),
            service = status.service.title(),
            clients = Text(&status.client_address),
        )?;
        if let Some(detail) = &status.detail {
            let group = Group::new(status, detail, self.responses);
            group.write_verdict(page)?;
            group.write(page)?;
            let [above, below] = self.parts.map_or([HOW_TO_LOG_IN, ""], |parts| {
                [&parts.above_plots, &parts.below_details].map(String::as_str)
            });
            // The script matches elements by position, so the wrappers stay when their content comes and goes.
            write!(page, "<div>{above}</div>")?;
            self.history.write(page, group.other_leader().as_deref(), now)?;
            detail::write(page, section.list, &detail.service_detail, now)?;
            write!(page, "<div>{below}</div>")?;
            self.history.events.write(page, now)?;
            log::write(page, status, detail, self.parts.map(|_| self.log), now)?;
        }
        let group = status
            .detail
            .as_ref()
            .and_then(|detail| detail.group_id.as_deref());
        write!(
            page,
            "</main>\n<footer>Times are in UTC · group {group} · process {pid} · Quorate {version} · \
             <a href=\"/metrics\">metrics</a> · <a href=\"/v1/status\">JSON</a> · \
             <button id=\"pause\" type=\"button\" hidden>pause</button></footer>\n\
             <script nonce=\"{nonce}\">\n{SCRIPT}</script>\n</body>\n</html>\n",
            group = Text(group.unwrap_or("none yet")),
            pid = status.pid.unwrap_or_default(),
            version = self.version,
        )
    }
}

/// The time at which a page is rendered.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// Monotonic time, used for events and samples.
    uptime: Duration,
    /// Milliseconds since the Unix epoch, used for log entries.
    pub unix_ms: u64,
}

impl Now {
    /// Reads both clocks.
    #[must_use]
    pub fn read() -> Self {
        let unix = Duration::try_from(clock_gettime(ClockId::Realtime)).unwrap_or_default();
        Self {
            uptime: uptime(),
            unix_ms: u64::try_from(unix.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// Time since this machine was booted, including the time that it was suspended.
fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Severity of a status line. The text conveys it too, since colour alone is not accessible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tone {
    Good,
    Plain,
    Bad,
}

impl Tone {
    const fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Bad => "bad",
        }
    }
}

const HOW_TO_LOG_IN: &str = "<p class=\"card soft\">To see what clients have stored and requested, open the link that \
                             <code>quorate-agent login</code> prints.</p>";

const STYLE: &str = include_str!("page/style.css");
const SCRIPT: &str = include_str!("page/live.js");

/// Reload interval without JavaScript: long enough to read the page.
const RELOAD_SECONDS: u32 = 10;

/// Initial capacity of the page's buffer: the page's size for three members without running transfers.
const PAGE_BYTES_USUAL: usize = 32 << 10;

#[cfg(test)]
mod tests;
