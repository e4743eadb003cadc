//! An archive: the backups of one group and its restored successors, in a directory or in a bucket.
//!
//! ```text
//! 20261221T093615.250Z.backup                  the replicated state
//! 20261221T093615.250Z_before-upgrade.backup   the same, with a name that the user gave it
//! content/<64 hex digits>                      the bytes of a TFTP group's files, each content once, by its SHA-256
//! content-<8 hex digits>/<64 hex digits>       the same, encrypted with the key that has this fingerprint
//! log/<timeline UUID>/*.log                    the group's log, with continuous backup (`continuous.rs`)
//! heads/<timeline UUID>-<log index>            how far that log has reached (`continuous/heads.rs`)
//! timelines/<timeline UUID>                    marks a timeline that has a log
//! timelines/succession*.json                   the order of the timelines (`succession.rs`)
//! keys/<8 hex digits>                          the former keys of the group that has this key (`keyring.rs`)
//! restores/<name>/<UID>                        marks a `QuorateRestore` that has run (`once.rs`)
//! meta/catalog.json                            which group wrote each backup (`catalog.rs`)
//! meta/*.lock                                  the writer's lock (`lock.rs`)
//! ```
//!
//! A TFTP backup refers to the content of its files. So content is written before the backup, and removed after it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use operator_api::config::{ArchiveConfig, ArchivedBackup, GroupKeys};

use super::chunks::{ChunkStream, counted, peek};
use super::contents::ContentDigest;
use super::continuous::timeline::RecoveryTarget;
use super::encryption::{self, ArchiveKey, Fingerprint, OpenError};
use super::keyring::Keyring;
use super::lock::{Lock, LockTimers};
use super::names::BackupName;
use super::selection::Selection;
use super::storage::Storage;

/// The command-line options that select an archive.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ArchiveArgs {
    /// The group's archive: a directory, or `s3://BUCKET/PREFIX`. Each group needs one of its own.
    #[arg(long, value_name = "PLACE")]
    archive: Option<String>,
    /// The URL of an S3-compatible server, such as `https://minio.example:9000`; by default Amazon S3.
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", hide_env_values = true)]
    s3_endpoint: Option<String>,
    /// The region of the bucket; by default `AWS_DEFAULT_REGION`, or us-east-1.
    #[arg(long, value_name = "REGION", env = "AWS_REGION")]
    s3_region: Option<String>,
    /// A directory with the files `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; by default the environment variables
    /// of these names are used.
    #[arg(long, value_name = "DIR")]
    s3_credentials: Option<PathBuf>,
    /// A file with the archive's encryption key: at least 32 characters, such as the output of `openssl rand -hex 32`.
    ///
    /// Further lines hold older keys, which are only used to decrypt. By default, a group on machines derives the key from its
    /// secret. To read such a backup elsewhere, name the secret's file here.
    #[arg(long, value_name = "FILE")]
    archive_key: Option<PathBuf>,
}

/// The command-line options that select the backup to restore from an archive.
#[derive(Debug, Clone, clap::Args)]
pub struct BackupSelection {
    #[command(flatten)]
    place: ArchiveArgs,
    /// Restore the backup with this name; by default the newest one in the archive.
    #[arg(long, value_name = "NAME", requires = "archive")]
    backup: Option<String>,
    /// Restore the newest backup that was taken at or before this time, such as `2026-12-21T09:36:15Z`, or `2h` ago.
    #[arg(long, value_name = "TIME", requires = "archive")]
    #[arg(value_parser = |text: &str| base::parse::time(text, Some(Timestamp::now())))]
    before: Option<Timestamp>,
    /// With continuous backup, restore this moment: a time, `2h` ago, `index:N`, a store's `revision:N`, or `latest`.
    ///
    /// --backup then only selects the timeline, if several groups wrote to the archive at that time.
    #[arg(long, value_name = "MOMENT", requires = "archive", conflicts_with = "before")]
    to: Option<RecoveryTarget>,
}

