//! `/v1/adc`: lists a chat hub's users, and accepts moderation commands (orders), such as a kick or a ban. Every route
//! needs the token, because the data is personal.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::BoxFuture;
use operator_api::admin::hub::{HubAccount, HubAudit, HubBan, HubDone, HubOrder, HubUser};
use replication::NodeId;

use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Shared};

/// The author that the hub's audit log records for moderation commands from this API.
pub(crate) const BY_ADMIN: &str = "the admin port";

/// The operations on an ADC chat hub that the admin API needs.
pub(crate) trait HubControl: Send + Sync + 'static {
    /// The users on the hub, as far as this member knows.
    fn users(&self) -> Vec<HubUser>;
    /// The current bans.
    fn bans(&self) -> Vec<HubBan>;
    /// The registered accounts.
    fn accounts(&self) -> Vec<HubAccount>;
    /// The audit log of operators' actions.
    fn audit(&self) -> Vec<HubAudit>;
    /// Executes a moderation command, such as a kick or a ban. Returns a description of the result.
    fn order(&self, order: HubOrder) -> BoxFuture<'_, Result<String, HubError>>;
}

/// Why a moderation command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HubError {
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
        .route("/v1/adc/accounts", get(accounts))
        .route("/v1/adc/audit", get(audit))
        .route("/v1/adc/orders", post(order))
}

async fn users(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubUser>>, ErrorResponse> {
    Ok(Json(admin.hub()?.users()))
}

async fn bans(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubBan>>, ErrorResponse> {
    Ok(Json(admin.hub()?.bans()))
}

async fn accounts(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubAccount>>, ErrorResponse> {
    Ok(Json(admin.hub()?.accounts()))
}

async fn audit(State(admin): Shared, _: Authorized) -> Result<Json<Vec<HubAudit>>, ErrorResponse> {
    Ok(Json(admin.hub()?.audit()))
}

async fn order(
    State(admin): Shared,
    _: Authorized,
    Body(order): Body<HubOrder>,
) -> Result<Json<HubDone>, ErrorResponse> {
    match admin.hub()?.order(order).await {
        Ok(done) => Ok(Json(HubDone { done })),
        Err(HubError::NotLeader { leader }) => Err(admin.misdirected(leader)),
        Err(HubError::Refused(reason)) => Err(ErrorResponse::new(StatusCode::CONFLICT, reason)),
        Err(HubError::Unavailable(reason)) => {
            Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, reason))
        }
    }
}

impl Admin {
    fn hub(&self) -> Result<&dyn HubControl, ErrorResponse> {
        self.hub.as_deref().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service is not a hub", self.service),
            )
        })
    }
}
