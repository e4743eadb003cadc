//! `/v1/files`: streams a service's files in and out. This module knows them only as a [`FileStore`]; `services.rs`
//! decides which service has one.
//!
//! Without the token, a caller sees only the files that the service would serve to the caller's IP address.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self};
use operator_api::admin::{FILTERED_HEADER, FileInfo, NamePreview, NameQuery, StoredFile};
use parking_lot::Mutex;

use super::access::needs_token;
pub use super::body::ByteStream;
use super::body::{drain, timed};
use super::boot::BootInventory;
pub use super::file_error::FileError;
pub use super::file_query::Author;
use super::file_query::{SourceQuery, author, source};
pub use super::file_view::FileView;
use super::trash::Trash;
use super::{Admin, Authorized, ErrorResponse, Reader, Shared, accepts_stale};

/// Small files, each with its name.
pub type Batch = Vec<(String, Bytes)>;

/// Files that a group holds.
pub trait FileStore: Send + Sync + 'static {
    /// Returns a page of files sorted by path, starting after `after`. The page is empty at the end.
    /// Without `after` the read is linearizable; with it, even if empty, it uses this member's copy.
    fn list(&self, after: Option<String>) -> BoxFuture<'_, Result<Vec<FileInfo>, FileError>>;
    /// What `client` may see without the token. Waits up to 2 s for the access rules to be in force, and then fails with
    /// [`FileError::Unavailable`].
    fn view(&self, client: IpAddr) -> BoxFuture<'_, Result<FileView, FileError>>;
    /// Stores a file, replacing the one at that path. A sync source can replace only the files that it uploaded.
    /// `length` is the size that the client announced. A body that ends with an error changes nothing.
    fn put(
        &self,
        path: String,
        author: Author,
        length: Option<u64>,
        body: ByteStream,
    ) -> BoxFuture<'_, Result<StoredFile, FileError>>;
    /// Stores all of these files, or none. Returns the warnings for their author.
    fn put_all(
        &self,
        _files: Batch,
        _source: Option<&'static str>,
    ) -> BoxFuture<'_, Result<Vec<String>, FileError>> {
        Box::pin(async { Err(FileError::Inapplicable("store the files one by one".to_owned())) })
    }

    /// A file and its bytes.
    fn get(&self, path: String) -> BoxFuture<'_, Result<(FileInfo, ByteStream), FileError>>;
    /// Whether reading this file needs the token, whatever the access rules say.
    fn is_private(&self, _path: &str) -> bool {
        false
    }
    /// Returns content and its size by SHA-256. Unlike a read by name, this cannot return a newer version.
    fn content(&self, sha256: String) -> BoxFuture<'_, Result<(u64, ByteStream), FileError>>;
    /// Removes a file. If a sync source asks (`source`), the file must have come from that source.
    fn remove(&self, path: String, source: Option<&'static str>) -> BoxFuture<'_, Result<(), FileError>>;
    /// The paths of the files whose content is not on this member's disk, sorted.
    fn missing(&self) -> Vec<String>;
    /// Says which file a client gets for a name, and why. Templates are rendered only if `renders` is set.
    fn explain(&self, asked: NameQuery, renders: bool) -> BoxFuture<'_, NamePreview>;
    /// The group's boot devices and profiles.
    fn boot(&self) -> Option<&dyn BootInventory> {
        None
    }
    /// The group's trash; `None` on an edge cache.
    fn trash(&self) -> Option<&dyn Trash> {
        None
    }
}

/// Builds the routes of the file API. They return 404 if the service has no files.
pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/files", get(list).post(super::file_batch::put_all))
        .route("/v1/files/{*path}", get(read).put(put).delete(remove))
        .route("/v1/content/{sha256}", get(read_content))
        .route("/v1/names", get(explain))
        // Files are larger than any limit for bodies that are kept in memory; the store has its own limits.
        .layer(axum::extract::DefaultBodyLimit::disable())
}

/// Streams one JSON array, page by page: ten million files would not fit into memory for each caller.
async fn list(State(admin): Shared, reader: Reader, headers: HeaderMap) -> Result<Response, ErrorResponse> {
    let is_stale = accepts_stale(&headers);
    // This member's access rules may be stale too.
    if is_stale {
        ensure_token(reader, &headers, "a listing without a leader")?;
    }
    let first = admin.files()?.list(is_stale.then(String::new)).await;
    let first = first.map_err(|error| admin.file_refusal(error))?;
    let view = admin.view(reader).await?;
    let is_filtered = view.is_restricted();
    let items = stream::try_unfold((first, view, ""), move |(page, view, mut comma)| {
        let admin = admin.clone();
        async move {
            let (Some(last), Some(files)) = (page.last(), &admin.files) else {
                return Ok(None);
            };
            let mut json = Vec::new();
            for file in page.iter().filter(|file| view.shows(&file.path)) {
                json.extend_from_slice(std::mem::replace(&mut comma, ",").as_bytes());
                serde_json::to_writer(&mut json, file)?;
            }
            // Yield to other tasks. If access rules hide every file of a page, nothing is written to the socket, so the
            // loop would never pause.
            tokio::task::yield_now().await;
            let next = files
                .list(Some(last.path.clone()))
                .await
                .map_err(io::Error::other)?;
            // The page may have files that only newer rules protect. The headers are sent, so only an aborted body can
            // tell the caller that the list is incomplete.
            match admin.view(reader).await {
                Ok(view) if is_filtered || !view.is_restricted() => {
                    Ok(Some((Bytes::from(json), (next, view, comma))))
                }
                _ => Err(io::Error::other("the access rules changed during the listing")),
            }
        }
    });
    let bracket = |text| stream::iter([Ok(Bytes::from_static(text))]);
    let body = Body::from_stream(bracket(b"[").chain(items).chain(bracket(b"]")));
    let mut response = ([(header::CONTENT_TYPE, "application/json")], body).into_response();
    if is_filtered {
        response
            .headers_mut()
            .insert(FILTERED_HEADER, HeaderValue::from_static("true"));
    }
    Ok(response)
}

