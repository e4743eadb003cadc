//! `quorate-agent run`: runs one member, from reading its configuration to its graceful shutdown.
//!
//! A member stops in this order, so that clients notice nothing: it reports not ready, transfers leadership, drains the
//! service, stops the Raft node, and closes the admin port.

pub(crate) mod addresses;
mod background;
mod config_changes;
mod continuous_backup;
mod memory;
mod read_only;
mod reload;
mod restart;
mod restore;
mod stale_connections;
mod starting;
mod systemd;

use std::io::Read;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use keys::{CredentialFiles, Keys};
use listenfd::ListenFd;
use operator_api::config::Deployment;
use operator_api::{MemberConfig, ServiceKind};
use replication::{Candidacy, Node, ServeError, Shutdown};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout_at};

use crate::admin::{Admin, Archived, Phase};
use crate::config::machine::{self, Cache, Machine};
use crate::config::{LiveConfig, Part, Setup};
use crate::data_dir::DataDir;
use crate::kubernetes::Route;
use crate::page::Section;
use crate::service::{self, Replaced, Started, agent};
use crate::staging::{self, Staged};
use crate::telemetry::Metrics;
use background::{BackgroundTasks, Parts, Start};
use reload::Reloader;
use restart::restart;

/// Arguments of `quorate-agent run`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The service to run: `tftp`, `kv` or `adc`.
    #[arg(value_name = "SERVICE", required_unless_present = "config")]
    service: Option<ServiceKind>,
    /// The member's configuration file, in JSON or YAML. Command-line options override it.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    machine: machine::Options,
    #[command(flatten)]
    restore: restore::Args,
}

impl Args {
    /// Reads the member's own configuration. Blocks while it resolves the seeds.
    fn read(&self) -> anyhow::Result<(MemberConfig, Option<Machine>)> {
        let (config, machine) = machine::read(self.service, self.config.as_deref(), &self.machine)?;
        agent().service(config.service.kind())?;
        Ok((config, machine))
    }

    /// Reads the member's file as its author wrote it, and checks that an edge cache has lost none of its restrictions.
    fn written(&self, own: &MemberConfig, machine: Option<&Machine>) -> anyhow::Result<serde_json::Value> {
        let written = self
            .config
            .as_deref()
            .map(crate::config::file::fields)
            .transpose()?
            .into();
        // The operator holds such a change itself. Its edge caches have no seeds.
        if own.deployment() == Deployment::Machine && machine.is_some() && own.cache.is_some() {
            crate::config::protections::keep(own, &written)?;
        }
        Ok(written)
    }

    fn setup(
        &self,
        own: &MemberConfig,
        machine: Option<&Machine>,
        (sockets, staged): (&ListenFd, Option<&Staged>),
    ) -> anyhow::Result<Setup> {
        let part = match machine.map(Machine::candidacy) {
            _ if own.cache.is_some() => Part::Cache,
            Some(Candidacy::Witness) => Part::Witness,
            _ => Part::Member,
        };
        anyhow::ensure!(
            staged.is_none() || part == Part::Member,
            "the data directory holds a backup, but neither a witness nor an edge cache can restore one"
        );
        let files = CredentialFiles::of(own, machine.map(Machine::secret));
        let drops_config = staged.map_or(own.restore_without_config, |staged| staged.without_config);
        Ok(Setup {
            own: own.clone(),
            written: Arc::new(self.written(own, machine)?),
            keys: Keys::open(files, part == Part::Witness)?,
            part,
            check: service::check,
            restore_file: staged
                .map(|_| staging::backup_file(&own.data_dir))
                .or_else(|| own.file_to_restore()),
            may_start_empty: staged.is_none()
                && backup::Selection::of_member(own)?.is_some_and(|selection| selection.may_be_empty()),
            inherits_sockets: sockets.len() > 0,
            keeps_open: crate::config::closing::keeps_open(own, part)
                .context("marking the data directory")?,
            // A custom resource, or the options of `local`, describe the new group.
            restores_config: !drops_config && own.deployment() == Deployment::Machine,
        })
    }
}

