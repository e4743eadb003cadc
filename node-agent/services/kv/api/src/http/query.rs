//! The query parameters.

use std::fmt::{Display, Write as _};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::text::{escaped, unescaped};
use crate::operation::{out_of_range, prefix, within};
use crate::{
    LIMIT, LIMIT_MAX, Lifetime, LogPosition, Operation, Refusal, RequestOptions, TIMEOUT_MS_MAX,
    TTL_SECONDS_MAX, Ticket, Token,
};

/// All query parameters and where they apply, for the error message about an unknown one.
const PARAMETERS: &str = "consistent, blocking, timeoutMs, session, seq, first and floor; raw for values; \
                          file, timestamps, offset and wholeLines for logs; \
                          prefix, after and limit for ranges; from and exact for watching; from and limit for \
                          journals; token for replies; ttlSeconds and lease for keys that expire";

/// Maximum number of characters of an invalid value to quote in an error message.
const VALUE_CHARS_SHOWN: usize = 40;

/// The query parameters of one request. Omitted ones have their default values.
// The comments describe the parameters in `docs/openapi.json`.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename_all = "camelCase"))]
pub(crate) struct Query {
    /// `false` lets the receiving member respond without a quorum: reads may be stale, and writes may be queued as
    /// offline writes.
    #[cfg_attr(test, schemars(extend("default" = true)))]
    consistent: Option<bool>,
    /// `true` disables the timeout.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    blocking: bool,
    /// Timeout in milliseconds. A request that times out is never applied. The default is 1000, or 50 for writes with
    /// `consistent=false`. Cannot be combined with `blocking`.
    #[cfg_attr(test, schemars(range(min = 1, max = TIMEOUT_MS_MAX)))]
    timeout_ms: Option<u64>,
    /// ID of the client's session. Together with `seq` it makes the request idempotent: retries with the same two
    /// numbers are applied only once.
    #[cfg_attr(test, schemars(range(min = 1)))]
    session: Option<u64>,
    /// Sequence number of the request in the session.
    #[cfg_attr(test, schemars(range(min = 1)))]
    seq: Option<u64>,
    /// `true` if this is the first attempt with this `session` and `seq`, or this `Idempotency-Key`.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    first: bool,
    /// The lowest sequence number that the client is still waiting for. The store may drop the outcomes of lower ones.
    #[cfg_attr(test, schemars(extend("default" = 0)))]
    floor: u64,
    /// `true` returns only the stored bytes instead of JSON.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    raw: bool,
    /// `true` leaves an unterminated last line for a later call.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    whole_lines: bool,
    /// The identity of the file that the copy comes from. The file keeps it when it is rotated, and no other file of the
    /// server ever has it. Needs `offset`.
    #[cfg_attr(test, schemars(length(max = crate::KEY_BYTES_MAX)))]
    file: Option<Arc<str>>,
    /// `true` takes each line's position from the RFC 3339 timestamp with which it begins.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    timestamps: bool,
    /// With `file`, the number of bytes before the copy. With `timestamps`, the number of lines before the copy that have
    /// its first timestamp; if it is omitted, no line with that timestamp is extracted.
    offset: Option<u64>,
    /// The key prefix.
    #[cfg_attr(test, schemars(length(max = crate::KEY_BYTES_MAX)))]
    prefix: Option<Arc<str>>,
    /// Only keys that sort after this one are listed.
    #[cfg_attr(test, schemars(length(max = crate::KEY_BYTES_MAX)))]
    after: Option<Arc<str>>,
    /// Maximum number of results.
    #[cfg_attr(test, schemars(range(min = 1, max = LIMIT_MAX), extend("default" = LIMIT)))]
    limit: Option<u64>,
    /// The revision or journal entry number to start from.
    from: Option<u64>,
    /// `true` watches only the key that equals the prefix.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    exact: bool,
    /// The token that came with the message.
    token: Option<Token>,
    /// TTL in seconds, after which the key is deleted. Cannot be combined with `lease`.
    #[cfg_attr(test, schemars(range(min = 1, max = TTL_SECONDS_MAX)))]
    ttl_seconds: Option<u64>,
    /// ID of a lease. The key is deleted when the lease expires or is revoked.
    #[cfg_attr(test, schemars(range(min = 1)))]
    lease: Option<u64>,
}

