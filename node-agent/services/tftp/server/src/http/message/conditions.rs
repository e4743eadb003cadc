//! Conditional requests and range requests (RFC 9110 §13 and §14).

use std::ops::Range;
use std::time::SystemTime;

/// The precondition and range headers of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Conditions {
    if_match: Option<String>,
    if_none_match: Option<String>,
    if_modified_since: Option<u64>,
    if_unmodified_since: Option<u64>,
    if_range: Option<String>,
    range: Option<String>,
}

impl Conditions {
    /// `field` returns the value of the header field with that name.
    pub(super) fn of<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Self {
        let text = |name| field(name).map(str::to_owned);
        Self {
            if_match: text("if-match"),
            if_none_match: text("if-none-match"),
            if_modified_since: field("if-modified-since").and_then(seconds),
            if_unmodified_since: field("if-unmodified-since").and_then(seconds),
            if_range: text("if-range"),
            range: text("range"),
        }
    }

    /// Whether an upload may overwrite a file. `None` if the client set preconditions that cannot be checked atomically
    /// with the commit.
    pub(super) fn overwrite(&self) -> Option<bool> {
        let others = [self.if_match.is_some(), self.if_unmodified_since.is_some()];
        match self.if_none_match.as_deref() {
            _ if others.contains(&true) => None,
            None => Some(true),
            Some("*") => Some(false),
            Some(_) => None,
        }
    }

    /// Whether the file is the version that the client expects; see [`Self::knows`]. RFC 9110 §13.2.2 checks this first.
    pub(super) fn expects(&self, tag: &str, modified: u64) -> bool {
        match &self.if_match {
            Some(tags) => lists(tags, tag, false),
            None => self.if_unmodified_since.is_none_or(|since| modified <= since),
        }
    }

    /// Whether the client's copy is current. `tag` is the file's entity tag, including its quotes, and `modified` is in
    /// seconds since the Unix epoch.
    pub(super) fn knows(&self, tag: &str, modified: u64) -> bool {
        match &self.if_none_match {
            Some(tags) => lists(tags, tag, true),
            // Require equal dates, although RFC 9110 §13.1.3 recommends "earlier or equal". A name rule can map the
            // name to a different file that is older than the client's copy, and the client must then get that file.
            None => self.if_modified_since == Some(modified),
        }
    }

    /// The requested byte ranges that are satisfiable, or `None` for the whole file.
    pub(super) fn ranges(&self, tag: &str, modified: u64, size: u64) -> Option<Vec<Range<u64>>> {
        let is_same = match &self.if_range {
            None => true,
            Some(own) if own.starts_with('"') => own == tag,
            // RFC 9110 §13.1.5: a date in `If-Range` must match the modification time exactly.
            Some(date) => seconds(date) == Some(modified),
        };
        super::ranges::parse(self.range.as_ref().filter(|_| is_same)?, size)
    }
}

/// Whether the list of entity tags contains `tag`. Weak tags match only if `may_be_weak` (RFC 9110 §8.8.3.2).
fn lists(tags: &str, tag: &str, may_be_weak: bool) -> bool {
    tags.split(',').map(str::trim).any(|listed| {
        let strong = listed.strip_prefix("W/").filter(|_| may_be_weak);
        listed == "*" || strong.unwrap_or(listed) == tag
    })
}

fn seconds(date: &str) -> Option<u64> {
    let date = httpdate::parse_http_date(date).ok()?;
    let since = date.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(since.as_secs())
}