/// Runs the member until it is asked to stop, or fails.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (config, machine) = args.read()?;
    addresses::leave_root(&config)?;
    crate::telemetry::start_logging(config.log_format, &config.log_level)?;
    match Member::start(args, &config, machine).await {
        Ok(member) => tokio::select! {
            code = member.live(&config) => Ok(code),
            never = systemd::feed_watchdog() => match never {},
        },
        Err(error) if error.is::<Replaced>() => Ok(restart(&config, &error.root_cause().to_string())),
        Err(error) => {
            // Log the error, since administrators look for it in the pod's log. Returning it to `main` would print it
            // twice.
            tracing::error!(
                member = config.name,
                error = format!("{error:#}"),
                "the member cannot start"
            );
            Ok(ExitCode::FAILURE)
        }
    }
}

/// A running member.
struct Member {
    node: Node,
    config: LiveConfig,
    /// The one task that runs the service; it ends when the service does.
    service: JoinSet<Result<(), ServeError>>,
    /// The one task that serves the admin port; it ends when the port is closed.
    admin: JoinSet<()>,
    phase: watch::Sender<Phase>,
    stop_service: Shutdown,
    stop_admin: Shutdown,
    stop: StopRequests,
    background: BackgroundTasks,
    /// Keeps the data directory locked until the process ends.
    _data_dir: DataDir,
}

/// Why the member ends.
enum End {
    /// It was asked to stop, by the named signal or by the end of standard input.
    Asked(&'static str),
    /// The group's configuration has changed in an option that needs a restart.
    Reconfigured,
    /// The member failed, for this reason.
    Failed(String),
}

impl Member {
    async fn start(args: Args, config: &MemberConfig, machine: Option<Machine>) -> anyhow::Result<Self> {
        // Signals are caught before anything else, so that none is lost during the start.
        let (mut stop, hangups) = (StopRequests::new(config.exit_with_stdin)?, reload::catch()?);
        let has_addresses = addresses::check(config)?;
        let starting = starting::Starting::begin(config.admin.listen)?;
        let data_dir = await_data_dir(config, &starting, &mut stop).await?;
        restore::explain(config);
        let (sockets, staged) = (ListenFd::from_env(), Staged::find(&config.data_dir)?);
        let setup = args.setup(config, machine.as_ref(), (&sockets, staged.as_ref()))?;
        let listener = starting.listener()?;
        let kind = config.service.kind();
        let metrics = Arc::new(Metrics::new(kind, &config.name, agent().commit)?);
        let (stop_service, stop_admin, route) = (Shutdown::new(), Shutdown::new(), Route::new(config));
        let (read_only, are_sources_agreed) = (watch::Sender::new(false), watch::Sender::new(false));
        let cache = Cache::of(config)?;
        let started = service::start(service::Member {
            setup: &setup,
            read_only: read_only.subscribe(),
            are_sources_agreed: are_sources_agreed.subscribe(),
            data_dir: data_dir.path(),
            sockets,
            registry: metrics.registry(),
            // With a virtual IP, the EndpointSlices do not change on a failover, so the service need not track them.
            route: route.clone().filter(|_| !has_addresses),
            until: stop_service.clone(),
            candidacy: machine.as_ref().map(Machine::candidacy),
            cache: cache.as_ref(),
        });
        let started = started
            .await
            .with_context(|| format!("starting the {kind} service"))?;
        let (archived, origin) = args.restore.prepare(&setup, &started.node, staged)?;
        let reloader = Reloader::new(args, machine.as_ref(), &started);
        let mut background = BackgroundTasks::start(Start {
            setup: &setup,
            machine,
            started: Parts::of(&started),
            route,
            read_only,
            are_sources_agreed,
            origin,
            registry: metrics.registry(),
        })
        .await?;
        background.spawn(reloader.clone().follow(hangups));
        background.spawn(systemd::report_readiness(
            started.node.clone(),
            started.lacks.clone(),
        ));
        let (phase, phases) = watch::channel(Phase::Running);
        let mut admin = admin_of(&started, setup, &background, (metrics, archived, phases));
        reloader.register(&mut admin.handlers, background.monitor());
        tracing::info!(member = config.name, service = %kind, admin = %address(&listener), "the member runs");
        Ok(Self {
            node: started.node,
            config: started.config.clone(),
            service: JoinSet::from_iter([started.serving]),
            admin: JoinSet::from_iter([crate::admin::server::serve(
                listener,
                crate::admin::router(admin),
                started.config,
                stop_admin.clone(),
            )]),
            phase,
            stop_service,
            stop_admin,
            stop,
            background,
            _data_dir: data_dir,
        })
    }

