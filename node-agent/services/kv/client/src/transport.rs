//! Sends one request to one member over HTTP/1.1, with TLS if the endpoint is `https`.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::{error_chain, pem, read_text};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kv_api::http::Call;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};

use crate::response::KvResponse;
use crate::{Error, Options};

/// Timeout for opening a connection. Members are at the same site or one network away.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// TCP keepalive: a dead host is detected after this idle time plus [`PROBES`] probes every [`PROBE_EVERY`], even
/// during a blocking request.
const PROBE_AFTER: Duration = Duration::from_secs(5);
const PROBE_EVERY: Duration = Duration::from_secs(2);
const PROBES: u32 = 3;
/// Maximum size of a response. It is far above the largest value in escaped form.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The result of sending a request to one member.
#[expect(
    clippy::large_enum_variant,
    reason = "it is built once per request and destructured immediately"
)]
pub(crate) enum SendResult {
    /// The member responded.
    Answer(KvResponse),
    /// The connection failed, so the member did not receive the request.
    NotReached(String),
    /// The member may have applied the request.
    InDoubt(String),
    /// The member rejected the request: status code and message.
    Refused(u16, String),
    /// The requested events or journal entries have been compacted: the oldest available one, and the message.
    Forgotten(u64, String),
}

/// The connections to all members.
pub(crate) struct Transport {
    http: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    endpoints: Vec<String>,
    /// Index of the endpoint to try first: the last one that responded.
    preferred: AtomicUsize,
    authorization: Option<HeaderValue>,
}

impl Transport {
    pub(crate) fn new(options: Options, tls: ClientConfig) -> Result<Self, Error> {
        let wrong = |reason: String| Error::Options(reason);
        if options.endpoints.is_empty() {
            return Err(wrong("at least one endpoint is required".to_owned()));
        }
        let mut endpoints = Vec::new();
        for endpoint in &options.endpoints {
            let endpoint = endpoint.trim_end_matches('/');
            let uri: Option<Uri> = endpoint.parse().ok();
            let is_whole = uri.is_some_and(|uri| {
                matches!(uri.scheme_str(), Some("http" | "https"))
                    && uri.host().is_some()
                    && uri.path() == "/"
            });
            if !is_whole {
                return Err(wrong(format!(
                    "the endpoint `{}` must be http://HOST:PORT or https://HOST:PORT",
                    endpoint.escape_debug()
                )));
            }
            endpoints.push(endpoint.to_owned());
        }
        let authorization = match &options.token {
            None => None,
            Some(token) => {
                let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
                    .map_err(|_| wrong("the token must be visible ASCII characters".to_owned()))?;
                value.set_sensitive(true);
                Some(value)
            }
        };
        Ok(Self {
            http: Client::builder(TokioExecutor::new())
                .timer(TokioTimer::new())
                .pool_timer(TokioTimer::new())
                .build(connector(&options, tls)?),
            endpoints,
            preferred: AtomicUsize::new(0),
            authorization,
        })
    }

    pub(crate) fn members(&self) -> usize {
        self.endpoints.len()
    }

