//! An archive: the backups of one group, in a directory or in a bucket.
//!
//! ```text
//! 20261221T093615.250Z.backup                  the replicated state
//! 20261221T093615.250Z_before-upgrade.backup   the same, with a name that somebody gave it
//! content/<64 hex digits>                      the bytes of a TFTP group's files, each content once, by its SHA-256
//! content-<8 hex digits>/<64 hex digits>       the same, encrypted with the key that has this fingerprint
//! ```
//!
//! A backup of a TFTP group needs the content of its files. So the content goes first when a backup is written, and
//! last when backups are removed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt};
use jiff::Timestamp;
use operator_api::config::ArchiveConfig;
use tftp::state::ContentHash;
use tokio::io::AsyncWriteExt;
use tokio_util::io::ReaderStream;

use super::bucket::Bucket;
use super::names::Name;
use super::pieces::Pieces;
use super::seal::{self, Key};

/// The options that name an archive.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Options {
    /// The group's archive: a directory, or `s3://BUCKET/PREFIX`. Each group needs one of its own.
    #[arg(long, value_name = "PLACE")]
    archive: Option<String>,
    /// The address of a bucket's server, if it is not Amazon's: `https://minio.example:9000`.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", hide_env_values = true)]
    s3_endpoint: Option<String>,
    /// The region of the bucket; by default `AWS_DEFAULT_REGION`, or us-east-1.
    #[arg(long, value_name = "REGION", env = "AWS_REGION")]
    s3_region: Option<String>,
    /// A directory with the files `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; by default, the environment variables
    /// of these names count.
    #[arg(long, value_name = "DIR")]
    s3_credentials: Option<PathBuf>,
    /// A file with the key that encrypts the archive: at least 32 characters, such as `openssl rand -hex 32` prints.
    #[arg(long, value_name = "FILE")]
    archive_key: Option<PathBuf>,
}

impl Options {
    /// The archive that was named, if any.
    pub(super) fn config(&self) -> Option<ArchiveConfig> {
        Some(ArchiveConfig {
            place: self.archive.clone()?,
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            credentials_dir: self.s3_credentials.clone(),
            key_file: self.archive_key.clone(),
        })
    }
}

/// An archive, ready to be read and written.
#[derive(Debug)]
pub(crate) struct Archive {
    place: String,
    shelf: Shelf,
    key: Option<Key>,
}

#[derive(Debug)]
enum Shelf {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

impl Archive {
    /// Asks no server, and makes no directory.
    pub(crate) fn open(config: &ArchiveConfig) -> anyhow::Result<Self> {
        let place = config.place.clone();
        let key = config.key_file.as_deref().map(Key::read).transpose()?;
        let shelf = match place.strip_prefix("s3://") {
            Some(bucket) => Bucket::open(bucket, config).map(|bucket| Shelf::Bucket(Box::new(bucket))),
            None if place.contains("://") => Err(anyhow::anyhow!(
                "name a directory, or a bucket as s3://BUCKET/PREFIX"
            )),
            None => Ok(Shelf::Directory(PathBuf::from(&place))),
        };
        let shelf = shelf.with_context(|| format!("the archive {place}"))?;
        Ok(Self { place, shelf, key })
    }

    /// The names of all backups, oldest first.
    pub(super) async fn backups(&self) -> anyhow::Result<Vec<Name>> {
        let files = self.list("").await?;
        let mut names: Vec<_> = files
            .iter()
            .filter_map(|file| file.strip_suffix(BACKUP)?.parse::<Name>().ok())
            .collect();
        names.sort();
        Ok(names)
    }

    /// The newest backup that has this name, and was taken at that time or before.
    pub(super) async fn find(&self, name: Option<&str>, before: Option<Timestamp>) -> anyhow::Result<Name> {
        let mut all = self.backups().await?;
        ensure!(!all.is_empty(), "the archive {} has no backup", self.place);
        all.retain(|one| {
            name.is_none_or(|name| one.is_meant(name)) && before.is_none_or(|before| one.taken() <= before)
        });
        all.pop().with_context(|| {
            let of_name = name.map_or_else(String::new, |name| format!(" `{name}`"));
            let of_time = before.map_or_else(String::new, |before| format!(" of {before} or before"));
            format!("the archive {} has no backup{of_name}{of_time}", self.place)
        })
    }

    pub(super) async fn backup(&self, name: &Name) -> anyhow::Result<Pieces> {
        self.read(&format!("{name}{BACKUP}")).await
    }