    async fn live(mut self, config: &MemberConfig) -> ExitCode {
        let end = tokio::select! {
            // The order matters: a failed node also makes its service end, and the node's failure is the
            // reason to report.
            biased;
            reason = self.stop.requested() => End::Asked(reason),
            reason = self.node.failed() => End::Failed(reason),
            () = self.config.restart_requested() => End::Reconfigured,
            ended = self.service.join_next() => End::Failed(service_ended(ended)),
            _ = self.admin.join_next() => End::Failed("the admin port's server stopped unexpectedly".to_owned()),
        };
        match end {
            End::Asked(reason) => {
                tracing::info!(member = config.name, reason, "stopping");
                self.end(config).await
            }
            End::Reconfigured => match self.end(config).await {
                code if code == ExitCode::SUCCESS => {
                    restart(config, "an option that needs a restart changed while it was down")
                }
                code => code,
            },
            End::Failed(reason) if self.node.needs_restart() => {
                self.withdraw().await;
                restart(config, &reason)
            }
            End::Failed(reason) => {
                tracing::error!(member = config.name, reason, "the member has failed and exits");
                self.phase.send_replace(Phase::Failed(reason));
                ExitCode::from(replication::EXIT_FAILED)
            }
        }
    }

    /// Stops serving at once, without a leadership transfer, because this member's group is being replaced. Running
    /// admin requests still get their responses.
    async fn withdraw(&mut self) {
        self.phase.send_replace(Phase::Stopping);
        self.stop_service.request();
        self.stop_admin.request();
        self.background.leave(false, Instant::now()).await;
        tokio::time::timeout(RESPONSES_TIMEOUT, self.admin.join_next())
            .await
            .ok();
    }

