//! `quorate-agent files`: uploads, downloads, lists and removes the files of a TFTP group.
//!
//! Requests go to the leader, and are retried while there is none. Retries are safe: an upload replaces the whole file,
//! and a download resumes only if the file has not changed.

mod changes;
mod export;
pub(crate) mod import;
mod restore;
mod trash;

use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use anyhow::{Context, ensure};
use base::atomic::{FileMode, Fsync, StagedFile};
use base::{printable, progress};
use clap::builder::{OsStringValueParser, TypedValueParser};
use cli::target::Target;
use cli::{listing, output, table};
use futures::{StreamExt, TryStreamExt};
use hyper::header::{CONTENT_LENGTH, ETAG, HeaderName};
use operator_api::admin::{Difference, FileInfo, NameQuery, StoredFile};
use operator_api::config::ServiceKind;
use parking_lot::Mutex;
use tokio_util::io::ReaderStream;

use crate::content::READ_BYTES;

/// The arguments of `quorate-agent files`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Command {
    /// Upload a file.
    Put(changes::Put),
    /// Download a file.
    Get {
        /// The file's name in the group.
        #[arg(value_parser = any_bytes())]
        name: String,
        /// The file to write; by default standard output.
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Read the earlier version with this ID, which `files history` shows.
        #[arg(long)]
        id: Option<u64>,
    },
    /// List the files.
    Ls {
        /// List only the files whose names have this prefix.
        #[arg(long, default_value = "")]
        prefix: String,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Download the group's files into a directory or a tar archive.
    Export {
        /// A directory, which is created if necessary, or a file whose name ends with `.tar`.
        #[arg(value_name = "DIR|FILE.tar")]
        target: PathBuf,
        /// Export only the files whose names have this prefix.
        #[arg(long, default_value = "")]
        prefix: String,
    },
    /// Show which file a client gets for a name, which rules apply, and what a template makes of it.
    Explain {
        /// The name as the client requests it.
        name: String,
        /// The client's address.
        #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
        from: IpAddr,
        /// The address that the client sends its request to, for templates [default: 127.0.0.1]
        #[arg(long, value_name = "ADDRESS")]
        server: Option<IpAddr>,
        /// The query of an HTTP request, such as `mac=52-54-00-12-34-56`, for templates.
        #[arg(long, default_value = "", hide_default_value = true)]
        query: String,
        /// The User-Agent of an HTTP request, for templates.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        user_agent: String,
        /// The user as whom an HTTP client logs in.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// Move files to the trash, which keeps them for 7 days.
    Rm(changes::Rm),
    /// Upload all files below a directory, named by their relative paths.
    Import(changes::Import),
    /// Copy the files under a prefix from an archive into the running group, as they were at a moment. Previews by default.
    Restore(Box<restore::RestoreArgs>),
    #[command(flatten)]
    Trash(trash::Command),
}

/// Runs the command against the leader.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let leader = &args.target.leader(ServiceKind::Tftp)?;
    match args.command {
        Command::Put(put) => return put.run(leader).await,
        Command::Get { name, output, id } => get_version(leader, (&name, id), output.as_deref()).await?,
        Command::Ls { prefix, json } => list(leader, &prefix, json).await?,
        Command::Export { target, prefix } => export::export(leader, &target, &prefix).await?,
        Command::Explain {
            name,
            from,
            server,
            query,
            user_agent,
            user,
        } => {
            let asked = NameQuery {
                name,
                from,
                server,
                query,
                user_agent,
                user,
            };
            explain(leader, &asked).await?;
        }
        Command::Rm(rm) => return rm.run(leader).await,
        Command::Import(import) => return import.run(leader).await,
        Command::Restore(copy) => return restore::run(leader, &copy).await,
        Command::Trash(command) => return trash::run(leader, command).await,
    }
    Ok(ExitCode::SUCCESS)
}

/// Downloads a file, or its version in the trash, to `output` or standard output.
async fn get_version(
    leader: &Leader,
    (name, id): (&str, Option<u64>),
    output: Option<&Path>,
) -> anyhow::Result<()> {
    let (mut earlier, mut mode) = (None, FileMode::Default);
    if let Some(id) = id {
        earlier = Some(trash::content_of(leader, name, id).await?);
        mode = FileMode::OwnerOnly;
    }
    let wanted = (name, earlier.as_deref());
    match output {
        Some(file) => download(leader, wanted, (file, mode)).await,
        None => get(leader, wanted, Box::new(std::io::stdout())).await,
    }
}

