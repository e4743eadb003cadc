//! The status page's login. A token buys a link, and the link a cookie. Neither permits more than the page and the status.
//!
//! Both hold a *pass*: a time of expiry, signed with the token's key. So members store nothing, any of them accepts it, and
//! it ends with its token.

use std::net::IpAddr;
use std::time::Duration;

use admin_client::{TokenKey, endpoints};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use jiff::Timestamp;
use subtle::ConstantTimeEq as _;

use super::access::client;
use super::routes::{Call, Handlers};
use super::tls::Encrypted;
use super::{Admin, ErrorResponse, Outcome};

/// A kind of pass.
#[derive(Debug, Clone, Copy)]
enum Pass {
    Link,
    Cookie,
}

impl Pass {
    /// A link may stay in a terminal's or a browser's history, so it is short-lived.
    const fn lifetime(self) -> Duration {
        match self {
            Self::Link => Duration::from_mins(5),
            Self::Cookie => Duration::from_hours(12),
        }
    }

    fn issue(self, key: &TokenKey, now: Timestamp) -> String {
        self.until(key, (now + self.lifetime()).as_second())
    }

    fn until(self, key: &TokenKey, expiry: i64) -> String {
        format!("{expiry}.{}", key.sign_pass(&format!("{self:?} {expiry}")))
    }

    /// The one of `keys` that has issued `pass`, unless that has expired.
    fn issuer(
        self,
        pass: &str,
        mut keys: impl Iterator<Item = TokenKey>,
        now: Timestamp,
    ) -> Option<TokenKey> {
        let expiry = pass.split_once('.')?.0.parse().ok();
        let expiry = expiry.filter(|expiry| *expiry > now.as_second())?;
        keys.find(|key| self.until(key, expiry).as_bytes().ct_eq(pass.as_bytes()).into())
    }
}

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::LOGIN_LINK, link);
    handlers.add_raw(endpoints::LOGIN, log_in);
}

async fn link(call: Call, (): ()) -> Outcome<String> {
    let key = match &call.token {
        Some(token) => key_of(&token.sha256),
        None => keys(&call.admin).next(),
    };
    let ticket = Pass::Link.issue(&key.ok_or_else(super::wrong_token)?, Timestamp::now());
    Ok(endpoints::LOGIN.path.replace("{ticket}", &ticket))
}

async fn log_in(call: Call, _: Body) -> Outcome<Response> {
    let (admin, parts, now) = (&call.admin, &call.parts, Timestamp::now());
    let issuer = Pass::Link.issuer(call.name(), keys(admin), now);
    let Some(key) = issuer.filter(|_| admin.takes_credentials(parts)) else {
        base::audit::failed_login("a link to the status page", &client(parts).to_string());
        let why = "this link has expired, or was opened without TLS: `quorate-agent login` prints a new one";
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, why));
    };
    let cookie = format!(
        "{}{}; Max-Age={}; Path=/; HttpOnly; SameSite=Lax{}",
        cookie_prefix(admin),
        Pass::Cookie.issue(&key, now),
        Pass::Cookie.lifetime().as_secs(),
        parts.extensions.get::<Encrypted>().map_or("", |_| "; Secure"),
    );
    let headers = [(header::SET_COOKIE, cookie), (header::LOCATION, "/".to_owned())];
    Ok((StatusCode::SEE_OTHER, headers).into_response())
}

/// Whether the request has a valid cookie, or needs none because it stays on the machine of `quorate-agent local`.
pub(super) fn is_logged_in(admin: &Admin, parts: &Parts) -> bool {
    if admin.is_local && client(parts).is_loopback() && names_loopback(parts) {
        return true;
    }
    let prefix = cookie_prefix(admin);
    let headers = parts.headers.get_all(header::COOKIE).into_iter();
    let mut cookies = headers.flat_map(|cookies| cookies.to_str().unwrap_or_default().split(';'));
    let pass = cookies.find_map(|cookie| cookie.trim().strip_prefix(&prefix));
    admin.takes_credentials(parts)
        && pass.is_some_and(|pass| Pass::Cookie.issuer(pass, keys(admin), Timestamp::now()).is_some())
}

/// A web page can make its own name resolve to loopback (DNS rebinding), but that name stays in `Host`.
fn names_loopback(parts: &Parts) -> bool {
    let host = parts.headers.get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|host| {
        let address = host.host().trim_matches(['[', ']']).parse::<IpAddr>();
        host.host() == "localhost" || address.is_ok_and(|address| address.is_loopback())
    })
}

/// A browser sends a host's cookies to all of its ports, so each service has a name of its own.
fn cookie_prefix(admin: &Admin) -> String {
    format!("quorate-{}=", admin.service)
}

/// The keys of all valid tokens, starting with the group's.
fn keys(admin: &Admin) -> impl Iterator<Item = TokenKey> {
    let of_group = (admin.tokens)().into_iter();
    let scoped = admin.scoped_tokens().filter_map(|token| key_of(&token.sha256));
    of_group
        .map(|token| TokenKey::of_token(token.as_bytes()))
        .chain(scoped)
}

fn key_of(sha256: &str) -> Option<TokenKey> {
    Some(TokenKey::of_sha256(&hex::decode(sha256).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_is_valid_only_for_its_kind_its_token_and_its_lifetime() {
        let (key, now) = (
            |token: &str| TokenKey::of_token(token.as_bytes()),
            Timestamp::now(),
        );
        let link = Pass::Link.issue(&key("a"), now);
        let is_valid = |kind: Pass, pass: &str, token, minutes| {
            let keys = [key("other"), key(token)].into_iter();
            kind.issuer(pass, keys, now + Duration::from_mins(minutes))
                .is_some()
        };
        assert!(is_valid(Pass::Link, &link, "a", 4));
        assert!(!is_valid(Pass::Link, &link, "a", 5));
        assert!(!is_valid(Pass::Link, &link, "b", 0));
        assert!(!is_valid(Pass::Cookie, &link, "a", 0));
        assert!(!is_valid(Pass::Link, &format!("1{link}"), "a", 0));
    }
}