    /// Shuts down gracefully. A second stop request ends the process at once.
    async fn end(mut self, config: &MemberConfig) -> ExitCode {
        self.phase.send_replace(Phase::Stopping);
        let drain = Duration::from_secs(config.drain_seconds.into());
        let orderly = async {
            // Transfer leadership before stopping the service, which must still bring the new leader up to date and
            // then follow it.
            let handed_over = self.node.status().serving && hand_over(&self.node, &config.name).await;
            self.node.set_candidacy(Candidacy::Leaving);
            if !handed_over {
                // The virtual IPs are released next, and then nothing can be sent to their clients.
                self.node.notify_of_transfer().await;
            }
            let drain_end = Instant::now() + drain;
            // The EndpointSlices may still name this member even if it is a follower, because the operator transfers
            // leadership just before it deletes a pod.
            let status = self.node.status();
            let follows = status.leader.is_some() && status.leader != status.node_id;
            self.background.leave(handed_over || follows, drain_end).await;
            self.stop_service.request();
            match timeout_at(drain_end, self.service.join_next()).await {
                Ok(Some(Ok(Ok(()))) | None) => {}
                Ok(ended @ Some(_)) => {
                    tracing::warn!(
                        member = config.name,
                        reason = service_ended(ended),
                        "the service ended with an error during shutdown"
                    );
                }
                Err(_) => tracing::warn!(
                    member = config.name,
                    ?drain,
                    "the service did not finish within drainSeconds; its remaining work is aborted"
                ),
            }
            self.service.shutdown().await;
            self.background.finish_backup().await;
            if tokio::time::timeout(NODE_STOP_TIMEOUT, self.node.stop())
                .await
                .is_err()
            {
                // Exiting is safe: all acknowledged writes are on disk. Only the clean-shutdown marker is missing.
                tracing::warn!(
                    member = config.name,
                    "the Raft node did not stop in time; exiting anyway, since all acknowledged writes are stored"
                );
            }
            self.stop_admin.request();
            while self.admin.join_next().await.is_some() {}
        };
        tokio::select! {
            () = orderly => {
                tracing::info!(member = config.name, "stopped");
                ExitCode::SUCCESS
            }
            reason = self.stop.requested() => {
                tracing::warn!(member = config.name, reason, "received a second stop request; exiting \
                    without finishing the graceful shutdown");
                ExitCode::FAILURE
            }
        }
    }
}

/// Collects what the admin port shows or changes.
fn admin_of(
    started: &Started,
    Setup { own, keys, part, .. }: Setup,
    background: &BackgroundTasks,
    (metrics, archived, phase): (Arc<Metrics>, Option<Arc<Archived>>, watch::Receiver<Phase>),
) -> Admin {
    let section = agent()
        .service(own.service.kind())
        .map_or(&Section::PLAIN, |service| service.page());
    Admin {
        section,
        service: own.service.kind(),
        name: own.name.clone(),
        commit: agent().commit,
        version: agent().version,
        client_address: started.client_address.clone(),
        admin_address: own.admin.advertise.clone(),
        is_witness: part == Part::Witness,
        is_local: own.deployment() == Deployment::Local,
        control: Arc::new(started.node.clone()),
        detail: started.detail.clone(),
        content: started.content.clone(),
        lacks: started.lacks.clone(),
        missing_files: started.missing_files.clone(),
        page_parts: started.page_parts.clone(),
        handlers: started.handlers.clone(),
        archived,
        sent_backup: own.file_to_restore().filter(|_| own.accepts_backup),
        discovery: background.discovery(),
        config: Some(started.config.clone()),
        monitor: background.monitor(),
        metrics,
        tokens: Box::new(move || keys.tokens()),
        phase,
    }
}

async fn await_data_dir(
    config: &MemberConfig,
    starting: &starting::Starting,
    stop: &mut StopRequests,
) -> anyhow::Result<DataDir> {
    starting.enter("waiting for disk space");
    await_space(config, stop).await?;
    starting.enter("waiting for the data directory's lock");
    let data_dir = take_data_dir(config, stop).await?;
    starting.enter("loading the data");
    Ok(data_dir)
}

/// Waits until a member without data has room for its first files. Exiting instead would be a crash loop.
async fn await_space(config: &MemberConfig, stop: &mut StopRequests) -> anyhow::Result<()> {
    let lacking = || replication::no_space_for_first_start(&config.data_dir, config.cache.is_some());
    if let Some(why) = lacking() {
        tracing::warn!(
            member = config.name,
            why,
            "the data disk is too full; the member starts once there is space"
        );
    }
    while lacking().is_some() {
        tokio::select! {
            () = tokio::time::sleep(SPACE_LOOK_INTERVAL) => {}
            reason = stop.requested() => bail!("startup was cancelled by a stop request ({reason})"),
        }
    }
    Ok(())
}

/// Locks the data directory. In a pod, this waits for up to [`PREDECESSOR_ENDS`], because Kubernetes replaces a
/// force-deleted pod before its process has exited. Exiting instead would cost a restart with the kubelet's backoff.
async fn take_data_dir(config: &MemberConfig, stop: &mut StopRequests) -> anyhow::Result<DataDir> {
    if config.deployment() == Deployment::Pod {
        let end = Instant::now() + PREDECESSOR_ENDS;
        while Instant::now() < end {
            if let Some(taken) = DataDir::take_if_free(&config.data_dir)? {
                return Ok(taken);
            }
            tokio::select! {
                () = tokio::time::sleep(LOCK_LOOK_INTERVAL) => {}
                reason = stop.requested() => bail!("startup was cancelled by a stop request ({reason})"),
            }
        }
    }
    DataDir::take(&config.data_dir)
}

/// Transfers leadership. Returns whether another member leads afterwards.
async fn hand_over(node: &Node, member: &str) -> bool {
    match tokio::time::timeout(TRANSFER_TIMEOUT, node.transfer(None)).await {
        Ok(Ok(())) => {
            tracing::info!(member, "transferred leadership to another member before shutdown");
            return true;
        }
        Ok(Err(error)) => {
            tracing::warn!(member, %error, "the leadership transfer failed; shutdown continues, and the \
                other members must elect a leader");
        }
        Err(_) => tracing::warn!(
            member,
            "the leadership transfer timed out; shutdown continues, and the other members must elect a leader"
        ),
    }
    false
}

fn service_ended(ended: Option<Result<Result<(), ServeError>, JoinError>>) -> String {
    match ended {
        Some(Ok(Ok(()))) | None => "the service stopped unexpectedly, without an error".to_owned(),
        Some(Ok(Err(error))) => format!("the service failed: {:#}", anyhow::Error::new(error)),
        Some(Err(error)) => format!("the service's task panicked or was cancelled: {error}"),
    }
}

fn address(listener: &TcpListener) -> String {
    listener
        .local_addr()
        .map_or_else(|error| error.to_string(), |address| address.to_string())
}

/// The ways in which the process is asked to end.
struct StopRequests {
    terminate: Signal,
    interrupt: Signal,
    /// Resolves when standard input ends. `None` when `exitWithStdin` is off, or once the end was reported.
    stdin: Option<oneshot::Receiver<()>>,
}

impl StopRequests {
    fn new(exit_with_stdin: bool) -> anyhow::Result<Self> {
        let listening = "installing signal handlers";
        Ok(Self {
            terminate: signal(SignalKind::terminate()).context(listening)?,
            interrupt: signal(SignalKind::interrupt()).context(listening)?,
            stdin: exit_with_stdin.then(stdin_end),
        })
    }

