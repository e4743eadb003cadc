//! HTTP semantics for files: parses requests and builds response heads (RFC 9110, RFC 9112). No I/O; the time is an
//! argument.

mod body;
mod conditions;
mod credentials;
mod listing;
mod ranges;
mod types;

use std::net::SocketAddr;
use std::ops::Range;
use std::time::SystemTime;

use percent_encoding::percent_decode_str;
use tftp_core::state::FileVersion;

pub(crate) use body::{Decoder, Framing};
use conditions::{Conditions, Precondition};
use credentials::Credentials;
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

/// The status codes that are used (RFC 9110 §15).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Ok = 200,
    Created = 201,
    NoContent = 204,
    PartialContent = 206,
    MovedPermanently = 301,
    NotModified = 304,
    BadRequest = 400,
    Unauthorized = 401,
    Forbidden = 403,
    NotFound = 404,
    MethodNotAllowed = 405,
    RequestTimeout = 408,
    Conflict = 409,
    LengthRequired = 411,
    PreconditionFailed = 412,
    ContentTooLarge = 413,
    UnsupportedMediaType = 415,
    RangeNotSatisfiable = 416,
    HeadTooLarge = 431,
    ServerError = 500,
    NotImplemented = 501,
    Unavailable = 503,
    InsufficientStorage = 507,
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

impl Status {
    pub(crate) const fn code(self) -> u16 {
        self as u16
    }

    const fn reason(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Created => "Created",
            Self::NoContent => "No Content",
            Self::PartialContent => "Partial Content",
            Self::MovedPermanently => "Moved Permanently",
            Self::NotModified => "Not Modified",
            Self::BadRequest => "Bad Request",
            Self::Unauthorized => "Unauthorized",
            Self::Forbidden => "Forbidden",
            Self::NotFound => "Not Found",
            Self::MethodNotAllowed => "Method Not Allowed",
            Self::RequestTimeout => "Request Timeout",
            Self::Conflict => "Conflict",
            Self::LengthRequired => "Length Required",
            Self::PreconditionFailed => "Precondition Failed",
            Self::ContentTooLarge => "Content Too Large",
            Self::UnsupportedMediaType => "Unsupported Media Type",
            Self::RangeNotSatisfiable => "Range Not Satisfiable",
            Self::HeadTooLarge => "Request Header Fields Too Large",
            Self::ServerError => "Internal Server Error",
            Self::NotImplemented => "Not Implemented",
            Self::Unavailable => "Service Unavailable",
            Self::InsufficientStorage => "Insufficient Storage",
        }
    }
}

/// Parses the first request in `bytes`.
pub(crate) fn parse(bytes: &[u8]) -> Parsed {
    let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
    let mut head = httparse::Request::new(&mut fields);
    let length = match head.parse(bytes) {
        Ok(httparse::Status::Complete(length)) if length <= HEAD_BYTES_MAX => length,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Parsed::Partial,
        Ok(_) | Err(httparse::Error::TooManyHeaders) => {
            return Parsed::Refused(Status::HeadTooLarge, "the request headers are too large");
        }
        Err(_) => return Parsed::Refused(Status::BadRequest, "malformed HTTP request"),
    };
    let method = match head.method {
        Some("GET") => Method::Get,
        Some("HEAD") => Method::Head,
        Some("PUT") => Method::Put,
        _ => Method::Other,
    };
    let (authority, target) = split_target(head.path.unwrap_or_default());
    let name = Vec::from_iter(percent_decode_str(target));
    let is_http_1_0 = head.version == Some(0);
    let mut request = Request {
        method,
        name: base::bytes::escape(&name).into_owned(),
        target: target.to_owned(),
        query: query_of(head.path.unwrap_or_default()).to_owned(),
        host: String::new(),
        user_agent: String::new(),
        credentials: None,
        server: None,
        keeps_alive: keeps_alive(head.headers, is_http_1_0),
        is_http_1_0,
        body: None,
        expects_continue: false,
        is_partial: false,
        is_encoded: false,
        conditions: Conditions::default(),
    };
    if let Err(why) = check_host(head.headers, is_http_1_0) {
        return Parsed::Refused(Status::BadRequest, why);
    }
    for field in head.headers.iter() {
        // None of the fields that we interpret has a valid non-UTF-8 value, so treat such values as empty.
        let value = str::from_utf8(field.value).unwrap_or_default().trim_ascii();
        if let Err((status, why)) = request.take(field.name, value) {
            return Parsed::Refused(status, why);
        }
    }
    if let Some(authority) = authority {
        // RFC 9112 §3.2.2: the target's host replaces `Host`. RFC 9110 §4.2.4 forbids credentials in it.
        if authority.is_empty() || !is_host(authority.as_bytes()) {
            return Parsed::Refused(Status::BadRequest, "the request target has no valid host");
        }
        authority.clone_into(&mut request.host);
    }
    // RFC 9112 §2.2 allows bare line feeds, which simple clients send. A proxy may not see them as line ends, and so
    // disagree on where the request ends: read neither a body nor a further request.
    if body::has_bare_line_feed(&bytes[..length]) {
        if request.has_body() {
            return Parsed::Refused(
                Status::BadRequest,
                "the lines of a request with a body must end with CRLF",
            );
        }
        request.keeps_alive = false;
    }
    Parsed::Request(Box::new(request), length)
}

