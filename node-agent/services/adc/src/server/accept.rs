//! Accepts connections within the limits, and hands them to the threads that serve them.

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use adc_core::state::{AdcState, LinkId};
use net::front::{ConnectionLimit, LEADER_PORT, LeaderPort, Listener, MEMBER_PORT, Permit, Port, Turn};
use operator_api::config::AdcFrontends;
use replication::Replica;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use super::events::ToWorker;
use super::{Counters, Options};

/// The response to a connection that exceeds a limit.
const TOO_MANY: &[u8] =
    b"ISTA 230 Too\\smany\\sconnections\\sfrom\\syour\\saddress\nIQUI AAAA MSToo\\smany\\sconnections TL60\n";

impl Options {
    fn is_leader_only(&self) -> bool {
        self.live.borrow().settings.frontends == AdcFrontends::Leader
    }

    fn member_listen(&self) -> Option<SocketAddr> {
        self.live.borrow().settings.member_listen
    }

    /// The ports that every member opens, by their names in its health. Each is reported as well once it is open.
    #[must_use]
    pub fn ports(&self) -> Vec<&'static str> {
        let hub = (!self.is_leader_only()).then_some(LEADER_PORT);
        hub.into_iter()
            .chain(self.member_listen().map(|_| MEMBER_PORT))
            .collect()
    }
}

/// An accepted connection that has passed the connection limits.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) link: LinkId,
    pub(super) stream: std::net::TcpStream,
    /// The client's address. IPv4-mapped IPv6 addresses are converted to IPv4.
    pub(super) address: IpAddr,
    /// Counts the connection as open until it is dropped.
    pub(super) open: Open,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub(super) struct Open {
    _permit: Permit,
    counters: Arc<Counters>,
}

impl Open {
    fn new(permit: Permit, counters: Arc<Counters>) -> Self {
        counters.connected();
        Self {
            _permit: permit,
            counters,
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.counters.disconnected();
    }
}

/// Accepts connections on all ports of this member.
pub(super) struct Acceptor {
    replica: Replica<AdcState>,
    limit: ConnectionLimit,
    counters: Arc<Counters>,
    /// Number of the next connection.
    next: AtomicU64,
    workers: Vec<mpsc::Sender<Vec<ToWorker>>>,
    /// Whether the hub is ready for clients.
    is_ready: watch::Receiver<bool>,
}

impl Acceptor {
    pub(super) fn new(
        limit: ConnectionLimit,
        replica: Replica<AdcState>,
        counters: Arc<Counters>,
        workers: Vec<mpsc::Sender<Vec<ToWorker>>>,
        is_ready: watch::Receiver<bool>,
    ) -> Self {
        Self {
            replica,
            limit,
            counters,
            next: AtomicU64::new(0),
            workers,
            is_ready,
        }
    }

    /// Serves both ports. Never returns.
    pub(super) async fn run(&self, options: &Options) {
        tokio::join!(self.serve_hub_port(options), self.serve_member_port(options));
    }

    /// Serves the address that only this member has. Returns if there is none.
    async fn serve_member_port(&self, options: &Options) {
        let Some(address) = options.member_listen() else {
            return;
        };
        let port = Port::tcp(MEMBER_PORT, address, self.replica.health());
        let listener = port.open(|| Listener::bind(address)).await;
        self.accept(&listener).await;
    }

    /// Serves the hub's address: always, or while this member leads. Never returns.
    async fn serve_hub_port(&self, options: &Options) {
        let mut port = LeaderPort::tcp(options.listen, self.replica.clone());
        let open = || Listener::open(options.listen, options.socket.as_ref());
        if !options.is_leader_only() {
            let listener = port.open_at_every_member(open).await;
            tokio::join!(self.accept(&listener), port.report_term());
            return;
        }
        loop {
            match port.turn(open).await {
                Turn::Lead { socket, .. } => tokio::select! {
                    () = self.accept(&socket) => {}
                    () = port.changed() => {}
                },
                Turn::Follow { .. } => port.changed().await,
            }
        }
    }

    /// Accepts connections while the hub is ready for them. Never returns.
    async fn accept(&self, listener: &Listener) {
        let mut is_ready = self.is_ready.clone();
        loop {
            // Waiting fails only when the hub task has ended, and then the whole service is stopping.
            if is_ready.wait_for(|is_ready| *is_ready).await.is_err() {
                return std::future::pending().await;
            }
            let (stream, address) = listener.accept().await;
            if let Ok(rules) = self.replica.await_rules().await
                && let Some(accepted) = self.let_in(stream, address, &rules)
            {
                let threads = self.workers.len() as u64;
                let number = usize::try_from(accepted.link % threads).unwrap_or_default();
                // Sending fails only if the worker thread has panicked. The connection is then closed.
                let order = vec![ToWorker::Accept(accepted)];
                self.workers[number].send(order).await.ok();
            }
        }
    }

    /// Assigns an id to a connection. A connection that exceeds a limit gets an error message and is closed.
    fn let_in(&self, stream: TcpStream, address: IpAddr, _: &replication::RulesInForce) -> Option<Accepted> {
        let mut stream = stream.into_std().ok()?;
        let Some(permit) = self.limit.permit(address) else {
            // Does not block: the text fits into the empty buffer of a new connection.
            stream.write_all(TOO_MANY).ok();
            self.counters.turned_away();
            return None;
        };
        Some(Accepted {
            link: self.next.fetch_add(1, Ordering::Relaxed),
            stream,
            address,
            open: Open::new(permit, self.counters.clone()),
        })
    }
}