impl BackupSelection {
    /// What these options select; `None` without `--archive`.
    pub fn selection(&self, keys: GroupKeys) -> Option<Selection> {
        let mut from = ArchivedBackup {
            archive: self.place.config()?,
            name: self.backup.clone(),
            before: self.before.map(|before| before.to_string()),
            optional: false,
        };
        from.archive.group_keys = keys;
        Some(Selection {
            to: self.to,
            ..from.into()
        })
    }

    /// The file of `--archive-key`.
    pub fn key_file(&self) -> Option<&std::path::Path> {
        self.place.archive_key.as_deref()
    }
}

impl ArchiveArgs {
    /// The archive's configuration; `None` without `--archive`.
    pub fn config(&self) -> Option<ArchiveConfig> {
        Some(ArchiveConfig {
            place: self.archive.clone()?,
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            credentials_dir: self.s3_credentials.clone(),
            key_file: self.archive_key.clone(),
            group_keys: GroupKeys::default(),
        })
    }
}

/// An archive, ready to be read and written.
#[derive(Debug)]
pub struct Archive {
    pub(super) storage: Arc<Storage>,
    /// Empty if the archive is not encrypted.
    pub(super) keyring: Keyring,
    /// See [`crate::archive_id`].
    pub(super) id: String,
}

/// Which key a file is encrypted with; `None` if it is not encrypted.
pub(super) type KeyId = Option<Fingerprint>;

impl Archive {
    /// Reads the keys and checks the configuration. Creates no directory.
    pub async fn open(config: &ArchiveConfig) -> anyhow::Result<Self> {
        Self::open_in(Arc::new(Storage::open(config)?), config).await
    }

    /// Like [`Self::open`], with a client that is open already, and may hold temporary credentials.
    pub(super) async fn open_in(storage: Arc<Storage>, config: &ArchiveConfig) -> anyhow::Result<Self> {
        Ok(Self {
            keyring: Keyring::open(&storage, config.key_file.as_deref(), &config.group_keys).await?,
            storage,
            id: crate::archive_id(config),
        })
    }

    /// Like [`Self::open`], but fails for a missing directory, which would look like an empty archive.
    pub(super) async fn open_existing(config: &ArchiveConfig) -> anyhow::Result<Self> {
        crate::expect_directory(&config.place)?;
        Self::open(config).await
    }

    pub(super) fn place(&self) -> &str {
        &self.storage.place
    }

    /// The key that encrypts new files.
    pub(super) fn key(&self) -> KeyId {
        self.keyring.all.first().map(ArchiveKey::fingerprint)
    }

    /// Whether a restore takes a backup with this key. An archive with a key file refuses unencrypted ones. A
    /// group's own key does not, because earlier releases encrypted nothing by default.
    pub(super) const fn accepts(&self, key: KeyId) -> bool {
        key.is_some() || !self.keyring.is_named
    }

