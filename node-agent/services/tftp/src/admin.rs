//! Connects the group's files to the admin API (`/v1/files`).

mod boot;
mod trash;

use std::io;
use std::net::Ipv4Addr;

use futures::StreamExt;
use futures::future::BoxFuture;
use member::admin::Handlers;
use operator_api::admin::{FileInfo, NameExplained, NamePreview, NameQuery, StoredFile};
use replication::{ProposeError, Replica};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, ParseHashError, TftpState};
use tftp_server::files::{
    DeclineKind, ExpectedContent, Files, GetError, PutError, RemoveError, StagedChange,
};
use tftp_server::requests::{Controls, Metrics};
use tftp_server::rules::Preview;
use tftp_server::rules::template::TemplateRequest;

use crate::routes::{Author, Batch, ByteStream, FileError, FileStore};
use crate::sources::SourceControl;

/// Maximum number of files in one page of a listing. A slow client of the admin port holds one page in memory.
const PAGE_FILES_MAX: usize = 256;
/// How much of a rendered template is shown, in bytes. As JSON it must fit into a message of the admin API.
const RENDERED_BYTES_MAX: usize = 256 << 10;

/// Exposes the group's files to the admin API.
#[derive(Clone)]
pub(crate) struct Adapter {
    files: Files,
    replica: Replica<TftpState>,
    controls: Controls,
    metrics: Metrics,
    sources: SourceControl,
    /// Whether this process is an edge cache, whose files are read-only.
    is_cache: bool,
    /// Whether resources can own records. A backup that is restored on machines has none to keep them.
    is_pod: bool,
    fetches: boot::Fetches,
}

impl Adapter {
    pub(crate) fn new(
        files: Files,
        replica: Replica<TftpState>,
        (controls, metrics): (Controls, Metrics),
        sources: SourceControl,
        (is_cache, is_pod): (bool, bool),
    ) -> Self {
        Self {
            files,
            replica,
            controls,
            metrics,
            sources,
            is_cache,
            is_pod,
            fetches: boot::Fetches::default(),
        }
    }

    /// The handlers of the routes for files, network boot, the trash and the sources.
    pub(crate) fn handlers(&self) -> Handlers {
        let mut handlers = Handlers::default();
        crate::routes::register(&mut handlers, &(std::sync::Arc::new(self.clone()) as _));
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
    async fn read<T>(&self, accepts_stale: bool, read: impl FnOnce(&TftpState) -> T) -> Result<T, FileError> {
        match accepts_stale {
            true => Ok(self.replica.local(read)),
            false => self.replica.read(read).await.map_err(|error| read_error(&error)),
        }
    }

    fn check_own(&self) -> Result<(), FileError> {
        if self.is_cache {
            Err(FileError::OfGroup)
        } else {
            Ok(())
        }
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

fn checked(path: &str) -> Result<FilePath, FileError> {
    FilePath::try_new(path)
        .map_err(|error| FileError::InvalidPath(format!("`{path}` is not a valid file name: {error}")))
}

fn propose_error(error: ProposeError) -> FileError {
    match error {
        ProposeError::NotLeader { leader } => FileError::NotLeader { leader },
        ProposeError::OutcomeUnknown => FileError::OutcomeUnknown,
        ProposeError::StorageFull => FileError::Full(error.to_string()),
        ProposeError::Stopping => FileError::Stopping,
    }
}

const fn read_error(error: &replication::ReadError) -> FileError {
    match *error {
        replication::ReadError::NotLeader { leader } => FileError::NotLeader { leader },
        replication::ReadError::Stopping => FileError::Stopping,
    }
}

/// Formats an error and its source chain on one line.
fn error_chain(error: impl std::error::Error + Send + Sync + 'static) -> String {
    format!("{:#}", anyhow::Error::new(error))
}

fn put_error(error: PutError) -> FileError {
    match error {
        PutError::Propose(error) => propose_error(error),
        PutError::Receive(_)
        | PutError::SizeDiffers { .. }
        | PutError::HashDiffers { .. }
        | PutError::OfAnother
        | PutError::Faulty(_)
        | PutError::Exists => FileError::BodyBroken(error_chain(error)),
        PutError::OfSource(why) => FileError::Inapplicable(why),
        PutError::TooLarge { .. } | PutError::TooManyFiles { .. } => FileError::Full(error_chain(error)),
        PutError::Store(tftp_server::content::ContentError::DiskFull { .. }) => {
            FileError::Full(error_chain(error))
        }
        PutError::Store(_) | PutError::NoQuorum { .. } => FileError::Unavailable(error_chain(error)),
    }
}

impl FileStore for Adapter {
    fn explain(&self, asked: NameQuery) -> BoxFuture<'_, NamePreview> {
        Box::pin(async move {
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
                let shown = bytes.len().min(RENDERED_BYTES_MAX);
                if shown < bytes.len() {
                    steps.push(format!(
                        "the rendered file has {} bytes, of which {shown} are shown",
                        bytes.len()
                    ));
                }
                String::from_utf8_lossy(&bytes[..shown]).into_owned()
            });
            let file = file.map(|path| path.as_str().to_owned());
            NamePreview {
                explained: NameExplained { steps, file },
                rendered,
            }
        })
    }