    /// Sends a request to the preferred member. If that member is unavailable, later requests go to the next one.
    pub(crate) async fn send(&self, call: &Call) -> SendResult {
        let number = self.preferred.load(Ordering::Relaxed);
        let sent = match self.stream(number, call).await {
            Ok(response) => answer(response).await,
            Err(sent) => sent,
        };
        match &sent {
            SendResult::Answer(answer) if lacks_quorum(answer) => self.prefer_another(number),
            SendResult::NotReached(_) | SendResult::InDoubt(_) | SendResult::Refused(503, _) => {
                self.prefer_another(number)
            }
            _ => {}
        }
        sent
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    pub(crate) fn prefer_another(&self, than: usize) {
        let next = (than + 1) % self.endpoints.len();
        // The compare-and-exchange fails harmlessly if a concurrent request has already switched to another member.
        let _ = self
            .preferred
            .compare_exchange(than, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Sends a request to one member, and returns the body of a successful response.
    pub(crate) async fn text(&self, number: usize, call: &Call) -> Result<String, SendResult> {
        let response = self.stream(number, call).await?;
        if !response.status().is_success() {
            return Err(answer(response).await);
        }
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await;
        let body = body
            .map_err(|error| SendResult::InDoubt(error_chain(&*error)))?
            .to_bytes();
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends a request to one member without reading the response body, which may be an endless stream.
    pub(crate) async fn stream(&self, number: usize, call: &Call) -> Result<Response<Incoming>, SendResult> {
        let uri = format!("{}{}", self.endpoints[number], call.path);
        let mut request = Request::new(Full::new(call.body.clone()));
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = uri
            .parse()
            .map_err(|error| SendResult::Refused(400, format!("the request URL is invalid: {error}")))?;
        if call.method == Method::PUT || call.method == Method::POST {
            // hyper omits `Content-Length` for an empty body, and the server would reject that as a missing length.
            let length = HeaderValue::from(call.body.len());
            request.headers_mut().insert(CONTENT_LENGTH, length);
        }
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        self.http.request(request).await.map_err(|error| {
            let reason = error_chain(&error);
            if error.is_connect() {
                SendResult::NotReached(reason)
            } else {
                SendResult::InDoubt(reason)
            }
        })
    }
}

/// Whether the request has had no effect, and never will, because its member found no quorum. One that is cut off says so at once.
pub(crate) const fn lacks_quorum(answer: &KvResponse) -> bool {
    answer.timeout && !answer.unknown && !answer.remembered && answer.outcome.is_none()
}

/// Reads a response and classifies it.
pub(crate) async fn answer(response: Response<Incoming>) -> SendResult {
    let status = response.status().as_u16();
    let body = match Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await
    {
        Ok(body) => body.to_bytes(),
        Err(error) => return SendResult::InDoubt(error_chain(&*error)),
    };
    match (status, serde_json::from_slice::<KvResponse>(&body)) {
        (200 | 202 | 504, Ok(answer)) if answer.error.is_none() => SendResult::Answer(answer),
        // A subscriber received the message but did not reply in time. The caller must decide what that means.
        (504, Ok(answer)) if answer.unknown => SendResult::Answer(answer),
        (
            410,
            Ok(KvResponse {
                error: Some(error),
                oldest: Some(oldest),
                ..
            }),
        ) => SendResult::Forgotten(oldest, error),
        (
            _,
            Ok(KvResponse {
                error: Some(error), ..
            }),
        ) => SendResult::Refused(status, error),
        _ => SendResult::Refused(
            status,
            // Any other response comes from a proxy, or from a server that is not the store.
            gateway_error(&body).unwrap_or_else(|| {
                format!("the response has status {status} and does not come from a Quorate key-value store")
            }),
        ),
    }
}

/// The message in an error of etcd's JSON gateway.
fn gateway_error(body: &[u8]) -> Option<String> {
    let error: serde_json::Value = serde_json::from_slice(body).ok()?;
    error["code"]
        .as_u64()
        .and(error["message"].as_str())
        .map(str::to_owned)
}

/// For mTLS, `own` has the paths of the client's certificate chain and private key.
pub(crate) fn tls(options: &Options, own: Option<(&Path, &Path)>) -> Result<ClientConfig, Error> {
    let provider = rustls::crypto::ring::default_provider();
    let tls = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Options(error.to_string()))?
        .with_root_certificates(roots(options)?);
    Ok(match own {
        None => tls.with_no_client_auth(),
        Some((cert_file, key_file)) => {
            let wrong = |file: &Path, error: String| Error::Options(format!("{}: {error}", file.display()));
            let chain = read_pem(cert_file, |text| pem::certificates(text, "certificate"))?;
            let key = read_pem(key_file, pem::private_key)?;
            tls.with_client_auth_cert(chain, key)
                .map_err(|error| wrong(cert_file, error.to_string()))?
        }
    })
}

fn connector(options: &Options, tls: ClientConfig) -> Result<HttpsConnector<HttpConnector>, Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_keepalive(Some(PROBE_AFTER));
    tcp.set_keepalive_interval(Some(PROBE_EVERY));
    tcp.set_keepalive_retries(Some(PROBES));
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    let builder = match &options.server_name {
        None => builder,
        Some(name) => {
            let name = ServerName::try_from(name.clone()).map_err(|_| {
                Error::Options(format!("`{}` is not a valid server name", name.escape_debug()))
            })?;
            builder.with_server_name_resolver(FixedServerNameResolver::new(name))
        }
    };
    Ok(builder.enable_http1().wrap_connector(tcp))
}

fn roots(options: &Options) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    if let Some(file) = &options.ca_file {
        for certificate in read_pem(file, |text| pem::certificates(text, "CA"))? {
            roots
                .add(certificate)
                .map_err(|error| Error::Options(format!("{}: {error}", file.display())))?;
        }
    } else if options
        .endpoints
        .iter()
        .any(|endpoint| endpoint.starts_with("https:"))
    {
        // Skip system certificates that cannot be parsed; the others may be enough.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    Ok(roots)
}

/// Reads and parses a PEM file. An error names the file.
fn read_pem<T>(file: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, Error> {
    let text = read_text(file).map_err(|error| error.to_string());
    text.and_then(|text| parse(&text))
        .map_err(|error| Error::Options(format!("{}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_read_behind_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["kv.test".to_owned()]).unwrap();
        let file = dir.path().join("ca.pem");
        std::fs::write(&file, format!("\u{feff}{}", made.cert.pem())).unwrap();
        let options = Options {
            ca_file: Some(file),
            ..Options::default()
        };
        assert_eq!(roots(&options).unwrap().len(), 1);
    }
}
