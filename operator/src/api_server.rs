//! Clients of the API server. Every request has a timeout, because the machine behind a connection can vanish without
//! closing it.

use std::time::Duration;

use anyhow::Context;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ClientBuilder, ConfigExt as _};
use kube::{Client, Config};
use tower::util::MapRequestLayer;
use tower::{BoxError, ServiceBuilder};

use crate::metrics::Metrics;

/// Page size for list requests. It is small because a whole page is held in memory at once, and a pod takes about ten
/// kilobytes.
const PAGE_OBJECTS: u32 = 100;

/// Configuration shared by all watches.
pub(crate) fn watch_config() -> kube::runtime::watcher::Config {
    kube::runtime::watcher::Config::default()
        .page_size(PAGE_OBJECTS)
        .timeout(WATCH_SECONDS)
}

/// The API of a kind in one namespace, or in all.
pub(crate) fn api_in<K>(client: &Client, namespace: Option<&str>) -> kube::Api<K>
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => kube::Api::namespaced(client.clone(), namespace),
        None => kube::Api::all(client.clone()),
    }
}

/// Creates an API client with its own connections. The request metrics label its requests with `purpose`.
pub(crate) async fn connect(metrics: &Metrics, purpose: &'static str) -> anyhow::Result<Client> {
    let client = ClientBuilder::try_from(with_timeouts(infer().await?, READ_TIMEOUT))
        .context(PREPARING)?
        .with_layer(&MapRequestLayer::new(count(metrics, purpose)))
        .build();
    Ok(client)
}

/// Like [`connect`], but for watches. A watch can be idle for minutes, so dead connections are detected by TCP
/// keepalives instead of a short read timeout. Such a timeout would reopen each of about thirty watches twice a minute.
pub(crate) async fn connect_for_watches(metrics: &Metrics, purpose: &'static str) -> anyhow::Result<Client> {
    let config = infer().await?;
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_keepalive(Some(PROBE_EVERY));
    tcp.set_keepalive_interval(Some(PROBE_EVERY));
    tcp.set_keepalive_retries(Some(PROBES_MAX));
    let tls = config
        .rustls_https_connector_with_connector(tcp)
        .context(PREPARING)?;
    let mut connector = TimeoutConnector::new(tls);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_read_timeout(Some(WATCH_READ_TIMEOUT));
    connector.set_write_timeout(Some(READ_TIMEOUT));
    connector.set_reset_reader_on_write(true);
    let service = ServiceBuilder::new()
        .layer(MapRequestLayer::new(count(metrics, purpose)))
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().context(PREPARING)?)
        .layer(config.extra_headers_layer().context(PREPARING)?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector));
    Ok(ClientBuilder::new(service, config.default_namespace).build())
}

async fn infer() -> anyhow::Result<Config> {
    Config::infer()
        .await
        .context("reading the credentials for the API server (in a pod, or KUBECONFIG)")
}

/// Counts each request to the API server in the operator's metrics.
fn count(
    metrics: &Metrics,
    purpose: &'static str,
) -> impl Fn(axum::http::Request<Body>) -> axum::http::Request<Body> + Clone + Send + use<> {
    let metrics = metrics.clone();
    move |request| {
        metrics.requested(purpose, request.method().as_str());
        request
    }
}

/// Sets timeouts, because `kube` by default waits forever for a response.
fn with_timeouts(mut config: Config, read_timeout: Duration) -> Config {
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(read_timeout);
    config.write_timeout = Some(read_timeout);
    // Restart the read timeout with each request. Otherwise the connection's earlier idle time would count toward it.
    config.reset_reader_on_write = true;
    config
}

/// How long opening a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const PREPARING: &str = "preparing requests to the API server";

/// Read timeout while a response is awaited.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Server-side timeout of a watch, in seconds, after which it is resumed. `kube` allows at most 294.
pub(crate) const WATCH_SECONDS: u32 = 290;

/// Read timeout on connections that carry watches.
const WATCH_READ_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 10);

/// TCP keepalive idle time and probe interval. With [`PROBES_MAX`], a dead watch connection delays a change by at most
/// about 30 s.
const PROBE_EVERY: Duration = Duration::from_secs(6);

/// Number of unanswered keepalive probes after which a connection counts as dead.
const PROBES_MAX: u32 = 4;

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use kube::Api;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn request_without_a_response_times_out() {
        // The kernel accepts the connection, but the test never reads from it.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let config = with_timeouts(Config::new(url.parse().unwrap()), Duration::from_millis(50));
        let api: Api<Pod> = Api::default_namespaced(Client::try_from(config).unwrap());
        let answer = tokio::time::timeout(Duration::from_secs(30), api.get("boot-0")).await;
        answer.expect("the request has no end").unwrap_err();
    }
}
