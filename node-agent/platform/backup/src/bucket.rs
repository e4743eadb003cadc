//! Archive storage under a key prefix of a bucket, on Amazon S3 or an S3-compatible server.

mod credentials;
mod endpoint;
mod requests;
#[cfg(test)]
mod tests;
mod xml;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::{HeaderMap, header};
use md5::{Digest, Md5};
use net::outbound::{Environment, Timing};
use operator_api::config::ArchiveConfig;
use percent_encoding::percent_decode_str;
use rusty_s3::Method;

use super::chunks::{ChunkStream, cut};
use requests::{S3Client, S3ErrorResponse, S3Request};

/// The objects of a bucket under `prefix`. Every method retries transient failures.
#[derive(Debug)]
pub(super) struct Bucket {
    server: Arc<S3Client>,
    /// The key prefix. It is empty, or ends with a slash.
    prefix: String,
}

impl Bucket {
    /// Creates a client for the bucket at `place`, which is `BUCKET/PREFIX` without `s3://`. Sends no request.
    pub(super) fn open(place: &str, config: &ArchiveConfig) -> anyhow::Result<Self> {
        Self::open_in(
            place,
            config,
            &net::outbound::process_environment,
            Timing::default(),
        )
    }

    fn open_in(
        place: &str,
        config: &ArchiveConfig,
        environment: Environment<'_>,
        timing: Timing,
    ) -> anyhow::Result<Self> {
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        ensure!(
            !name.is_empty(),
            "the URL names no bucket: write s3://BUCKET/PREFIX"
        );
        // An empty variable counts as unset, as manifests and shell scripts often intend.
        let environment = |name: &str| environment(name).filter(|value| !value.is_empty());
        Ok(Self {
            server: Arc::new(S3Client::new(name, config, &environment, timing)?),
            prefix: match prefix.trim_matches('/') {
                "" => String::new(),
                prefix => format!("{prefix}/"),
            },
        })
    }

