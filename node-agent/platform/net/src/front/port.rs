//! Client ports: those that every member opens, and the one that only the leader opens.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use base::port_refused;
use replication::{Health, Leadership, Lease, NodeId, Replica, State};
use tokio::sync::watch;
use tracing::info;

/// The key under which the member's health report lists a failure to open the leader's port.
pub const LEADER_PORT: &str = "client port";
/// The same for the port at which clients reach one particular member.
pub const MEMBER_PORT: &str = "member port";
/// How long a member that cannot open a port waits before it tries again.
const OPEN_RETRY: Duration = Duration::from_millis(200);
/// How often a leader whose lease has expired checks it again, until Raft reports another leader.
const LEASE_RECHECK: Duration = Duration::from_millis(5);

/// A client port. While it cannot be opened, the member's health reports the reason.
#[derive(Debug, Clone)]
pub struct Port {
    name: &'static str,
    protocol: &'static str,
    address: SocketAddr,
    health: Health,
}

impl Port {
    /// A TCP port. `name` identifies it in the member's health, such as `member port`.
    #[must_use]
    pub const fn tcp(name: &'static str, address: SocketAddr, health: Health) -> Self {
        Self {
            name,
            protocol: "TCP",
            address,
            health,
        }
    }

    /// A UDP port; otherwise like [`Port::tcp`].
    #[must_use]
    pub fn udp(name: &'static str, address: SocketAddr, health: Health) -> Self {
        Self {
            protocol: "UDP",
            ..Self::tcp(name, address, health)
        }
    }

    /// Calls `open` until it succeeds.
    pub async fn open<T>(&self, mut open: impl FnMut() -> io::Result<T>) -> T {
        loop {
            if let Some(socket) = self.try_open(&mut open) {
                return socket;
            }
            tokio::time::sleep(OPEN_RETRY).await;
        }
    }

    fn try_open<T>(&self, open: &mut impl FnMut() -> io::Result<T>) -> Option<T> {
        match open() {
            Ok(socket) => {
                self.health.well(self.name);
                Some(socket)
            }
            // Keep retrying: another member on the same machine may still hold the port.
            Err(error) => {
                let reason = port_refused(self.protocol, self.address, &error);
                self.health.down(self.name, reason);
                None
            }
        }
    }
}

/// The port at which clients reach the current leader.
///
/// ```ignore
/// loop {
///     match port.turn(|| Listener::open(address, passed)).await {
///         Turn::Lead { socket, .. } => tokio::select! {
///             () = serve(&socket) => {}
///             () = port.changed() => {}
///         },
///         Turn::Follow { .. } => port.changed().await,
///     }
/// }
/// ```
pub struct LeaderPort<S: State> {
    port: Port,
    replica: Replica<S>,
    leadership: watch::Receiver<Leadership>,
    lease: Lease,
    /// Whether the port has been reported as open with `Replica::set_listening`.
    is_open: bool,
}

/// This member's role on the leader's port, valid until [`LeaderPort::changed`] resolves.
#[derive(Debug)]
pub enum Turn<T> {
    /// This member serves clients. Check [`Lease::is_valid`] before each response.
    Lead {
        /// The Raft term in which this member leads.
        term: u64,
        /// The open port.
        socket: T,
    },
    /// Another member serves clients, or there is no leader.
    Follow {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
}

impl<S: State> LeaderPort<S> {
    /// The leader's TCP port for the service of `replica`.
    #[must_use]
    pub fn tcp(address: SocketAddr, replica: Replica<S>) -> Self {
        Self::new(Port::tcp(LEADER_PORT, address, replica.health()), replica)
    }

    /// Like [`LeaderPort::tcp`], for UDP.
    #[must_use]
    pub fn udp(address: SocketAddr, replica: Replica<S>) -> Self {
        Self::new(Port::udp(LEADER_PORT, address, replica.health()), replica)
    }

    fn new(port: Port, replica: Replica<S>) -> Self {
        Self {
            port,
            leadership: replica.leadership(),
            lease: replica.lease(),
            replica,
            is_open: false,
        }
    }

    /// The port itself, for members that keep it open while they do not lead.
    #[must_use]
    pub const fn port(&self) -> &Port {
        &self.port
    }

    /// The address that clients send to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address
    }

    /// Waits until this member's role is known. If it is the leader, calls `open` until it succeeds, and reports the
    /// port as open. Clients are routed to the leader only after that report.
    ///
    /// Close the socket from the previous call before you call this again.
    pub async fn turn<T>(&mut self, mut open: impl FnMut() -> io::Result<T>) -> Turn<T> {
        self.set_open(None);
        loop {
            let term = match *self.leadership.borrow_and_update() {
                Leadership::Leader { term } => term,
                Leadership::Follower { leader } => {
                    // Clear any failure to open the port, because only the leader has to open it.
                    self.port.health.well(self.port.name);
                    return Turn::Follow { leader };
                }
            };
            if !self.lease.is_valid() {
                tokio::time::sleep(LEASE_RECHECK).await;
            } else if let Some(socket) = self.port.try_open(&mut open) {
                info!(address = %self.port.address, "serving clients");
                self.set_open(Some(term));
                return Turn::Lead { term, socket };
            } else {
                tokio::time::sleep(OPEN_RETRY).await;
            }
        }
    }

