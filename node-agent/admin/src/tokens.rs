//! `/v1/tokens`: the admin tokens with a scope.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use operator_api::admin::tokens::AdminToken;

use super::config::{live, respond};
use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Shared};

pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/tokens", get(list).post(create))
        .route("/v1/tokens/revoke", post(revoke))
}

async fn list(State(admin): Shared, _: Authorized) -> Result<Json<Vec<AdminToken>>, ErrorResponse> {
    let mut tokens = live(&admin)?.tokens();
    tokens.iter_mut().for_each(|token| token.sha256.clear());
    Ok(Json(tokens))
}

async fn create(
    State(admin): Shared,
    _: Authorized,
    Body(token): Body<AdminToken>,
) -> Result<Json<()>, ErrorResponse> {
    respond(&admin, live(&admin)?.create_token(token).await)
}

async fn revoke(
    State(admin): Shared,
    _: Authorized,
    Body(name): Body<String>,
) -> Result<Json<bool>, ErrorResponse> {
    respond(&admin, live(&admin)?.revoke_token(name).await)
}