    pub(super) async fn put_backup(&self, name: &Name, pieces: Pieces) -> anyhow::Result<()> {
        self.write(&format!("{name}{BACKUP}"), pieces).await
    }

    pub(super) async fn remove_backup(&self, name: &Name) -> anyhow::Result<()> {
        self.remove(&format!("{name}{BACKUP}")).await
    }

    /// The content that is there, and can be read with this archive's key.
    pub(super) async fn contents(&self) -> anyhow::Result<BTreeSet<ContentHash>> {
        let files = self.list(&self.folder()).await?;
        Ok(files.iter().filter_map(|file| file.parse().ok()).collect())
    }

    pub(super) async fn content(&self, hash: ContentHash) -> anyhow::Result<Pieces> {
        self.read(&format!("{}/{hash}", self.folder())).await
    }

    pub(super) async fn put_content(&self, hash: ContentHash, pieces: Pieces) -> anyhow::Result<()> {
        self.write(&format!("{}/{hash}", self.folder()), pieces).await
    }

    pub(super) async fn remove_content(&self, hash: ContentHash) -> anyhow::Result<()> {
        self.remove(&format!("{}/{hash}", self.folder())).await
    }

    /// Content that was encrypted with another key cannot be used again.
    fn folder(&self) -> String {
        match &self.key {
            None => CONTENT.to_owned(),
            Some(key) => format!("{CONTENT}-{}", key.fingerprint()),
        }
    }

    async fn list(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let listed = match &self.shelf {
            Shelf::Bucket(bucket) => bucket.list(folder).await,
            Shelf::Directory(dir) => list(&dir.join(folder)),
        };
        listed.with_context(|| format!("listing the archive {}", self.place))
    }

    async fn read(&self, name: &str) -> anyhow::Result<Pieces> {
        let pieces = async {
            let pieces = match &self.shelf {
                Shelf::Bucket(bucket) => bucket.get(name).await?,
                Shelf::Directory(dir) => {
                    ReaderStream::with_capacity(tokio::fs::File::open(dir.join(name)).await?, READ_BYTES)
                        .boxed()
                }
            };
            seal::open(self.key.as_ref(), pieces).await
        };
        pieces
            .await
            .with_context(|| format!("reading {name} of the archive {}", self.place))
    }

    async fn write(&self, name: &str, pieces: Pieces) -> anyhow::Result<()> {
        let pieces = match &self.key {
            Some(key) => seal::seal(key, pieces),
            None => pieces,
        };
        let written = match &self.shelf {
            Shelf::Bucket(bucket) => bucket.put(name, pieces).await,
            Shelf::Directory(dir) => write_file(&dir.join(name), pieces).await,
        };
        written.with_context(|| format!("writing {name} into the archive {}", self.place))
    }

    async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let removed = match &self.shelf {
            Shelf::Bucket(bucket) => bucket.remove(name).await,
            Shelf::Directory(dir) => std::fs::remove_file(dir.join(name)).map_err(Into::into),
        };
        removed.with_context(|| format!("removing {name} from the archive {}", self.place))
    }
}

/// The files of a directory. One that does not exist has none.
fn list(dir: &Path) -> anyhow::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().into_string().ok()));
    Ok(names
        .collect::<io::Result<Vec<_>>>()?
        .into_iter()
        .flatten()
        .collect())
}

/// Writes a file that only its owner may read: a backup has everybody's secrets. It gets its name when it is whole.
pub(super) async fn write_file(file: &Path, mut pieces: Pieces) -> anyhow::Result<()> {
    let aside = file.with_added_extension("partial");
    if let Some(dir) = file.parent() {
        tokio::fs::create_dir_all(dir).await?;
    }
    let written = async {
        let mut options = tokio::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut out = options.open(&aside).await?;
        while let Some(piece) = pieces.try_next().await? {
            out.write_all(&piece).await?;
        }
        out.sync_all().await?;
        tokio::fs::rename(&aside, file).await
    };
    let written = written.await;
    if written.is_err() {
        tokio::fs::remove_file(&aside).await.ok();
    }
    Ok(written?)
}

/// How the files of backups end.
const BACKUP: &str = ".backup";

/// The folder with the content of files. A group that begins with a backup looks for it beside the backup.
pub(crate) const CONTENT: &str = "content";

/// How much of a file is read at once.
const READ_BYTES: usize = 256 << 10;
