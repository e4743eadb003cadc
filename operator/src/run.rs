//! `quorate-operator run`: runs the controllers while it holds the leader election Lease, and stands by otherwise.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use base::error_chain;
use kube::Client;
use kube::api::{Api, DynamicObject, ListParams};
use kube::runtime::events::Reporter;
use operator_api::resources::{KINDS, Kind, PodMonitorSpec};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinError, JoinSet};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{fmt, registry};

use crate::api_server::{connect, connect_for_watches};
use crate::backups::{self, Backups};
use crate::controller::{self, Cluster, Fleet, Recorders, Shared};
use crate::election::Candidate;
use crate::ip_family::IpFamily;
use crate::kinds::{self, Group};
use crate::members::Members;
use crate::metrics::{self, Metrics};
use crate::validate::Settings;

/// Arguments of `quorate-operator run`. Each can also be set in the environment.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Comma-separated namespaces to watch; by default all.
    #[arg(
        long,
        env = "WATCH_NAMESPACES",
        value_delimiter = ',',
        value_name = "NAMESPACE"
    )]
    namespaces: Vec<String>,
    /// Comma-separated namespaces that hold the operator's pods or its Roles. It sets no finalizer there, because it could not
    /// remove that once the namespace is deleted.
    #[arg(
        long,
        env = "DEPENDS_ON_NAMESPACES",
        value_delimiter = ',',
        value_name = "NAMESPACE"
    )]
    depends_on_namespaces: Vec<String>,
    /// The address where metrics and probes are served.
    #[arg(long, env = "LISTEN", default_value = "[::]:8080", value_name = "ADDRESS")]
    listen: SocketAddr,
    /// The default image for members, used by resources that set no `image`.
    #[arg(long, env = "AGENT_IMAGE", value_name = "IMAGE")]
    agent_image: Option<String>,
    /// How many groups may roll at a time when a new operator version or default image changes their pods, 1 to 1000.
    ///
    /// No further group starts while one has failed. Changes to a resource itself never wait.
    #[arg(long, env = "MAX_CONCURRENT_UPGRADES", default_value_t = 1, value_name = "GROUPS", value_parser = clap::value_parser!(u16).range(1..=1000))]
    max_concurrent_upgrades: u16,
    /// Watch Secrets, so that a changed token or user takes effect at once instead of within 10 seconds.
    ///
    /// The operator then needs the right to list and watch Secrets. It keeps only their names.
    #[arg(long, env = "WATCH_SECRETS")]
    watch_secrets: bool,
    /// The DNS domain of the cluster.
    #[arg(
        long,
        env = "CLUSTER_DOMAIN",
        default_value = "cluster.local",
        value_name = "DOMAIN"
    )]
    cluster_domain: String,
    /// The address of the API server's Service; Kubernetes sets it in every pod.
    ///
    /// Its IP family is the default for resources that specify none. Without it, the default is IPv4.
    #[arg(long, env = "KUBERNETES_SERVICE_HOST", value_name = "ADDRESS")]
    service_host: Option<String>,
    /// Comma-separated labels for the members' PodMonitors, such as `release=prometheus`.
    ///
    /// Some Prometheus installations select PodMonitors by label.
    #[arg(
        long,
        env = "POD_MONITOR_LABELS",
        value_delimiter = ',',
        value_name = "NAME=VALUE",
        value_parser = label
    )]
    pod_monitor_labels: Vec<(String, String)>,
    /// Scrape interval for members in seconds, 1 to 3600; by default that of Prometheus.
    #[arg(long, env = "POD_MONITOR_INTERVAL_SECONDS", value_name = "SECONDS", value_parser = clap::value_parser!(i32).range(1..=3600))]
    pod_monitor_interval_seconds: Option<i32>,
    /// This replica's identity in the Lease, usually its pod name; by default a random one.
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    pod_name: Option<String>,
    /// The namespace of the Lease; by default that of the operator's credentials.
    #[arg(long, env = "POD_NAMESPACE", value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Name of the Lease for leader election among operator replicas.
    #[arg(
        long,
        env = "LEASE_NAME",
        default_value = "quorate-operator",
        value_name = "NAME"
    )]
    lease: String,
    /// Log filter, such as `info` or `info,kube=debug`. Logs go to standard error.
    #[arg(long, env = "LOG_LEVEL", default_value = "info", value_name = "FILTER")]
    log_level: String,
    /// The format of log lines.
    #[arg(long, env = "LOG_FORMAT", value_enum, default_value_t = LogFormat::Json)]
    log_format: LogFormat,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// Runs until the process gets a signal. A slow or unreachable API server does not end it.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    start_logging(&args)?;
    let mut terminate = signal(SignalKind::terminate()).context("listening to signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listening to signals")?;
    let asked = async {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    };
    let metrics = Metrics::new()?;
    let mut port = JoinSet::new();
    port.spawn(metrics::serve(args.listen, metrics.clone()));
    let mut operator = Operator::connect(args, metrics).await?;
    let mut controllers = JoinSet::new();
    tokio::select! {
        reason = asked => tracing::info!(reason, "shutting down"),
        ended = port.join_next() => return Err(port_ended(ended)),
        error = operator.run(&mut controllers) => return Err(error),
    }
    Ok(end(controllers, operator.candidate).await)
}