impl Query {
    /// Parses a query string. Each parameter may occur only once.
    pub(super) fn read(query: &str) -> Result<Self, Refusal> {
        let (mut read, mut seen) = (Self::default(), Vec::new());
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            if seen.contains(&name) {
                return Err(Refusal::bad(format!(
                    "the query parameter `{name}` is given twice"
                )));
            }
            seen.push(name);
            read.take(name, value)?;
        }
        Ok(read)
    }

    fn take(&mut self, name: &str, value: &str) -> Result<(), Refusal> {
        match name {
            "consistent" => self.consistent = Some(boolean(name, value)?),
            "blocking" => self.blocking = boolean(name, value)?,
            "timeoutMs" => self.timeout_ms = Some(number(name, value, 1..=TIMEOUT_MS_MAX)?),
            "session" => self.session = Some(number(name, value, 1..=u64::MAX)?),
            "seq" => self.seq = Some(number(name, value, 1..=u64::MAX)?),
            "first" => self.first = boolean(name, value)?,
            "floor" => self.floor = number(name, value, 0..=u64::MAX)?,
            "raw" => self.raw = value.is_empty() || boolean(name, value)?,
            "wholeLines" => self.whole_lines = boolean(name, value)?,
            "file" => self.file = Some(text(name, value)?),
            "timestamps" => self.timestamps = boolean(name, value)?,
            "offset" => self.offset = Some(number(name, value, 0..=u64::MAX)?),
            "prefix" => self.prefix = Some(text(name, value)?),
            "after" => self.after = Some(text(name, value)?),
            "limit" => self.limit = Some(number(name, value, 1..=LIMIT_MAX)?),
            "from" => self.from = Some(number(name, value, 0..=u64::MAX)?),
            "exact" => self.exact = boolean(name, value)?,
            "token" => self.token = Some(value.parse()?),
            "ttlSeconds" => self.ttl_seconds = Some(number(name, value, 1..=TTL_SECONDS_MAX)?),
            "lease" => self.lease = Some(number(name, value, 1..=u64::MAX)?),
            _ => {
                return Err(Refusal::bad(format!(
                    "there is no query parameter `{name}`: the parameters are {PARAMETERS}"
                )));
            }
        }
        Ok(())
    }

    /// The request options that the parameters specify.
    pub(super) fn terms(&self) -> Result<RequestOptions, Refusal> {
        let terms = RequestOptions {
            local: self.consistent == Some(false),
            blocking: self.blocking,
            timeout: self.timeout_ms.map(Duration::from_millis),
            request: None,
            floor: self.floor,
            first: self.first,
        };
        terms.numbered(self.session, self.seq)
    }

    /// Copies the query parameters that an operation accepts into that operation, and rejects all others. Returns the
    /// value of the parameter `raw`.
    pub(super) fn complete(
        &mut self,
        operation: &mut Operation,
        terms: &mut RequestOptions,
    ) -> Result<bool, Refusal> {
        let mut raw = false;
        match operation {
            Operation::Set { lifetime, .. } | Operation::Swap { lifetime, .. } => {
                *lifetime = Lifetime::new(self.ttl_seconds.take(), self.lease.take())?;
            }
            Operation::GrantLease { ttl_ms } => *ttl_ms = self.ttl_seconds.take().unwrap_or_default() * 1000,
            Operation::Range { prefix, after, limit } => {
                *prefix = self.prefix.take().unwrap_or_default();
                *after = self.after.take();
                *limit = self.limit();
            }
            Operation::DeleteRange { prefix } => {
                *prefix = self.prefix.take().ok_or_else(|| {
                    Refusal::bad(
                        "`prefix` is required: the prefix of the keys to delete, or empty for all keys",
                    )
                })?;
            }
            Operation::Watch { exact, from, .. } => {
                *exact = std::mem::take(&mut self.exact);
                *from = self.from.take();
            }
            Operation::Entries { from, limit, .. } => {
                *from = self.from.take();
                *limit = self.limit();
            }
            Operation::Outcome { ticket } | Operation::Cancel { ticket } => {
                let request = terms.request.take();
                *ticket = request.ok_or_else(|| {
                    Refusal::bad(
                        "`session` and `seq` are required: they name the request to look up or cancel",
                    )
                })?;
            }
            Operation::Reply { token, .. } => {
                let given = self.token.take();
                *token = given.ok_or_else(|| {
                    Refusal::bad("`token` is required: use the one that came with the message")
                })?;
            }
            Operation::Get { .. } | Operation::Send { .. } => raw = std::mem::take(&mut self.raw),
            Operation::Extract {
                position,
                whole_lines,
                ..
            } => {
                let timestamps = std::mem::take(&mut self.timestamps);
                *position = LogPosition::new(self.file.take(), timestamps, self.offset.take())?;
                *whole_lines = std::mem::take(&mut self.whole_lines);
                raw = std::mem::take(&mut self.raw);
            }
            _ => {}
        }
        self.check_nothing_is_left()?;
        Ok(raw)
    }

    fn limit(&mut self) -> usize {
        let limit = self.limit.take().and_then(|limit| usize::try_from(limit).ok());
        limit.unwrap_or(LIMIT)
    }

    fn check_nothing_is_left(&self) -> Result<(), Refusal> {
        let left = [
            ("wholeLines", self.whole_lines),
            ("file", self.file.is_some()),
            ("timestamps", self.timestamps),
            ("offset", self.offset.is_some()),
            ("prefix", self.prefix.is_some()),
            ("after", self.after.is_some()),
            ("limit", self.limit.is_some()),
            ("from", self.from.is_some()),
            ("exact", self.exact),
            ("token", self.token.is_some()),
            ("ttlSeconds", self.ttl_seconds.is_some()),
            ("lease", self.lease.is_some()),
            ("raw", self.raw),
        ];
        match left.into_iter().find(|(_, is_left)| *is_left) {
            Some((name, _)) => Err(Refusal::bad(format!(
                "this operation takes no `{name}`: leave it out"
            ))),
            None => Ok(()),
        }
    }
}

