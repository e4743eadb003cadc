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
    Router::new()
        .route("/v1/recovery", get(holdings).post(recover))
        .route("/v1/recovery/archive", get(compare_with_archive))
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

/// Counts the archive of continuous backup as a survivor: fails unless this member's log reaches as far.
async fn compare_with_archive(State(admin): Shared, _: Authorized) -> Result<StatusCode, ErrorResponse> {
    let options = admin
        .config
        .as_ref()
        .and_then(|live| live.effective().config.continuous_backup.clone());
    let Some((options, group)) = options.zip(admin.control.status().group_id) else {
        return Ok(StatusCode::NO_CONTENT);
    };
    let (own, place) = (admin.control.log_end().index, &options.archive.place);
    let why = match backup::last_archived_index(&options.archive, group).await {
        Ok(archived) if archived <= own => return Ok(StatusCode::NO_CONTENT),
        Ok(archived) => format!(
            "the archive {place} reaches log index {archived}, and this member only {own}: a restore from it loses less"
        ),
        Err(error) => format!("the archive {place} may have later changes than this member: {error:#}"),
    };
    Err(ErrorResponse::new(StatusCode::CONFLICT, why))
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
