//! Who may use each route. A route without a row here cannot be reached.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use operator_api::AUTHORIZATION_SCHEME;
use operator_api::admin::tokens::AdminToken;
use operator_api::admin::tokens::TokenScope::{self, Backup, Bot, Files, Read};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::tls::Encrypted;
use super::{Admin, ErrorResponse, Shared};

/// The group's token permits everything. The lists name the scopes that are permitted too.
#[derive(Debug, Clone, Copy)]
enum Access {
    /// Anyone. Without a token, the response leaves out what the access rules protect.
    Public,
    /// Without a token, the group's access rules decide.
    Rules(&'static [TokenScope]),
    Token(&'static [TokenScope]),
    /// The route has no such method.
    Never,
}

use Access::{Never, Public, Rules, Token};
const GROUP: Access = Token(&[]);

/// Each path, with the access for reading it and for changing it. A path that ends with a slash covers all below it,
/// and the first match counts.
const ROUTES: &[(&str, Access, Access)] = &[
    ("/", Public, Never),
    ("/healthz", Public, Never),
    ("/readyz", Public, Never),
    ("/metrics", Public, Never),
    ("/v1/status", Public, Never),
    ("/v1/files", Rules(&[Read, Files, Backup]), Token(&[Files])),
    ("/v1/files/", Rules(&[Read, Files]), Token(&[Files])),
    ("/v1/names", Rules(&[Read, Files]), Never),
    ("/v1/devices", Rules(&[Read, Files]), Never),
    ("/v1/boot/", Rules(&[Read, Files]), Token(&[Files])),
    ("/v1/content/", Token(&[Read, Files, Backup]), Never),
    ("/v1/trash", Token(&[Read, Files]), Never),
    ("/v1/trash/undelete", Never, Token(&[Files])),
    ("/v1/trash/purge", Never, GROUP),
    ("/v1/sources/", Token(&[Read, Files]), GROUP),
    ("/v1/adc/orders", Never, Token(&[Bot])),
    ("/v1/adc/say", Never, Token(&[Bot])),
    ("/v1/adc/import", Never, GROUP),
    ("/v1/adc/accounts/rename", Never, GROUP),
    ("/v1/adc/bots", Token(&[Read, Bot]), GROUP),
    ("/v1/adc/bots/remove", Never, GROUP),
    ("/v1/adc/", Token(&[Read, Bot]), Never),
    ("/v1/backup", Token(&[Backup]), GROUP),
    ("/v1/backup/continuous", Public, Never),
    ("/v1/backup/origin", Public, Never),
    ("/v1/backup/record", Never, Token(&[Backup])),
    ("/v1/membership/", Never, GROUP),
    ("/v1/recovery", GROUP, GROUP),
    ("/v1/recovery/archive", GROUP, Never),
    ("/v1/config", GROUP, GROUP),
    ("/v1/config/", GROUP, GROUP),
    ("/v1/keys", GROUP, Never),
    ("/v1/keys/accept", Never, GROUP),
    ("/v1/tokens", GROUP, GROUP),
    ("/v1/tokens/revoke", Never, GROUP),
    // The relay passes on only a status without a token, and the other member checks the scope.
    ("/v1/members/", Public, Token(&[Read, Files, Backup, Bot])),
];

fn access(method: &Method, path: &str) -> Option<Access> {
    let covers =
        |route: &str| route == path || route != "/" && route.ends_with('/') && path.starts_with(route);
    let (_, read, change) = ROUTES.iter().find(|(route, ..)| covers(route))?;
    Some(if method.is_safe() { *read } else { *change })
}

/// Proof that a request carried a token that permits its route. It holds the token, unless that is the group's.
#[derive(Clone)]
pub(super) struct Authorized(pub(super) Option<AdminToken>);

impl Authorized {
    /// The caller's name in the audit log.
    pub(super) fn who(&self) -> &str {
        self.0.as_ref().map_or("the group's token", |token| &token.name)
    }
}

/// The caller of a request for which the token is optional.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reader {
    /// The caller sent a token that permits the route.
    Authorized,
    /// The caller is identified only by its IP address.
    Anonymous(IpAddr),
}

impl FromRequestParts<Arc<Admin>> for Authorized {
    type Rejection = ErrorResponse;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<Admin>) -> Result<Self, ErrorResponse> {
        parts.extensions.get().cloned().ok_or_else(wrong_token)
    }
}

