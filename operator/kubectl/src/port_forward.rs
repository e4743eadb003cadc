//! Reaches members through the API server, so that the plugin works wherever `kubectl` does. Does I/O.
//!
//! Each request opens a port forward. The alternative, the API server's pod proxy, needs no WebSocket but has two
//! problems. It strips the `Authorization` header, so members would refuse every mutating request. And the
//! NetworkPolicy applies to proxied traffic, but not to a port forward, which connects from inside the pod.

use std::sync::Arc;
use std::time::Duration;

use admin_client::{AdminClient, ClientError, RequestBody, Timeouts, Transport, TransportError};
use anyhow::{Context, anyhow, ensure};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{Request, Response};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::Portforwarder;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use operator_api::MemberStatus;
use tokio::io::{AsyncRead, AsyncWrite};

/// Selects the cluster, with the same options as `kubectl`.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ClusterArgs {
    /// The kubeconfig context; by default the current one.
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// The kubeconfig file; by default $KUBECONFIG, then ~/.kube/config, then the pod's service account.
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<std::path::PathBuf>,
}

impl ClusterArgs {
    /// Creates a client whose default namespace is that of the context.
    pub(crate) async fn connect(&self) -> anyhow::Result<Client> {
        let options = KubeConfigOptions {
            context: self.context.clone(),
            ..KubeConfigOptions::default()
        };
        let config = match (&self.kubeconfig, &self.context) {
            (Some(file), _) => {
                let read = Kubeconfig::read_from(file)
                    .with_context(|| format!("reading the kubeconfig {}", file.display()))?;
                Config::from_custom_kubeconfig(read, &options).await
            }
            (None, Some(_)) => Config::from_kubeconfig(&options).await,
            (None, None) => {
                let config = Config::infer().await;
                return client(config.context("reading the kubeconfig, or the pod's service account")?);
            }
        };
        client(config.context("reading the kubeconfig")?)
    }
}

fn client(mut config: Config) -> anyhow::Result<Client> {
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    // kube 5.0 compares `NO_PROXY` with the proxy's address instead of the API server's. A kubeconfig's `proxy-url` always applies.
    let of_environment =
        ["HTTPS_PROXY", "https_proxy"].map(|name| std::env::var_os(name)?.to_str()?.parse().ok());
    if config.proxy_url.is_none() || of_environment.contains(&config.proxy_url) {
        let intercept = Matcher::from_env().intercept(&config.cluster_url);
        // Only kube's value has the user and the password.
        config.proxy_url = intercept.map(|proxy| {
            config
                .proxy_url
                .filter(|own| own.scheme().is_some())
                .unwrap_or(proxy.uri().clone())
        });
    }
    Client::try_from(config).context("preparing requests to the API server")
}

/// A member's pod.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
    /// Name of the member and of its pod.
    pub name: &'a str,
}

impl Member<'_> {
    /// Requests the member's status. Errors do not repeat the member's name.
    pub(crate) async fn status(&self) -> anyhow::Result<MemberStatus> {
        let status = self.admin_client(None, REQUEST_TIMEOUT).status().await;
        let status = status.map_err(|error| match error {
            ClientError::Unreachable { source, .. } => anyhow!(source),
            other => other.into(),
        })?;
        ensure!(
            status.name == self.name,
            "the port forward reached the wrong pod: another member, {}, responded",
            status.name
        );
        Ok(status)
    }

    /// A client for short requests that need the group's token.
    pub(crate) fn admin(&self, token: &str) -> AdminClient {
        self.admin_client(Some(token), REQUEST_TIMEOUT)
    }

    /// A client for requests whose duration grows with the group's data, such as backups.
    pub(crate) fn admin_for_bulk(&self, token: &str) -> AdminClient {
        self.admin_client(Some(token), BULK_TIMEOUT)
    }

    fn admin_client(&self, token: Option<&str>, timeout: Duration) -> AdminClient {
        let transport = PortForward(Api::namespaced(self.client.clone(), self.namespace));
        let timeouts = Timeouts {
            status: timeout,
            membership: timeout,
            idle: timeout,
        };
        AdminClient::with_transport(Arc::new(transport), timeouts, self.name, token.map(str::to_owned))
    }
}

/// Sends each request to the admin port of the pod that the request's host names.
struct PortForward(Api<Pod>);

impl Transport for PortForward {
    fn send(
        &self,
        request: Request<RequestBody>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, TransportError>> {
        Box::pin(async move { Ok(self.forward(request).await?) })
    }
}

impl PortForward {
    async fn forward(&self, request: Request<RequestBody>) -> anyhow::Result<Response<Incoming>> {
        let pod = request.uri().host().context("the request names no pod")?;
        let port = self.admin_port(pod).await;
        let (stream, forwarder) = open(&self.0, pod, port).await?;
        send_over(stream, forwarder, request).await
    }

