//! Connects the group's files to the admin API (`/v1/files`).

mod boot;
mod history;
mod trash;

use std::io;
use std::net::Ipv4Addr;

use admin_client::endpoints;
use async_trait::async_trait;
use base::error_chain;
use futures::{StreamExt, TryStreamExt};
use member::admin::{Call, ErrorResponse, Handlers, Outcome};
use operator_api::admin::{FileInfo, NameExplained, NamePreview, NameQuery, StoredFile};
use replication::{ProposeError, ReadError, Replica};
use tftp_core::path::FilePath;
use tftp_core::state::{Actor, ContentHash, FileVersion, TftpState};
use tftp_server::content::ContentError;
use tftp_server::files::{DeclineKind, ExpectedContent, Files, GetError, PutError, PutMode, StagedChange};
use tftp_server::requests::{Controls, Metrics};
use tftp_server::rules::Preview;
use tftp_server::rules::template::TemplateRequest;

use crate::routes::error::{conflict, full, invalid, no_file, unavailable};
use crate::routes::{Author, Batch, ByteStream, FileStore};
use crate::sources::Sources;

/// Maximum number of files in one page of a listing. A slow client of the admin port holds one page in memory.
const PAGE_FILES_MAX: usize = 256;
/// The reason for a request that a member refuses while it shuts down.
const STOPPING: &str = "this member is stopping; retry at another one";

/// How much of a rendered template is shown, in bytes. As JSON it must fit into a message of the admin API.
const RENDERED_BYTES_MAX: usize = 256 << 10;

/// Exposes the group's files to the admin API.
#[derive(Clone)]
pub(crate) struct Adapter {
    pub(crate) files: Files,
    pub(crate) replica: Replica<TftpState>,
    pub(crate) controls: Controls,
    pub(crate) metrics: Metrics,
    pub(crate) sources: Sources,
    /// Whether this process is an edge cache, whose files are read-only.
    pub(crate) is_cache: bool,
    /// Whether resources can own records. A backup that is restored on machines has none to keep them.
    pub(crate) is_pod: bool,
    pub(crate) fetches: boot::Fetches,
}

impl Adapter {
    /// The handlers of the routes for files, network boot, the trash and the sources.
    pub(crate) fn handlers(&self) -> Handlers {
        let mut handlers = Handlers::default();
        crate::routes::register(&mut handlers, &(std::sync::Arc::new(self.clone()) as _));
        handlers.add_method(endpoints::EXPLAIN, self, Self::explain);
        handlers.add_method(endpoints::DEVICES, self, |this, _, query| this.history(query));
        self.register_boot(&mut handlers);
        self.register_trash(&mut handlers);
        handlers
    }

    /// See [`member::admin::MissingFiles`].
    pub(crate) fn missing(&self) -> Vec<String> {
        let (missing, files) = (self.files.missing(), self.files.list());
        let files = files
            .iter()
            .filter(|(_, file)| missing.contains_key(&file.content));
        files.map(|(path, _)| path.as_str().to_owned()).collect()
    }

    /// Reads the state on the leader, or with `accepts_stale` this member's copy.
    async fn read<T>(&self, accepts_stale: bool, read: impl FnOnce(&TftpState) -> T) -> Outcome<T> {
        if accepts_stale {
            return Ok(self.replica.local(read));
        }
        self.replica.read(read).await.map_err(|error| match error {
            ReadError::NotLeader { leader } => ErrorResponse::NotLeader(leader),
            ReadError::Stopping => unavailable(STOPPING),
        })
    }

    fn check_own(&self) -> Outcome<()> {
        let why = "this is an edge cache: change files at a member of its group";
        if self.is_cache { Err(conflict(why)) } else { Ok(()) }
    }

    /// Says which file a client gets for a name, and why. It renders a template.
    async fn explain(self, _: Call, asked: NameQuery) -> Outcome<NamePreview> {
        let naming = self.controls.settings().naming.clone();
        let mut steps = Vec::new();
        let mut note = |step: std::fmt::Arguments<'_>| steps.push(step.to_string());
        let server = asked.server.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let request = TemplateRequest {
            query: asked.query,
            user_agent: asked.user_agent,
            ..TemplateRequest::new(&asked.name, asked.from, Some(server))
        };
        let asked = (&request, asked.user.as_deref());
        let Preview { file, rendered } = naming.preview(&self.files, asked, &mut note).await;
        let rendered = rendered.map(|bytes| {
            let (all, shown) = (bytes.len(), bytes.len().min(RENDERED_BYTES_MAX));
            if shown < all {
                steps.push(format!(
                    "the rendered file has {all} bytes, of which {shown} are shown"
                ));
            }
            String::from_utf8_lossy(&bytes[..shown]).into_owned()
        });
        let file = file.map(|path| path.as_str().to_owned());
        let explained = NameExplained { steps, file };
        Ok(NamePreview { explained, rendered })
    }
}

fn info(path: &FilePath, version: &FileVersion, source: Option<&str>) -> FileInfo {
    FileInfo {
        path: path.as_str().to_owned(),
        size: version.size,
        sha256: version.content.to_string(),
        version: version.version,
        source: source.map(str::to_owned),
        modified_unix_ms: version.modified_unix_ms,
        uploader: None,
        private: false,
    }
}

fn checked(path: &str) -> Outcome<FilePath> {
    FilePath::try_new(path).map_err(|error| invalid(format!("`{path}` is not a valid file name: {error}")))
}

