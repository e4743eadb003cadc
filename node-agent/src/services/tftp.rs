//! Connects the TFTP service to the agent: its options, its files behind `/v1/files`, and its part of the
//! status.

mod cache;
mod naming;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::StreamExt;
use futures::future::BoxFuture;
use listenfd::ListenFd;
use operator_api::AgentConfig;
use operator_api::admin::{FileInfo, NameExplained};
use operator_api::config::{FileSource, LOCAL_ROOT, TftpConfig};
use outbound::Proxies;
use replication::{ProposeError, Replica, ServeError, Shutdown};
use tftp::content::ContentStore;
use tftp::files::{ContentRestorer, ExpectedContent, FileLimits, Files, GetError, PutError, RemoveError};
use tftp::names::Resolution;
use tftp::names::map_file::NameRequest;
use tftp::path::FilePath;
use tftp::sources::{HttpFile, PendingSources, Source, Sources};
use tftp::state::{ContentHash, FileVersion, ParseHashError, TftpState};
use tftp::transfer::Limits;
use tftp::{HttpOptions, HttpServer, Metrics, MovingAddress, Naming, Options, Tftp, UploadRule, Uploads};

use super::{Member, Started, serve, start_node};
use crate::admin::files::{ByteStream, FileError, FileStore};
use crate::kubernetes::Route;

/// Maximum number of rows in the status page's table of running transfers.
const TRANSFERS_SHOWN_MAX: usize = 200;

/// Maximum number of files in one page of a listing. A slow client of the admin port holds one page in memory.
const PAGE_FILES_MAX: usize = 256;

/// Starts the node and prepares the service.
pub(super) async fn start(tftp: &TftpConfig, member: Member<'_>) -> anyhow::Result<Started> {
    let Member {
        config,
        data_dir,
        mut sockets,
        registry,
        route,
        until,
        cache,
        ..
    } = member;
    let (node, replica) = start_node::<Tftp>(config).await?;
    let socket = sockets
        .take_udp_socket(0)
        .context("taking the client socket passed by the parent")?;
    let client_address = match &socket {
        Some(socket) => socket
            .local_addr()
            .context("reading the address of the passed socket")?,
        None => tftp.listen,
    };
    let socket = socket.or_else(|| kept_port(config, tftp));
    let (store, files) = open_files(tftp, data_dir, &replica).await?;
    if let Some(backup) = &config.restore_from {
        let content = backup.with_file_name(backup::CONTENT);
        replica.set_backup_hook(Arc::new(ContentRestorer::new(store.clone(), content)));
    }
    let cache = match cache {
        Some(terms) => Some(cache::follow(terms, tftp, (&node, &files), config).await?),
        None => None,
    };
    let metrics = Metrics::register(registry).context("registering metrics")?;
    let naming = Arc::new(naming::naming(tftp)?);
    naming.restrict_caches(&files);
    let options = Options {
        // In a pod, clients send to a Service's address, which the Kubernetes nodes translate (NAT) to the leader's
        // address.
        address_moves: moving_address(config, route)?,
        absent: cache.clone().map(cache::absent),
        ..options(tftp, socket, (&files, store), (naming.clone(), metrics.clone()))?
    };
    let (shown, lacking) = (replica.clone(), files.clone());
    let sources = Sources::new(sources(tftp)?, LOCAL_ROOT, &files, &replica, registry)?;
    let pending = sources.pending();
    let web = serve_web(web(tftp, sockets, &options, &replica)?, until.clone());
    let served = serve::<Tftp>(options, replica.clone(), until);
    let transfers = move || tftp::server::transfers(&shown, &metrics, TRANSFERS_SHOWN_MAX);
    let is_cache = cache.is_some();
    let started = Started {
        node,
        serving: Box::pin(async {
            tokio::select! {
                ended = async { tokio::try_join!(served, web).map(drop) } => ended,
                never = sources.run() => match never {},
            }
        }),
        client_address: client_address.to_string(),
        detail: Arc::new(transfers),
        lacks: Arc::new(move || lacks(&lacking, &pending)),
        files: Some(Arc::new(Adapter {
            files,
            replica,
            naming,
            is_cache,
        })),
        hub: None,
    };
    Ok(match cache {
        Some(cache) => cache::beside(cache, started),
        None => started,
    })
}

/// Binds the client port for the life of the process if clients use a virtual IP. The virtual IP leaves this machine
/// shortly after leadership does. If the port were closed by then, Linux would send ICMP "port unreachable", and UEFI
/// clients would abort their downloads.
fn kept_port(config: &AgentConfig, tftp: &TftpConfig) -> Option<UdpSocket> {
    let is_kept = !config.addresses.is_empty();
    // Ignore a bind error here: the member binds again, and reports the error, when it becomes the leader.
    is_kept.then(|| tftp::server::bind(tftp.listen).ok()).flatten()
}

