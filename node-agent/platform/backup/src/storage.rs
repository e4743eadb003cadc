//! The storage under an archive: a directory or an S3 bucket. It does not interpret the files.

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use futures::StreamExt;
use operator_api::config::ArchiveConfig;
use tokio_util::io::ReaderStream;

use super::bucket::Bucket;
use super::chunks::ChunkStream;
use super::disk;

/// A directory or a bucket. Names are relative to it, with `/` between folders.
#[derive(Debug)]
pub(super) struct Storage {
    /// The directory or URL as the user gave it, for messages.
    pub(super) place: String,
    kind: Backend,
}

#[derive(Debug)]
enum Backend {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

impl Storage {
    /// Checks the configuration. Sends no request, and creates no directory.
    pub(super) fn open(config: &ArchiveConfig) -> anyhow::Result<Self> {
        let place = config.place.clone();
        // Messages and reports show the URL, so it must hold no secret.
        if has_credentials(&place) {
            return Err(anyhow!(
                "the archive's URL holds credentials: write s3://BUCKET/PREFIX, and pass them with --s3-credentials"
            ));
        }
        let kind = match place.strip_prefix("s3://") {
            Some(bucket) => Bucket::open(bucket, config).map(|bucket| Backend::Bucket(Box::new(bucket))),
            None if place.is_empty() || place.contains("://") || place.starts_with("s3:") => Err(anyhow!(
                "the location must be a directory, or a bucket as s3://BUCKET/PREFIX"
            )),
            None => Ok(Backend::Directory(PathBuf::from(&place))),
        };
        let kind = kind.with_context(|| format!("the archive {place}"))?;
        Ok(Self { place, kind })
    }

    /// Lists the names in a folder, in no order. An empty `folder` is the top level.
    pub(super) async fn list(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        self.list_after(folder, "").await
    }

    /// Like [`Self::list`], but may leave out the names that sort before `after`.
    pub(super) async fn list_after(&self, folder: &str, after: &str) -> anyhow::Result<Vec<String>> {
        let listed = match &self.kind {
            Backend::Bucket(bucket) => bucket.list(folder, after).await,
            Backend::Directory(dir) => disk::list(&dir.join(folder)).map_err(Into::into),
        };
        listed.with_context(|| format!("listing the archive {}", self.place))
    }

    pub(super) async fn read(&self, name: &str) -> anyhow::Result<ChunkStream> {
        let chunks = match &self.kind {
            Backend::Bucket(bucket) => bucket.get(name).await,
            Backend::Directory(dir) => tokio::fs::File::open(dir.join(name))
                .await
                .map(file_chunks)
                .map_err(Into::into),
        };
        chunks.with_context(|| self.reading(name))
    }

    /// The error context for reading `name`.
    pub(super) fn reading(&self, name: &str) -> String {
        format!("reading {name} of the archive {}", self.place)
    }

    /// Writes or replaces a file atomically.
    pub(super) async fn write(&self, name: &str, chunks: ChunkStream) -> anyhow::Result<()> {
        let written = match &self.kind {
            Backend::Bucket(bucket) => bucket.put(name, chunks).await,
            Backend::Directory(dir) => disk::write_file(&dir.join(name), chunks)
                .await
                .map_err(Into::into),
        };
        written.with_context(|| format!("writing {name} into the archive {}", self.place))
    }

    /// Removes a file. A missing file is not an error.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let removed = match &self.kind {
            Backend::Bucket(bucket) => bucket.remove(name).await,
            Backend::Directory(dir) => disk::remove_file(&dir.join(name)).map_err(Into::into),
        };
        removed.with_context(|| format!("removing {name} from the archive {}", self.place))
    }

    /// Removes the temporary files that killed writers left in `folder`, if `is_ours` accepts the final name. Buckets
    /// have none.
    pub(super) fn remove_partials(&self, folder: &str, is_ours: impl Fn(&str) -> bool) {
        if let Backend::Directory(dir) = &self.kind {
            disk::remove_partials(&dir.join(folder), is_ours);
        }
    }
}

/// Streams the bytes of a file.
pub(super) fn file_chunks(file: tokio::fs::File) -> ChunkStream {
    ReaderStream::with_capacity(file, READ_BYTES).boxed()
}

/// The folder for the catalog and the lock files.
pub(super) const META: &str = "meta";

/// How much of a file is read at once.
const READ_BYTES: usize = 256 << 10;

/// Whether `place` is a URL with `USER:PASSWORD@` or `USER@`. A secret key may contain slashes, and a prefix may
/// contain `@`.
fn has_credentials(place: &str) -> bool {
    let userinfo = place.split_once("://").and_then(|(_, rest)| rest.split_once('@'));
    userinfo.is_some_and(|(before, _)| {
        before
            .split_once('/')
            .is_none_or(|(first, _)| first.contains(':'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_bucket_is_no_directory() {
        let config = ArchiveConfig {
            place: "s3:/backups/kv".to_owned(),
            ..ArchiveConfig::default()
        };
        assert!(Storage::open(&config).is_err());
    }

    #[test]
    fn credentials_in_the_place_are_refused_and_not_shown() {
        for place in [
            "s3://key:secret@bucket/kv",
            "s3://key:a/secret@bucket",
            "https://secret@host/kv",
        ] {
            let config = ArchiveConfig {
                place: place.to_owned(),
                ..ArchiveConfig::default()
            };
            let error = format!("{:#}", Storage::open(&config).err().unwrap());
            assert!(
                error.contains("holds credentials") && !error.contains("secret"),
                "{error}"
            );
        }
        assert!(!has_credentials("s3://bucket/site@1") && !has_credentials("/backups/a:b@c"));
    }
}
