//! A single file downloaded over HTTP or HTTPS, as a file source.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::StreamExt;
use hyper::header::{self, HeaderMap};
use hyper::{Request, Response, StatusCode};
use net::outbound::{Body, Client, Failure, Proxies, Timing, Trust, userinfo};
use url::Url;

use super::Chunks;

/// A file to download.
pub(super) struct Download {
    /// It may contain credentials for basic authentication.
    url: Url,
    bytes_max: u64,
    /// PEM file with the CAs to trust; `None` for the system's CAs.
    ca_file: Option<PathBuf>,
    proxies: Proxies,
}

impl Download {
    pub(super) fn new(
        url: &str,
        bytes_max: u64,
        ca_file: Option<PathBuf>,
        proxies: Proxies,
    ) -> anyhow::Result<Self> {
        let url = userinfo::parse(url).context("url")?;
        Ok(Self {
            url,
            bytes_max,
            ca_file,
            proxies,
        })
    }

    /// Reads the CA certificates.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let option = "the source's `caFile` (in Kubernetes: `ca.crt` of its `caConfigMapRef`)";
        let trust = Trust::new(self.ca_file.as_deref(), option)?;
        Client::new(&trust, self.proxies.clone(), Timing::default())
    }

    /// Downloads the file, resuming if the connection breaks. More than `bytes_max` bytes are an error. The caller
    /// checks the hash, and retries if the first request fails.
    pub(super) async fn open(&self) -> anyhow::Result<Chunks> {
        let (url, client, bytes_max) = (self.url.clone(), self.client()?, self.bytes_max);
        let what = format!("downloading {}", userinfo::shown(&url));
        let first = get(client.clone(), url.clone(), HeaderMap::new()).await;
        let first = first.map_err(Failure::into_error).context(what.clone())?;
        let length = first.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if let Some(length) = length.filter(|length| *length > bytes_max) {
            bail!(
                "{what}: the file has {length} bytes, more than bytesMax, {bytes_max}: raise bytesMax to import it"
            );
        }
        let (again, mut received) = (client.clone(), 0);
        let get_again = move |headers| get(again.clone(), url.clone(), headers);
        let mut count = move |chunk: Bytes| {
            received += chunk.len() as u64;
            ensure!(
                received <= bytes_max,
                "the file has more than bytesMax, {bytes_max} bytes: raise bytesMax to import it"
            );
            Ok(chunk)
        };
        let bytes = net::outbound::resuming(&client, first, get_again)
            .map(move |chunk| chunk.and_then(&mut count).with_context(|| what.clone()));
        Ok(bytes.boxed())
    }
}

/// Requests the file once, following redirects. Each call starts at the configured URL, because a redirect may lead to a
/// signed URL that expires.
async fn get(client: Client, mut url: Url, headers: HeaderMap) -> Result<Response<Body>, Failure> {
    let (origin, password) = (url.origin(), userinfo::take_basic(&mut url));
    for _ in 0..=REDIRECTS_MAX {
        // Never send the password to a different origin after a redirect.
        let configured = password.clone().filter(|_| url.origin() == origin);
        let authorization = userinfo::take_basic(&mut url).or(configured);
        let request = Request::get(url.as_str()).body(Bytes::new());
        let mut request = request.context("building the request")?;
        *request.headers_mut() = headers.clone();
        let authorization = authorization.map(|value| (header::AUTHORIZATION, value));
        request.headers_mut().extend(authorization);
        let response = client.send(request).await?;
        match response.status() {
            StatusCode::OK => return Ok(response),
            StatusCode::PARTIAL_CONTENT if headers.contains_key(header::RANGE) => return Ok(response),
            status if status.is_redirection() && status != StatusCode::NOT_MODIFIED => {
                let location = response.headers().get(header::LOCATION);
                url = location
                    .and_then(|location| url.join(location.to_str().ok()?).ok())
                    .filter(|url| matches!(url.scheme(), "http" | "https"))
                    .with_context(|| format!("the server responded {status} without a usable Location"))?;
            }
            status => {
                let error = anyhow!("the server responded {status}");
                return Err(Failure::new(net::outbound::is_transient(status), error));
            }
        }
    }
    Err(anyhow!("the download followed more than {REDIRECTS_MAX} redirects: check the URL").into())
}