async fn open_files(
    tftp: &TftpConfig,
    data_dir: &Path,
    replica: &Replica<TftpState>,
) -> anyhow::Result<(ContentStore, Files)> {
    let limits = &tftp.limits;
    let store = ContentStore::open(data_dir.join("content"), limits.cache_bytes_max.0)
        .await
        .context("opening the content store")?;
    let limits = FileLimits {
        files_max: limits.files_max,
        content_bytes_max: limits.content_bytes_max.0,
    };
    let files = Files::new(replica.clone(), store.clone(), limits);
    Ok((store, files))
}

/// Creates the HTTP server, if one is configured. It serves the same files under the same rules.
fn web(
    tftp: &TftpConfig,
    mut sockets: ListenFd,
    options: &Options,
    replica: &Replica<TftpState>,
) -> anyhow::Result<Option<HttpServer>> {
    let socket = sockets
        .take_tcp_listener(1)
        .context("taking the HTTP socket passed by the parent")?;
    let Some(http) = &tftp.http else {
        return Ok(None);
    };
    let tls = http.tls.as_ref();
    let http = HttpOptions {
        listen: http.listen,
        socket,
        tls: tls.map(|tls| (tls.cert_file.clone(), tls.key_file.clone())),
        lists_directories: http.limits.list_directories,
        connections_max: usize::try_from(http.limits.connections_max).unwrap_or(usize::MAX),
    };
    Ok(Some(HttpServer::new(http, options, replica.clone())))
}

async fn serve_web(web: Option<HttpServer>, until: Shutdown) -> Result<(), ServeError> {
    match web {
        Some(web) => web.serve(until).await,
        None => Ok(()),
    }
}

/// Builds the service options that do not depend on Kubernetes or on the edge cache role.
fn options(
    tftp: &TftpConfig,
    socket: Option<UdpSocket>,
    (files, store): (&Files, ContentStore),
    (naming, metrics): (Arc<Naming>, Metrics),
) -> anyhow::Result<Options> {
    let limits = &tftp.limits;
    Ok(Options {
        listen: tftp.listen,
        socket,
        address_moves: None,
        files: files.clone(),
        store,
        sessions_max: limits.sessions_max,
        sessions_per_client_max: limits.sessions_per_client_max,
        limits: Limits {
            retransmissions_max: limits.retransmissions_max,
            idle_max: Duration::from_secs(limits.idle_seconds_max.into()),
        },
        block_size_max: limits.block_size_max,
        fragments: limits.fragments,
        window_size_max: limits.window_size_max,
        naming,
        uploads: uploads(tftp)?,
        absent: None,
        metrics,
    })
}

/// The NAT settings for clients that reach this member through a Kubernetes Service; `None` outside a pod.
fn moving_address(config: &AgentConfig, route: Option<Route>) -> anyhow::Result<Option<MovingAddress>> {
    let Some((kubernetes, route)) = config.kubernetes.as_ref().zip(route) else {
        return Ok(None);
    };
    let leads_to = kubernetes
        .addresses()
        .map_err(|reason| anyhow!("field kubernetes: {reason}"))?;
    let gets_back = Arc::new(move || route.leads_back());
    Ok(Some(MovingAddress { leads_to, gets_back }))
}

fn sources(tftp: &TftpConfig) -> anyhow::Result<BTreeMap<String, Source>> {
    let sources = tftp.sources.iter().map(|configured| {
        let name = configured.name();
        let source = match configured {
            FileSource::Directory {
                directory, prefix, ..
            } => Source::directory(directory, prefix),
            FileSource::Http {
                url,
                sha256,
                path,
                bytes_max,
                ca_file,
                ..
            } => {
                let file = HttpFile {
                    url,
                    sha256,
                    path,
                    bytes_max: bytes_max.0,
                    ca_file: ca_file.as_deref(),
                };
                let proxies = Proxies::from_environment(&crate::config::environment);
                Source::http(&file, proxies).with_context(|| format!("source {name}"))?
            }
        };
        Ok((name.to_owned(), source))
    });
    sources.collect()
}

fn uploads(tftp: &TftpConfig) -> anyhow::Result<Uploads> {
    let rules = tftp.uploads.iter().map(|rule| {
        Ok(UploadRule {
            prefix: rule.prefix.clone(),
            overwrite: rule.overwrite,
            from: naming::networks(&rule.from).context("tftp option uploads")?,
            leader_only: rule.leader_only,
        })
    });
    Ok(Uploads {
        rules: rules.collect::<anyhow::Result<_>>()?,
        bytes_max: tftp.limits.upload_bytes_max.0,
    })
}

