//! Connects the TFTP service to the agent: its options, its files behind `/v1/files`, and its part of the
//! status.

mod cache;
mod contents;
mod naming;
mod probes;
mod proxy_dhcp;
mod settings;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::net::UdpSocket;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use listenfd::ListenFd;
use member::config::{LiveConfig, Setup};
use member::health::Lacks;
use member::kubernetes::Route;
use member::service::{Checked, Inputs, Member, Started, serve, start_node};
use operator_api::MemberConfig;
use operator_api::config::{Deployment, TftpSettings};
use replication::{Node, Replica, ServeError, Shutdown, VolatileTable};
use tftp_core::state::TftpState;
use tftp_server::content::ContentStore;
use tftp_server::files::{ContentRestorer, Files};
use tftp_server::http::{HttpOptions, HttpServer};
use tftp_server::requests::{Controls, Metrics};
use tftp_server::tftp::{MovingAddress, Options};
use tokio::sync::watch;

use crate::admin::Adapter;
use crate::sources::{Sources, is_at};

/// Maximum number of rows in the status page's table of running transfers.
const TRANSFERS_SHOWN_MAX: usize = 200;

/// Starts the node and prepares the service.
pub(crate) async fn start(mut member: Member<'_>) -> anyhow::Result<Started> {
    let (node, replica, live) = start_counting(member.setup).await?;
    let effective = live.effective();
    let (config, tftp, registry) = (&effective.config, settings::of(&effective)?, member.registry);
    let (socket, client_address) = passed_socket(&mut member, tftp.listen)?;
    let socket = socket.or_else(|| kept_port(config, tftp));
    let (store, files) = open_files(member.setup, tftp, member.data_dir, &replica).await?;
    let cache = match member.cache {
        Some(terms) => Some(cache::follow(terms, tftp, (&node, &files), config).await?),
        None => None,
    };
    let metrics = Metrics::register(registry).context("registering metrics")?;
    let first = settings::live(Inputs::all(&effective))?;
    first.naming.restrict_caches(&files);
    let (updates, settings) = watch::channel(Arc::new(first));
    let controls = Controls {
        settings,
        read_only: member.read_only,
    };
    let options = Options {
        listen: tftp.listen,
        socket,
        // In a pod, clients send to a Service's address, which the Kubernetes nodes translate (NAT) to the leader's
        // address.
        address_moves: moving_address(config, member.route)?,
        files: files.clone(),
        store,
        controls: controls.clone(),
        absent: cache.as_ref().map(|(cache, _)| cache::absent(cache.clone())),
        metrics: metrics.clone(),
    };
    let configured = settings::sources(&effective, false)?;
    let sources = Sources::new(configured, &files, &replica, member.are_sources_agreed, registry)?;
    let lacks = lacks(files.clone(), sources.clone(), replica.volatile());
    let web = web(tftp, member.sockets, &options, &replica)?;
    let web = serve_web(web, member.until.clone());
    let service = serve(tftp_server::tftp::serve(options, replica.clone(), member.until));
    let reconfigure = settings::reconfigure(updates, files.clone(), sources.clone(), replica.health());
    let admin = Adapter {
        files: files.clone(),
        replica: replica.clone(),
        controls,
        metrics: metrics.clone(),
        sources,
        is_cache: cache.is_some(),
        is_pod: config.deployment() == Deployment::Pod,
        fetches: Default::default(),
    };
    let serving = Box::pin(serve_until_stopped(service, web, admin.clone()));
    let counted = admin.clone();
    let started = Started {
        contents: Some(Arc::new(contents::Contents(files, replica.clone()))),
        reconfigure,
        ports: tftp.http.iter().map(|_| HttpServer::PORT).collect(),
        content: Arc::new(move || tftp_server::tftp::transfers(&replica, &metrics, TRANSFERS_SHOWN_MAX)),
        lacks,
        handlers: admin.handlers(),
        missing_files: Some(Arc::new(move || counted.missing())),
        page_parts: Some(crate::page::parts(admin.clone())),
        probed: probes::ports,
        ..Started::new((node, live), client_address, serving)
    };
    let started = proxy_dhcp::beside(started, admin);
    match cache {
        Some(cache) => cache::beside(cache, started, registry),
        None => Ok(started),
    }
}

/// Runs both servers until they end, and the background work beside them.
async fn serve_until_stopped(
    tftp: impl Future<Output = Result<(), ServeError>>,
    web: impl Future<Output = Result<(), ServeError>>,
    admin: Adapter,
) -> Result<(), ServeError> {
    tokio::select! {
        ended = async { tokio::try_join!(tftp, web).map(drop) } => ended,
        never = admin.sources.run() => match never {},
        never = keep_boot_records(admin.files, admin.replica), if !admin.is_cache => match never {},
    }
}

/// Migrates the boot scripts of earlier releases, and reports profiles that lack a file. An edge cache leaves both to its group.
async fn keep_boot_records(files: Files, replica: Replica<TftpState>) -> Infallible {
    let migration = tftp_server::boot::legacy::convert(files, replica.clone());
    tokio::join!(migration, tftp_server::boot::missing::report(replica)).0
}

