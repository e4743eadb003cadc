//! HTTP semantics for files: parses requests and builds response heads (RFC 9110, RFC 9112). No I/O; the time is an
//! argument.

mod body;
mod conditions;
mod credentials;
mod listing;
mod ranges;
mod types;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use percent_encoding::percent_decode_str;
use tftp_core::state::FileVersion;

pub(crate) use body::{Decoder, Framing};
use conditions::Conditions;
use credentials::Credentials;
pub(crate) use http::StatusCode as Status;
pub(crate) use listing::{Entry, listing};
pub(crate) use ranges::Part;
pub(crate) use types::Media;

/// Maximum size of a request head in bytes. Browsers send about 2 KiB.
pub(crate) const HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum number of header fields in a request. Browsers and proxies send about thirty.
const FIELDS_MAX: usize = 100;

/// The request method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Download the file.
    Get,
    /// Like `GET`, without the response body.
    Head,
    /// Upload the request body as the file.
    Put,
    /// Any unsupported method.
    Other,
}

/// The parts of an HTTP request that matter for serving a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// The request path as sent, without the query.
    pub(crate) target: String,
    /// The file name: the percent-decoded path. Bytes that are not UTF-8 are [escaped](base::bytes).
    pub(crate) name: String,
    /// The query as sent, without the `?` and not yet percent-decoded. Empty if there is none.
    pub(crate) query: String,
    /// The `Host` header, which may include a port. Empty if there is none.
    pub(crate) host: String,
    /// The `User-Agent` header. Empty if there is none.
    pub(crate) user_agent: String,
    /// The Basic credentials in the `Authorization` header, not yet verified.
    pub(crate) credentials: Option<Credentials>,
    /// The local address that the client connected to. [`parse`] leaves it `None`, and the server fills it in.
    pub(crate) server: Option<SocketAddr>,
    /// Whether another request may follow on the connection.
    pub(crate) keeps_alive: bool,
    /// Whether the request is HTTP/1.0, where the response must confirm keep-alive explicitly.
    is_http_1_0: bool,
    /// The framing of the request body, if there is one. The body must be consumed before the next request is parsed.
    pub(crate) body: Option<Framing>,
    /// Whether the client waits for `100 Continue` before it sends the body (RFC 9110 §10.1.1).
    pub(crate) expects_continue: bool,
    /// Whether the request has a `Content-Range` or a `Content-Encoding`, respectively (RFC 9110 §14.5 and §8.4).
    is_partial: bool,
    is_encoded: bool,
    conditions: Conditions,
}

/// The result of parsing the bytes received on a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Parsed {
    /// The head is not complete yet.
    Partial,
    /// A request, and the length of its head.
    Request(Box<Request>, usize),
    /// An invalid request. The connection must be closed after the error response.
    Refused(Status, &'static str),
}

/// The body of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body {
    /// No body.
    Nothing,
    /// A human-readable message.
    Text(String),
    /// These parts of the file.
    File(Vec<Part>),
}

/// A response that is ready to be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HttpResponse {
    pub(crate) status: Status,
    fields: Vec<(&'static str, String)>,
    pub(crate) body: Body,
}

/// Parses the first request in `bytes`.
pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut head = httparse::Request::new(&mut fields);
    let length = match head.parse(bytes) {
        Ok(httparse::Status::Complete(length)) if length <= HEAD_BYTES_MAX => length,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Parsed::Partial,
        Ok(_) | Err(httparse::Error::TooManyHeaders) => {
            return Parsed::Refused(
                Status::REQUEST_HEADER_FIELDS_TOO_LARGE,
                "the request headers are too large",
            );
        }
        Err(_) => return Parsed::Refused(Status::BAD_REQUEST, "malformed HTTP request"),
    };
    match Request::try_new(&head, &bytes[..length]) {
        Ok(request) => Parsed::Request(Box::new(request), length),
        Err((status, why)) => Parsed::Refused(status, why),
    }
}

/// Why a request is invalid.
type Invalid = (Status, &'static str);

const fn bad(why: &'static str) -> Invalid {
    (Status::BAD_REQUEST, why)
}

/// The values of the header fields with this name.
fn values<'a>(fields: &[httparse::Header<'a>], name: &str) -> impl DoubleEndedIterator<Item = &'a [u8]> {
    let named = fields
        .iter()
        .filter(move |field| field.name.eq_ignore_ascii_case(name));
    named.map(|field| field.value.trim_ascii())
}

