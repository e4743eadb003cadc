//! Downloads that resume where their connection broke, with range requests (RFC 9110 §14).

use anyhow::{Context, anyhow};
use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};

use super::{Backoff, Body, Client, Failure};

/// Streams the body of a 200 response to a GET. After a transient failure, `get_again` must send that GET again with
/// the given headers added. Progress resets the retry budget, so a download fails only when it stops making progress.
///
/// The stream ends with an error if the file has changed meanwhile, or if the server sent no ETag or Last-Modified to
/// detect that.
pub fn resuming<G, F>(
    client: &Client,
    first: Response<Body>,
    get_again: G,
) -> BoxStream<'static, anyhow::Result<Bytes>>
where
    G: Fn(HeaderMap) -> F + Send + 'static,
    F: Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
{
    let length = first.headers().get(header::CONTENT_LENGTH);
    let download = Download {
        validator: validator(first.headers()),
        length: length.and_then(|length| length.to_str().ok()?.parse().ok()),
        body: Some(first.into_body()),
        position: 0,
        delivered: 0,
        backoff: client.backoff(),
        get_again,
    };
    stream::try_unfold(download, |mut download| async {
        Ok(download.next().await?.map(|chunk| (chunk, download)))
    })
    .boxed()
}

struct Download<G> {
    validator: Option<(HeaderName, HeaderValue)>,
    length: Option<u64>,
    /// The body of the current response; `None` after a failure.
    body: Option<Body>,
    /// The offset in the file of the next byte of `body`. It is less than `delivered` if the server ignored the range.
    position: u64,
    delivered: u64,
    backoff: Backoff,
    get_again: G,
}

impl<G, F> Download<G>
where
    G: Fn(HeaderMap) -> F,
    F: Future<Output = Result<Response<Body>, Failure>>,
{
    async fn next(&mut self) -> anyhow::Result<Option<Bytes>> {
        let mut backoff = self.backoff.clone();
        loop {
            let failure = match self.attempt().await {
                Ok(chunk) => return Ok(chunk),
                Err(_) if self.length == Some(self.delivered) => return Ok(None),
                Err(failure) if self.validator.is_none() => {
                    let why = "the download cannot resume, as the server sent neither ETag nor Last-Modified";
                    return Err(failure.into_error().context(why));
                }
                Err(failure) => failure,
            };
            let waited = backoff.after(failure).await;
            waited.with_context(|| format!("after {} bytes", self.delivered))?;
        }
    }

    /// The next bytes that have not been delivered yet.
    async fn attempt(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => self.resume().await?,
        };
        while let Some(mut chunk) = body.chunk().await? {
            let known = usize::try_from(self.delivered - self.position).unwrap_or(usize::MAX);
            self.position += chunk.len() as u64;
            if known < chunk.len() {
                chunk.advance(known);
                (self.delivered, self.body) = (self.position, Some(body));
                return Ok(Some(chunk));
            }
        }
        // A server may send less than the requested range.
        match self.position < self.length.unwrap_or(self.delivered) {
            true => Err(Failure::Transient(anyhow!(
                "the download is incomplete: the response ended early"
            ))),
            false => Ok(None),
        }
    }

    async fn resume(&mut self) -> Result<Body, Failure> {
        let (name, value) = self
            .validator
            .clone()
            .context("the server sent neither ETag nor Last-Modified")?;
        let range = HeaderValue::try_from(format!("bytes={}-", self.delivered))
            .context("building the Range header")?;
        let headers = HeaderMap::from_iter([(header::RANGE, range), (header::IF_RANGE, value.clone())]);
        let response = (self.get_again)(headers).await?;
        // Some S3 servers ignore `If-Range`. A 206 need not repeat `Last-Modified` (RFC 9110 §15.3.7).
        let is_partial = response.status() == StatusCode::PARTIAL_CONTENT;
        let is_same = match response.headers().get(&name) {
            Some(now) => *now == value,
            None => is_partial && name == header::LAST_MODIFIED,
        };
        if !is_same {
            return Err(anyhow!("the file changed on the server during the download").into());
        }
        self.position = match is_partial {
            true => first_byte(response.headers())
                .filter(|first| *first <= self.delivered)
                .context("the server sent a different range than requested")?,
            false => 0,
        };
        Ok(response.into_body())
    }
}

/// The header that identifies the file's version. `If-Range` does not allow a weak ETag (RFC 9110 §13.1.5).
fn validator(headers: &HeaderMap) -> Option<(HeaderName, HeaderValue)> {
    [header::ETAG, header::LAST_MODIFIED]
        .into_iter()
        .find_map(|name| {
            let value = headers.get(&name)?.clone();
            (!value.as_bytes().starts_with(b"W/")).then_some((name, value))
        })
}

/// The first number of `Content-Range: bytes 42-99/100`.
fn first_byte(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(header::CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}
