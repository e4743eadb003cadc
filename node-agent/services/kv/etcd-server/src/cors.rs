//! Cross-origin requests to the JSON gateway (the Fetch standard's CORS protocol). Pure.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderMap,
    HeaderValue, ORIGIN, VARY,
};

/// The web page on whose behalf a browser sends a request.
pub(crate) enum Origin {
    /// The request names none, or names this server. WebSocket clients that are no browsers do either.
    Own,
    /// `corsOrigins` lists it.
    Allowed(HeaderValue),
    Foreign,
}

impl Origin {
    pub(crate) fn of(headers: &HeaderMap, allowed: &[String]) -> Self {
        let Some(origin) = headers.get(ORIGIN) else {
            return Self::Own;
        };
        let host = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        if allowed
            .iter()
            .any(|allowed| allowed == "*" || allowed.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
        {
            Self::Allowed(origin.clone())
        } else if host
            .zip(headers.get(HOST))
            .is_some_and(|((_, host), own)| own == host)
        {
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