    async fn requested(&mut self) -> &'static str {
        let stdin = &mut self.stdin;
        let stdin_end = async {
            match stdin {
                // The channel also closes when the reading thread dies without a message. That counts as the
                // end of input, too.
                Some(end) => drop(end.await),
                None => std::future::pending().await,
            }
            *stdin = None;
        };
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            () = stdin_end => "standard input ended",
        }
    }
}

/// Waits for the end of standard input on a thread of its own: a blocking read cannot be cancelled, and a
/// thread of the runtime would delay its shutdown.
fn stdin_end() -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let mut ignored = [0; 256];
        let mut stdin = std::io::stdin().lock();
        loop {
            match stdin.read(&mut ignored) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        sender.send(()).ok();
    });
    receiver
}

/// How long a new pod waits for the previous pod's process to release the data directory's lock. The pod's startup
/// probe waits longer.
const PREDECESSOR_ENDS: Duration = Duration::from_secs(45);

/// Retry interval for the data directory's lock, since there is no notification when it becomes free.
const LOCK_LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// How often a member that waits for disk space checks it.
const SPACE_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout of a leadership transfer, which normally takes as long as one vote. If it stalls, the node falls back to an
/// election.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a restart waits for the admin port's last responses.
const RESPONSES_TIMEOUT: Duration = Duration::from_millis(500);

/// Timeout for the last fsync and for closing the connections to peers.
const NODE_STOP_TIMEOUT: Duration = Duration::from_secs(5);