/// Starts the node, and lets the effects of a change count the files of a source.
async fn start_counting(setup: &Setup) -> anyhow::Result<(Node, Replica<TftpState>, LiveConfig)> {
    let (node, replica, live) = start_node::<TftpState>(setup).await?;
    let counted = replica.clone();
    live.count_files_with(move |name, except| {
        counted.local(|state| {
            // A name does not tell whether it is from before a move, until the source is imported at its new place.
            let record = state.source_records().get(name);
            let imported = record.and_then(|own| own.imported.as_deref());
            let except = except.filter(|place| imported.is_some_and(|imported| is_at(imported, place)));
            let own = state.sourced().filter(|(.., source)| *source == name);
            own.filter(|(path, ..)| except.is_none_or(|place| !path.as_str().starts_with(place)))
                .count()
        })
    });
    Ok((node, replica, live))
}

/// The client socket, if the parent has passed one, and its address; otherwise `listen`.
fn passed_socket(
    member: &mut Member<'_>,
    listen: std::net::SocketAddr,
) -> anyhow::Result<(Option<UdpSocket>, std::net::SocketAddr)> {
    let socket = member
        .sockets
        .take_udp_socket(0)
        .context("taking the client socket passed by the parent")?;
    let passed = socket.as_ref().map(UdpSocket::local_addr).transpose();
    let passed = passed.context("reading the address of the passed socket")?;
    Ok((socket, passed.unwrap_or(listen)))
}

pub(crate) fn check(inputs: Inputs<'_>) -> anyhow::Result<Checked> {
    settings::live(inputs)?;
    settings::sources(inputs.effective, inputs.reads_files)?;
    Ok(Checked {
        flaw: settings::of(inputs.effective)?.flaw(),
    })
}

/// Binds the client port for the life of the process if clients use a virtual IP. The virtual IP leaves this machine
/// shortly after leadership does. If the port were closed by then, Linux would send ICMP "port unreachable", and UEFI
/// clients would abort their downloads.
fn kept_port(config: &MemberConfig, tftp: &TftpSettings) -> Option<UdpSocket> {
    let is_kept = !config.addresses.is_empty();
    // Ignore a bind error here: the member binds again, and reports the error, when it becomes the leader.
    is_kept
        .then(|| tftp_server::tftp::bind(tftp.listen).ok())
        .flatten()
}

async fn open_files(
    setup: &Setup,
    tftp: &TftpSettings,
    data_dir: &Path,
    replica: &Replica<TftpState>,
) -> anyhow::Result<(ContentStore, Files)> {
    let store = ContentStore::open(data_dir.join("content"), tftp.limits.cache_bytes_max.0)
        .await
        .context("opening the content store")?;
    store.record_repairs_in(replica.repairs());
    if let Some(backup) = &setup.restore_file {
        let content = backup.with_file_name(backup::CONTENT);
        replica.set_backup_hook(Arc::new(ContentRestorer::new(store.clone(), content)));
    }
    let files = Files::new(replica.clone(), store.clone(), settings::file_limits(tftp));
    Ok((store, files))
}

/// Creates the HTTP server, if one is configured. It serves the same files under the same rules.
fn web(
    tftp: &TftpSettings,
    mut sockets: ListenFd,
    options: &Options,
    replica: &Replica<TftpState>,
) -> anyhow::Result<Option<HttpServer>> {
    let socket = sockets
        .take_tcp_listener(1)
        .context("taking the HTTP socket passed by the parent")?;
    let Some(http) = &tftp.http else {
        return Ok(None);
    };
    let tls = http.tls.as_ref();
    let http = HttpOptions {
        listen: http.listen,
        socket,
        tls: tls.map(|tls| (tls.cert_file.clone(), tls.key_file.clone())),
    };
    Ok(Some(HttpServer::new(http, options, replica.clone())))
}

async fn serve_web(web: Option<HttpServer>, until: Shutdown) -> Result<(), ServeError> {
    match web {
        Some(web) => web.serve(until).await,
        None => Ok(()),
    }
}

/// The NAT settings for clients that reach this member through a Kubernetes Service; `None` outside a pod.
fn moving_address(config: &MemberConfig, route: Option<Route>) -> anyhow::Result<Option<MovingAddress>> {
    let Some((kubernetes, route)) = config.kubernetes.as_ref().zip(route) else {
        return Ok(None);
    };
    let leads_to = kubernetes
        .addresses()
        .map_err(|reason| anyhow!("field kubernetes: {reason}"))?;
    let gets_back = Arc::new(move || route.leads_back());
    Ok(Some(MovingAddress { leads_to, gets_back }))
}

/// Returns why this member is not ready; `None` when it is. A member that lacks some file content is not ready, so that
/// it is not counted as a full replica. Nor is the leader of a new group before its first import from the sync sources,
/// since it has nothing to serve.
fn lacks(files: Files, sources: Sources, downloads: VolatileTable) -> Lacks {
    Arc::new(move || {
        let missing = files.lacking();
        if missing > 0 {
            return Some(format!(
                "fetching the content of {missing} files from other members"
            ));
        }
        if downloads.awaits_copy() {
            return Some("receiving the running downloads from the leader".to_owned());
        }
        let source = sources.first_blocking()?;
        Some(format!(
            "importing the files of the source {source} for the first time"
        ))
    })
}
