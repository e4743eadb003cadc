//! `/v1/trash` and `/v1/sources`: brings removed files back, and settles a source's differences. Reading needs the token
//! too, because access rules may hide the names.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::BoxFuture;
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, Undeleted, VERSIONS_MAX};

use super::file_error::FileError;
use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Shared, accepts_stale};

/// Size limit of a request, with room for white space around each ID.
const REQUEST_BYTES_MAX: usize = 32 * VERSIONS_MAX;

/// The operations that keep a group from losing files. Only the leader serves them.
pub trait Trash: Send + Sync {
    /// Lists at most [`VERSIONS_MAX`] versions, oldest first. With `accepts_stale`, any member does.
    fn page(
        &self,
        query: TrashQuery,
        accepts_stale: bool,
    ) -> BoxFuture<'_, Result<Vec<TrashedFile>, FileError>>;
    /// Brings these versions back.
    fn undelete(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<Undeleted, FileError>>;
    /// Deletes these versions for good.
    fn purge(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<(), FileError>>;
    /// The directories in which a source has been seen.
    fn locations(&self, source: String) -> BoxFuture<'_, Result<Vec<String>, FileError>>;
    /// Whether the group has all files of a source.
    fn is_imported(&self, source: String) -> BoxFuture<'_, Result<bool, FileError>>;
    /// Settles the difference between a source and the group.
    fn decide(&self, source: String, decision: Decision) -> BoxFuture<'_, Result<(), FileError>>;
}

/// An administrator's decision about files that their source lacks.
#[derive(Debug, Clone, Copy)]
pub enum Decision {
    /// The group follows the source.
    Accept,
    /// The files stay, as if they had been added by hand.
    Keep,
}

pub(super) fn routes() -> Router<Arc<Admin>> {
    let deciding =
        |decision| post(move |admin, authorized, source| decide(admin, authorized, source, decision));
    Router::new()
        .route("/v1/trash", get(page))
        .route("/v1/trash/undelete", post(undelete))
        .route("/v1/trash/purge", post(purge))
        .route("/v1/sources/{name}/locations", get(locations))
        .route("/v1/sources/{name}/imported", get(is_imported))
        .route("/v1/sources/{name}/accept", deciding(Decision::Accept))
        .route("/v1/sources/{name}/keep", deciding(Decision::Keep))
}

fn trash(admin: &Admin) -> Result<&dyn Trash, ErrorResponse> {
    admin
        .files()?
        .trash()
        .ok_or_else(|| admin.file_refusal(FileError::OfGroup))
}

fn ids(selection: TrashSelection) -> Result<Vec<u64>, ErrorResponse> {
    if selection.ids.len() > VERSIONS_MAX {
        return Err(ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            format!("a request may have at most {VERSIONS_MAX} IDs"),
        ));
    }
    Ok(selection.ids)
}

async fn page(
    State(admin): Shared,
    _: Authorized,
    headers: HeaderMap,
    query: Result<Query<TrashQuery>, QueryRejection>,
) -> Result<Json<Vec<TrashedFile>>, ErrorResponse> {
    let Query(query) =
        query.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let page = trash(&admin)?.page(query, accepts_stale(&headers)).await;
    page.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn undelete(
    State(admin): Shared,
    _: Authorized,
    Body(selection): Body<TrashSelection, REQUEST_BYTES_MAX>,
) -> Result<Json<Undeleted>, ErrorResponse> {
    let done = trash(&admin)?.undelete(ids(selection)?).await;
    done.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn purge(
    State(admin): Shared,
    _: Authorized,
    Body(selection): Body<TrashSelection, REQUEST_BYTES_MAX>,
) -> Result<StatusCode, ErrorResponse> {
    let done = trash(&admin)?.purge(ids(selection)?).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn locations(
    State(admin): Shared,
    _: Authorized,
    Path(source): Path<String>,
) -> Result<Json<Vec<String>>, ErrorResponse> {
    let locations = trash(&admin)?.locations(source).await;
    locations.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn is_imported(
    State(admin): Shared,
    _: Authorized,
    Path(source): Path<String>,
) -> Result<Json<bool>, ErrorResponse> {
    let is_imported = trash(&admin)?.is_imported(source).await;
    is_imported.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn decide(
    State(admin): Shared,
    _: Authorized,
    Path(source): Path<String>,
    decision: Decision,
) -> Result<StatusCode, ErrorResponse> {
    let done = trash(&admin)?.decide(source, decision).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}
