//! Finds the URL and the region of a bucket.

use anyhow::{Context, anyhow, ensure};
use net::outbound::{Environment, userinfo};
use operator_api::config::ArchiveConfig;
use rusty_s3::{Bucket, Credentials, UrlStyle};

/// Returns the bucket, and the keys from its endpoint if that has the form `https://KEY:SECRET@host`. No error shows
/// the endpoint.
pub(super) fn locate(
    name: &str,
    config: &ArchiveConfig,
    environment: Environment<'_>,
) -> anyhow::Result<(Bucket, Option<Credentials>)> {
    let given = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
    let region = given(&config.region)
        .or_else(|| environment("AWS_REGION"))
        .or_else(|| environment("AWS_DEFAULT_REGION"))
        .unwrap_or_else(|| REGION.to_owned());
    let (endpoint, style) = match given(&config.endpoint) {
        Some(endpoint) if endpoint.contains(IN_HOST) => {
            (endpoint.replacen(IN_HOST, "", 1), UrlStyle::VirtualHost)
        }
        Some(endpoint) => (endpoint, UrlStyle::Path),
        None if is_dns_label(name) => (amazon("s3", &region), UrlStyle::VirtualHost),
        // Use a path-style URL for a bucket name with dots: Amazon's certificate for `*.s3.REGION.amazonaws.com`
        // matches only one DNS label.
        None => (amazon("s3", &region), UrlStyle::Path),
    };
    let mut url = userinfo::parse(&endpoint).context("the endpoint")?;
    let keys = userinfo::take(&mut url).map(|(key, secret)| {
        Credentials::new(String::from_utf8_lossy(&key), String::from_utf8_lossy(&secret))
    });
    ensure!(
        !url.as_str().contains('@'),
        "the endpoint: the URL is malformed: percent-encode `/`, `?` and `#` in its secret key"
    );
    // A path counts only up to its last slash. Existing archives are there, and some providers show their endpoint with the
    // bucket's name appended.
    let url = url.join(".").context("the endpoint")?;
    let bucket = Bucket::new(url, style, name.to_owned(), region)
        .map_err(|error| anyhow!("the endpoint and the bucket name do not form a valid URL: {error}"))?;
    Ok((bucket, keys))
}

/// The regional endpoint of one of Amazon's services.
pub(super) fn amazon(service: &str, region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{country}")
}

fn is_dns_label(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

/// The default region, which servers without regions accept.
const REGION: &str = "us-east-1";

/// The marker in an endpoint that selects virtual-hosted buckets: `https://{bucket}.s3.example`.
const IN_HOST: &str = "{bucket}.";
