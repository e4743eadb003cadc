//! `/v1/files`: streams the group's files in and out. This module knows them only as a [`FileStore`], so its tests need
//! no Raft.
//!
//! Without the token, a caller sees only the files that the service would serve to the caller's IP address.

mod batch;
pub(crate) mod devices;
mod error;
mod query;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

pub(crate) use crate::routes::error::FileError;
pub(crate) use crate::routes::query::Author;
use crate::routes::query::{author, source};
use admin_client::endpoints;
use admin_client::route::Route;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
pub(crate) use member::admin::body::ByteStream;
use member::admin::body::{drain, timed};
use member::admin::{Call, Handlers, Outcome, Reader, ensure_token, needs_token};
use operator_api::admin::{FILTERED_HEADER, FileInfo, NamePreview, NameQuery, StoredFile};
use parking_lot::Mutex;

/// Small files, each with its name.
pub(crate) type Batch = Vec<(String, Bytes)>;

/// Files that a group holds.
pub(crate) trait FileStore: Send + Sync + 'static {
    /// Returns a page of files sorted by path, starting after `after`. The page is empty at the end.
    /// Without `after` the read is linearizable; with it, even if empty, it uses this member's copy.
    fn list(&self, after: Option<String>) -> BoxFuture<'_, Result<Vec<FileInfo>, FileError>>;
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
    /// Says which file a client gets for a name, and why. Templates are rendered only if `renders` is set.
    fn explain(&self, asked: NameQuery, renders: bool) -> BoxFuture<'_, NamePreview>;
}

pub(crate) type Store = Arc<dyn FileStore>;

pub(crate) fn register(handlers: &mut Handlers, files: &Store) {
    fn add<F>(handlers: &mut Handlers, route: Route, files: &Store, handler: fn(Store, Call, Body) -> F)
    where
        F: Future<Output = Outcome<Response>> + Send + 'static,
    {
        let files = files.clone();
        handlers.add_raw(route, move |call, body| handler(files.clone(), call, body));
    }
    add(handlers, endpoints::FILES, files, list);
    add(handlers, endpoints::PUT_FILES, files, batch::put_all);
    add(handlers, endpoints::GET_FILE, files, read);
    add(handlers, endpoints::PUT_FILE, files, put);
    add(handlers, endpoints::REMOVE_FILE, files, remove);
    add(handlers, endpoints::CONTENT, files, read_content);
    handlers.add_method(endpoints::EXPLAIN, files, explain);
}

/// Streams one JSON array, page by page: ten million files would not fit into memory for each caller.
async fn list(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let (admin, reader, is_stale) = (call.admin.clone(), call.reader, call.accepts_stale());
    // This member's access rules may be stale too.
    if is_stale {
        ensure_token(reader, &call.parts.headers, "a listing without a leader")?;
    }
    let first = files.list(is_stale.then(String::new)).await?;
    let view = admin.view(reader).await?;
    let is_filtered = view.is_restricted();
    let items = stream::try_unfold((first, view, ""), move |(page, view, mut comma)| {
        let (admin, files) = (admin.clone(), files.clone());
        async move {
            let Some(last) = page.last() else {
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

async fn explain(files: Store, Call { admin, reader, .. }: Call, asked: NameQuery) -> Outcome<NamePreview> {
    let (from, is_restricted) = (asked.from, admin.view(reader).await?.is_restricted());
    // A rendered file may hold passwords, and the rules may ask its clients for one.
    let mut preview = files.explain(asked, !is_restricted).await;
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
    Ok(preview)
}

async fn read(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let (admin, reader, path) = (&call.admin, call.reader, call.name());
    let found = files.get(path.to_owned()).await;
    // Check access after the read, because the rules for a name depend on which files the member has.
    if !admin.view(reader).await?.shows(path) {
        return Err(needs_token(
            "the access rules deny your address this file, so reading it",
        ));
    }
    if matches!(reader, Reader::Anonymous(_)) && files.is_private(path) {
        return Err(needs_token(
            "this is the source of a boot profile's template, so reading it",
        ));
    }
    let (info, bytes) = found?;
    Ok(content(&info.sha256, info.size, bytes))
}

async fn read_content(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let (size, bytes) = files.content(call.name().to_owned()).await?;
    Ok(content(call.name(), size, bytes))
}

async fn remove(files: Store, call: Call, _: Body) -> Outcome<Response> {
    files.remove(call.name().to_owned(), source(&call)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn put(files: Store, call: Call, body: Body) -> Outcome<Response> {
    let length = call
        .parts
        .headers
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.parse().ok());
    let body = Arc::new(Mutex::new(timed(body)));
    let lent = Arc::clone(&body);
    let lent = stream::poll_fn(move |context| lent.lock().poll_next_unpin(context)).boxed();
    let stored = async {
        Outcome::Ok(
            files
                .put(call.name().to_owned(), author(&call)?, length, lent)
                .await?,
        )
    };
    let outcome = stored.await;
    if outcome.is_err() {
        drain(stream::poll_fn(move |context| body.lock().poll_next_unpin(context)).boxed()).await;
    }
    Ok(axum::Json(outcome?).into_response())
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