/// One replica of the operator.
struct Operator {
    candidate: Candidate,
    setup: Setup,
}

/// What the controllers are started from, each time this replica acquires the Lease.
struct Setup {
    args: Args,
    metrics: Metrics,
    client: Client,
    watching: Client,
    namespace: String,
    identity: String,
}

impl Operator {
    /// Reads the credentials. Sends no request.
    async fn connect(args: Args, metrics: Metrics) -> anyhow::Result<Self> {
        let [work, lease] = metrics::PURPOSES;
        let client = connect(&metrics, work).await?;
        let watching = connect_for_watches(&metrics, work).await?;
        let namespace = args
            .namespace
            .clone()
            .unwrap_or_else(|| client.default_namespace().to_owned());
        let identity = args
            .pod_name
            .clone()
            .unwrap_or_else(|| format!("operator-{}", uuid::Uuid::new_v4()));
        // The lease has connections of its own, so that a renewal never waits behind other requests.
        let own = connect(&metrics, lease).await?;
        Ok(Self {
            candidate: Candidate::new(own, &namespace, args.lease.clone(), identity.clone()),
            setup: Setup {
                args,
                metrics,
                client,
                watching,
                namespace,
                identity,
            },
        })
    }

    /// Alternates between standing by and running the controllers. Returns only if a controller exits.
    async fn run(&mut self, controllers: &mut JoinSet<()>) -> anyhow::Error {
        let Self { candidate, setup } = self;
        for kind in &KINDS {
            reach(&setup.client, &setup.args.namespaces, kind).await;
        }
        setup.metrics.set_ready();
        loop {
            let acquired = candidate.acquire().await;
            setup.metrics.set_active();
            tokio::select! {
                () = candidate.keep(acquired) => {}
                () = setup.run_controllers(controllers) => {
                    return anyhow!("a controller exited unexpectedly, so the operator stops");
                }
            }
            // Another replica may become active, so all that the controllers remember becomes outdated.
            controllers.shutdown().await;
            setup.metrics.set_standby();
        }
    }
}

impl Setup {
    /// Starts all controllers in `running`, and waits until one exits.
    async fn run_controllers(&self, running: &mut JoinSet<()>) {
        let (cluster, following) = Cluster::watch(self.client.clone(), self.watching.clone()).await;
        running.spawn(following);
        let (shared, scopes) = (self.shared(cluster), scopes(&self.args.namespaces));
        for scope in &scopes {
            running.spawn(backups::run(shared.clone(), scope.clone()));
        }
        kinds::each(&mut Controllers {
            running,
            shared,
            scopes,
        });
        running.join_next().await;
    }