impl FromRequestParts<Arc<Admin>> for Reader {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<Admin>) -> Result<Self, Self::Rejection> {
        Ok(parts
            .extensions
            .get::<Authorized>()
            .map_or(Self::Anonymous(client(parts)), |_| Self::Authorized))
    }
}

pub(super) fn needs_token(what: &str) -> ErrorResponse {
    let error = format!("{what} needs the group's token: send `Authorization: Bearer <token>`");
    ErrorResponse::new(StatusCode::UNAUTHORIZED, error)
}

pub(super) fn client(parts: &Parts) -> IpAddr {
    let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>();
    peer.map_or(Ipv6Addr::UNSPECIFIED.into(), |peer| peer.ip().to_canonical())
}

/// Admits or refuses every request, and logs those that change something.
pub(super) async fn decide(State(admin): Shared, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    match admit(&admin, &parts).await {
        Ok(Some(authorized)) => {
            if !parts.method.is_safe() {
                let log = if parts.uri.path().contains("/v1/files") {
                    base::audit::file_change
                } else {
                    base::audit::change
                };
                log(
                    &format!("{} {}", parts.method, parts.uri.path()),
                    authorized.who(),
                    &client(&parts).to_string(),
                );
            }
            parts.extensions.insert(authorized);
        }
        Ok(None) => {}
        Err(refusal) => {
            super::body::drain(super::body::timed(body)).await;
            return refusal.into_response();
        }
    }
    next.run(Request::from_parts(parts, body)).await
}

async fn admit(admin: &Admin, parts: &Parts) -> Result<Option<Authorized>, ErrorResponse> {
    if has_foreign_origin(&parts.headers) {
        return Err(forbidden("the admin port takes no requests from other web pages"));
    }
    let access = access(&parts.method, parts.uri.path()).ok_or_else(not_found)?;
    match (access, authenticate(admin, parts).await) {
        (Never, _) => Err(wrong_method()),
        (Rules(scopes) | Token(scopes), Ok(Authorized(Some(token)))) if !scopes.contains(&token.scope) => {
            base::audit::failed_login(
                &format!("{}, outside its scope", token.name),
                &client(parts).to_string(),
            );
            Err(out_of_scope(&token))
        }
        (_, Ok(authorized)) => Ok(Some(authorized)),
        (Token(_), Err(refusal)) => Err(refusal),
        (Rules(_), Err(_)) => admin.await_rules().await.map(|()| None),
        (Public, Err(_)) => Ok(None),
    }
}

async fn authenticate(admin: &Admin, parts: &Parts) -> Result<Authorized, ErrorResponse> {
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
        return Ok(Authorized(None));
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
    find().map(|token| Authorized(Some(token))).ok_or_else(|| {
        base::audit::failed_login("an admin token", &client(parts).to_string());
        wrong_token()
    })
}

impl Admin {
    fn scoped_tokens(&self) -> impl Iterator<Item = AdminToken> {
        self.config.iter().flat_map(member_config::LiveConfig::tokens)
    }

    async fn await_rules(&self) -> Result<(), ErrorResponse> {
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

pub(super) fn out_of_scope(token: &AdminToken) -> ErrorResponse {
    forbidden(&format!(
        "the scope of the token {} does not permit this request",
        token.name
    ))
}

pub(super) fn wrong_token() -> ErrorResponse {
    ErrorResponse::new(StatusCode::UNAUTHORIZED, "the token is not this group's token")
}

pub(super) fn not_found() -> ErrorResponse {
    ErrorResponse::new(
        StatusCode::NOT_FOUND,
        "there is no such page; GET / shows this member's status page",
    )
}

pub(super) fn wrong_method() -> ErrorResponse {
    ErrorResponse::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "this path does not support the request's HTTP method",
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A new route changes the expected list, also when it lies below a path that has a row.
    #[test]
    fn every_route_in_the_code_has_an_access_decision() {
        let mut rows = BTreeSet::new();
        for file in std::fs::read_dir("src").unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            for call in text.split(concat!(".route", "(")).skip(1) {
                let path = call.split('"').nth(1).unwrap();
                let [read, change] =
                    [Method::GET, Method::POST].map(|method| access(&method, path).expect(path));
                rows.insert(format!("{path}: read {read:?}, change {change:?}\n"));
            }
        }
        expect_test::expect_file!["../routes.txt"].assert_eq(&String::from_iter(rows));
    }
}