fn propose_error(error: ProposeError) -> ErrorResponse {
    match error {
        ProposeError::NotLeader { leader } => ErrorResponse::NotLeader(leader),
        ProposeError::OutcomeUnknown => {
            unavailable("whether the change was stored is not known: retry the request")
        }
        ProposeError::StorageFull => full(error),
        ProposeError::Stopping => unavailable(STOPPING),
    }
}

fn put_error(error: PutError) -> ErrorResponse {
    let why = error_chain(&error);
    match error {
        PutError::Propose(error) => propose_error(error),
        PutError::Receive(_)
        | PutError::SizeDiffers { .. }
        | PutError::HashDiffers { .. }
        | PutError::OfAnother
        | PutError::Faulty(_)
        | PutError::Exists => invalid(why),
        PutError::OfSource(why) => conflict(why),
        PutError::TooLarge { .. } | PutError::TooManyFiles { .. } => full(why),
        PutError::Store(ContentError::DiskFull { .. }) => full(why),
        PutError::Store(_) | PutError::NoQuorum { .. } => unavailable(why),
    }
}

#[async_trait]
impl FileStore for Adapter {
    async fn list(&self, after: Option<String>) -> Outcome<Vec<FileInfo>> {
        let page = |state: &TftpState| {
            let files = state.files_after(after.as_deref().unwrap_or_default());
            let files = files.map(|(path, version)| FileInfo {
                uploader: state.sender(path),
                ..info(path, version, state.origin(path))
            });
            files.take(PAGE_FILES_MAX).collect()
        };
        // The first page is a linearizable read, so that a file that was just uploaded is listed. A follower's copy
        // may be stale, so a follower refuses the request and names the leader.
        let mut files: Vec<FileInfo> = self.read(after.is_some(), page).await?;
        for file in &mut files {
            let path = checked(&file.path)?;
            file.private = self.files.is_private(&path, file.uploader.is_some());
        }
        Ok(files)
    }

    async fn put(&self, path: &str, by: Author, size: Option<u64>, body: ByteStream) -> Outcome<StoredFile> {
        self.check_own()?;
        let path = checked(path)?;
        self.replica.expect_commit();
        let mode = match by.source() {
            Some(source) => PutMode::Of(source),
            None if by.sender.is_some() => PutMode::Upload(by.sender),
            None if by.force => PutMode::Force,
            None => PutMode::Replace,
        };
        let expected = ExpectedContent::size(size);
        let put = self.files.put_as(path.clone(), body, expected, mode).await;
        let (version, mut warnings) = put.map_err(|error| match error {
            PutError::OfAnother => conflict(format!(
                "this file source may not change `{path}`: the file was uploaded manually or by another source"
            )),
            error => put_error(error),
        })?;
        warnings.retain(|_| by.source().is_none());
        let file = info(&path, &version, by.source());
        Ok(StoredFile { file, warnings })
    }

    async fn put_all(&self, files: Batch, by: Author) -> Outcome<Vec<String>> {
        self.check_own()?;
        let check = |(path, bytes): (String, _)| Ok((checked(&path)?, bytes));
        let files = files.into_iter().map(check).collect::<Outcome<Vec<_>>>()?;
        let Some(source) = by.source() else {
            return self.files.put_all(files).await.map_err(put_error);
        };
        let mut change = StagedChange::new(&self.files, source);
        for (path, bytes) in files {
            let body = futures::stream::iter([io::Result::Ok(bytes)]);
            let added = change.add(&path, body, ExpectedContent::default()).await;
            added.map_err(put_error)?;
        }
        change.commit(&[]).await.map_err(|declined| match declined.kind {
            DeclineKind::NoLeader | DeclineKind::Failed => unavailable(declined.reason),
            _ => invalid(declined.reason),
        })?;
        Ok(Vec::new())
    }

    async fn get(&self, path: &str) -> Outcome<(FileInfo, ByteStream)> {
        let path = checked(path)?;
        // The client may have picked this member because it was the leader a moment ago, so catch up before reading.
        self.replica.caught_up().await;
        let (version, bytes) = self.files.get(&path).await.map_err(|error| match error {
            GetError::NotFound(_) if self.replica.is_joining() => {
                unavailable("this member does not have its group's data yet")
            }
            GetError::NotFound(path) => no_file(path),
            GetError::Fetch(_) => unavailable(error_chain(&error)),
        })?;
        let info = |state: &TftpState| info(&path, &version, state.origin(&path));
        Ok((self.replica.local(info), bytes.map_err(io::Error::other).boxed()))
    }

    async fn content(&self, sha256: &str) -> Outcome<(u64, ByteStream)> {
        let hash: ContentHash = sha256.parse().map_err(invalid)?;
        self.replica.caught_up().await;
        let is_known = |state: &TftpState| state.content_size(&hash).is_some() || state.is_in_trash(&hash);
        if !self.replica.local(is_known) {
            return Err(no_file(sha256));
        }
        let found = self.files.content(hash).await;
        let (size, bytes) = found.map_err(|error| unavailable(error_chain(&error)))?;
        Ok((size, bytes.map_err(io::Error::other).boxed()))
    }

    async fn remove(&self, path: &str, by: Author) -> Outcome<()> {
        self.check_own()?;
        let path = checked(path)?;
        let actor = match (by.source(), self.files.owned_by_source(&path, false)) {
            (Some(source), _) => Actor::Source(source.to_owned()),
            (None, Some(why)) => return Err(conflict(why)),
            (None, None) => Actor::Admin,
        };
        let removed = self.files.remove(path.clone(), actor).await;
        match removed.map_err(propose_error)? {
            true => Ok(()),
            false => Err(no_file(path)),
        }
    }
}
