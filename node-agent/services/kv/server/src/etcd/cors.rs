//! Cross-origin requests to the JSON gateway (the Fetch standard's CORS protocol). Pure.

use hyper::Request;
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderMap,
    HeaderValue, ORIGIN, VARY,
};
use hyper::http::uri::Authority;

/// The web page on whose behalf a browser sends a request.
pub(crate) enum Origin {
    /// The request names none, or names this server. WebSocket clients that are no browsers do either.
    Own,
    /// `corsOrigins` lists it.
    Allowed(HeaderValue),
    Foreign,
}

/// Whether a web page sent a request, and its origin is neither this server nor `allowed`. Browsers send some POST requests
/// and WebSocket handshakes without asking first, so the server has to refuse them.
#[must_use]
pub fn has_foreign_origin<B>(request: &Request<B>, allowed: &[String]) -> bool {
    matches!(Origin::of(request, allowed), Origin::Foreign)
}

impl Origin {
    pub(crate) fn of<B>(request: &Request<B>, allowed: &[String]) -> Self {
        let headers = request.headers();
        let Some(origin) = headers.get(ORIGIN) else {
            return Self::Own;
        };
        let host = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        // HTTP/2 has the host in the URI.
        let own = request
            .uri()
            .authority()
            .map(Authority::as_str)
            .or_else(|| headers.get(HOST)?.to_str().ok());
        if allowed
            .iter()
            .any(|allowed| allowed == "*" || allowed.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
        {
            Self::Allowed(origin.clone())
        } else if host.zip(own).is_some_and(|((_, host), own)| own == host) {
            Self::Own
        } else {
            Self::Foreign
        }
    }

    /// Adds the headers that let an allowed page read the response.
    pub(crate) fn permit(self, headers: &mut HeaderMap) {
        if let Self::Allowed(origin) = self {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(
                ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static("GET, POST, OPTIONS"),
            );
            headers.insert(
                ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static("accept, authorization, content-type"),
            );
            headers.insert(VARY, HeaderValue::from_static("origin"));
        }
    }
}