    fn shared(&self, cluster: Cluster) -> Shared {
        let Self { args, client, .. } = self;
        let reporter = Reporter {
            controller: "quorate.dev/operator".to_owned(),
            instance: Some(self.identity.clone()),
        };
        Shared {
            watching: self.watching.clone(),
            recorders: Arc::new(Recorders::new(client.clone(), reporter)),
            backups: Backups::default(),
            fleet: Arc::new(Fleet::new(
                args.max_concurrent_upgrades.into(),
                KINDS.len() * scopes(&args.namespaces).len(),
            )),
            members: Members::new(),
            watches_secrets: args.watch_secrets,
            depends_on: args.depends_on_namespaces.clone().into(),
            cluster,
            settings: Settings {
                agent_image: args.agent_image.clone(),
                namespace: self.namespace.clone(),
                cluster_domain: args.cluster_domain.clone(),
                ip_family: IpFamily::of(args.service_host.as_deref()),
                pod_monitor: PodMonitorSpec {
                    labels: args.pod_monitor_labels.iter().cloned().collect(),
                    interval_seconds: args.pod_monitor_interval_seconds,
                },
            },
            metrics: self.metrics.clone(),
            client: client.clone(),
        }
    }
}

/// Starts the controllers of each kind.
struct Controllers<'a> {
    running: &'a mut JoinSet<()>,
    shared: Shared,
    /// The scope of each controller: one namespace, or `None` for all.
    scopes: Vec<Option<String>>,
}

impl kinds::Visitor for Controllers<'_> {
    fn visit<K: Group>(&mut self) {
        for scope in &self.scopes {
            self.running
                .spawn(controller::run::<K>(self.shared.clone(), scope.clone()));
        }
    }
}

fn port_ended(ended: Option<Result<anyhow::Result<()>, JoinError>>) -> anyhow::Error {
    match ended {
        Some(Ok(Err(error))) => error,
        _ => anyhow!("the operator stops because the server for metrics and probes exited"),
    }
}

/// Stops the controllers, then releases the Lease so that another replica can take over at once.
async fn end(mut controllers: JoinSet<()>, mut candidate: Candidate) -> ExitCode {
    controllers.shutdown().await;
    if tokio::time::timeout(RELEASE_TIMEOUT, candidate.release())
        .await
        .is_err()
    {
        tracing::warn!(
            "timed out releasing the leader election lease; a standby takes over once the lease expires"
        );
    }
    ExitCode::SUCCESS
}

/// Parses a label such as `release=prometheus`.
fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("it must be NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// The scopes to run controllers for: one per namespace, or a single `None` to watch all namespaces.
fn scopes(namespaces: &[String]) -> Vec<Option<String>> {
    let named: std::collections::BTreeSet<_> = namespaces
        .iter()
        .map(|namespace| namespace.trim())
        .filter(|namespace| !namespace.is_empty())
        .collect();
    if named.is_empty() {
        return vec![None];
    }
    named.into_iter().map(|name| Some(name.to_owned())).collect()
}

/// Waits until resources of a kind can be listed, and logs the error in the meantime.
async fn reach(client: &Client, namespaces: &[String], kind: &Kind) {
    let resource = kind.api_resource();
    let api: Api<DynamicObject> = match scopes(namespaces).into_iter().next().flatten() {
        Some(namespace) => Api::namespaced_with(client.clone(), &namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };
    let mut said = String::new();
    loop {
        let Err(error) = api.list_metadata(&ListParams::default().limit(1)).await else {
            return;
        };
        let error = error_chain(&error);
        if said != error {
            tracing::warn!(
                kind = kind.kind,
                error,
                "the resources cannot be listed yet: are the CRDs installed, and may this \
                 operator read them?"
            );
            said = error;
        }
        tokio::time::sleep(REACH_INTERVAL).await;
    }
}

fn start_logging(args: &Args) -> anyhow::Result<()> {
    let filter: Targets = args.log_level.parse().with_context(|| {
        format!(
            "--log-level `{}` is not a log filter such as `info`",
            args.log_level
        )
    })?;
    let lines = fmt::layer().with_writer(std::io::stderr);
    match args.log_format {
        LogFormat::Json => registry()
            .with(lines.json().flatten_event(true))
            .with(filter)
            .init(),
        LogFormat::Text => registry().with(lines).with(filter).init(),
    }
    Ok(())
}

/// Interval between attempts to list resources. The API server or the CRDs may become available after the operator
/// starts.
const REACH_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for releasing the Lease at shutdown. If it passes, the Lease simply expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
