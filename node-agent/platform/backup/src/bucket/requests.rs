//! Signs and sends the requests of the S3 protocol, and retries them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::{HeaderMap, Request, Response, StatusCode, header};
use jiff::Timestamp;
use md5::{Digest, Md5};
use net::outbound::{Body, Client, Environment, Failure, Proxies, Timing, Trust, WorkTime, userinfo};
use operator_api::config::ArchiveConfig;
use rusty_s3::{Credentials, Method};
use url::{Position, Url};

use super::credentials::CredentialProvider;
use super::{endpoint, xml};

/// An S3 client for one bucket.
#[derive(Debug)]
pub(super) struct S3Client {
    pub(super) bucket: rusty_s3::Bucket,
    pub(super) client: Client,
    credentials: CredentialProvider,
}

/// One S3 request. It may be retried, so it must be idempotent.
#[derive(Clone)]
pub(super) struct S3Request {
    method: Method,
    /// The object key; empty for a request to the bucket itself.
    key: String,
    // The signature needs both maps sorted by name.
    query: BTreeMap<&'static str, String>,
    signed_headers: BTreeMap<&'static str, String>,
    unsigned_headers: HeaderMap,
    body: Bytes,
    work_time: Duration,
    /// The root element of the document that reports success, if there is one.
    result: Option<&'static str>,
}

/// An error response of S3 or STS.
#[derive(Debug, thiserror::Error)]
#[error("the server responded {status}: {reason}")]
pub(super) struct S3ErrorResponse {
    pub(super) status: StatusCode,
    /// The error code, such as `NoSuchKey`. Empty if the response has none.
    pub(super) code: String,
    reason: String,
}

impl S3Request {
    pub(super) fn new(method: Method, key: &str) -> Self {
        Self {
            method,
            key: key.to_owned(),
            query: BTreeMap::new(),
            signed_headers: BTreeMap::new(),
            unsigned_headers: HeaderMap::new(),
            body: Bytes::new(),
            work_time: Duration::ZERO,
            result: None,
        }
    }

    pub(super) fn query(mut self, name: &'static str, value: &str) -> Self {
        self.query.insert(name, value.to_owned());
        self
    }

    /// Adds a header that the signature covers. `name` is in lower case.
    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.signed_headers.insert(name, value.to_owned());
        self
    }

    pub(super) fn unsigned(mut self, headers: HeaderMap) -> Self {
        self.unsigned_headers = headers;
        self
    }

    /// Sets the body and its checksum. The server rejects a body that was corrupted in transit with `BadDigest`.
    pub(super) fn body(mut self, body: Bytes) -> Self {
        let checksum = BASE64_STANDARD.encode(Md5::digest(&body));
        self.body = body;
        self.header("content-md5", &checksum)
    }

    /// Allows the server this much processing time before the first byte of its response.
    pub(super) const fn working_for(mut self, time: Duration) -> Self {
        self.work_time = time;
        self
    }

    /// Counts a response as a success only if it contains this XML element. S3 may send status 200 and fail afterwards.
    pub(super) const fn expecting(mut self, element: &'static str) -> Self {
        self.result = Some(element);
        self
    }
}

impl S3Client {
    pub(super) fn new(
        bucket: &str,
        config: &ArchiveConfig,
        environment: Environment<'_>,
        timing: Timing,
    ) -> anyhow::Result<Self> {
        let (bucket, keys_in_url) = endpoint::locate(bucket, config, environment)?;
        let dir = config.credentials_dir.as_deref();
        let ca_file = dir.map(|dir| dir.join("ca.crt")).filter(|file| file.exists());
        let setting = "`ca.crt` in the directory of --s3-credentials (in Kubernetes: in the bucket's Secret)";
        let trust = Trust::new(ca_file.as_deref(), setting)?;
        let client = Client::new(&trust, Proxies::from_environment(environment), timing)?;
        let credentials = match CredentialProvider::fixed(dir, keys_in_url, environment)? {
            Some(provider) => provider,
            None => CredentialProvider::of_role(bucket.region(), &trust, environment, timing)?
                .with_context(|| CredentialProvider::missing(dir))?,
        };
        Ok(Self {
            bucket,
            client,
            credentials,
        })
    }

    /// Sends a request until it succeeds, and reads the whole response.
    ///
    /// # Errors
    /// A permanent failure, or the last transient one. [`S3ErrorResponse::of`] finds the server's error in it.
    pub(super) async fn call(&self, call: &S3Request) -> anyhow::Result<Response<String>> {
        self.retrying(|| async {
            let (head, body) = self.attempt(call).await?.into_parts();
            let text = body.text(RESPONSE_BYTES_MAX).await?;
            if text.contains("<Error>") {
                return Err(S3ErrorResponse::new(head.status, &text).into());
            }
            if let Some(element) = call.result.filter(|element| !text.contains(element)) {
                return Err(Failure::Transient(anyhow!(
                    "the S3 response is incomplete: the response has no {element} element"
                )));
            }
            Ok(Response::from_parts(head, text))
        })
        .await
    }

    /// Like [`Self::call`], but returns as soon as the response headers arrive.
    pub(super) async fn begin(&self, call: &S3Request) -> anyhow::Result<Response<Body>> {
        self.retrying(|| self.attempt(call)).await
    }

