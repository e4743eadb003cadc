//! `/v1/adc`: lists a chat hub's users, and accepts moderation commands (orders), such as a kick or a ban. Every route
//! needs the token, because the data is personal.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::BoxFuture;
use operator_api::admin::hub::{
    HubAccount, HubAudit, HubBan, HubBot, HubBotMessage, HubDone, HubEvents, HubImport, HubImportReport,
    HubLogin, HubMute, HubOrder, HubRename, HubUser,
};
use operator_api::admin::tokens::TokenScope;
use replication::NodeId;
use serde::Deserialize;

use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Shared};

/// The author that the hub's audit log records for moderation commands from this API.
pub const BY_ADMIN: &str = "the admin port";
/// The default and the longest wait for an event, in seconds.
const WAIT_SECONDS_MAX: u64 = 20;
/// Size limit of an import: about 400,000 accounts.
const IMPORT_BYTES_MAX: usize = 32 << 20;

/// The operations on an ADC chat hub that the admin API needs.
pub trait HubControl: Send + Sync + 'static {
    /// The users on the hub, as far as this member knows.
    fn users(&self) -> Vec<HubUser>;
    /// The current bans.
    fn bans(&self) -> Vec<HubBan>;
    /// The current mutes.
    fn mutes(&self) -> Vec<HubMute>;
    /// The login history.
    fn logins(&self) -> Vec<HubLogin>;
    /// The events from that number on, or from now on. Waits up to `wait` for the first. `token` is the name of the
    /// caller's token, here and below; `None` for the group's.
    fn events(
        &self,
        token: Option<String>,
        from: Option<u64>,
        wait: Duration,
    ) -> BoxFuture<'_, Result<HubEvents, HubError>>;
    /// Adds another hub's accounts and bans.
    fn import(&self, import: HubImport) -> BoxFuture<'_, Result<HubImportReport, HubError>>;
    /// The registered accounts.
    fn accounts(&self) -> Vec<HubAccount>;
    /// The audit log of operators' actions.
    fn audit(&self) -> Vec<HubAudit>;
    /// Executes a moderation command, such as a kick or a ban. Returns a description of the result.
    fn order(&self, token: Option<String>, order: HubOrder) -> BoxFuture<'_, Result<String, HubError>>;
    /// Gives an account another nick.
    fn rename(&self, rename: HubRename) -> BoxFuture<'_, Result<String, HubError>>;
    /// The bots.
    fn bots(&self) -> Vec<HubBot>;
    /// Adds or replaces a bot.
    fn put_bot(&self, bot: HubBot) -> BoxFuture<'_, Result<String, HubError>>;
    /// The name of the token of the bot with this nick, as the leader knows it.
    fn token_of_bot(&self, nick: String) -> BoxFuture<'_, Result<Option<String>, HubError>>;
    /// Removes the bot with this nick.
    fn remove_bot(&self, nick: String) -> BoxFuture<'_, Result<String, HubError>>;
    /// Sends a message of the bot whose token has this name.
    fn say(&self, token: String, message: HubBotMessage) -> BoxFuture<'_, Result<String, HubError>>;
}

/// Why a moderation command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HubError {
    /// This member is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command is invalid, or its target does not exist.
    #[error("{0}")]
    Refused(String),
    /// It is unknown whether the command was carried out, or this member cannot execute it.
    #[error("{0}")]
    Unavailable(String),
}

/// Builds the routes of the hub API. They return 404 if the service is not an ADC hub.
pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/adc/users", get(users))
        .route("/v1/adc/bans", get(bans))
        .route("/v1/adc/mutes", get(mutes))
        .route("/v1/adc/logins", get(logins))
        .route("/v1/adc/events", get(events))
        .route("/v1/adc/import", post(import))
        .route("/v1/adc/accounts", get(accounts))
        .route("/v1/adc/accounts/rename", post(rename))
        .route("/v1/adc/bots", get(bots).post(put_bot))
        .route("/v1/adc/bots/remove", post(remove_bot))
        .route("/v1/adc/say", post(say))
        .route("/v1/adc/audit", get(audit))
        .route("/v1/adc/orders", post(order))
}