/// Prints how the leader resolves a name, and the rendered file. Fails if the client gets no file.
async fn explain(leader: &Leader, asked: &NameQuery) -> anyhow::Result<()> {
    let preview = leader.ask(|client, _| async move { client.explain_request(asked).await });
    let (preview, mut out) = (preview.await?, output::stdout());
    for step in preview.explained.steps {
        writeln!(out, "{}", printable(&step))?;
    }
    let (from, rendered) = (asked.from, preview.rendered);
    let Some(file) = preview.explained.file else {
        anyhow::bail!("the client {from} gets no file for this request");
    };
    let how = if rendered.is_some() { ", rendered as:" } else { "" };
    writeln!(out, "{from} gets {}{how}", printable(&file))?;
    for line in rendered.iter().flat_map(|text| text.lines()) {
        let cells = Vec::from_iter(line.split('\t').map(printable));
        writeln!(out, "{}", cells.join("\t"))?;
    }
    Ok(())
}

/// Parses a file name that need not be UTF-8.
fn any_bytes() -> impl TypedValueParser<Value = String> {
    OsStringValueParser::new().map(|name| base::bytes::escape(name.as_encoded_bytes()).into_owned())
}

/// Lists the files whose names start with `prefix`.
pub(crate) async fn with_prefix(leader: &Leader, prefix: &str) -> anyhow::Result<Vec<FileInfo>> {
    let mut files = leader
        .ask(|client, _| async move { client.files().await })
        .await?;
    files.retain(|file| file.path.starts_with(prefix));
    Ok(files)
}

async fn list(leader: &Leader, prefix: &str, json: bool) -> anyhow::Result<()> {
    let leader = &listing::source(leader, ServiceKind::Tftp).await?;
    let files = with_prefix(leader, prefix).await?;
    let text = match json {
        true => listing::json(&files, leader.is_stale())?,
        false => render(&files),
    };
    Ok(output::stdout().write_all(text.as_bytes())?)
}

/// The change of a file's SHA-256, if it is one.
pub(crate) fn difference(name: &str, from: Option<&str>, to: Option<&str>) -> Option<Difference> {
    let [from, to] = [from, to].map(|sha256| sha256.map(str::to_owned));
    (from != to).then(|| Difference::new(&format!("file {name}"), "sha256", from, to))
}

/// Uploads `file` as `name`. `terms` are the sync source that will own the file, whether the put is forced, and the
/// address that has once uploaded the file.
pub(crate) async fn store(
    leader: &Leader,
    file: &Path,
    name: &str,
    terms: (Option<&'static str>, bool, Option<IpAddr>),
) -> anyhow::Result<StoredFile> {
    let reading = || format!("reading {}", file.display());
    let metadata = fs::metadata(file).with_context(reading)?;
    ensure!(
        metadata.is_file(),
        "{} is not a regular file; use `files import` for directories",
        file.display()
    );
    let outcome = leader.ask(|client, _| async move {
        let invalid = |error: std::io::Error| ClientError::Invalid(format!("{}: {error}", reading()));
        let opened = tokio::fs::File::open(file).await.map_err(invalid)?;
        let length = opened.metadata().await.map_err(invalid)?.len();
        let bytes = ReaderStream::with_capacity(opened, READ_BYTES)
            .inspect_ok(|chunk| progress::advance(chunk.len()));
        tokio::select! {
            stored = client.store_file(name, terms, length, bytes) => stored,
            deposed = deposed(&client) => Err(deposed),
        }
    });
    outcome
        .await
        .with_context(|| format!("storing {} as {name}", file.display()))
}

/// Resolves when a member no longer leads. One whose disk has stalled hands over, and never ends its uploads.
async fn deposed(client: &AdminClient) -> ClientError {
    const CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(2);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // Its role does not change while it cannot store its vote.
        if let Ok(status) = client.status().await
            && let Some(leader) = status.detail.and_then(|detail| detail.leader_id)
            && Some(leader) != status.node_id
        {
            return ClientError::NotLeader {
                address: client.address().to_owned(),
                leader: None,
            };
        }
    }
}

/// Removes a file from the group. If a sync source (`source`) asks for the removal, a file that is missing or has
/// another owner is not an error.
pub(crate) async fn remove(leader: &Leader, name: &str, source: Option<&'static str>) -> anyhow::Result<()> {
    leader
        .ask(|client, attempt| async move {
            match client.remove_file(name, source).await {
                // An earlier attempt may have removed the file although its response was lost.
                Err(error) if error.is_not_found() && (attempt > 0 || source.is_some()) => Ok(()),
                outcome => outcome,
            }
        })
        .await
        .with_context(|| format!("removing {name}"))
}

/// Downloads a file to the path `file`. `wanted` is as for [`get`].
pub(crate) async fn download(
    leader: &Leader,
    wanted: (&str, Option<&str>),
    (file, mode): (&Path, FileMode),
) -> anyhow::Result<()> {
    let writing = || format!("writing {}", file.display());
    // Devices and pipes are written directly, because they cannot be replaced. A regular file is replaced atomically.
    if fs::metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
        let device = fs::OpenOptions::new().write(true).open(file);
        return get(leader, wanted, Box::new(device.with_context(writing)?)).await;
    }
    // The file's own name may leave no room for an extension.
    let temporary = file.with_file_name(format!(".quorate-{}.part", std::process::id()));
    let (staged, out) = StagedFile::create(temporary, mode).with_context(writing)?;
    get(leader, wanted, Box::new(out)).await?;
    staged.commit(file, Fsync::No).with_context(writing)
}