async fn explain(
    State(admin): Shared,
    reader: Reader,
    asked: Result<Query<NameQuery>, QueryRejection>,
) -> Result<axum::Json<NamePreview>, ErrorResponse> {
    let Query(asked) =
        asked.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let (from, is_restricted) = (asked.from, admin.view(reader).await?.is_restricted());
    // A rendered file may hold passwords, and the rules may ask its clients for one.
    let mut preview = admin.files()?.explain(asked, !is_restricted).await;
    if is_restricted && let Reader::Anonymous(client) = reader {
        if from.to_canonical() != client {
            return Err(needs_token(&format!(
                "a query for an address other than yours ({client})"
            )));
        }
        // Hide the name resolution steps: they quote the rules, and name files that the client may not read.
        preview.explained.steps = vec![
            "the steps of the name resolution are hidden, and no template is rendered: send the group's token to see them".to_owned(),
        ];
    }
    Ok(axum::Json(preview))
}

/// Fails without the token, and says whether it is wrong or `what` lacks it.
pub(super) fn ensure_token(reader: Reader, headers: &HeaderMap, what: &str) -> Result<(), ErrorResponse> {
    match headers.contains_key(header::AUTHORIZATION) {
        _ if matches!(reader, Reader::Authorized) => Ok(()),
        true => Err(super::access::wrong_token()),
        false => Err(needs_token(what)),
    }
}

async fn read(
    State(admin): Shared,
    reader: Reader,
    Path(path): Path<String>,
) -> Result<Response, ErrorResponse> {
    let found = admin.files()?.get(path.clone()).await;
    // Check access after the read, because the rules for a name depend on which files the member has.
    if !admin.view(reader).await?.shows(&path) {
        return Err(needs_token(
            "the access rules deny your address this file, so reading it",
        ));
    }
    if matches!(reader, Reader::Anonymous(_)) && admin.files()?.is_private(&path) {
        return Err(needs_token(
            "this is the source of a boot profile's template, so reading it",
        ));
    }
    found
        .map(|(info, bytes)| content(&info.sha256, info.size, bytes))
        .map_err(|error| admin.file_refusal(error))
}

/// Serves file content by its SHA-256. This always needs the token, because access rules apply to names, and a digest
/// has none.
async fn read_content(
    State(admin): Shared,
    _: Authorized,
    Path(sha256): Path<String>,
) -> Result<Response, ErrorResponse> {
    let found = admin.files()?.content(sha256.clone()).await;
    let (size, bytes) = found.map_err(|error| admin.file_refusal(error))?;
    Ok(content(&sha256, size, bytes))
}

async fn remove(
    State(admin): Shared,
    _: Authorized,
    Path(path): Path<String>,
    terms: SourceQuery,
) -> Result<StatusCode, ErrorResponse> {
    let removed = admin.files()?.remove(path, source(terms)?).await;
    removed
        .map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn put(
    State(admin): Shared,
    Path(path): Path<String>,
    terms: SourceQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<axum::Json<StoredFile>, ErrorResponse> {
    let length = headers
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.parse().ok());
    let body = Arc::new(Mutex::new(timed(body)));
    let lent = Arc::clone(&body);
    let lent = stream::poll_fn(move |context| lent.lock().poll_next_unpin(context)).boxed();
    let stored = async {
        admin
            .files()?
            .put(path, author(terms)?, length, lent)
            .await
            .map_err(|error| admin.file_refusal(error))
    };
    let outcome = stored.await;
    if outcome.is_err() {
        drain(stream::poll_fn(move |context| body.lock().poll_next_unpin(context)).boxed()).await;
    }
    outcome.map(axum::Json)
}

impl Admin {
    pub(super) fn files(&self) -> Result<&dyn FileStore, ErrorResponse> {
        self.files.as_deref().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service has no files", self.service),
            )
        })
    }

    pub(super) fn file_refusal(&self, error: FileError) -> ErrorResponse {
        let status = match &error {
            FileError::NotLeader { leader } => return self.misdirected(*leader),
            FileError::NotFound(_) => StatusCode::NOT_FOUND,
            FileError::InvalidPath(_) | FileError::BodyBroken(_) => StatusCode::BAD_REQUEST,
            FileError::OfAnother(_) | FileError::OfGroup | FileError::Inapplicable(_) => StatusCode::CONFLICT,
            FileError::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
            FileError::OutcomeUnknown | FileError::Stopping | FileError::Unavailable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        ErrorResponse::new(status, error.to_string())
    }
}

fn content(sha256: &str, size: u64, bytes: ByteStream) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, size.to_string()),
        (header::ETAG, format!("\"{sha256}\"")),
        // Keep browsers from executing a file's content as a page of this port.
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (
            header::CONTENT_SECURITY_POLICY,
            "sandbox; default-src 'none'".to_owned(),
        ),
    ];
    (headers, Body::from_stream(bytes)).into_response()
}