    /// The fingerprints of all known keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = Fingerprint> {
        self.keyring.all.iter().map(ArchiveKey::fingerprint)
    }

    /// Runs `write` while no other process writes to the archive.
    pub(super) async fn locked<T>(
        &self,
        write: impl AsyncFnOnce(&Lock) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let lock = Lock::take(Arc::clone(&self.storage), LockTimers::DEFAULT).await?;
        self.storage.remove_partials("", |file| file.ends_with(BACKUP));
        for key in self.keys().map(Some).chain([None]) {
            self.storage.remove_partials(&folder(key), |_| true);
        }
        let written = write(&lock).await;
        lock.release().await;
        written
    }

    /// The names of all backups, in no order.
    pub(super) async fn backups(&self) -> anyhow::Result<Vec<BackupName>> {
        let files = self.storage.list("").await?;
        let names = files
            .iter()
            .filter_map(|file| file.strip_suffix(BACKUP)?.parse().ok());
        Ok(names.collect())
    }

    /// Opens a backup for a restore. If the archive has a key file, the backup must be encrypted: otherwise write access to
    /// the archive would be enough to plant a backup.
    pub(super) async fn backup(&self, name: &BackupName) -> anyhow::Result<(KeyId, ChunkStream)> {
        let (key, chunks) = self.inspect(name).await?;
        ensure!(
            self.accepts(key),
            "the backup {name} is not encrypted, although the archive has a key: if it is older than the key, restore it \
             without one, and with --credentials-of-moment"
        );
        Ok((key, chunks))
    }

    /// Opens a backup, encrypted or not; its magic bytes show which. The error may be an [`OpenError`].
    pub(super) async fn inspect(&self, name: &BackupName) -> anyhow::Result<(KeyId, ChunkStream)> {
        self.open_file(&format!("{name}{BACKUP}")).await
    }

    /// Like [`Self::inspect`], for any file that starts with magic bytes.
    pub(super) async fn open_file(&self, file: &str) -> anyhow::Result<(KeyId, ChunkStream)> {
        let chunks = counted(self.storage.read(file).await?);
        let opened = async {
            let (head, chunks) = peek(chunks, encryption::MAGIC.len())
                .await
                .map_err(OpenError::Read)?;
            if !head.starts_with(encryption::MAGIC) {
                return Ok::<_, OpenError>((None, chunks));
            }
            let (key, chunks) = encryption::open(&self.keyring.all, file, chunks).await?;
            Ok((Some(key), chunks))
        };
        opened.await.with_context(|| self.storage.reading(file))
    }

    pub(super) async fn put_backup(&self, name: &BackupName, chunks: ChunkStream) -> anyhow::Result<()> {
        let file = format!("{name}{BACKUP}");
        self.storage.write(&file, self.sealed(&file, chunks)).await
    }

    pub(super) async fn remove_backup(&self, lock: &Lock, name: &BackupName) -> anyhow::Result<()> {
        lock.confirm().await?;
        self.storage.remove(&format!("{name}{BACKUP}")).await
    }

    /// Lists the file content that is stored under `key`.
    pub(super) async fn contents(&self, key: KeyId) -> anyhow::Result<BTreeSet<ContentDigest>> {
        let files = self.storage.list(&folder(key)).await?;
        Ok(files.iter().filter_map(|file| file.parse().ok()).collect())
    }

    /// Opens the TFTP file content with this hash, for a backup that is encrypted with `key`. Whether to decrypt
    /// depends only on `key`, not on magic bytes, because a user's file may start with any bytes.
    pub(super) async fn content(&self, key: KeyId, hash: ContentDigest) -> anyhow::Result<ChunkStream> {
        let file = format!("{}/{hash}", folder(key));
        let chunks = counted(self.storage.read(&file).await?);
        if key.is_none() {
            return Ok(chunks);
        }
        let opened = encryption::open(&self.keyring.all, &hash.to_string(), chunks).await;
        Ok(opened.with_context(|| self.storage.reading(&file))?.1)
    }

    pub(super) async fn put_content(&self, hash: ContentDigest, chunks: ChunkStream) -> anyhow::Result<()> {
        let file = format!("{}/{hash}", folder(self.key()));
        self.storage
            .write(&file, self.sealed(&hash.to_string(), chunks))
            .await
    }

    pub(super) async fn remove_content(
        &self,
        lock: &Lock,
        key: KeyId,
        hash: ContentDigest,
    ) -> anyhow::Result<()> {
        lock.confirm().await?;
        self.storage.remove(&format!("{}/{hash}", folder(key))).await
    }

    pub(super) fn sealed(&self, file: &str, chunks: ChunkStream) -> ChunkStream {
        match self.keyring.all.first() {
            Some(key) => encryption::seal(key, file, chunks),
            None => chunks,
        }
    }
}

/// The folder for file content that is encrypted with `key`. Each key has its own folder, so that a backup never needs
/// more than one key.
fn folder(key: KeyId) -> String {
    match key {
        None => CONTENT.to_owned(),
        Some(key) => format!("{CONTENT}-{key}"),
    }
}

/// File name suffix of backups.
const BACKUP: &str = ".backup";

/// The folder for the content of TFTP files. A member that restores a backup expects it next to the backup file.
pub const CONTENT: &str = "content";