/// Whether the connection stays open after the response (RFC 9112 §9.3).
fn keeps_alive(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> bool {
    let has = |option: &[u8]| {
        let connection = fields
            .iter()
            .filter(|field| field.name.eq_ignore_ascii_case("connection"));
        let mut options = connection.flat_map(|field| field.value.split(|byte| *byte == b','));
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
fn check_host(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> Result<(), &'static str> {
    let mut hosts = fields
        .iter()
        .filter(|field| field.name.eq_ignore_ascii_case("host"));
    match (hosts.next(), hosts.next()) {
        (None, _) if is_http_1_0 => Ok(()),
        (Some(host), None) if is_host(host.value.trim_ascii()) => Ok(()),
        _ => Err("the request needs exactly one valid Host header"),
    }
}

/// Determines the body framing from the value of `Transfer-Encoding` (RFC 9112 §6.1 and §6.3).
fn transfer_coding(value: &str, is_http_1_0: bool) -> Result<Framing, (Status, &'static str)> {
    let mut codings = value.rsplit(',').map(str::trim_ascii);
    if is_http_1_0 {
        Err((Status::BadRequest, "Transfer-Encoding is not allowed in HTTP/1.0"))
    } else if !codings
        .next()
        .is_some_and(|last| last.eq_ignore_ascii_case("chunked"))
    {
        Err((Status::BadRequest, "the last transfer coding must be `chunked`"))
    } else if codings.next().is_some() {
        Err((
            Status::NotImplemented,
            "only the `chunked` transfer coding is supported",
        ))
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
    fn take(&mut self, name: &str, value: &str) -> Result<(), (Status, &'static str)> {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        if is("transfer-encoding") || is("content-length") {
            // An ambiguous body length enables request smuggling (RFC 9112 §11.2).
            if self.body.is_some() {
                return Err((
                    Status::BadRequest,
                    "the request has more than one Content-Length or Transfer-Encoding header",
                ));
            }
            self.body = Some(if is("content-length") {
                let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
                let length = value.parse().ok().filter(|_| is_number);
                Framing::Sized(length.ok_or((Status::BadRequest, "Content-Length is not a valid number"))?)
            } else {
                transfer_coding(value, self.is_http_1_0)?
            });
        } else if is("expect") {
            // RFC 9110 §10.1.1: HTTP/1.0 has no interim responses.
            self.expects_continue = !self.is_http_1_0 && value.eq_ignore_ascii_case("100-continue");
        } else if is("host") {
            value.clone_into(&mut self.host);
        } else if is("user-agent") {
            value.clone_into(&mut self.user_agent);
        } else if is("authorization") {
            self.credentials = Credentials::parse(value);
        } else if is("content-range") {
            self.is_partial = true;
        } else if is("content-encoding") {
            self.is_encoded = !value.eq_ignore_ascii_case("identity");
        } else {
            self.conditions.take(name, value);
        }
        Ok(())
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
            return refused(
                Status::BadRequest,
                "partial uploads are not supported: omit Content-Range",
            );
        }
        if self.is_encoded {
            let text = "the file would be stored compressed: send it without Content-Encoding";
            return refused(Status::UnsupportedMediaType, text);
        }
        let Some(overwrite) = self.conditions.overwrite() else {
            let text = "the only precondition supported for uploads is `If-None-Match: *`";
            return refused(Status::NotImplemented, text);
        };
        match self.body {
            Some(framing) => Ok((framing, overwrite)),
            None => refused(
                Status::LengthRequired,
                "an upload needs Content-Length or chunked Transfer-Encoding",
            ),
        }
    }

    /// Builds the response for `file`, honouring the request's preconditions and ranges.
    pub(crate) fn respond(&self, file: &FileVersion, media: Media) -> HttpResponse {
        let tag = format!("\"{}\"", file.content);
        let modified = SystemTime::UNIX_EPOCH + std::time::Duration::from_millis(file.modified_unix_ms);
        let validators = vec![
            ("ETag", tag.clone()),
            ("Last-Modified", httpdate::fmt_http_date(modified)),
        ];
        match self.conditions.check(&tag, file.modified_unix_ms / 1000) {
            Precondition::Holds => {}
            Precondition::Unchanged => {
                return HttpResponse {
                    status: Status::NotModified,
                    fields: validators,
                    body: Body::Nothing,
                };
            }
            Precondition::Fails => {
                return HttpResponse::text(
                    Status::PreconditionFailed,
                    "the file has changed and no longer matches the request's precondition",
                );
            }
        }
        let ranges = self
            .conditions
            .ranges(&tag, file.modified_unix_ms / 1000, file.size);
        let mut response = HttpResponse::file(file, media, ranges);
        if response.status != Status::RangeNotSatisfiable {
            response.fields.splice(..0, validators);
        }
        response
    }
}

impl HttpResponse {
    /// The response with the satisfiable `ranges` of `file`, or with all of it.
    fn file(file: &FileVersion, media: Media, ranges: Option<Vec<Range<u64>>>) -> Self {
        let (mut media_type, mut content_range) = (media.media_type.to_owned(), None);
        let (status, parts) = match ranges {
            None => (Status::Ok, Part::only(0..file.size)),
            Some(ranges) if ranges.is_empty() => {
                let text = "the requested range is outside the file";
                let mut response = Self::text(Status::RangeNotSatisfiable, text);
                let size = format!("bytes */{}", file.size);
                response.fields.push(("Content-Range", size));
                return response;
            }
            Some(ranges) if ranges.len() == 1 => {
                content_range = Some(ranges::content_range(&ranges[0], file.size));
                (Status::PartialContent, Part::only(ranges[0].clone()))
            }
            Some(ranges) => {
                // No file contains its own hash.
                let boundary = file.content.to_string();
                media_type = format!("multipart/byteranges; boundary={boundary}");
                let parts = ranges::multipart(ranges, file.size, media.media_type, &boundary);
                (Status::PartialContent, parts)
            }
        };
        let mut fields = vec![
            ("Accept-Ranges", "bytes".to_owned()),
            ("Content-Type", media_type),
            // Disable MIME sniffing, so that a browser runs no file of another type as a page.
            ("X-Content-Type-Options", "nosniff".to_owned()),
        ];
        fields.extend(content_range.map(|range| ("Content-Range", range)));
        if media.is_sandboxed {
            fields.push(("Content-Security-Policy", "sandbox".to_owned()));
        }
        Self {
            status,
            fields,
            body: Body::File(parts),
        }
    }

    /// A plain-text response with a one-line message.
    pub(crate) fn text(status: Status, text: &str) -> Self {
        let mut fields = vec![("Content-Type", "text/plain; charset=utf-8".to_owned())];
        if status == Status::Unavailable {
            fields.push(("Retry-After", "1".to_owned()));
        } else if status == Status::Unauthorized {
            fields.push(("WWW-Authenticate", credentials::CHALLENGE.to_owned()));
        }
        Self {
            status,
            fields,
            body: Body::Text(format!("{text}\n")),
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
        let mut response = Self::text(Status::MethodNotAllowed, text);
        response.fields.push(("Allow", methods.to_owned()));
        response
    }

    /// The response to a successful upload: 201 if the file `is_new`, otherwise 204.
    pub(crate) fn stored(file: &FileVersion, is_new: bool) -> Self {
        Self {
            status: if is_new {
                Status::Created
            } else {
                Status::NoContent
            },
            fields: vec![("ETag", format!("\"{}\"", file.content))],
            body: Body::Nothing,
        }
    }

    /// The response for a directory listing of `bytes` bytes.
    pub(crate) fn page(bytes: u64) -> Self {
        Self {
            status: Status::Ok,
            fields: vec![
                ("Content-Type", "text/html; charset=utf-8".to_owned()),
                (
                    "Content-Security-Policy",
                    "sandbox; default-src 'none'".to_owned(),
                ),
            ],
            body: Body::File(Part::only(0..bytes)),
        }
    }

    /// Redirects a request for the directory `target` to the same path with a trailing slash.
    pub(crate) fn moved(target: &str) -> Self {
        let mut response = Self::text(
            Status::MovedPermanently,
            "this is a directory: add a trailing slash",
        );
        // A location that starts with two slashes would redirect to another host.
        let path = target.trim_start_matches(['/', '\\']);
        response.fields.push(("Location", format!("/{path}/")));
        response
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
        let mut head = format!(
            "HTTP/1.1 {} {}\r\nDate: {}\r\n",
            self.status.code(),
            self.status.reason(),
            httpdate::fmt_http_date(now)
        );
        // RFC 9110 §8.6: 204 and 304 responses have no body, so omit `Content-Length`.
        if !matches!(self.status, Status::NotModified | Status::NoContent) {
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
