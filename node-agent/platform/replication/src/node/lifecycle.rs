//! Starts and stops a member: its data directory, its peer port and Raft.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::port_refused;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::Server;
use tracing::warn;
use wal::Wal;

use crate::contract::errors::{StartError, start_error};
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::disk_checks::check_service;
use crate::member::options::NodeOptions;
use crate::member::scrub::update_record;
use crate::membership::start::start_raft;
use crate::membership::startup;
use crate::membership::transfer::transfer;
use crate::node::bootstrap_server::BootstrapServer;
use crate::node::peer_server::PeerServer;
use crate::node::repair_server::RepairServer;
use crate::platform::{RaftRuntime, TcpListener};
use crate::raft::state_machine::Machine;
use crate::raft::timers::timers;
use crate::storage::data_dir::DataDir;
use crate::storage::log_store::stored;
use crate::transport::dial::{MESSAGE_BYTES_MAX, STREAM_WINDOW, connection_window};
use crate::transport::incoming;
use crate::transport::proto::{bootstrap_server, peer_server, repair_server};
use crate::transport::tls::Certificates;

/// How long a stopping member keeps sending responses to peers. Raft has shut down by then.
const PEERS_DRAIN: Duration = Duration::from_millis(100);

/// How long stopping waits for the tasks of the member.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens the data directory, serves peers, and starts Raft if the directory holds a usable identity.
pub(crate) async fn start(
    options: NodeOptions,
    service: &'static str,
    applied: Arc<dyn Machine>,
) -> Result<(Arc<Member>, RaftRuntime), StartError> {
    let data = DataDir::open(&options.data_dir).map_err(start_error(&format!(
        "cannot use the data directory {}",
        options.data_dir.display()
    )))?;
    check_service(&data, service)?;
    let runtime = RaftRuntime::start().map_err(start_error("cannot start Raft's threads"))?;
    let (certificates, follow) = options.tls.as_ref().map(Certificates::open).transpose()?.unzip();
    let member = Member::new(options, data, service, applied, runtime.handle(), certificates);
    let member = Arc::new(member);
    if let Some(follow) = follow {
        let follow = member.stop.clone().run_until_cancelled_owned(follow);
        member.tasks.spawn_on(follow, &member.runtime);
    }
    if let Err(error) = begin(&member).await {
        // Release the peer port, so that the caller can retry.
        stop(&member).await;
        return Err(error);
    }
    Ok((member, runtime))
}

/// Boxed for the reason that [`start_raft`] gives.
#[inline(never)]
fn begin(member: &Arc<Member>) -> BoxFuture<'_, Result<(), StartError>> {
    Box::pin(async move {
        serve_peers(member).await?;
        if let Some((stored, checked)) = member.check_disk().await? {
            return start_raft(member, stored, checked).await;
        }
        member.tasks.spawn(
            member
                .stop
                .clone()
                .run_until_cancelled_owned(startup::run(member.clone())),
        );
        Ok(())
    })
}

/// Binds the peer port and serves it in the background.
async fn serve_peers(member: &Arc<Member>) -> Result<(), StartError> {
    let listen: SocketAddr = member.options.peer_listen;
    let refused = |error| StartError(format!("peers: {}", port_refused("TCP", listen, &error)));
    // Bind on Raft's runtime, because a Tokio listener belongs to the runtime in which it was bound.
    let bound = member.runtime.spawn(TcpListener::bind(listen)).await;
    let bound = bound.map_err(|error| StartError(format!("peer port: {error}")))?;
    let listener = bound.map_err(refused)?;
    let service = peer_server::PeerServer::new(PeerServer::new(member.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let router = Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(connection_window(STREAM_WINDOW))
        .http2_keepalive_interval(Some(incoming::PING_EVERY))
        .add_service(service)
        .add_service(repair_server::RepairServer::new(RepairServer(member.clone())))
        .add_service(bootstrap_server::BootstrapServer::new(BootstrapServer::new(
            member.clone(),
        )));
    let (stop, certificates) = (member.stop.clone(), member.certificates.clone());
    let serve = async move {
        let serving = router.serve_with_incoming_shutdown(
            incoming::accept(listener, certificates),
            stop.clone().cancelled_owned(),
        );
        // Limit the wait: a peer that is paused, or is stopping as well, may never close its connection.
        let drained = async {
            stop.cancelled().await;
            tokio::time::sleep(PEERS_DRAIN).await;
        };
        tokio::select! {
            served = serving => if let Err(error) = served {
                warn!(
                    %error,
                    "the peer port has stopped accepting connections; other members cannot connect to this member"
                );
            },
            () = drained => {}
        }
    };
    member.tasks.spawn_on(serve, &member.runtime);
    Ok(())
}

pub(crate) async fn stop(member: &Arc<Member>) {
    if let Some(running) = member.running() {
        let leads = running.raft.metrics().borrow_watched().state == ServerState::Leader
            && !is_cache(running.identity.group_id);
        let patience = Duration::from_millis(4 * timers(member.options.timing).election_max);
        let deadline = Instant::now() + patience;
        if leads && let Ok(Err(error)) = timeout_at(deadline, transfer(member, None)).await {
            warn!(%error, "leadership transfer failed during shutdown");
        }
        member.stop.cancel();
        if let Err(error) = running.raft.shutdown().await {
            warn!(%error, "Raft did not shut down cleanly");
        }
        update_record(member, running).await;
        if stored(&running.wal, Wal::flush_then).await.is_ok()
            && let Err(error) = member.data.mark(member.options.durability, true)
        {
            warn!(
                %error,
                "boot.json was not written, so this clean shutdown is not recorded: if the machine restarts, a member \
                 with relaxed durability distrusts its log"
            );
        }
    }
    member.stop.cancel();
    member.tasks.close();
    if timeout(STOP_TIMEOUT, member.tasks.wait()).await.is_err() {
        warn!("some tasks did not stop in time; they end when the process exits");
    }
}
