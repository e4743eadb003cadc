//! Finds the credentials for a bucket: static keys, or the temporary credentials of an IAM role.
//!
//! The environment variables are those of Amazon's SDKs. The instance metadata service is never queried: a credential
//! service is contacted only if the environment names a role or its URL.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use base::read_token;
use bytes::Bytes;
use hyper::{Request, header};
use jiff::Timestamp;
use net::outbound::{Client, Environment, Failure, Proxies, Timing, Trust, userinfo};
use rusty_s3::Credentials;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

use super::requests::S3ErrorResponse;
use super::{endpoint, xml};

/// Where credentials come from.
#[derive(Debug)]
pub(super) enum CredentialProvider {
    Keys(Credentials),
    /// Files that are read for each request, because the kubelet replaces them when their Secret changes.
    Directory(PathBuf),
    Role(Box<RoleCredentials>),
}

/// A service that issues temporary credentials for a role, and the cached credentials.
pub(super) struct RoleCredentials {
    url: Url,
    client: Client,
    auth: RoleAuth,
    issued: Mutex<Option<CachedCredentials>>,
}

/// How this process authenticates to the credential service. Token files are read for each request, because they are
/// rotated.
enum RoleAuth {
    /// STS `AssumeRoleWithWebIdentity`, with the token of a ServiceAccount.
    WebIdentity {
        token_file: PathBuf,
        role: String,
        session: String,
    },
    /// The container credential provider, as in EKS Pod Identity. `token_file` takes precedence over `token`.
    Container {
        token_file: Option<PathBuf>,
        token: Option<String>,
    },
}

struct CachedCredentials {
    credentials: Credentials,
    renew_at: Instant,
    /// Until then, they stand in if a renewal fails.
    valid_until: Instant,
}

impl CredentialProvider {
    /// Finds static access keys. It looks in `dir` first, then in the endpoint's URL. The environment is the last
    /// resort, and is used only if no `dir` is given.
    pub(super) fn fixed(
        dir: Option<&Path>,
        in_url: Option<Credentials>,
        environment: Environment<'_>,
    ) -> anyhow::Result<Option<Self>> {
        if let Some(dir) = dir.filter(|dir| dir.join(KEY_ID).exists() || dir.join(SECRET).exists()) {
            read_keys(dir)?;
            return Ok(Some(Self::Directory(dir.to_owned())));
        }
        let in_environment = || {
            Some(keys(
                environment(KEY_ID)?,
                environment(SECRET)?,
                environment(TOKEN),
            ))
        };
        Ok(in_url
            .or_else(|| in_environment().filter(|_| dir.is_none()))
            .map(Self::Keys))
    }

    /// The role that the environment configures, if any. `trust` holds the bucket's CAs.
    pub(super) fn of_role(
        region: &str,
        trust: &Trust,
        environment: Environment<'_>,
        timing: Timing,
    ) -> anyhow::Result<Option<Self>> {
        let url_in = |name: &'static str| {
            environment(name)
                .map(|url| userinfo::parse(&url).context(name))
                .transpose()
        };
        let system = || Trust::new(None, "the file that SSL_CERT_FILE names");
        let (url, client, auth) = if let Some(token_file) = environment("AWS_WEB_IDENTITY_TOKEN_FILE") {
            let auth = RoleAuth::WebIdentity {
                token_file: token_file.into(),
                role: environment("AWS_ROLE_ARN")
                    .context("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not")?,
                session: environment("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "quorate".to_owned()),
            };
            // Never use the bucket's endpoint as the default STS endpoint: its owner could use the ServiceAccount token
            // to assume the role at Amazon.
            let (url, trust) = match url_in("AWS_ENDPOINT_URL_STS")? {
                Some(url) => (url, trust.clone()),
                None => (
                    userinfo::parse(&endpoint::amazon("sts", region)).context("the region")?,
                    system()?,
                ),
            };
            (
                url,
                Client::new(&trust, Proxies::from_environment(environment), timing)?,
                auth,
            )
        } else if let Some(url) = url_in("AWS_CONTAINER_CREDENTIALS_FULL_URI")? {
            let auth = RoleAuth::Container {
                token_file: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from),
                token: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            };
            // Use no proxy: the credential service runs on this Kubernetes node, where a proxy could not reach it, and
            // a proxy must not see the token.
            (url, Client::new(&system()?, Proxies::default(), timing)?, auth)
        } else {
            return Ok(None);
        };
        let issued = Mutex::default();
        Ok(Some(Self::Role(Box::new(RoleCredentials {
            url,
            client,
            auth,
            issued,
        }))))
    }

    /// The error for a bucket without any credentials.
    pub(super) fn missing(dir: Option<&Path>) -> String {
        let keys = match dir {
            Some(dir) => format!("put the files {KEY_ID} and {SECRET} into {}", dir.display()),
            None => format!("set the environment variables {KEY_ID} and {SECRET}"),
        };
        format!(
            "the credentials are missing: {keys}, or name a role with AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE"
        )
    }

    /// Credentials with which a request can be signed now.
    pub(super) async fn current(&self) -> Result<Credentials, Failure> {
        match self {
            Self::Keys(keys) => Ok(keys.clone()),
            Self::Directory(dir) => Ok(read_keys(dir)?),
            Self::Role(role) => role.current().await,
        }
    }
}