/// Returns why this member is not ready; `None` when it is. A member that lacks some file content is not ready, so that
/// it is not counted as a full replica. Nor is the leader of a new group before its first import from the sync sources,
/// since it has nothing to serve.
fn lacks(files: &Files, pending: &PendingSources) -> Option<String> {
    let missing = files.lacking();
    if missing > 0 {
        return Some(format!(
            "fetching the content of {missing} files from other members"
        ));
    }
    let source = pending.first_blocking()?;
    Some(format!(
        "importing the files of the source {source} for the first time"
    ))
}

/// Exposes the group's files to the admin API.
struct Adapter {
    files: Files,
    replica: Replica<TftpState>,
    naming: Arc<Naming>,
    /// Whether this process is an edge cache, whose files are read-only.
    is_cache: bool,
}

impl Adapter {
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
        | PutError::Exists => FileError::BodyBroken(error_chain(error)),
        PutError::TooLarge { .. } | PutError::TooManyFiles { .. } => FileError::Full(error_chain(error)),
        PutError::Store(tftp::content::ContentError::DiskFull { .. }) => FileError::Full(error_chain(error)),
        PutError::Store(_) | PutError::NoQuorum { .. } => FileError::Unavailable(error_chain(error)),
    }
}

impl FileStore for Adapter {
    fn missing(&self) -> Vec<String> {
        let (missing, files) = (self.files.missing(), self.files.list());
        let files = files
            .iter()
            .filter(|(_, file)| missing.contains_key(&file.content));
        files.map(|(path, _)| path.as_str().to_owned()).collect()
    }

    fn explain(&self, name: &str, client: IpAddr) -> NameExplained {
        let asked = NameRequest {
            name,
            client,
            writes: false,
        };
        let mut steps = Vec::new();
        let mut note = |step: std::fmt::Arguments<'_>| steps.push(step.to_string());
        let named = self
            .replica
            .local(|state| self.naming.resolve(state, asked, &mut note));
        let file = match named {
            Resolution::File(path, _) => Some(path.as_str().to_owned()),
            Resolution::Missing(_) | Resolution::Refused => None,
        };
        NameExplained { steps, file }
    }

    fn has_access_rules(&self) -> bool {
        self.naming.has_access_rules()
    }

    fn is_public(&self, path: &str, client: IpAddr) -> bool {
        let Ok(path) = FilePath::try_new(path) else {
            // No file can have an invalid name, so there is nothing to hide.
            return true;
        };
        self.replica
            .local(|state| self.naming.is_public(state, &path, client))
    }

    fn list(&self, after: Option<String>) -> BoxFuture<'_, Result<Vec<FileInfo>, FileError>> {
        Box::pin(async move {
            let page = |state: &TftpState| {
                let files = state.files_after(after.as_deref().unwrap_or_default());
                let files = files.map(|(path, version)| info(path, version, state.origin(path)));
                files.take(PAGE_FILES_MAX).collect()
            };
            if after.is_some() {
                return Ok(self.replica.local(page));
            }
            // Use a linearizable read, so that a file that was just uploaded is listed. A follower's copy may be stale,
            // so a follower refuses the request and names the leader.
            let listed = self.replica.read(page);
            listed.await.map_err(|error| match error {
                replication::ReadError::NotLeader { leader } => FileError::NotLeader { leader },
                replication::ReadError::Stopping => FileError::Stopping,
            })
        })
    }

    fn put(
        &self,
        path: String,
        source: Option<&'static str>,
        length: Option<u64>,
        body: ByteStream,
    ) -> BoxFuture<'_, Result<FileInfo, FileError>> {
        Box::pin(async move {
            self.check_own()?;
            let path = checked(&path)?;
            let put = match source {
                None => self.files.put(path.clone(), body, length).await,
                Some(source) => {
                    let expected = ExpectedContent {
                        size: length,
                        content: None,
                    };
                    self.files.put_of(source, path.clone(), body, expected).await
                }
            };
            let version = put.map_err(|error| match error {
                PutError::OfAnother => FileError::OfAnother(path.as_str().to_owned()),
                error => put_error(error),
            })?;
            Ok(info(&path, &version, source))
        })
    }

    fn get(&self, path: String) -> BoxFuture<'_, Result<(FileInfo, ByteStream), FileError>> {
        Box::pin(async move {
            let path = checked(&path)?;
            // The client may have picked this member because it was the leader a moment ago, so catch up before
            // reading.
            self.replica.caught_up().await;
            let (version, bytes) = self.files.get(&path).await.map_err(|error| match error {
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
            let is_known = self.replica.local(|state| state.content_size(&hash).is_some());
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
                None => self.files.remove(path).await,
                Some(source) => self.files.remove_from(source, path).await,
            };
            removed.map_err(|error| match error {
                RemoveError::NotFound(path) => FileError::NotFound(path.as_str().to_owned()),
                RemoveError::Propose(error) => propose_error(error),
            })
        })
    }
}