/// None of the fields that we interpret has a valid non-UTF-8 value, so such values count as empty.
fn text(value: &[u8]) -> &str {
    str::from_utf8(value).unwrap_or_default()
}

/// Whether the connection stays open after the response (RFC 9112 §9.3).
fn keeps_alive(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> bool {
    let has = |option: &[u8]| {
        let mut options = values(fields, "connection").flat_map(|value| value.split(|byte| *byte == b','));
        options.any(|sent| sent.trim_ascii().eq_ignore_ascii_case(option))
    };
    !has(b"close") && (!is_http_1_0 || has(b"keep-alive"))
}

/// Whether `text` has only the characters of a host and its port (RFC 3986 §3.2.2 and §3.2.3).
fn is_host(text: &[u8]) -> bool {
    text.iter()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(byte))
}

/// RFC 9112 §3.2: a request needs exactly one valid `Host` header. HTTP/1.0 may omit it.
fn check_host(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> Result<(), Invalid> {
    let mut hosts = values(fields, "host");
    match (hosts.next(), hosts.next()) {
        (None, _) if is_http_1_0 => Ok(()),
        (Some(host), None) if is_host(host) => Ok(()),
        _ => Err(bad("the request needs exactly one valid Host header")),
    }
}

/// Determines how the body ends, if there is one (RFC 9112 §6.3).
fn framing(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> Result<Option<Framing>, Invalid> {
    let lengths = values(fields, "content-length").map(|value| content_length(text(value)));
    let codings = values(fields, "transfer-encoding").map(|value| transfer_coding(text(value), is_http_1_0));
    let mut framings = lengths.chain(codings);
    let first = framings.next().transpose()?;
    // An ambiguous body length enables request smuggling (RFC 9112 §11.2).
    let why = "the request has more than one Content-Length or Transfer-Encoding header";
    framings.next().map_or(Ok(first), |_| Err(bad(why)))
}

fn content_length(value: &str) -> Result<Framing, Invalid> {
    match value.parse() {
        Ok(length) if value.bytes().all(|byte| byte.is_ascii_digit()) => Ok(Framing::Sized(length)),
        _ => Err(bad("Content-Length is not a valid number")),
    }
}

/// Parses the value of `Transfer-Encoding` (RFC 9112 §6.1).
fn transfer_coding(value: &str, is_http_1_0: bool) -> Result<Framing, Invalid> {
    let last = value.rsplit(',').next().unwrap_or_default().trim_ascii();
    if is_http_1_0 {
        Err(bad("Transfer-Encoding is not allowed in HTTP/1.0"))
    } else if !last.eq_ignore_ascii_case("chunked") {
        Err(bad("the last transfer coding must be `chunked`"))
    } else if value.contains(',') {
        let why = "only the `chunked` transfer coding is supported";
        Err((Status::NOT_IMPLEMENTED, why))
    } else {
        Ok(Framing::Chunked)
    }
}

/// Splits a request target into its authority, if it is in absolute form (RFC 9112 §3.2.2), and its path.
fn split_target(target: &str) -> (Option<&str>, &str) {
    let target = target.split(['?', '#']).next().unwrap_or_default();
    match target.split_once("://") {
        Some((scheme, rest)) if !scheme.contains('/') => match rest.find('/') {
            Some(slash) => (Some(&rest[..slash]), &rest[slash..]),
            None => (Some(rest), "/"),
        },
        _ => (None, target),
    }
}

/// Extracts the query from a request target (RFC 3986 §3.4).
fn query_of(target: &str) -> &str {
    let target = target.split('#').next().unwrap_or_default();
    target.split_once('?').map_or("", |(_, query)| query)
}

impl Request {
    /// Interprets a complete head, which was parsed from the bytes `sent`.
    fn try_new(head: &httparse::Request<'_, '_>, sent: &[u8]) -> Result<Self, Invalid> {
        let (fields, is_http_1_0) = (&*head.headers, head.version == Some(0));
        let field = |name: &str| values(fields, name).next_back().map(text);
        let (authority, target) = split_target(head.path.unwrap_or_default());
        check_host(fields, is_http_1_0)?;
        let body = framing(fields, is_http_1_0)?;
        // RFC 9112 §3.2.2: the target's host replaces `Host`. RFC 9110 §4.2.4 forbids credentials in it.
        if authority.is_some_and(|host| host.is_empty() || !is_host(host.as_bytes())) {
            return Err(bad("the request target has no valid host"));
        }
        // RFC 9112 §2.2 allows bare line feeds, which simple clients send. A proxy may not see them as line ends, and so
        // disagree on where the request ends: read neither a body nor a further request.
        let has_bare_line_feed = body::has_bare_line_feed(sent);
        let expects_continue =
            field("expect").is_some_and(|value| value.eq_ignore_ascii_case("100-continue"));
        let request = Self {
            method: match head.method {
                Some("GET") => Method::Get,
                Some("HEAD") => Method::Head,
                Some("PUT") => Method::Put,
                _ => Method::Other,
            },
            name: base::bytes::escape(&Vec::from_iter(percent_decode_str(target))).into_owned(),
            target: target.to_owned(),
            query: query_of(head.path.unwrap_or_default()).to_owned(),
            host: authority.or(field("host")).unwrap_or_default().to_owned(),
            user_agent: field("user-agent").unwrap_or_default().to_owned(),
            credentials: field("authorization").and_then(Credentials::parse),
            server: None,
            keeps_alive: keeps_alive(fields, is_http_1_0) && !has_bare_line_feed,
            is_http_1_0,
            body,
            // RFC 9110 §10.1.1: HTTP/1.0 has no interim responses.
            expects_continue: expects_continue && !is_http_1_0,
            is_partial: field("content-range").is_some(),
            is_encoded: field("content-encoding")
                .is_some_and(|value| !value.eq_ignore_ascii_case("identity")),
            conditions: Conditions::of(field),
        };
        if has_bare_line_feed && request.has_body() {
            return Err(bad("the lines of a request with a body must end with CRLF"));
        }
        Ok(request)
    }

    /// Whether the request has a non-empty body.
    pub(crate) fn has_body(&self) -> bool {
        !matches!(self.body, None | Some(Framing::Sized(0)))
    }

    /// Validates an upload. Returns the framing of its body, and whether it may overwrite a file.
    ///
    /// # Errors
    /// The error response, when the request is not a plain upload of a whole file.
    pub(crate) fn upload(&self) -> Result<(Framing, bool), HttpResponse> {
        let refused = |status, text: &str| Err(HttpResponse::text(status, text));
        if self.is_partial {
            let text = "partial uploads are not supported: omit Content-Range";
            return refused(Status::BAD_REQUEST, text);
        }
        if self.is_encoded {
            let text = "the file would be stored compressed: send it without Content-Encoding";
            return refused(Status::UNSUPPORTED_MEDIA_TYPE, text);
        }
        let Some(overwrite) = self.conditions.overwrite() else {
            let text = "the only precondition supported for uploads is `If-None-Match: *`";
            return refused(Status::NOT_IMPLEMENTED, text);
        };
        let Some(framing) = self.body else {
            let text = "an upload needs Content-Length or chunked Transfer-Encoding";
            return refused(Status::LENGTH_REQUIRED, text);
        };
        Ok((framing, overwrite))
    }

    /// Builds the response for `file`, honouring the request's preconditions and ranges.
    pub(crate) fn respond(&self, file: &FileVersion, media: Media) -> HttpResponse {
        let (tag, modified) = (entity_tag(file), file.modified_unix_ms / 1000);
        if !self.conditions.expects(&tag, modified) {
            let text = "the file has changed and no longer matches the request's precondition";
            return HttpResponse::text(Status::PRECONDITION_FAILED, text);
        }
        let date = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_secs(modified));
        let validated = |status, body| {
            HttpResponse::new(status, body)
                .with("ETag", &tag)
                .with("Last-Modified", &date)
        };
        if self.conditions.knows(&tag, modified) {
            return validated(Status::NOT_MODIFIED, Body::Nothing);
        }
        let (mut media_type, mut content_range) = (media.media_type.to_owned(), None);
        let (status, parts) = match self.conditions.ranges(&tag, modified, file.size).as_deref() {
            None => (Status::OK, Part::only(0..file.size)),
            Some([]) => {
                let text = "the requested range is outside the file";
                let response = HttpResponse::text(Status::RANGE_NOT_SATISFIABLE, text);
                return response.with("Content-Range", format!("bytes */{}", file.size));
            }
            Some([range]) => {
                content_range = Some(("Content-Range", ranges::content_range(range, file.size)));
                (Status::PARTIAL_CONTENT, Part::only(range.clone()))
            }
            Some(ranges) => {
                // No file contains its own hash.
                let boundary = file.content.to_string();
                media_type = format!("multipart/byteranges; boundary={boundary}");
                let parts = ranges::multipart(ranges.to_vec(), file.size, media.media_type, &boundary);
                (Status::PARTIAL_CONTENT, parts)
            }
        };
        let mut response = validated(status, Body::File(parts))
            .with("Accept-Ranges", "bytes")
            .with("Content-Type", media_type)
            // Disable MIME sniffing, so that a browser runs no file of another type as a page.
            .with("X-Content-Type-Options", "nosniff");
        response.fields.extend(content_range);
        match media.is_sandboxed {
            true => response.with("Content-Security-Policy", "sandbox"),
            false => response,
        }
    }
}

fn entity_tag(file: &FileVersion) -> String {
    format!("\"{}\"", file.content)
}

impl HttpResponse {
    const fn new(status: Status, body: Body) -> Self {
        let fields = Vec::new();
        Self { status, fields, body }
    }

    fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    /// A plain-text response with a one-line message.
    pub(crate) fn text(status: Status, text: &str) -> Self {
        let body = Body::Text(format!("{text}\n"));
        let response = Self::new(status, body).with("Content-Type", "text/plain; charset=utf-8");
        match status {
            Status::SERVICE_UNAVAILABLE => response.with("Retry-After", "1"),
            Status::UNAUTHORIZED => response.with("WWW-Authenticate", credentials::CHALLENGE),
            _ => response,
        }
    }

    /// A 405 response that lists the allowed methods (RFC 9110 §15.5.6).
    pub(crate) fn not_allowed(takes_uploads: bool) -> Self {
        let (text, methods) = if takes_uploads {
            (
                "files are read with GET and HEAD, and stored with PUT",
                "GET, HEAD, PUT",
            )
        } else {
            ("this server is read-only: use GET or HEAD", "GET, HEAD")
        };
        Self::text(Status::METHOD_NOT_ALLOWED, text).with("Allow", methods)
    }

    /// The response to a successful upload: 201 if the file `is_new`, otherwise 204.
    pub(crate) fn stored(file: &FileVersion, is_new: bool) -> Self {
        let status = if is_new {
            Status::CREATED
        } else {
            Status::NO_CONTENT
        };
        Self::new(status, Body::Nothing).with("ETag", entity_tag(file))
    }

    /// The response for a directory listing of `bytes` bytes.
    pub(crate) fn page(bytes: u64) -> Self {
        Self::new(Status::OK, Body::File(Part::only(0..bytes)))
            .with("Content-Type", "text/html; charset=utf-8")
            .with("Content-Security-Policy", "sandbox; default-src 'none'")
    }

    /// Redirects a request for the directory `target` to the same path with a trailing slash.
    pub(crate) fn moved(target: &str) -> Self {
        let text = "this is a directory: add a trailing slash";
        // A location that starts with two slashes would redirect to another host.
        let path = target.trim_start_matches(['/', '\\']);
        Self::text(Status::MOVED_PERMANENTLY, text).with("Location", format!("/{path}/"))
    }

    /// The length of the body in bytes, also for `HEAD` requests.
    pub(crate) fn length(&self) -> u64 {
        match &self.body {
            Body::Nothing => 0,
            Body::Text(text) => text.len() as u64,
            Body::File(parts) => parts.iter().map(Part::length).sum(),
        }
    }

    /// Encodes the status line and header fields (RFC 9112 §4 and §5). Without `request`, adds `Connection: close`.
    pub(crate) fn head(&self, request: Option<&Request>, now: SystemTime) -> Vec<u8> {
        let date = httpdate::fmt_http_date(now);
        let mut head = format!("HTTP/1.1 {}\r\nDate: {date}\r\n", self.status);
        // RFC 9110 §8.6: 204 and 304 responses have no body, so omit `Content-Length`.
        if !matches!(self.status, Status::NOT_MODIFIED | Status::NO_CONTENT) {
            head.push_str(&format!("Content-Length: {}\r\n", self.length()));
        }
        for (name, value) in &self.fields {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        match request {
            Some(request) if request.keeps_alive && request.is_http_1_0 => {
                head.push_str("Connection: keep-alive\r\n")
            }
            Some(request) if request.keeps_alive => {}
            _ => head.push_str("Connection: close\r\n"),
        }
        head.push_str("\r\n");
        head.into_bytes()
    }
}

#[cfg(test)]
mod tests;
