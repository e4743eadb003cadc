//! Keeps the client port open while this member is a follower.

use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use net::front::Port;
use replication::{NodeId, Replica};
use tftp_core::state::TftpState;
use tracing::{debug, warn};

use super::MovingAddress;
use super::pause::PauseDetector;
use super::relay::{self, RelayError};
use crate::tftp::Options;
use crate::tftp::socket::{ServerSocket, bind};

/// Delay before relaying to the leader is retried after a failure.
const RELAY_RETRY: Duration = Duration::from_millis(100);
/// How long datagrams are left queued while there is no leader. After that their clients have retransmitted.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);

/// The client port of a member behind NAT. Every member keeps it open, because clients are still routed to a former
/// leader for a while.
pub(crate) struct KeptPort<'a> {
    options: &'a Options,
    moving: &'a MovingAddress,
    port: Port,
    socket: Option<UdpSocket>,
    pauses: PauseDetector,
}

impl<'a> KeptPort<'a> {
    /// Returns `None` without NAT, where only the leader opens the port.
    pub(crate) fn new(options: &'a Options, port: &Port) -> Option<Self> {
        Some(Self {
            options,
            moving: options.address_moves.as_ref()?,
            port: port.clone(),
            socket: None,
            pauses: PauseDetector::new(),
        })
    }

    /// Returns the future that detects pauses of this process. It must be polled continuously and never completes.
    pub(crate) fn notice_pauses(&self) -> impl Future<Output = ()> + Send + use<> {
        self.pauses.clone().run()
    }

    /// Returns a handle to the socket, binding it first if needed.
    pub(crate) fn socket(&mut self) -> io::Result<UdpSocket> {
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => bind(self.options.listen)?,
        };
        self.socket.insert(socket).try_clone()
    }

    /// Relays datagrams to `leader`. Returns after a failure; the caller should then check who leads and call it again.
    pub(crate) async fn follow(&mut self, replica: &Replica<TftpState>, leader: Option<NodeId>) {
        let (port, sources) = (self.port.clone(), self.options.sources());
        let open = || ServerSocket::new(self.socket()?, sources.clone());
        let mut socket = port.open(open).await;
        match self.relay_to(replica, leader, &mut socket).await {
            RelayError::Leader(reason) => {
                debug!(reason, "could not relay TFTP packets to the leader")
            }
            RelayError::Port(error) => {
                warn!(%error, "the TFTP socket failed; reopening it");
                self.socket = None;
            }
        }
        tokio::time::sleep(RELAY_RETRY).await;
    }

    /// Relays datagrams until an error occurs, and returns that error.
    async fn relay_to(
        &self,
        replica: &Replica<TftpState>,
        leader: Option<NodeId>,
        socket: &mut ServerSocket,
    ) -> RelayError {
        let mut settings = self.options.controls.settings.clone();
        let mut batch = self.options.batch(&settings.borrow_and_update());
        let took_uploads = !self.options.controls.settings().uploads.rules.is_empty();
        let passing = async {
            if let Some(leader) = leader {
                let (port, conditions) = ((socket, &mut batch), (&self.pauses, self.moving));
                return relay::run(replica, leader, port, conditions, &self.options.metrics).await;
            }
            // Without a leader, datagrams queue in the socket. Drop them after a while: their clients have stopped
            // waiting, so a late response would start a transfer that no client receives.
            tokio::time::sleep(LEADERLESS_MAX).await;
            loop {
                socket.readable().await?;
                socket.try_receive(&mut batch)?;
            }
        };
        let needs_larger_buffers = async {
            let waited = settings.wait_for(|now| !took_uploads && !now.uploads.rules.is_empty());
            waited.await.is_ok()
        };
        tokio::select! {
            Err(broken) = passing => broken,
            true = needs_larger_buffers => RelayError::Leader("uploads have been enabled".to_owned()),
        }
    }
}