impl RoleCredentials {
    async fn current(&self) -> Result<Credentials, Failure> {
        // Concurrent requests wait for one renewal.
        let mut issued = self.issued.lock().await;
        if let Some(issued) = issued.as_ref().filter(|issued| Instant::now() < issued.renew_at) {
            return Ok(issued.credentials.clone());
        }
        let fetched = self.fetch().await;
        if let Some(issued) = issued
            .as_mut()
            .filter(|issued| fetched.is_err() && Instant::now() < issued.valid_until)
        {
            issued.renew_at = issued.valid_until.min(Instant::now() + RENEW_RETRY);
            return Ok(issued.credentials.clone());
        }
        let (credentials, expires) = fetched.map_err(|failure| {
            let is_transient = matches!(failure, Failure::Transient(_));
            // Keep only the text: callers must not mistake this service's HTTP status for the bucket's.
            Failure::new(
                is_transient,
                anyhow!("getting credentials from {self:?}: {:#}", failure.into_error()),
            )
        })?;
        let lifetime = Duration::try_from(expires.duration_since(Timestamp::now())).unwrap_or_default();
        *issued = Some(CachedCredentials {
            credentials: credentials.clone(),
            renew_at: Instant::now() + (lifetime / 2).min(RENEW_AFTER_MAX),
            valid_until: Instant::now() + lifetime.saturating_sub(RENEW_RETRY),
        });
        Ok(credentials)
    }

    /// Requests new credentials. Returns them with their expiry.
    async fn fetch(&self) -> Result<(Credentials, Timestamp), Failure> {
        let (head, body) = self.client.send(self.request()?).await?.into_parts();
        let text = body.text(RESPONSE_BYTES_MAX).await?;
        if !head.status.is_success() {
            return Err(S3ErrorResponse::new(head.status, &text).into());
        }
        // No error quotes the response, which holds secrets.
        let issued = match self.auth {
            RoleAuth::WebIdentity { .. } => assumed_role(&text),
            RoleAuth::Container { .. } => container_role(&text),
        };
        Ok(issued.context("the response holds no credentials")?)
    }

    fn request(&self) -> anyhow::Result<Request<Bytes>> {
        let mut url = self.url.clone();
        let basic = userinfo::take_basic(&mut url);
        let request = match &self.auth {
            RoleAuth::WebIdentity {
                token_file,
                role,
                session,
            } => {
                let form = form_urlencoded::Serializer::new(String::new())
                    .append_pair("Action", "AssumeRoleWithWebIdentity")
                    .append_pair("Version", "2011-06-15")
                    .append_pair("RoleArn", role)
                    .append_pair("RoleSessionName", session)
                    .append_pair("WebIdentityToken", &read_token(token_file)?)
                    .finish();
                Request::post(url.as_str())
                    .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(form.into())
            }
            RoleAuth::Container { token_file, token } => {
                let mut request = Request::get(url.as_str());
                if let Some(token) = token_file
                    .as_deref()
                    .map(read_token)
                    .transpose()?
                    .or(token.clone())
                {
                    request = request.header(header::AUTHORIZATION, token);
                }
                request.body(Bytes::new())
            }
        };
        let mut request = request.context("building a request")?;
        if let Some(basic) = basic {
            request
                .headers_mut()
                .entry(header::AUTHORIZATION)
                .or_insert(basic);
        }
        Ok(request)
    }
}

/// Shows the service's URL and no secret.
impl fmt::Debug for RoleCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&userinfo::shown(&self.url))
    }
}

/// Reads the response to `AssumeRoleWithWebIdentity`.
fn assumed_role(document: &str) -> Option<(Credentials, Timestamp)> {
    let field = |name| xml::text(document, name);
    let credentials = keys(
        field("AccessKeyId")?,
        field("SecretAccessKey")?,
        field("SessionToken"),
    );
    Some((credentials, field("Expiration")?.parse().ok()?))
}

/// Reads the response of a container's credentials endpoint.
fn container_role(document: &str) -> Option<(Credentials, Timestamp)> {
    let document: serde_json::Value = serde_json::from_str(document).ok()?;
    let field = |name: &str| document[name].as_str().map(str::to_owned);
    let credentials = keys(field("AccessKeyId")?, field("SecretAccessKey")?, field("Token"));
    Some((credentials, field("Expiration")?.parse().ok()?))
}

fn read_keys(dir: &Path) -> anyhow::Result<Credentials> {
    let read = |name: &str| read_token(&dir.join(name));
    let token = dir.join(TOKEN).exists().then(|| read(TOKEN)).transpose()?;
    Ok(keys(read(KEY_ID)?, read(SECRET)?, token))
}

fn keys(id: String, secret: String, token: Option<String>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    }
}

// Names of environment variables, and of files in the credentials' directory.
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

/// Temporary credentials are renewed after half their lifetime, or after this time.
const RENEW_AFTER_MAX: Duration = Duration::from_secs(1800);
/// The pause after a failed renewal, and the margin before the credentials expire.
const RENEW_RETRY: Duration = Duration::from_secs(60);

/// Size limit of the credential service's response. Credentials with a session token take a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
