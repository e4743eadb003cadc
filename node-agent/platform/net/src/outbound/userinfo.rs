//! Credentials in URLs (RFC 3986 §3.2.1): how they are sent, and how a URL is shown without them.

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// Parses an `http` or `https` URL. An error does not repeat the text, which may hold a password.
pub fn parse(text: &str) -> anyhow::Result<Url> {
    let url = Url::parse(text).context(match text.contains('@') {
        true => "it is not a valid URL (percent-encode `/`, `?` and `#` in a password)",
        false => "it is not a valid URL",
    })?;
    ensure!(
        matches!(url.scheme(), "http" | "https"),
        "it must begin with http:// or https://"
    );
    Ok(url)
}

/// The URL for messages and logs: without user name, password and query, which holds the token of a signed URL.
pub fn shown(url: &Url) -> String {
    let rest = &url[Position::BeforeHost..Position::AfterPath];
    format!("{}://{rest}", url.scheme())
}

/// Removes the user name and the password from a URL, and returns them decoded.
pub fn take(url: &mut Url) -> Option<(Vec<u8>, Vec<u8>)> {
    let decoded = |text| percent_decode_str(text).collect::<Vec<_>>();
    let (user, password) = (
        decoded(url.username()),
        decoded(url.password().unwrap_or_default()),
    );
    // Both fail only for URLs without a host, which have no credentials.
    url.set_username("").ok();
    url.set_password(None).ok();
    (!user.is_empty() || !password.is_empty()).then_some((user, password))
}

/// Like [`take`], but returns a header value for Basic authentication (RFC 7617).
pub fn take_basic(url: &mut Url) -> Option<HeaderValue> {
    let (user, password) = take(url)?;
    let encoded = BASE64_STANDARD.encode([user, password].join(&b':'));
    let mut value = HeaderValue::try_from(format!("Basic {encoded}")).expect("base64 is visible ASCII");
    value.set_sensitive(true);
    Some(value)
}
