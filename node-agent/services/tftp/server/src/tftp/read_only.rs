//! Serves downloads from this member's own disk while its group cannot commit. Nothing is written to the log.
//!
//! Each download uses a port of its own, as RFC 1350 §4 describes, while a leader sends all its downloads from the client
//! port. A client can therefore never mix these blocks with those of a session that a leader resumes from its log.
//!
//! When a leader appears, each download is handed over to it, and continues there from the same port.

mod download;
pub(super) mod handover;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use replication::RulesInForce;
use tftp_core::packet::{ErrorCode, Packet, Request, RequestKind};
use tftp_core::refusal::Refusal;
use tftp_core::state::SessionKey;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tracing::warn;

use super::socket::{Batch, Datagram, ServerSocket};
use super::{Context, open};
use download::{Download, Progress};
use handover::Handover;

/// Maximum number of these downloads on a member, whatever `sessionsMax` allows. Each has a socket.
const DOWNLOADS_MAX: usize = 4096;
/// Delay before the client port is opened again after an error.
const OPEN_RETRY: Duration = Duration::from_millis(200);

/// The downloads that this member has started without a quorum. They continue while it leads.
pub(super) struct ReadOnlyServer {
    context: Arc<Context>,
    tasks: JoinSet<()>,
    running: BTreeMap<SocketAddr, Running>,
}

/// The newest download of one client address and port.
struct Running {
    request: Request,
    progress: Arc<Progress>,
    task: AbortHandle,
}

impl ReadOnlyServer {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            tasks: JoinSet::new(),
            running: BTreeMap::new(),
        }
    }

    /// Answers requests on the client port whenever the agent allows it. Never returns.
    pub(super) async fn serve(&mut self, open: impl Fn() -> io::Result<ServerSocket>) {
        let mut allowed = self.context.options.controls.read_only.clone();
        while allowed.wait_for(|is_allowed| *is_allowed).await.is_ok() {
            let served = async { self.receive(open()?).await };
            let ended = tokio::select! {
                ended = served => ended,
                () = async { drop(allowed.wait_for(|is_allowed| !is_allowed).await) } => Ok(()),
            };
            if let Err(error) = ended {
                warn!(%error, "cannot serve downloads without a quorum; retrying");
                tokio::time::sleep(OPEN_RETRY).await;
            }
        }
        std::future::pending().await
    }

    async fn receive(&mut self, mut socket: ServerSocket) -> io::Result<()> {
        let mut batch = Batch::new(false, false);
        loop {
            socket.readable().await?;
            socket.try_receive(&mut batch)?;
            for datagram in batch.datagrams(socket.bound()) {
                self.handle(&socket, &datagram);
            }
        }
    }

    fn handle(&mut self, socket: &ServerSocket, datagram: &Datagram<'_>) {
        let key = SessionKey::new(datagram.peer, datagram.local);
        // Other packets belong to a former leader's sessions. They get no ERROR, because the next leader may resume them.
        let Ok(Packet::Request(request)) = Packet::decode(datagram.bytes) else {
            return;
        };
        if !datagram.is_late()
            && open::may_respond(&key)
            && let Ok(rules) = self.context.replica.rules()
            && let Err(refusal) = self.start(key, &request, &rules)
        {
            let error = self.context.refuse(key, &request.path, &refusal);
            socket.send(key.peer(), key.local(), &error, error.len());
        }
    }

    pub(super) fn start(
        &mut self,
        key: SessionKey,
        request: &Request,
        rules: &RulesInForce,
    ) -> Result<(), Refusal> {
        if request.kind == RequestKind::Write {
            let message = "the server has no quorum and is read-only: upload the file later";
            return Err(crate::rules::uploads::refused(message));
        }
        if crate::boot::is_confirmation(&request.path) {
            let message = "the server has no quorum and cannot record a one-time boot: try again later";
            return Err(Refusal::new(ErrorCode::NotDefined, message, "busy"));
        }
        while self.tasks.try_join_next().is_some() {}
        self.running.retain(|_, running| !running.task.is_finished());
        if let Some(running) = self.running.get(&key.peer())
            && running.request == *request
            && running.progress.note_repeated_request()
        {
            return Ok(());
        }
        let wanted = open::check(&self.context, key, request, rules)?;
        if let Some(replaced) = self.running.remove(&key.peer()) {
            replaced.task.abort();
        }
        let limits = &self.context.settings().declared.limits;
        let of_client = self.running.keys().filter(|peer| peer.ip() == key.client());
        if self.running.len() >= DOWNLOADS_MAX.min(limits.sessions_max as usize)
            || of_client.count() >= limits.sessions_per_client_max as usize
        {
            let message = "too many transfers on this server: try again later";
            return Err(Refusal::new(ErrorCode::NotDefined, message, "busy"));
        }
        let progress = Arc::<Progress>::default();
        let download = Download::start(self.context.clone(), wanted, progress.clone());
        let running = Running {
            request: request.clone(),
            progress,
            task: self.tasks.spawn(download),
        };
        self.running.insert(key.peer(), running);
        Ok(())
    }
}

/// Continues the downloads that other members hand over. Never returns.
pub(super) async fn continue_downloads(context: Arc<Context>, mut handed_over: mpsc::Receiver<Handover>) {
    let mut tasks = JoinSet::new();
    while let Some(handover) = handed_over.recv().await {
        while tasks.try_join_next().is_some() {}
        if tasks.len() < DOWNLOADS_MAX {
            tasks.spawn(Download::resume(context.clone(), handover));
        }
    }
    std::future::pending().await
}
