//! A part of a bucket of object storage: Amazon S3, or a server that speaks its protocol.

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
use operator_api::config::ArchiveConfig;
use outbound::{Environment, Timing};
use percent_encoding::percent_decode_str;
use rusty_s3::Method;
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};

use super::chunks::{Pieces, cut};
use requests::{Call, Refusal, Server};

/// The objects whose keys begin with `prefix`. Every method retries transient failures.
#[derive(Debug)]
pub(super) struct Bucket {
    server: Arc<Server>,
    /// Empty, or ends with a slash.
    prefix: String,
}

impl Bucket {
    /// `place` is what follows `s3://`: the name of the bucket, and the beginning of the keys. Asks no server.
    pub(super) fn open(place: &str, config: &ArchiveConfig) -> anyhow::Result<Self> {
        Self::open_in(place, config, &outbound::process_environment, Timing::default())
    }

    fn open_in(
        place: &str,
        config: &ArchiveConfig,
        environment: Environment<'_>,
        timing: Timing,
    ) -> anyhow::Result<Self> {
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        ensure!(!name.is_empty(), "it names no bucket: write s3://BUCKET/PREFIX");
        // Manifests and shell scripts set a variable to nothing where they mean to unset it.
        let environment = |name: &str| environment(name).filter(|value| !value.is_empty());
        Ok(Self {
            server: Arc::new(Server::new(name, config, &environment, timing)?),
            prefix: match prefix.trim_matches('/') {
                "" => String::new(),
                prefix => format!("{prefix}/"),
            },
        })
    }

    /// The names in a folder, in no order. The empty one is the top.
    pub(super) async fn list(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let prefix = match folder {
            "" => self.prefix.clone(),
            folder => format!("{}{folder}/", self.prefix),
        };
        let (mut names, mut next) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut call = Call::new(Method::Get, "")
                .query("list-type", "2")
                .query("encoding-type", "url")
                .query("delimiter", "/")
                .query("prefix", &prefix)
                .expecting("ListBucketResult");
            if let Some(token) = &next {
                call = call.query("continuation-token", token);
            }
            let response = self.server.call(&call).await?;
            let page =
                ListObjectsV2::parse_response(response.body()).context("reading the list of the bucket")?;
            names.extend(
                page.contents
                    .iter()
                    .filter_map(|object| name_below(&prefix, &object.key)),
            );
            ensure!(
                names.len() <= NAMES_MAX,
                "there are more than {NAMES_MAX} objects"
            );
            next = page.next_continuation_token.filter(|token| !token.is_empty());
            if next.is_none() {
                return Ok(names);
            }
        }
        bail!("the list of the bucket has more than {PAGES_MAX} pages")
    }

    /// Reads an object. The download resumes when its connection breaks.
    pub(super) async fn get(&self, name: &str) -> anyhow::Result<Pieces> {
        let call = Call::new(Method::Get, &self.key(name));
        let first = self.server.begin(&call).await?;
        let server = self.server.clone();
        let get_again = move |headers: HeaderMap| {
            let (server, call) = (server.clone(), call.clone().unsigned(headers));
            async move { server.attempt(&call).await }
        };
        let about = self.server.about();
        let chunks = outbound::resuming(&self.server.client, first, get_again);
        Ok(chunks
            .map_err(move |error| io::Error::other(format!("{about}: {error:#}")))
            .boxed())
    }

    /// Writes an object. It appears when it is whole, and the server has verified the checksum of each part.
    pub(super) async fn put(&self, name: &str, pieces: Pieces) -> anyhow::Result<()> {
        let key = self.key(name);
        let mut parts = Box::pin(cut(pieces, PART_BYTES));
        let (first, is_last) = parts
            .try_next()
            .await?
            .context("a stream has at least one piece")?;
        if is_last {
            return self
                .server
                .call(&Call::new(Method::Put, &key).body(first))
                .await
                .map(drop);
        }
        let begin = Call::new(Method::Post, &key)
            .query("uploads", "")
            .expecting("InitiateMultipartUploadResult");
        let begun = self.server.call(&begin).await?;
        let begun = CreateMultipartUpload::parse_response(begun.body()).context("beginning an upload")?;
        let parts = stream::iter([Ok((first, false))]).chain(parts);
        let sent = self.put_parts(&key, begun.upload_id(), parts).await;
        if sent.is_err() {
            // Parts that belong to nothing would be paid for.
            let abort = Call::new(Method::Delete, &key).query("uploadId", begun.upload_id());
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
                "it is larger than {PARTS_MAX} parts of {PART_BYTES} bytes"
            );
            let call = Call::new(Method::Put, key)
                .query("partNumber", &(tags.len() + 1).to_string())
                .query("uploadId", upload)
                .body(part);
            let response = self.server.call(&call).await?;
            tags.push(
                etag(response.headers())
                    .context("the server names no ETag of a part")?
                    .to_owned(),
            );
        }
        self.complete(key, upload, &tags).await
    }

    /// Joins the parts that have these ETags into the object.
    async fn complete(&self, key: &str, upload: &str, tags: &[String]) -> anyhow::Result<()> {
        let action =
            self.server
                .bucket
                .complete_multipart_upload(None, key, upload, tags.iter().map(String::as_str));
        let call = Call::new(Method::Post, key)
            .query("uploadId", upload)
            .body(action.body().into())
            .working_for(COMPLETE_TIME)
            .expecting("CompleteMultipartUploadResult");
        let Err(error) = self.server.call(&call).await else {
            return Ok(());
        };
        // If the response to an attempt that succeeded is lost, the retry finds the upload gone.
        if Refusal::of(&error).is_some_and(|refusal| refusal.code == "NoSuchUpload")
            && let Ok(object) = self.server.call(&Call::new(Method::Head, key)).await
            && let Some(expected) = joined_etag(tags)
            && etag(object.headers()).is_some_and(|tag| tag.trim_matches('"') == expected)
        {
            return Ok(());
        }
        Err(error)
    }

    pub(super) async fn remove(&self, name: &str) -> anyhow::Result<()> {
        self.server
            .call(&Call::new(Method::Delete, &self.key(name)))
            .await
            .map(drop)
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

/// What follows `prefix` in a key of a list. Amazon S3 and MinIO write a space as `+`, other servers as `%20`, and
/// some ignore `encoding-type`. Every key begins with the prefix, which tells these apart.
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

/// The ETag that S3 gives an object of these parts: the MD5 of their MD5s, and their number.
fn joined_etag(parts: &[String]) -> Option<String> {
    let mut digest = Md5::new();
    for tag in parts {
        digest.update(hex::decode(tag.trim_matches('"')).ok()?);
    }
    Some(format!("{}-{}", hex::encode(digest.finalize()), parts.len()))
}

/// Objects larger than this are sent in parts of this size. S3 wants parts of at least 5 MiB.
const PART_BYTES: usize = 8 << 20;

/// The most parts that S3 takes.
const PARTS_MAX: usize = 10_000;

/// How long a server may join parts without sending a byte. Amazon S3 sends spaces meanwhile, and has no limit then.
const COMPLETE_TIME: Duration = Duration::from_secs(600);

/// How long the cleanup after a failed upload may delay its error.
const ABORT_TIMEOUT: Duration = Duration::from_secs(20);

/// The most names that are read of a folder: more than a group has files.
const NAMES_MAX: usize = 4_000_000;

/// Ends a list that a server continues for ever. A page usually has 1,000 names.
const PAGES_MAX: usize = NAMES_MAX / 100;
