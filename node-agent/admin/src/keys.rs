//! `/v1/keys`: the state of a rotation, and its confirmation.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use health::Monitor;
use operator_api::admin::config::KeysStatus;

use super::config::live;
use super::{Admin, Authorized, ErrorResponse, Shared};

pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/keys", get(status))
        .route("/v1/keys/accept", post(accept))
}

async fn status(State(admin): Shared, _: Authorized) -> Result<Json<KeysStatus>, ErrorResponse> {
    Ok(Json(KeysStatus {
        is_rotating: live(&admin)?.keys().is_rotating(),
    }))
}

async fn accept(State(admin): Shared, _: Authorized) -> Result<StatusCode, ErrorResponse> {
    let live = live(&admin)?;
    let peers = admin.monitor.as_ref().map(Monitor::peer_keys);
    let Some(peers) = peers.filter(|_| live.node().lease().is_valid() && !admin.is_witness) else {
        return Err(admin.misdirected(admin.control.status().leader));
    };
    let accepted = live.keys().accept(live.node(), &peers).await;
    accepted
        .map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| ErrorResponse::new(StatusCode::CONFLICT, error.to_string()))
}
