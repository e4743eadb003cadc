//! `/v1/files`: streams a service's files in and out. This module knows them only as a [`FileStore`]; `services.rs`
//! decides which service has one.
//!
//! Without the token, a caller sees only the files that the service would serve to the caller's IP address.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use admin_client::endpoints;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use futures::future::BoxFuture;
use operator_api::admin::boot::BootDevice;
use operator_api::admin::{FILTERED_HEADER, FileInfo, NamePreview, NameQuery, StoredFile};
use parking_lot::Mutex;
use member::admin::access::needs_token;
pub use member::admin::body::ByteStream;
use member::admin::body::{drain, timed};
pub use crate::routes::error::FileError;
pub use crate::routes::query::Author;
use crate::routes::query::{author, source};
pub use member::admin::file_view::FileView;
use member::admin::routes::{Call, Handlers};
use member::admin::{Admin, ErrorResponse, Outcome, Reader};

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
    /// At most `limit` boot devices from this member's state, for the status page: failed ones, pending installations,
    /// and then the latest boots.
    fn boots(&self, _limit: usize) -> BoxFuture<'_, Result<Vec<BootDevice>, FileError>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

/// The handlers respond with status 404 if the service has no files.
pub(super) fn register(handlers: &mut Handlers) {
    handlers.add_raw(endpoints::FILES, list);
    handlers.add_raw(endpoints::PUT_FILES, crate::routes::batch::put_all);
    handlers.add_raw(endpoints::GET_FILE, read);
    handlers.add_raw(endpoints::PUT_FILE, put);
    handlers.add_raw(endpoints::REMOVE_FILE, remove);
    handlers.add_raw(endpoints::CONTENT, read_content);
    handlers.add(endpoints::EXPLAIN, explain);
}

/// Streams one JSON array, page by page: ten million files would not fit into memory for each caller.
async fn list(call: Call, _: Body) -> Outcome<Response> {
    let (admin, reader, is_stale) = (call.admin.clone(), call.reader, call.accepts_stale());
    // This member's access rules may be stale too.
    if is_stale {
        ensure_token(reader, &call.parts.headers, "a listing without a leader")?;
    }
    let first = admin.files()?.list(is_stale.then(String::new)).await?;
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

async fn explain(Call { admin, reader, .. }: Call, asked: NameQuery) -> Outcome<NamePreview> {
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
    Ok(preview)
}

/// Fails without the token, and says whether it is wrong or `what` lacks it.
pub(super) fn ensure_token(reader: Reader, headers: &HeaderMap, what: &str) -> Outcome<()> {
    match headers.contains_key(header::AUTHORIZATION) {
        _ if matches!(reader, Reader::Authorized) => Ok(()),
        true => Err(member::admin::access::wrong_token()),
        false => Err(needs_token(what)),
    }
}

async fn read(call: Call, _: Body) -> Outcome<Response> {
    let (admin, reader, path) = (&call.admin, call.reader, call.name());
    let found = admin.files()?.get(path.to_owned()).await;
    // Check access after the read, because the rules for a name depend on which files the member has.
    if !admin.view(reader).await?.shows(path) {
        return Err(needs_token(
            "the access rules deny your address this file, so reading it",
        ));
    }
    if matches!(reader, Reader::Anonymous(_)) && admin.files()?.is_private(path) {
        return Err(needs_token(
            "this is the source of a boot profile's template, so reading it",
        ));
    }
    let (info, bytes) = found?;
    Ok(content(&info.sha256, info.size, bytes))
}

async fn read_content(call: Call, _: Body) -> Outcome<Response> {
    let (size, bytes) = call.admin.files()?.content(call.name().to_owned()).await?;
    Ok(content(call.name(), size, bytes))
}

async fn remove(call: Call, _: Body) -> Outcome<Response> {
    let files = call.admin.files()?;
    files.remove(call.name().to_owned(), source(&call)?).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn put(call: Call, body: Body) -> Outcome<Response> {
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
        let files = call.admin.files()?;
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

impl Admin {
    pub(super) fn files(&self) -> Outcome<&dyn FileStore> {
        self.files.as_deref().ok_or_else(|| {
            ErrorResponse::new(
                StatusCode::NOT_FOUND,
                format!("the {} service has no files", self.service),
            )
        })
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