/// Downloads a profile's file as a web source does: with the URL's credentials, redirects, the system's CAs, and
/// resumption.
pub(crate) async fn download(url: &str) -> anyhow::Result<Chunks> {
    let proxies = Proxies::from_environment(&net::outbound::process_environment);
    Download::new(url, PROFILE_FILE_BYTES_MAX, None, proxies)?
        .open()
        .await
}

/// Size limit for [`download`]. The largest initrds, which hold a whole live system, have about 2 GiB.
const PROFILE_FILE_BYTES_MAX: u64 = 8 << 30;

/// Most file servers redirect once or twice.
const REDIRECTS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;
    use net::outbound::scripted::{Scripted, cut_short, header, response};

    async fn download(url: &str, bytes_max: u64) -> anyhow::Result<Vec<u8>> {
        let source = Download::new(url, bytes_max, None, Proxies::from_environment(&|_| None))?;
        let chunks: Vec<Bytes> = source.open().await?.try_collect().await?;
        Ok(chunks.concat())
    }

    #[tokio::test]
    async fn password_is_sent_to_the_configured_server_only() {
        let mirror = Scripted::start([response("200", "abc")]).await;
        let away = response(&format!("302\nlocation: {}/file", mirror.url()), "");
        let server = Scripted::start([response("307\nlocation: moved", ""), away]).await;
        let url = format!("http://user:p%40ss@{}/file", server.address);
        assert_eq!(download(&url, 3).await.unwrap(), b"abc");
        let requests = [server.requests(), mirror.requests()].concat();
        let sent: Vec<_> = requests
            .iter()
            .map(|request| header(request, "authorization"))
            .collect();
        assert_eq!(
            sent,
            [Some("Basic dXNlcjpwQHNz"), Some("Basic dXNlcjpwQHNz"), None]
        );
    }

    #[tokio::test]
    async fn broken_download_resumes_when_the_server_is_back() {
        let rest = response("206\netag: 1\ncontent-range: bytes 1-2/3", "bc");
        let server = Scripted::start([cut_short("200\netag: 1", "abc", 1), response("503", ""), rest]).await;
        assert_eq!(download(&server.url(), 3).await.unwrap(), b"abc");
        assert_eq!(header(&server.requests()[2], "range"), Some("bytes=1-"));
    }

    #[tokio::test]
    async fn errors_name_the_cause_and_no_credentials() {
        let without_length = "HTTP/1.1 200 OK\r\n\r\nabc".to_owned();
        for (responses, part) in [
            (vec![response("200", "abc")], "3 bytes, more than bytesMax, 2"),
            (vec![without_length], "more than bytesMax, 2"),
            (vec![response("404", "")], "404"),
            (
                vec![response("307\nlocation: /loop", ""); 6],
                "more than 5 redirects",
            ),
            (
                vec![response("302\nlocation: ftp://a:secret@b/", "")],
                "without a usable Location",
            ),
            (vec![cut_short("200", "ab", 1)], "the connection broke"),
        ] {
            let server = Scripted::start(responses).await;
            let url = format!("http://secret:secret@{}/file?token=secret", server.address);
            let error = format!("{:#}", download(&url, 2).await.unwrap_err());
            assert!(
                error.starts_with(&format!("downloading {}/file: ", server.url())),
                "{error}"
            );
            assert!(
                error.contains(part) && !error.contains("secret"),
                "{error}, expected {part}"
            );
        }
        let error = format!(
            "{:#}",
            download("http://user:secret/@host/", 2).await.unwrap_err()
        );
        assert!(
            error.contains("percent-encode") && !error.contains("secret"),
            "{error}"
        );
    }
}