/// The state of a download, kept across retries.
struct DownloadState {
    out: Box<dyn Write + Send>,
    /// Bytes written so far, over all attempts.
    written: u64,
    /// The `ETag` of the file version that the bytes written so far belong to.
    tag: Option<String>,
}

/// Downloads a file to `out`, or its version with this SHA-256. The download resumes after a broken connection.
async fn get(
    leader: &Leader,
    (name, sha256): (&str, Option<&str>),
    out: Box<dyn Write + Send>,
) -> anyhow::Result<()> {
    let download = &Mutex::new(DownloadState {
        out,
        written: 0,
        tag: None,
    });
    let outcome = leader.ask(|client, _| async move { receive(&client, (name, sha256), download).await });
    outcome.await.with_context(|| format!("reading {name}"))
}

async fn receive(
    client: &AdminClient,
    (name, sha256): (&str, Option<&str>),
    download: &Mutex<DownloadState>,
) -> Result<(), ClientError> {
    let response = match sha256 {
        Some(sha256) => client.content(sha256).await?,
        None => client.get_file(name).await?,
    };
    let header = |name: HeaderName| response.headers().get(name)?.to_str().ok();
    let mut skip = download.lock().resume(header(ETAG).map(str::to_owned))?;
    let length = header(CONTENT_LENGTH).and_then(|length| length.parse().ok());
    progress::expect(length.unwrap_or(0));
    let address = client.address();
    let mut chunks = response.chunks();
    while let Some(chunk) = chunks.next().await {
        let mut chunk = chunk.map_err(|source| ClientError::Unreachable {
            address: address.to_owned(),
            source,
        })?;
        let known = skip.min(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        skip -= known;
        let chunk = chunk.split_off(usize::try_from(known).unwrap_or(chunk.len()));
        download.lock().write(&chunk)?;
    }
    download.lock().out.flush().map_err(cannot_write)
}

impl DownloadState {
    /// Prepares to resume a download: returns how many bytes of the new response were already written and must be
    /// skipped. Fails if the response's `ETag` shows that the file has changed.
    fn resume(&mut self, tag: Option<String>) -> Result<u64, ClientError> {
        if self.written > 0 && (self.tag.is_none() || self.tag != tag) {
            return Err(ClientError::Invalid(
                "the file changed during the download: try again".to_owned(),
            ));
        }
        self.tag = tag;
        Ok(self.written)
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), ClientError> {
        self.out.write_all(chunk).map_err(cannot_write)?;
        progress::advance(chunk.len());
        self.written += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the shape that map_err takes")]
fn cannot_write(error: std::io::Error) -> ClientError {
    ClientError::Invalid(format!("the output cannot be written: {error}"))
}

fn render(files: &[FileInfo]) -> String {
    let rows = files.iter().map(|file| {
        [
            file.path.clone(),
            file.size.to_string(),
            file.version.to_string(),
            file.sha256.chars().take(DIGEST_CHARS).collect(),
            format!("{:.0}", super::timestamp(file.modified_unix_ms)),
            file.uploader
                .map_or_else(|| "-".to_owned(), |address| address.to_string()),
            file.source.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    });
    table::render(
        ["NAME", "BYTES", "VERSION", "SHA256", "TIME", "UPLOADER", "SOURCE"],
        &Vec::from_iter(rows),
    )
}

/// Characters of a digest that the table shows. The JSON has all of them.
const DIGEST_CHARS: usize = 16;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn without_a_leader_the_command_gives_up_and_says_so() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let leader = Leader::new(vec![address.clone()], None, Duration::ZERO).unwrap();
        let error = remove(&leader, "a", None).await.unwrap_err();
        let text = format!("{error:#}");
        assert!(
            text.contains("no leader served the request within 0 s") && text.contains(&address),
            "{text}"
        );
    }

    #[test]
    fn changed_file_is_not_mixed_with_the_former_one() {
        let mut download = DownloadState {
            out: Box::new(Vec::new()),
            written: 0,
            tag: None,
        };
        assert_eq!(download.resume(Some("\"1\"".to_owned())).unwrap(), 0);
        download.write(b"abc").unwrap();
        assert_eq!(download.resume(Some("\"1\"".to_owned())).unwrap(), 3);
        assert!(
            download
                .resume(Some("\"2\"".to_owned()))
                .unwrap_err()
                .to_string()
                .contains("changed")
        );
    }
}