    /// Resolves when the leader or the term has changed since the last call of [`LeaderPort::turn`].
    pub async fn changed(&mut self) {
        if self.leadership.changed().await.is_err() {
            // The member has stopped, so the leader never changes again. The service is about to stop too.
            std::future::pending().await
        }
    }

    /// Watches who the leader is. The value that [`LeaderPort::turn`] last returned is marked as seen.
    pub fn leadership(&mut self) -> &mut watch::Receiver<Leadership> {
        &mut self.leadership
    }

    /// For a service whose members all serve the port: opens it by calling `open` until it succeeds.
    pub async fn open_at_every_member<T>(&self, open: impl FnMut() -> io::Result<T>) -> T {
        let socket = self.port.open(open).await;
        info!(address = %self.port.address, "serving clients");
        socket
    }

    /// Tells the member in which term it serves as the leader, so that clients are routed to it. For services that keep
    /// the port open on every member; call it while the port is open. Never returns.
    pub async fn report_term(&mut self) {
        loop {
            let leads = match *self.leadership.borrow_and_update() {
                Leadership::Leader { term } => Some(term),
                Leadership::Follower { .. } => None,
            };
            let term = leads.filter(|_| self.lease.is_valid());
            self.set_open(term);
            let is_unsure = leads != term;
            tokio::select! {
                () = self.changed() => {}
                () = tokio::time::sleep(LEASE_RECHECK), if is_unsure => {}
            }
        }
    }

    /// Resolves when this member no longer leads `term`. Unlike [`LeaderPort::changed`], it outlasts a lapse of the lease, so
    /// that a slow leader refuses no connection. Clients are still routed to it only while the lease is valid.
    pub async fn left_office(&mut self, term: u64) {
        let mut office = self.replica.office();
        let left = async {
            drop(
                office
                    .wait_for(|office| *office != Leadership::Leader { term })
                    .await,
            )
        };
        tokio::select! {
            () = self.report_term() => {}
            () = left => {}
        }
    }

    fn set_open(&mut self, term: Option<u64>) {
        if term.is_some() || self.is_open {
            self.replica.set_listening(term);
            self.is_open = term.is_some();
        }
    }
}

impl<S: State> Drop for LeaderPort<S> {
    fn drop(&mut self) {
        self.set_open(None);
    }
}

#[cfg(test)]
mod tests {
    use replication::{Durability, LogTime, Node, NodeOptions, RestoreError, Timing};
    use uuid::Uuid;

    use super::*;

    #[derive(Default)]
    struct Nothing;

    impl State for Nothing {
        type Command = ();
        type Outcome = ();

        fn apply(&mut self, _: LogTime, (): ()) {}

        fn snapshot(&self) -> Vec<u8> {
            Vec::new()
        }

        fn restore(_: &[u8]) -> Result<Self, RestoreError> {
            Ok(Self)
        }
    }

    fn options(data_dir: &std::path::Path) -> NodeOptions {
        NodeOptions {
            name: "m-0".to_owned(),
            data_dir: data_dir.to_owned(),
            peer_listen: ([127, 0, 0, 1], 0).into(),
            peer_advertise: "127.0.0.1:1".to_owned(),
            admin_advertise: "127.0.0.1:2".to_owned(),
            timing: Timing::Lan,
            durability: Durability::Relaxed,
            tls: None,
            restore: None,
        }
    }

    #[tokio::test]
    async fn leader_opens_its_port_and_says_why_it_cannot() {
        let directory = tempfile::tempdir().unwrap();
        let (node, replica) = Node::start::<Nothing>(options(directory.path())).await.unwrap();
        let (health, listening) = (replica.health(), node.listening());
        let mut port = LeaderPort::udp(([127, 0, 0, 1], 69).into(), replica);
        let unasked = || -> io::Result<()> { unreachable!("only the leader opens the port") };
        assert!(matches!(port.turn(unasked).await, Turn::Follow { leader: None }));
        node.initialize(Uuid::new_v4()).await.unwrap();
        let mut tries = 0;
        let mut open = || {
            tries += 1;
            assert_eq!(health.is_down(), tries == 2);
            match tries {
                1 => Err(io::ErrorKind::AddrInUse.into()),
                _ => Ok("socket"),
            }
        };
        let term = loop {
            match port.turn(&mut open).await {
                Turn::Lead { term, socket } => {
                    assert_eq!(socket, "socket");
                    break term;
                }
                Turn::Follow { .. } => port.changed().await,
            }
        };
        assert_eq!((tries, health.is_down()), (2, false));
        assert_eq!(*listening.borrow(), Some(term));
        drop(port);
        assert_eq!(*listening.borrow(), None);
        node.stop().await;
    }
}
