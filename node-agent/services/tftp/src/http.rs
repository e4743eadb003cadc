//! HTTP semantics for files: parses requests and builds response heads (RFC 9110, RFC 9112). No I/O; the time is an
//! argument.

mod body;
mod conditions;
mod listing;
mod types;

use std::ops::Range;
use std::time::SystemTime;

use percent_encoding::percent_decode_str;

use crate::state::FileVersion;
pub(crate) use body::{Decoder, Framing};
use conditions::{Conditions, Precondition};
pub(crate) use listing::{Entry, listing};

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
    /// The file name: the percent-decoded path.
    pub(crate) name: String,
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
    /// This byte range of the file.
    File(Range<u64>),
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
        Ok(httparse::Status::Complete(length)) => length,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Parsed::Partial,
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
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
    let target = path_of(head.path.unwrap_or_default());
    let Ok(name) = percent_decode_str(target).decode_utf8() else {
        return Parsed::Refused(Status::NotFound, "the name of the file is not UTF-8");
    };
    let is_http_1_0 = head.version == Some(0);
    let mut request = Request {
        method,
        name: name.into_owned(),
        target: target.to_owned(),
        keeps_alive: !is_http_1_0,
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
    Parsed::Request(Box::new(request), length)
}

/// RFC 9112 §3.2: a request needs exactly one valid `Host` header. HTTP/1.0 may omit it.
fn check_host(fields: &[httparse::Header<'_>], is_http_1_0: bool) -> Result<(), &'static str> {
    // RFC 3986 §3.2.2 and §3.2.3: the characters of a host and its port.
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(byte);
    let mut hosts = fields
        .iter()
        .filter(|field| field.name.eq_ignore_ascii_case("host"));
    match (hosts.next(), hosts.next()) {
        (None, _) if is_http_1_0 => Ok(()),
        (Some(host), None) if host.value.trim_ascii().iter().all(is_allowed) => Ok(()),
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

/// Extracts the path from a request target, which may be in absolute form (RFC 9112 §3.2.2).
fn path_of(target: &str) -> &str {
    let path = match target.split_once("://") {
        Some((scheme, rest)) if !scheme.contains('/') => rest.find('/').map_or("/", |slash| &rest[slash..]),
        _ => target,
    };
    path.split(['?', '#']).next().unwrap_or_default()
}

impl Request {
    fn take(&mut self, name: &str, value: &str) -> Result<(), (Status, &'static str)> {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        if is("connection") {
            for option in value.split(',').map(str::trim_ascii) {
                if option.eq_ignore_ascii_case("close") {
                    self.keeps_alive = false;
                } else if self.is_http_1_0 && option.eq_ignore_ascii_case("keep-alive") {
                    self.keeps_alive = true;
                }
            }
        } else if is("transfer-encoding") || is("content-length") {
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

    /// Builds the response for `file`, honouring the request's preconditions and range.
    pub(crate) fn respond(&self, file: &FileVersion) -> HttpResponse {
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
        let (status, bytes) = match self
            .conditions
            .range(&tag, file.modified_unix_ms / 1000, file.size)
        {
            None => (Status::Ok, 0..file.size),
            Some(range) if range.is_empty() => {
                let mut response = HttpResponse::text(
                    Status::RangeNotSatisfiable,
                    "the requested range is outside the file",
                );
                response
                    .fields
                    .push(("Content-Range", format!("bytes */{}", file.size)));
                return response;
            }
            Some(range) => (Status::PartialContent, range),
        };
        let mut fields = validators;
        fields.push(("Accept-Ranges", "bytes".to_owned()));
        fields.push(("Content-Type", types::of(&self.name).to_owned()));
        // Disable MIME sniffing, so that a browser never runs a file as a page of this origin.
        fields.push(("X-Content-Type-Options", "nosniff".to_owned()));
        if status == Status::PartialContent {
            let (first, last) = (bytes.start, bytes.end - 1);
            fields.push(("Content-Range", format!("bytes {first}-{last}/{}", file.size)));
        }
        HttpResponse {
            status,
            fields,
            body: Body::File(bytes),
        }
    }
}

impl HttpResponse {
    /// A plain-text response with a one-line message.
    pub(crate) fn text(status: Status, text: &str) -> Self {
        let mut fields = vec![("Content-Type", "text/plain; charset=utf-8".to_owned())];
        if status == Status::Unavailable {
            fields.push(("Retry-After", "1".to_owned()));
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
            body: Body::File(0..bytes),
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
    fn length(&self) -> u64 {
        match &self.body {
            Body::Nothing => 0,
            Body::Text(text) => text.len() as u64,
            Body::File(range) => range.end - range.start,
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
