//! `/v1/files`: streams the group's files in and out. This module knows them only as a [`FileStore`], so its tests need
//! no Raft.

mod batch;
pub(crate) mod error;
mod query;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use admin_client::endpoints;
use admin_client::route::Route;
use async_trait::async_trait;
use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
pub(crate) use member::admin::body::ByteStream;
use member::admin::body::{drain, timed};
use member::admin::{Call, Handlers, Outcome};
use operator_api::admin::{FileInfo, StoredFile};
use parking_lot::Mutex;

pub(crate) use query::Author;

/// Small files, each with its name.
pub(crate) type Batch = Vec<(String, Bytes)>;

/// Files that a group holds.
#[async_trait]
pub(crate) trait FileStore: Send + Sync + 'static {
    /// Returns a page of files sorted by path, starting after `after`. The page is empty at the end.
    /// Without `after` the read is linearizable; with it, even if empty, it uses this member's copy.
    async fn list(&self, after: Option<String>) -> Outcome<Vec<FileInfo>>;

    /// Stores a file, replacing the one at that path. A sync source can replace only the files that it uploaded.
    /// `length` is the size that the client announced. A body that ends with an error changes nothing.
    async fn put(&self, path: &str, by: Author, length: Option<u64>, body: ByteStream)
    -> Outcome<StoredFile>;

    /// Stores all of these files, or none. Returns the warnings for their author.
    async fn put_all(&self, files: Batch, by: Author) -> Outcome<Vec<String>>;

    /// A file and its bytes.
    async fn get(&self, path: &str) -> Outcome<(FileInfo, ByteStream)>;

    /// Returns content and its size by SHA-256. Unlike a read by name, this cannot return a newer version.
    async fn content(&self, sha256: &str) -> Outcome<(u64, ByteStream)>;

    /// Removes a file. If a sync source asks, the file must have come from that source.
    async fn remove(&self, path: &str, by: Author) -> Outcome<()>;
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
}

/// Streams one JSON array, page by page: ten million files would not fit into memory for each caller.
async fn list(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let first = files.list(call.accepts_stale().then(String::new)).await?;
    let items = stream::try_unfold((first, ""), move |(page, mut comma)| {
        let files = files.clone();
        async move {
            let Some(last) = page.last() else {
                return io::Result::Ok(None);
            };
            let mut json = Vec::new();
            for file in &page {
                json.extend_from_slice(std::mem::replace(&mut comma, ",").as_bytes());
                serde_json::to_writer(&mut json, file)?;
            }
            let next = files.list(Some(last.path.clone())).await;
            let next = next.map_err(io::Error::other)?;
            Ok(Some((Bytes::from(json), (next, comma))))
        }
    });
    let bracket = |text| stream::iter([Ok(Bytes::from_static(text))]);
    let body = Body::from_stream(bracket(b"[").chain(items).chain(bracket(b"]")));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

async fn read(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let (info, bytes) = files.get(call.name()).await?;
    Ok(content(&info.sha256, info.size, bytes))
}

async fn read_content(files: Store, call: Call, _: Body) -> Outcome<Response> {
    let (size, bytes) = files.content(call.name()).await?;
    Ok(content(call.name(), size, bytes))
}

async fn remove(files: Store, call: Call, _: Body) -> Outcome<Response> {
    files.remove(call.name(), call.query()?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn put(files: Store, call: Call, body: Body) -> Outcome<Response> {
    let length = call.parts.headers.get(header::CONTENT_LENGTH);
    let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
    let body = Arc::new(Mutex::new(timed(body)));
    let lent = Arc::clone(&body);
    let lent = stream::poll_fn(move |context| lent.lock().poll_next_unpin(context)).boxed();
    let outcome = async { files.put(call.name(), call.query()?, length, lent).await }.await;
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