    async fn retrying<T, F>(&self, attempt: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut backoff = self.client.backoff();
        loop {
            let failure = match attempt().await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            backoff.after(failure).await.with_context(|| self.about())?;
        }
    }

    /// Sends a request once, and follows temporary redirects. The response has a status of 2xx.
    pub(super) async fn attempt(&self, call: &S3Request) -> Result<Response<Body>, Failure> {
        let mut url = self.bucket.object_url(&call.key);
        for _ in 0..=REDIRECTS_MAX {
            let credentials = self.credentials.current().await?;
            let response = self.client.send(self.signed(call, &url, &credentials)?).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            match redirect(&url, &response) {
                Some(target) => url = target,
                None => return Err(self.refusal(response).await.into()),
            }
        }
        Err(Failure::Transient(anyhow!(
            "the S3 server sent more than {REDIRECTS_MAX} redirects"
        )))
    }

    fn signed(
        &self,
        call: &S3Request,
        url: &Url,
        credentials: &Credentials,
    ) -> anyhow::Result<Request<Bytes>> {
        let url = rusty_s3::signing::sign(
            &Timestamp::now(),
            call.method,
            url.clone(),
            credentials.key(),
            credentials.secret(),
            credentials.token(),
            self.bucket.region(),
            SIGNED_FOR.as_secs(),
            call.query.iter().map(|(name, value)| (*name, value.as_str())),
            call.signed_headers
                .iter()
                .map(|(name, value)| (*name, value.as_str())),
        );
        // Encode spaces as `%20`, as they were signed. The URL library writes `+`, which not every server treats as
        // equivalent.
        let query = url.query().unwrap_or_default().replace('+', "%20");
        let mut request = Request::builder()
            .method(call.method.to_str())
            .uri(format!("{}?{query}", &url[..Position::AfterPath]))
            .extension(WorkTime(call.work_time));
        if matches!(call.method, Method::Put | Method::Post) {
            request = request.header(header::CONTENT_LENGTH, call.body.len());
        }
        for (name, value) in &call.signed_headers {
            request = request.header(*name, value);
        }
        let mut request = request.body(call.body.clone()).context("building a request")?;
        request.headers_mut().extend(call.unsigned_headers.clone());
        Ok(request)
    }

    async fn refusal(&self, response: Response<Body>) -> S3ErrorResponse {
        let (head, body) = response.into_parts();
        let text = body.text(RESPONSE_BYTES_MAX).await.unwrap_or_default();
        let mut refusal = S3ErrorResponse::new(head.status, &text);
        let region = head
            .headers
            .get("x-amz-bucket-region")
            .and_then(|region| region.to_str().ok());
        if let Some(region) = region.filter(|region| *region != self.bucket.region()) {
            refusal.reason += &format!(" (set the region to {region})");
        }
        refusal
    }

    /// Names the server and the bucket, for errors.
    pub(super) fn about(&self) -> String {
        let host = self.bucket.base_url().host_str().unwrap_or_default();
        format!("request to {host} for the bucket {}", self.bucket.name())
    }
}

/// The target of a 307 redirect, unless it downgrades https to http. Amazon S3 redirects while a new bucket's DNS entry
/// propagates.
fn redirect(from: &Url, response: &Response<Body>) -> Option<Url> {
    let location = response.headers().get(header::LOCATION)?.to_str().ok()?;
    let mut target = from.join(location).ok()?;
    userinfo::take(&mut target);
    let is_safe = target.scheme() == "https" || target.scheme() == from.scheme();
    (response.status() == StatusCode::TEMPORARY_REDIRECT && is_safe).then_some(target)
}

impl S3ErrorResponse {
    pub(super) fn new(status: StatusCode, document: &str) -> Self {
        let (code, message) = (xml::shown(document, "Code"), xml::shown(document, "Message"));
        let reason = match (code.as_str(), message.as_str()) {
            ("", _) => "without a reason".to_owned(),
            (code, "") => code.to_owned(),
            (code, message) => format!("{code}: {message}"),
        };
        Self { status, code, reason }
    }

    /// The S3 error response that caused `error`, if any.
    pub(super) fn of(error: &anyhow::Error) -> Option<&Self> {
        error.downcast_ref()
    }
}

impl From<S3ErrorResponse> for Failure {
    fn from(refusal: S3ErrorResponse) -> Self {
        let is_transient = net::outbound::is_transient(refusal.status)
            || refusal.status == StatusCode::TEMPORARY_REDIRECT
            || TRANSIENT_CODES.contains(&refusal.code.as_str());
        Self::new(is_transient, refusal.into())
    }
}

/// S3 error codes that are transient although they come with a 4xx status, or inside a 200 response.
const TRANSIENT_CODES: [&str; 10] = [
    "BadDigest",
    "ConditionalRequestConflict",
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
];

/// How long a request's signature is valid.
const SIGNED_FOR: Duration = Duration::from_secs(900);

/// Size limit of a response document: enough for a listing of 1,000 objects.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Maximum number of redirects per request. Amazon S3 needs only one.
const REDIRECTS_MAX: usize = 3;
