//! `/v1/recovery`: reports what this member holds, and starts disaster recovery from it.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use operator_api::admin::{Holdings, LogEnd, Recover};

use super::membership::{Body, group_id};
use super::{Admin, Authorized, ErrorResponse, Shared};

/// The routes. Reading needs the token, too, because the response names files.
pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new().route("/v1/recovery", get(holdings).post(recover))
}

async fn holdings(State(admin): Shared, _: Authorized) -> Json<Holdings> {
    let replication::LogEnd { term, leader, index } = admin.control.log_end();
    let mut missing_files = admin
        .files
        .as_ref()
        .map_or_else(Vec::new, |files| files.missing());
    let missing_files_count = missing_files.len();
    missing_files.truncate(Holdings::MISSING_FILES_MAX);
    Json(Holdings {
        log_end: LogEnd {
            term,
            leader_id: leader,
            index,
        },
        missing_files_count,
        missing_files,
    })
}

/// Responds before the member restarts; its status then shows the new group.
async fn recover(
    State(admin): Shared,
    _: Authorized,
    Body(body): Body<Recover>,
) -> Result<StatusCode, ErrorResponse> {
    admin.control.recover(group_id(&body.group_id)?)?;
    Ok(StatusCode::ACCEPTED)
}