/// Appends the query string for an operation and its options to a path.
pub(super) fn write(operation: &Operation, terms: &RequestOptions, path: &mut String) {
    let mut separator = '?';
    let mut put = |name: &str, value: &dyn Display| {
        // Writing to a String cannot fail.
        write!(path, "{separator}{name}={value}").ok();
        separator = '&';
    };
    match operation {
        Operation::Set { lifetime, .. } | Operation::Swap { lifetime, .. } => match lifetime {
            Lifetime::Forever => {}
            Lifetime::Millis(ms) => put("ttlSeconds", &ms.div_ceil(1000)),
            Lifetime::Lease(lease) => put("lease", lease),
        },
        Operation::GrantLease { ttl_ms } => put("ttlSeconds", &ttl_ms.div_ceil(1000)),
        Operation::Range { prefix, after, limit } => {
            put("prefix", &escaped(prefix));
            if let Some(after) = after {
                put("after", &escaped(after));
            }
            put("limit", limit);
        }
        Operation::DeleteRange { prefix } => put("prefix", &escaped(prefix)),
        Operation::Watch { exact, from, .. } => {
            if *exact {
                put("exact", exact);
            }
            if let Some(from) = from {
                put("from", from);
            }
        }
        Operation::Entries { from, limit, .. } => {
            if let Some(from) = from {
                put("from", from);
            }
            put("limit", limit);
        }
        Operation::Outcome { ticket } | Operation::Cancel { ticket } => {
            put("session", &ticket.session);
            put("seq", &ticket.seq);
        }
        Operation::Reply { token, .. } => put("token", token),
        Operation::Extract {
            position,
            whole_lines,
            ..
        } => write_log(position, *whole_lines, &mut put),
        _ => {}
    }
    if terms.local {
        put("consistent", &false);
    }
    if terms.blocking {
        put("blocking", &true);
    }
    if let Some(timeout) = terms.timeout {
        put("timeoutMs", &timeout.as_millis().clamp(1, TIMEOUT_MS_MAX.into()));
    }
    if let Some(Ticket { session, seq }) = terms.request {
        put("session", &session);
        put("seq", &seq);
        put("floor", &terms.floor);
        if terms.first {
            put("first", &true);
        }
    }
}

fn write_log(position: &LogPosition, whole_lines: bool, put: &mut impl FnMut(&str, &dyn Display)) {
    match position {
        LogPosition::Unknown => {}
        LogPosition::File { identity, offset } => {
            put("file", &escaped(identity));
            put("offset", offset);
        }
        LogPosition::Timestamps { offset } => {
            put("timestamps", &true);
            offset.inspect(|offset| put("offset", offset));
        }
    }
    if whole_lines {
        put("wholeLines", &true);
    }
}

fn boolean(name: &str, value: &str) -> Result<bool, Refusal> {
    match value {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => Err(Refusal::bad(format!(
            "`{name}` is `{}`: it must be true or false",
            shown(value)
        ))),
    }
}

fn number(name: &str, value: &str, range: RangeInclusive<u64>) -> Result<u64, Refusal> {
    match value.parse() {
        Ok(number) => within(name, number, &range),
        Err(_) => Err(out_of_range(name, shown(value), &range)),
    }
}

/// Truncates an invalid value for an error message.
fn shown(value: &str) -> String {
    value
        .chars()
        .take(VALUE_CHARS_SHOWN)
        .flat_map(char::escape_debug)
        .collect()
}

fn text(name: &str, value: &str) -> Result<Arc<str>, Refusal> {
    let what = format_args!("`{name}`");
    prefix(&unescaped(value, what)?, what)
}