async fn users(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubUser>>, ErrorResponse> {
    Ok(Json(admin.hub()?.users()))
}

async fn bans(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubBan>>, ErrorResponse> {
    Ok(Json(admin.hub()?.bans()))
}

async fn mutes(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubMute>>, ErrorResponse> {
    Ok(Json(admin.hub()?.mutes()))
}

async fn logins(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubLogin>>, ErrorResponse> {
    Ok(Json(admin.hub()?.logins()))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EventParameters {
    from: Option<u64>,
    wait_seconds: Option<u64>,
}

async fn events(
    State(admin): Shared,
    Authorized(scoped): Authorized,
    query: Result<Query<EventParameters>, QueryRejection>,
) -> Result<Json<HubEvents>, ErrorResponse> {
    let Query(query) =
        query.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let wait = Duration::from_secs(
        query
            .wait_seconds
            .unwrap_or(WAIT_SECONDS_MAX)
            .min(WAIT_SECONDS_MAX),
    );
    // A token of another scope may have taken the name of a bot's revoked one.
    let of_bot = scoped.as_ref().filter(|token| token.scope == TokenScope::Bot);
    let name = of_bot.map(|token| token.name.clone());
    let events = admin.hub()?.events(name, query.from, wait).await;
    // The token may have been revoked during the wait.
    if let Some(token) = scoped
        && !super::config::live(&admin)?.tokens().contains(&token)
    {
        return Err(super::access::wrong_token());
    }
    admin.respond(events)
}

async fn import(
    State(admin): Shared,
    _: Authorized,
    Body(import): Body<HubImport, IMPORT_BYTES_MAX>,
) -> Result<Json<HubImportReport>, ErrorResponse> {
    admin.respond(admin.hub()?.import(import).await)
}

async fn accounts(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubAccount>>, ErrorResponse> {
    Ok(Json(admin.hub()?.accounts()))
}

async fn audit(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubAudit>>, ErrorResponse> {
    Ok(Json(admin.hub()?.audit()))
}

async fn order(
    State(admin): Shared,
    Authorized(scoped): Authorized,
    Body(order): Body<HubOrder>,
) -> Result<Json<HubDone>, ErrorResponse> {
    // A bot could otherwise make itself an owner.
    if let (Some(token), HubOrder::PutAccount { .. } | HubOrder::RemoveAccount { .. }) = (&scoped, &order) {
        return Err(super::access::out_of_scope(token));
    }
    admin.done(admin.hub()?.order(scoped.map(|token| token.name), order).await)
}

async fn rename(
    State(admin): Shared,
    _: Authorized,
    Body(rename): Body<HubRename>,
) -> Result<Json<HubDone>, ErrorResponse> {
    admin.done(admin.hub()?.rename(rename).await)
}

async fn bots(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubBot>>, ErrorResponse> {
    Ok(Json(admin.hub()?.bots()))
}

async fn put_bot(
    State(admin): Shared,
    _: Authorized,
    Body(bot): Body<HubBot>,
) -> Result<Json<HubDone>, ErrorResponse> {
    admin.done(admin.hub()?.put_bot(bot).await)
}

/// Revokes the token first. If the request ends halfway, the bot is still listed, so a retry finds it.
async fn remove_bot(
    State(admin): Shared,
    _: Authorized,
    Body(nick): Body<String>,
) -> Result<Json<HubDone>, ErrorResponse> {
    let Json(name) = admin.respond(admin.hub()?.token_of_bot(nick.clone()).await)?;
    let live = super::config::live(&admin)?;
    let is_of_bot = |name: &String| {
        live.tokens()
            .iter()
            .any(|token| token.name == *name && token.scope == TokenScope::Bot)
    };
    if let Some(name) = name.filter(is_of_bot) {
        let Json(_) = super::config::respond(&admin, live.revoke_token(name).await)?;
    }
    admin.done(admin.hub()?.remove_bot(nick).await)
}

async fn say(
    State(admin): Shared,
    Authorized(scoped): Authorized,
    Body(message): Body<HubBotMessage>,
) -> Result<Json<HubDone>, ErrorResponse> {
    // No bot has a token without a name, so the hub refuses the group's token.
    let name = scoped.map(|token| token.name).unwrap_or_default();
    admin.done(admin.hub()?.say(name, message).await)
}

impl Admin {
    fn done(&self, result: Result<String, HubError>) -> Result<Json<HubDone>, ErrorResponse> {
        self.respond(result.map(|done| HubDone { done }))
    }

    fn respond<T>(&self, result: Result<T, HubError>) -> Result<Json<T>, ErrorResponse> {
        result.map(Json).map_err(|error| match error {
            HubError::NotLeader { leader } => self.misdirected(leader),
            HubError::Refused(reason) => ErrorResponse::new(StatusCode::CONFLICT, reason),
            HubError::Unavailable(reason) => ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, reason),
        })
    }

    fn hub(&self) -> Result<&dyn HubControl, ErrorResponse> {
        self.hub.as_deref().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service is not a hub", self.service),
            )
        })
    }
}