    /// Lists the names in a folder, in no order. An empty `folder` is the top level. The server may leave out the
    /// names that sort before `after`.
    pub(super) async fn list(&self, folder: &str, after: &str) -> anyhow::Result<Vec<String>> {
        let prefix = match folder {
            "" => self.prefix.clone(),
            folder => format!("{}{folder}/", self.prefix),
        };
        let (mut names, mut next) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut call = S3Request::new(Method::Get, "")
                .query("list-type", "2")
                .query("encoding-type", "url")
                .query("delimiter", "/")
                .query("prefix", &prefix)
                .expecting("ListBucketResult");
            if let Some(token) = &next {
                call = call.query("continuation-token", token);
            } else if !after.is_empty() {
                call = call.query("start-after", &format!("{prefix}{after}"));
            }
            let response = self.server.call(&call).await?;
            let page: xml::ListPage =
                xml::parse(response.body()).context("reading the list of the bucket")?;
            names.extend(
                page.contents
                    .iter()
                    .filter_map(|object| name_below(&prefix, &object.key)),
            );
            ensure!(
                names.len() <= NAMES_MAX,
                "the archive has more than {NAMES_MAX} objects, which is too many to list"
            );
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                // Retention would remove the file contents of the backups that a partial list omits.
                ensure!(
                    !page.is_truncated,
                    "the bucket listing is truncated, but has no continuation token"
                );
                return Ok(names);
            }
        }
        bail!("the bucket listing has more than {PAGES_MAX} pages")
    }

    /// Reads an object. The download resumes when its connection breaks.
    pub(super) async fn get(&self, name: &str) -> anyhow::Result<ChunkStream> {
        let call = S3Request::new(Method::Get, &self.key(name));
        let first = self.server.begin(&call).await?;
        let server = self.server.clone();
        let get_again = move |headers: HeaderMap| {
            let (server, call) = (server.clone(), call.clone().unsigned(headers));
            async move { server.attempt(&call).await }
        };
        let about = self.server.about();
        let chunks = net::outbound::resuming(&self.server.client, first, get_again);
        Ok(chunks
            .map_err(move |error| io::Error::other(format!("{about}: {error:#}")))
            .boxed())
    }

    /// Writes an object. It becomes visible once it is complete. The server verifies the checksum of each part.
    pub(super) async fn put(&self, name: &str, chunks: ChunkStream) -> anyhow::Result<()> {
        let key = self.key(name);
        let mut parts = Box::pin(cut(chunks, PART_BYTES));
        let (first, is_last) = parts
            .try_next()
            .await?
            .context("a stream has at least one chunk")?;
        if is_last {
            return self
                .server
                .call(&S3Request::new(Method::Put, &key).body(first))
                .await
                .map(drop);
        }
        let begin = S3Request::new(Method::Post, &key)
            .query("uploads", "")
            // rclone gives the root element another name than Amazon S3.
            .expecting("UploadId");
        let begun = self.server.call(&begin).await?;
        let begun: xml::MultipartUpload = xml::parse(begun.body()).context("starting a multipart upload")?;
        let parts = stream::iter([Ok((first, false))]).chain(parts);
        let sent = self.put_parts(&key, &begun.upload_id, parts).await;
        if sent.is_err() {
            // Abort the multipart upload: orphaned parts cost storage fees.
            let abort = S3Request::new(Method::Delete, &key).query("uploadId", &begun.upload_id);
            tokio::time::timeout(ABORT_TIMEOUT, self.server.call(&abort))
                .await
                .ok();
        }
        sent
    }

    async fn put_parts(
        &self,
        key: &str,
        upload: &str,
        parts: impl futures::Stream<Item = io::Result<(Bytes, bool)>> + Send,
    ) -> anyhow::Result<()> {
        let (mut parts, mut tags) = (std::pin::pin!(parts), Vec::new());
        while let Some((part, _)) = parts.try_next().await? {
            ensure!(
                tags.len() < PARTS_MAX,
                "the file is too large to upload: it is larger than {PARTS_MAX} parts of {PART_BYTES} bytes"
            );
            let call = S3Request::new(Method::Put, key)
                .query("partNumber", &(tags.len() + 1).to_string())
                .query("uploadId", upload)
                .body(part);
            let response = self.server.call(&call).await?;
            tags.push(
                etag(response.headers())
                    .context("the server sent no ETag for an uploaded part")?
                    .to_owned(),
            );
        }
        self.complete(key, upload, &tags).await
    }

    /// Completes the multipart upload of the parts with these ETags.
    async fn complete(&self, key: &str, upload: &str, tags: &[String]) -> anyhow::Result<()> {
        let call = S3Request::new(Method::Post, key)
            .query("uploadId", upload)
            .body(xml::part_list(tags).into())
            .working_for(COMPLETE_TIME)
            .expecting("CompleteMultipartUploadResult");
        let Err(error) = self.server.call(&call).await else {
            return Ok(());
        };
        // `NoSuchUpload` may mean success: an earlier attempt may have completed the upload, and its response was lost.
        if S3ErrorResponse::of(&error).is_some_and(|refusal| refusal.code == "NoSuchUpload")
            && let Ok(object) = self.server.call(&S3Request::new(Method::Head, key)).await
            && let Some(expected) = joined_etag(tags)
            && etag(object.headers()).is_some_and(|tag| tag.trim_matches('"') == expected)
        {
            return Ok(());
        }
        Err(error)
    }

    /// Succeeds also if the object is gone. Google Cloud Storage responds to a retried DELETE with 404.
    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        let is_gone = |refusal: &S3ErrorResponse| refusal.status == 404 && refusal.code != "NoSuchBucket";
        match self
            .server
            .call(&S3Request::new(Method::Delete, &self.key(name)))
            .await
        {
            Err(error) if S3ErrorResponse::of(&error).is_some_and(is_gone) => Ok(()),
            removed => removed.map(drop),
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

/// Strips `prefix` from a listed key. Amazon S3 and MinIO encode a space as `+`, other servers as `%20`, and some
/// ignore `encoding-type`. The right decoding is the one that starts with the prefix.
fn name_below(prefix: &str, listed: &str) -> Option<String> {
    let decoded = |key: &str| percent_decode_str(key).decode_utf8_lossy().into_owned();
    let readings = [
        decoded(&listed.replace('+', " ")),
        decoded(listed),
        listed.to_owned(),
    ];
    readings
        .iter()
        .find_map(|key| key.strip_prefix(prefix))
        .map(str::to_owned)
}

fn etag(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::ETAG)?.to_str().ok()
}

/// The ETag of a multipart object: the MD5 of the parts' MD5s, and the number of parts.
fn joined_etag(parts: &[String]) -> Option<String> {
    let mut digest = Md5::new();
    for tag in parts {
        digest.update(hex::decode(tag.trim_matches('"')).ok()?);
    }
    Some(format!("{}-{}", hex::encode(digest.finalize()), parts.len()))
}

/// Larger objects are uploaded in parts of this size. S3 requires parts of at least 5 MiB.
const PART_BYTES: usize = 8 << 20;

/// S3's limit for the parts of one upload.
const PARTS_MAX: usize = 10_000;

/// How long a server may stay silent while it completes a multipart upload. Amazon S3 never hits this limit, because it
/// sends spaces while it works.
const COMPLETE_TIME: Duration = Duration::from_secs(600);

/// How long the cleanup after a failed upload may delay its error.
const ABORT_TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of names listed in one folder. It exceeds the number of files that a group can have.
const NAMES_MAX: usize = 4_000_000;

/// Stops a listing that the server never ends. A page usually has 1,000 names.
const PAGES_MAX: usize = NAMES_MAX / 100;
