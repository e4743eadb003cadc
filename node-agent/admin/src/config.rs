//! `/v1/config`: reads and changes the group's configuration. Reading needs the token too, because it holds secrets.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use base::blocking;
use member_config::{ChangeError, LiveConfig};
use operator_api::admin::config::{
    ApplyConfig, ConfigApplied, ConfigEdited, ConfigRevision, ConfigShown, EditConfig, Origins,
};
use operator_api::config::read_rules::ReadRules;
use replication::{CONFIG_BYTES_MAX, ConfigError, ProposeError};
use serde::Deserialize;

use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Shared};

/// Size limit of a request. It exceeds that of a stored version, whose refusal says more.
const REQUEST_BYTES_MAX: usize = 2 * CONFIG_BYTES_MAX;

pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/config", get(show).post(apply))
        .route("/v1/config/history", get(history))
        .route("/v1/config/origins", get(origins))
        .route("/v1/config/edit", post(edit))
        .route("/v1/config/confirm", post(confirm))
        .route(
            "/v1/config/former-rules",
            get(former_rules).post(add_former_rules),
        )
        .route("/v1/config/former-rules/drop", post(drop_former_rules))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    version: Option<u64>,
}

pub(super) fn live(admin: &Admin) -> Result<LiveConfig, ErrorResponse> {
    admin
        .config
        .clone()
        .ok_or_else(|| ErrorResponse::new(StatusCode::NOT_FOUND, "this member has no configuration"))
}

type VersionQuery = Result<Query<Parameters>, QueryRejection>;

async fn show(
    State(admin): Shared,
    _: Authorized,
    query: VersionQuery,
) -> Result<Json<ConfigShown>, ErrorResponse> {
    read(&admin, query, LiveConfig::shown).await
}

async fn origins(
    State(admin): Shared,
    _: Authorized,
    query: VersionQuery,
) -> Result<Json<Origins>, ErrorResponse> {
    read(&admin, query, LiveConfig::origins).await
}

async fn read<T: Send + 'static>(
    admin: &Admin,
    query: VersionQuery,
    part: fn(&LiveConfig, Option<u64>) -> anyhow::Result<T>,
) -> Result<Json<T>, ErrorResponse> {
    let Query(Parameters { version }) =
        query.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let live = live(admin)?;
    let shown = blocking(move || part(&live, version))
        .await
        .map_err(anyhow::Error::from)
        .flatten();
    shown
        .map(Json)
        .map_err(|error| ErrorResponse::new(StatusCode::CONFLICT, format!("{error:#}")))
}

async fn history(State(admin): Shared, _: Authorized) -> Result<Json<Vec<ConfigRevision>>, ErrorResponse> {
    let live = live(&admin)?;
    let history = blocking(move || live.history()).await;
    history
        .map(Json)
        .map_err(|error| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

async fn apply(
    State(admin): Shared,
    _: Authorized,
    Body(request): Body<ApplyConfig, REQUEST_BYTES_MAX>,
) -> Result<Json<ConfigApplied>, ErrorResponse> {
    respond(&admin, live(&admin)?.change(request).await)
}

async fn edit(
    State(admin): Shared,
    _: Authorized,
    Body(request): Body<EditConfig, REQUEST_BYTES_MAX>,
) -> Result<Json<ConfigEdited>, ErrorResponse> {
    respond(&admin, live(&admin)?.edit(request).await)
}

async fn confirm(State(admin): Shared, _: Authorized) -> Result<Json<u64>, ErrorResponse> {
    respond(&admin, live(&admin)?.confirm().await)
}

async fn former_rules(State(admin): Shared, _: Authorized) -> Result<Json<Vec<ReadRules>>, ErrorResponse> {
    Ok(Json(live(&admin)?.former_rules()))
}

async fn add_former_rules(
    State(admin): Shared,
    _: Authorized,
    Body(sets): Body<Vec<ReadRules>, REQUEST_BYTES_MAX>,
) -> Result<Json<u64>, ErrorResponse> {
    respond(&admin, live(&admin)?.add_former_rules(sets).await)
}

async fn drop_former_rules(State(admin): Shared, _: Authorized) -> Result<Json<u64>, ErrorResponse> {
    respond(&admin, live(&admin)?.drop_former_rules().await)
}

pub(super) fn respond<T>(admin: &Admin, changed: Result<T, ChangeError>) -> Result<Json<T>, ErrorResponse> {
    changed.map(Json).map_err(|error| {
        let status = match &error {
            ChangeError::NotLeader
            | ChangeError::Log(ConfigError::Propose(ProposeError::NotLeader { .. })) => {
                return admin.misdirected(admin.control.status().leader);
            }
            ChangeError::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
            ChangeError::Managed | ChangeError::Log(ConfigError::Outdated(_) | ConfigError::Unsupported) => {
                StatusCode::CONFLICT
            }
            ChangeError::Log(ConfigError::TooLarge(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            ChangeError::Log(ConfigError::Propose(ProposeError::StorageFull)) => {
                StatusCode::INSUFFICIENT_STORAGE
            }
            ChangeError::Log(ConfigError::Propose(_)) => StatusCode::SERVICE_UNAVAILABLE,
        };
        ErrorResponse::new(status, error.to_string())
    })
}
