//! Decides whether a request has the [`Access`] that its route needs.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use admin_client::route::Access::{self, Public, Rules, Token, TokenIfRules, TokenToChange};
use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use operator_api::AUTHORIZATION_SCHEME;
use operator_api::admin::tokens::AdminToken;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::tls::Encrypted;
use super::{Admin, ErrorResponse, Outcome};

/// The caller of an admitted request.
#[derive(Debug, Clone, Copy)]
pub enum Reader {
    /// The caller sent a token that permits the route.
    Authorized,
    /// The caller is identified only by its IP address.
    Anonymous(IpAddr),
}

/// The name in the audit log of a caller that has this token, or else the group's.
pub(super) fn who(token: Option<&AdminToken>) -> &str {
    token.map_or("the group's token", |token| &token.name)
}

/// Fails without the token, and says whether it is wrong or `what` lacks it.
pub fn ensure_token(reader: Reader, headers: &HeaderMap, what: &str) -> Outcome<()> {
    match headers.contains_key(header::AUTHORIZATION) {
        _ if matches!(reader, Reader::Authorized) => Ok(()),
        true => Err(wrong_token()),
        false => Err(needs_token(what)),
    }
}

/// Status 401: `what` needs a token, and the request has none.
pub fn needs_token(what: &str) -> ErrorResponse {
    let error = format!("{what} needs the group's token: send `Authorization: Bearer <token>`");
    ErrorResponse::new(StatusCode::UNAUTHORIZED, error)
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
    let (is_read_only, anonymous) = (parts.method.is_safe(), Reader::Anonymous(client(parts)));
    let token = match (access, authenticate(admin, parts).await) {
        (_, Ok(token)) => token,
        (Public, Err(_)) => return Ok((anonymous, None)),
        (TokenToChange(_), Err(_)) if is_read_only => return Ok((anonymous, None)),
        (Token(_) | TokenToChange(_), Err(refusal)) => return Err(refusal),
        (Rules(_), Err(_)) => return admin.await_rules().await.map(|()| (anonymous, None)),
        (TokenIfRules(_, what), Err(_)) => {
            admin.await_rules().await?;
            return match admin.view(anonymous).await?.is_restricted() {
                true => Err(needs_token(&format!("the group has access rules, so {what}"))),
                false => Ok((anonymous, None)),
            };
        }
    };
    let scopes = match access {
        Public => None,
        TokenToChange(_) if is_read_only => None,
        Rules(scopes) | TokenIfRules(scopes, _) | TokenToChange(scopes) | Token(scopes) => Some(scopes),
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
async fn authenticate(admin: &Admin, parts: &Parts) -> Outcome<Option<AdminToken>> {
    let tokens = (admin.tokens)();
    if tokens.is_empty() {
        return Err(forbidden(
            "this member accepts no changes: its configuration names no tokenFile",
        ));
    }
    let carried = bearer(&parts.headers).ok_or_else(|| {
        ErrorResponse::new(
            StatusCode::UNAUTHORIZED,
            "changes need the group's token: send `Authorization: Bearer <token>`",
        )
    })?;
    let needs_tls = admin
        .config
        .as_ref()
        .is_some_and(|live| live.effective().config.admin_tokens_need_tls);
    if needs_tls && parts.extensions.get::<Encrypted>().is_none() && !client(parts).is_loopback() {
        base::audit::failed_login("an admin token", &client(parts).to_string());
        return Err(forbidden(
            "the token is wrong, or was sent without TLS (adminTokensNeedTls)",
        ));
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
    fn scoped_tokens(&self) -> impl Iterator<Item = AdminToken> {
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