    fn list(&self, after: Option<String>) -> BoxFuture<'_, Result<Vec<FileInfo>, FileError>> {
        Box::pin(async move {
            let page = |state: &TftpState| {
                let after = after.as_deref().unwrap_or_default();
                let files = state.files_after(after);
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
                file.private = self
                    .files
                    .is_private(&checked(&file.path)?, file.uploader.is_some());
            }
            Ok(files)
        })
    }

    fn put(
        &self,
        path: String,
        author: Author,
        length: Option<u64>,
        body: ByteStream,
    ) -> BoxFuture<'_, Result<StoredFile, FileError>> {
        Box::pin(async move {
            self.check_own()?;
            let path = checked(&path)?;
            self.replica.expect_commit();
            let (put, source) = match author {
                Author::Admin { is_forced, sender } => {
                    let put = self
                        .files
                        .put_with_warnings(path.clone(), body, length, (is_forced, sender));
                    (put.await, None)
                }
                Author::Source(source) => {
                    let expected = ExpectedContent {
                        size: length,
                        content: None,
                    };
                    let put = self.files.put_of(source, path.clone(), body, expected).await;
                    (put.map(|version| (version, Vec::new())), Some(source))
                }
            };
            let (version, warnings) = put.map_err(|error| match error {
                PutError::OfAnother => FileError::OfAnother(path.as_str().to_owned()),
                error => put_error(error),
            })?;
            let file = info(&path, &version, source);
            Ok(StoredFile { file, warnings })
        })
    }

    fn put_all(
        &self,
        files: Batch,
        source: Option<&'static str>,
    ) -> BoxFuture<'_, Result<Vec<String>, FileError>> {
        Box::pin(async move {
            self.check_own()?;
            let files = files
                .into_iter()
                .map(|(path, bytes)| Ok((checked(&path)?, bytes)));
            let files = files.collect::<Result<Vec<_>, FileError>>()?;
            let Some(source) = source else {
                return self.files.put_all(files).await.map_err(put_error);
            };
            let mut change = StagedChange::new(&self.files, source);
            for (path, bytes) in files {
                let body = futures::stream::iter([io::Result::Ok(bytes)]);
                let added = change.add(&path, body, ExpectedContent::default()).await;
                added.map_err(put_error)?;
            }
            match change.commit(&[]).await {
                Ok(()) => Ok(Vec::new()),
                Err(declined) if matches!(declined.kind, DeclineKind::NoLeader | DeclineKind::Failed) => {
                    Err(FileError::Unavailable(declined.reason))
                }
                Err(declined) => Err(FileError::BodyBroken(declined.reason)),
            }
        })
    }

    fn get(&self, path: String) -> BoxFuture<'_, Result<(FileInfo, ByteStream), FileError>> {
        Box::pin(async move {
            let path = checked(&path)?;
            // The client may have picked this member because it was the leader a moment ago, so catch up before
            // reading.
            self.replica.caught_up().await;
            let (version, bytes) = self.files.get(&path).await.map_err(|error| match error {
                GetError::NotFound(_) if self.replica.is_joining() => {
                    FileError::Unavailable("this member does not have its group's data yet".to_owned())
                }
                GetError::NotFound(path) => FileError::NotFound(path.as_str().to_owned()),
                GetError::Fetch(_) => FileError::Unavailable(error_chain(error)),
            })?;
            let bytes: ByteStream = bytes.map(|chunk| chunk.map_err(io::Error::other)).boxed();
            let source = self.replica.local(|state| state.origin(&path).map(str::to_owned));
            Ok((info(&path, &version, source.as_deref()), bytes))
        })
    }

    fn content(&self, sha256: String) -> BoxFuture<'_, Result<(u64, ByteStream), FileError>> {
        Box::pin(async move {
            let hash: ContentHash = sha256
                .parse()
                .map_err(|error: ParseHashError| FileError::InvalidPath(error.to_string()))?;
            self.replica.caught_up().await;
            let is_known = self
                .replica
                .local(|state| state.content_size(&hash).is_some() || state.is_in_trash(&hash));
            if !is_known {
                return Err(FileError::NotFound(sha256));
            }
            let found = self.files.content(hash).await;
            let (size, bytes) = found.map_err(|error| FileError::Unavailable(error_chain(error)))?;
            Ok((size, bytes.map(|chunk| chunk.map_err(io::Error::other)).boxed()))
        })
    }

    fn remove(&self, path: String, source: Option<&'static str>) -> BoxFuture<'_, Result<(), FileError>> {
        Box::pin(async move {
            self.check_own()?;
            let path = checked(&path)?;
            let removed = match source {
                None => match self.files.owned_by_source(&path, false) {
                    Some(why) => return Err(FileError::Inapplicable(why)),
                    None => self.files.remove(path).await,
                },
                Some(source) => self.files.remove_from(source, path).await,
            };
            match removed {
                Ok(()) => Ok(()),
                Err(RemoveError::NotFound(path)) => Err(FileError::NotFound(path.as_str().to_owned())),
                Err(RemoveError::Propose(error)) => Err(propose_error(error)),
            }
        })
    }
}
