//! A single file downloaded over HTTP or HTTPS, as a file source.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::StreamExt;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Request, Response, StatusCode};
use net::outbound::{Body, Client, Failure, Proxies, Timing, Trust, userinfo};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;
use url::Url;

use super::file::SourceFile;
use super::plan::SourceListing;

/// Configuration of an HTTP source.
#[derive(Clone, Copy)]
pub struct HttpFile<'a> {
    /// URL of the file. It may contain credentials for basic authentication.
    pub url: &'a str,
    /// Expected SHA-256 of the file, in hexadecimal.
    pub sha256: &'a str,
    /// Name under which the group serves the file.
    pub path: &'a str,
    /// Maximum size of the file in bytes.
    pub bytes_max: u64,
    /// PEM file with the CAs to trust; `None` for the system's CAs.
    pub ca_file: Option<&'a Path>,
}

/// A file to download.
pub(super) struct Download {
    url: Url,
    ca_file: Option<PathBuf>,
    proxies: Proxies,
    path: FilePath,
    content: ContentHash,
    bytes_max: u64,
}

/// The server side of a download: URL, credentials and client.
#[derive(Clone)]
struct Remote {
    /// The URL without credentials.
    url: Url,
    /// The `Authorization` header built from the credentials in the configured URL.
    authorization: Option<HeaderValue>,
    client: Client,
}

impl Download {
    pub(super) fn new(file: &HttpFile<'_>, proxies: Proxies) -> anyhow::Result<Self> {
        let HttpFile {
            url,
            sha256,
            path,
            bytes_max,
            ca_file,
        } = *file;
        Ok(Self {
            url: userinfo::parse(url).context("url")?,
            ca_file: ca_file.map(Path::to_owned),
            proxies,
            path: FilePath::try_new(path).with_context(|| format!("path `{path}`"))?,
            content: sha256.to_ascii_lowercase().parse().context("sha256")?,
            bytes_max,
        })
    }

    /// Reads the CA certificates.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let option = "the source's `caFile` (in Kubernetes: `ca.crt` of its `caConfigMapRef`)";
        Client::new(
            &Trust::new(self.ca_file.as_deref(), option)?,
            self.proxies.clone(),
            Timing::default(),
        )
    }

    /// Lists the one file, with the configured hash. Sends no request.
    pub(super) fn listing(&self) -> SourceListing {
        SourceListing {
            files: [(self.path.clone(), Some(self.content))].into(),
            ..SourceListing::default()
        }
    }

    /// Downloads the file, resuming if the connection breaks. More than `bytes_max` bytes are an error. The caller
    /// checks the hash, and retries if the first request fails.
    pub(super) async fn open(&self) -> anyhow::Result<SourceFile> {
        let (mut url, client) = (self.url.clone(), self.client()?);
        let remote = Remote {
            authorization: userinfo::take_basic(&mut url),
            url,
            client: client.clone(),
        };
        let what = format!("downloading {}", userinfo::shown(&remote.url));
        let first = self
            .first_response(remote.clone())
            .await
            .with_context(|| what.clone())?;
        let get_again = move |headers| remote.clone().get(headers);
        let (bytes_max, mut received) = (self.bytes_max, 0);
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
        Ok(SourceFile {
            bytes: bytes.boxed(),
            size: None,
        })
    }

    async fn first_response(&self, remote: Remote) -> anyhow::Result<Response<Body>> {
        let response = remote.get(HeaderMap::new()).await;
        let response = response.map_err(Failure::into_error)?;
        let length = response.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        if let Some(length) = length.filter(|length| *length > self.bytes_max) {
            bail!(
                "the file has {length} bytes, more than bytesMax, {}: raise bytesMax to import it",
                self.bytes_max
            );
        }
        Ok(response)
    }
}

impl Remote {
    /// Requests the file once, following redirects. Each call starts at the configured URL, because a redirect may lead
    /// to a signed URL that expires.
    async fn get(self, headers: HeaderMap) -> Result<Response<Body>, Failure> {
        let mut url = self.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            // Never send the password to a different origin after a redirect.
            let configured = self
                .authorization
                .clone()
                .filter(|_| url.origin() == self.url.origin());
            let authorization = userinfo::take_basic(&mut url).or(configured);
            let mut request = Request::get(url.as_str())
                .body(Bytes::new())
                .context("building the request")?;
            *request.headers_mut() = headers.clone();
            request
                .headers_mut()
                .extend(authorization.map(|value| (header::AUTHORIZATION, value)));
            let response = self.client.send(request).await?;
            match response.status() {
                StatusCode::OK => return Ok(response),
                StatusCode::PARTIAL_CONTENT if headers.contains_key(header::RANGE) => return Ok(response),
                status if status.is_redirection() && status != StatusCode::NOT_MODIFIED => {
                    let location = response.headers().get(header::LOCATION);
                    url = location
                        .and_then(|location| url.join(location.to_str().ok()?).ok())
                        .filter(|url| matches!(url.scheme(), "http" | "https"))
                        .with_context(|| {
                            format!("the server responded {status} without a usable Location")
                        })?;
                }
                status => {
                    let error = anyhow!("the server responded {status}");
                    return Err(Failure::new(net::outbound::is_transient(status), error));
                }
            }
        }
        Err(anyhow!("the download followed more than {REDIRECTS_MAX} redirects: check the URL").into())
    }
}

/// Downloads a URL as a web source does: with its credentials, redirects, the system's CAs, and resumption.
///
/// # Errors
/// When the URL is invalid, the server does not send the file, or the file has more than `bytes_max` bytes.
pub async fn download(
    url: &str,
    bytes_max: u64,
) -> anyhow::Result<impl futures::Stream<Item = anyhow::Result<Bytes>> + use<>> {
    let file = HttpFile {
        url,
        // `open` reads neither the hash nor the path.
        sha256: &ContentHash([0; 32]).to_string(),
        path: "download",
        bytes_max,
        ca_file: None,
    };
    let proxies = Proxies::from_environment(&net::outbound::process_environment);
    Ok(Download::new(&file, proxies)?.open().await?.bytes)
}

/// Most file servers redirect once or twice.
const REDIRECTS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;
    use net::outbound::scripted::{Scripted, cut_short, header, response};

    const HASH: &str = "BA7816BF8F01CFEA414140DE5DAE2223B00361A396177A9CB410FF61F20015AD";

    async fn download(url: &str, bytes_max: u64) -> anyhow::Result<Vec<u8>> {
        let file = HttpFile {
            url,
            sha256: HASH,
            path: "abc",
            bytes_max,
            ca_file: None,
        };
        let source = Download::new(&file, Proxies::from_environment(&|_| None))?;
        let chunks: Vec<Bytes> = source.open().await?.bytes.try_collect().await?;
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