    /// The number of the pod's port `admin`, or the default if the user may not read the pod.
    async fn admin_port(&self, pod: &str) -> u16 {
        let pod = self.0.get(pod).await.ok();
        pod.and_then(|pod| container_port(&pod, "admin"))
            .unwrap_or(ADMIN_PORT)
    }
}

/// Opens a connection to a port of a pod. It lasts as long as the second result.
pub(crate) async fn open(
    pods: &Api<Pod>,
    pod: &str,
    port: u16,
) -> anyhow::Result<(impl AsyncRead + AsyncWrite + Unpin + Send + use<>, Portforwarder)> {
    let mut forwarder = pods.portforward(pod, &[port]).await.map_err(|error| {
        let cause = match error {
            // Its `Display` adds a dump of the whole status.
            kube::Error::Api(status) => anyhow::anyhow!(status.message),
            other => other.into(),
        };
        cause.context("port forwarding to the pod failed (it needs a reachable node, and the permission `create` on `pods/portforward`)")
    })?;
    let stream = forwarder
        .take_stream(port)
        .context("the port forward has no stream")?;
    Ok((stream, forwarder))
}

/// The number of a named port of the agent, whatever sidecars the pod has.
pub(crate) fn container_port(pod: &Pod, name: &str) -> Option<u16> {
    let agent = pod
        .spec
        .as_ref()?
        .containers
        .iter()
        .find(|container| container.name == "agent")?;
    let port = agent
        .ports
        .iter()
        .flatten()
        .find(|port| port.name.as_deref() == Some(name))?;
    port.container_port.try_into().ok()
}

/// Sends one request over `stream`, and keeps `owner` alive until the connection ends.
async fn send_over(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    owner: impl Send + 'static,
    mut request: Request<RequestBody>,
) -> anyhow::Result<Response<Incoming>> {
    // Reduce the URI to its path and query (origin form, RFC 9112 §3.2.1), as servers expect. The low-level HTTP client
    // would send the absolute URI unchanged.
    let uri = std::mem::take(request.uri_mut());
    request
        .headers_mut()
        .insert(HOST, uri.host().unwrap_or_default().parse()?);
    if let Some(path) = uri.path_and_query() {
        *request.uri_mut() = path.clone().into();
    }
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.context("connecting to the admin port")?;
    // The connection task's result can be ignored: any connection error also fails the response.
    #[expect(
        clippy::disallowed_methods,
        reason = "the task ends when the response has been read or dropped"
    )]
    tokio::spawn(async move {
        connection.await.ok();
        drop(owner);
    });
    sender
        .send_request(request)
        .await
        .context("the admin port does not respond")
}

/// Reads a group's admin token from its Secret.
pub(crate) async fn token(client: &Client, namespace: &str, group: &str) -> anyhow::Result<String> {
    let name = format!("{group}-token");
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = secrets
        .get(&name)
        .await
        .with_context(|| format!("reading the secret {name}, which has the group's token"))?;
    let token = secret.data.as_ref().and_then(|data| data.get("token"));
    let token = token.with_context(|| format!("the secret {name} has no key `token`"))?;
    String::from_utf8(token.0.clone())
        .with_context(|| format!("the token in the secret {name} is not valid UTF-8"))
}

/// Port of a member's admin API in a group without `service.portOffset`.
const ADMIN_PORT: u16 = 9400;

/// Timeout for connecting to the API server; enough for a distant cluster.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of short requests. A member itself waits at most 10 s for a membership step.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of bulk requests; enough to transfer a group's whole state over a slow link.
const BULK_TIMEOUT: Duration = Duration::from_secs(1800);

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// An in-memory pipe in place of a forwarded port.
    struct Pipe(Mutex<Option<DuplexStream>>);

    impl Transport for Pipe {
        fn send(
            &self,
            request: Request<RequestBody>,
        ) -> BoxFuture<'_, Result<Response<Incoming>, TransportError>> {
            let stream = self.0.lock().unwrap().take().unwrap();
            Box::pin(async move { Ok(send_over(stream, (), request).await?) })
        }
    }

    #[tokio::test]
    async fn forwarded_request_has_origin_form_and_its_response_outlives_the_sender() {
        let (near, mut far) = tokio::io::duplex(4096);
        let timeouts = Timeouts {
            status: REQUEST_TIMEOUT,
            membership: REQUEST_TIMEOUT,
            idle: REQUEST_TIMEOUT,
        };
        let pipe = Arc::new(Pipe(Mutex::new(Some(near))));
        let client = AdminClient::with_transport(pipe, timeouts, "boot-0", Some("secret".to_owned()));
        let serve = async {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(far.read_u8().await.unwrap());
            }
            far.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n")
                .await
                .unwrap();
            String::from_utf8(head).unwrap()
        };
        let (response, head) = tokio::join!(client.backup(7), serve);
        assert!(head.starts_with("GET /v1/backup?atLeast=7"), "{head}");
        assert!(
            head.contains("host: boot-0\r\n") && head.contains("Bearer secret\r\n"),
            "{head}"
        );
        far.write_all(b"state").await.unwrap();
        assert_eq!(response.unwrap().bytes(5).await.unwrap(), "state");
        assert_eq!(far.read(&mut [0]).await.unwrap(), 0, "the connection must close");
    }
}
