//! Decides whether a request has the [`Access`] that its route needs.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use admin_client::route::Access::{self, Public, Token, TokenToChange};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use operator_api::AUTHORIZATION_SCHEME;
use operator_api::admin::tokens::AdminToken;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::tls::Encrypted;
use super::{Admin, ErrorResponse, Outcome, login};

/// The caller of an admitted request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// The caller has a token that permits the route. On a public route, a login is enough.
    Authorized,
    /// The caller may see nothing that clients have stored or requested.
    Anonymous,
}

/// The name in the audit log of a caller that has this token, or else the group's.
pub(super) fn who(token: Option<&AdminToken>) -> &str {
    token.map_or("the group's token", |token| &token.name)
}

pub(super) fn client(parts: &Parts) -> IpAddr {
    let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    peer.map_or(Ipv6Addr::UNSPECIFIED.into(), |peer| peer.ip().to_canonical())
}

/// Admits or refuses a request, and logs it if it changes something. Returns the caller, and its token unless that is
/// the group's.
pub(super) async fn decide(
    admin: &Admin,
    access: Access,
    parts: &Parts,
) -> Outcome<(Reader, Option<AdminToken>)> {
    if has_foreign_origin(&parts.headers) {
        return Err(forbidden("the admin port takes no requests from other web pages"));
    }
    let is_read_only = parts.method.is_safe();
    let token = match (access, authenticate(admin, parts).await) {
        (_, Ok(token)) => token,
        (Public, Err(_)) if login::is_logged_in(admin, parts) => return Ok((Reader::Authorized, None)),
        (Public, Err(_)) => return Ok((Reader::Anonymous, None)),
        (TokenToChange(_), Err(_)) if is_read_only => return Ok((Reader::Anonymous, None)),
        (Token(_) | TokenToChange(_), Err(refusal)) => return Err(refusal),
    };
    let scopes = match access {
        Public => None,
        TokenToChange(_) if is_read_only => None,
        TokenToChange(scopes) | Token(scopes) => Some(scopes),
    };
    let from = client(parts).to_string();
    if let (Some(token), Some(scopes)) = (&token, scopes)
        && !scopes.contains(&token.scope)
    {
        base::audit::failed_login(&format!("{}, outside its scope", token.name), &from);
        return Err(out_of_scope(token));
    }
    if !is_read_only {
        let log = if parts.uri.path().contains("/v1/files") {
            base::audit::file_change
        } else {
            base::audit::change
        };
        log(
            &format!("{} {}", parts.method, parts.uri.path()),
            who(token.as_ref()),
            &from,
        );
    }
    Ok((Reader::Authorized, token))
}

/// Returns the request's token, or `None` if that is the group's. Fails without a valid one.
pub(super) async fn authenticate(admin: &Admin, parts: &Parts) -> Outcome<Option<AdminToken>> {
    let tokens = (admin.tokens)();
    if tokens.is_empty() {
        return Err(forbidden(
            "this member accepts no token: its configuration names no tokenFile",
        ));
    }
    let carried = bearer(&parts.headers).ok_or_else(|| {
        ErrorResponse::new(
            StatusCode::UNAUTHORIZED,
            "this needs the group's token: pass --token-file, or send `Authorization: Bearer <token>`",
        )
    })?;
    if !admin.takes_credentials(parts) {
        base::audit::failed_login("an admin token", &client(parts).to_string());
        return Err(forbidden("a token needs TLS, except on loopback: use https://"));
    }
    // Compare in constant time, so that timing does not reveal a correct prefix.
    if tokens.iter().any(|token| carried.ct_eq(token.as_bytes()).into()) {
        return Ok(None);
    }
    let digest = hex::encode(Sha256::digest(carried));
    let find = || {
        admin
            .scoped_tokens()
            .find(|token| token.sha256.as_bytes().ct_eq(digest.as_bytes()).into())
    };
    if find().is_some() {
        // A version that is not in force yet may have revoked it.
        admin.await_rules().await?;
    }
    find().map(Some).ok_or_else(|| {
        base::audit::failed_login("an admin token", &client(parts).to_string());
        wrong_token()
    })
}

impl Admin {
    /// Whether a token or a login may arrive over this request's connection.
    pub(super) fn takes_credentials(&self, parts: &Parts) -> bool {
        let needs_tls = |live: &crate::config::LiveConfig| live.effective().config.admin_tokens_need_tls;
        parts.extensions.get::<Encrypted>().is_some()
            || client(parts).is_loopback()
            || !self.config.as_ref().is_some_and(needs_tls)
    }

    pub(super) fn scoped_tokens(&self) -> impl Iterator<Item = AdminToken> {
        self.config.iter().flat_map(crate::config::LiveConfig::tokens)
    }

    async fn await_rules(&self) -> Outcome<()> {
        let Some(config) = &self.config else {
            return Ok(());
        };
        let rules = config.node().await_rules().await;
        rules
            .map(drop)
            .map_err(|why| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string()))
    }
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, rest) = headers
        .get(header::AUTHORIZATION)?
        .as_bytes()
        .split_at_checked(AUTHORIZATION_SCHEME.len())?;
    // RFC 9110 §11.1: the scheme's name is case-insensitive.
    rest.strip_prefix(b" ")
        .filter(|_| scheme.eq_ignore_ascii_case(AUTHORIZATION_SCHEME.as_bytes()))
}

fn has_foreign_origin(headers: &HeaderMap) -> bool {
    let is_own =
        |origin: &HeaderValue| Some(origin.to_str().ok()?.split_once("://")?.1 == headers.get(header::HOST)?);
    headers
        .get(header::ORIGIN)
        .is_some_and(|origin| is_own(origin) != Some(true))
}

fn forbidden(why: &str) -> ErrorResponse {
    ErrorResponse::new(StatusCode::FORBIDDEN, why)
}

/// Status 403: the scope of a valid token does not permit the request.
pub fn out_of_scope(token: &AdminToken) -> ErrorResponse {
    forbidden(&format!(
        "the scope of the token {} does not permit this request",
        token.name
    ))
}

/// Status 401: the token is unknown or revoked.
pub fn wrong_token() -> ErrorResponse {
    ErrorResponse::new(StatusCode::UNAUTHORIZED, "the token is not this group's token")
}
