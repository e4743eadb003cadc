//! Accepts and limits the client connections of request-response protocols, such as HTTP.

use std::sync::Arc;
use std::time::Duration;

use replication::State;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use crate::front::threads::Threads;
use crate::front::{ConnectionLimit, LeaderPort, Listener, Turn, prepare_connection};

/// How long a new connection waits for a free slot when the limit is reached.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum number of connections on each listener that are waiting for a slot or being rejected.
const WAITING_MAX: usize = 1024;
/// Timeout for sending the rejection to a client that exceeds the connection limit.
const REJECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Implements a service's protocol. It is cloned for each connection.
pub trait Serve: Clone + Send + Sync + 'static {
    /// A client that is unreachable, or reads nothing of a response, for this long is disconnected.
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

    /// Serves one connection until it ends. If `is_full` is set, the connection limit is reached: respond to any
    /// request with an error. In that case the returned future is dropped after two seconds.
    fn serve(self, stream: TcpStream, is_full: bool) -> impl Future<Output = ()> + Send;
}

/// Accepts the connections of a service on all its ports, and serves them.
pub struct Connections<P> {
    protocol: P,
    limit: ConnectionLimit,
    tasks: TaskTracker,
    threads: Option<Threads>,
}

impl<P: Serve> Connections<P> {
    /// Serves at most as many connections at a time as `limit` allows.
    pub fn new(limit: ConnectionLimit, protocol: P) -> Self {
        Self {
            protocol,
            limit,
            tasks: TaskTracker::new(),
            threads: None,
        }
    }

    /// Spreads the connections over the current thread and one more for each further core. The environment variable
    /// `QUORATE_THREADS` sets another number, up to 256.
    #[must_use]
    pub fn on_all_cores(self) -> Self {
        Self {
            threads: Some(Threads::new()),
            ..self
        }
    }

    /// Accepts connections from one listener. Never returns. Connections beyond the limit are accepted and rejected,
    /// not left in the listen backlog. There a client could time out, and its request would still be executed later.
    pub async fn accept(&self, listener: &Listener) {
        let waiting = Arc::new(Semaphore::new(WAITING_MAX));
        loop {
            let waits = waiting.clone().acquire_owned().await;
            let waits = waits.expect("the semaphore is never closed");
            let (stream, address) = listener.accept_present().await;
            let (protocol, limit) = (self.protocol.clone(), self.limit.clone());
            let runtime = self
                .threads
                .as_ref()
                .map_or_else(|| Arc::new(Handle::current()), Threads::pick);
            // A socket wakes the runtime in which it is registered.
            let (counted, stream) = (runtime.clone(), stream.into_std());
            let connection = async move {
                let _counted = counted;
                let Ok(stream) = stream.and_then(TcpStream::from_std) else {
                    return;
                };
                // Fails if the client has disconnected, which its first read reports too.
                prepare_connection(&stream, P::CLIENT_TIMEOUT).ok();
                if let Some(_permit) = limit.permit_within(WAIT_MAX, address).await {
                    drop(waits);
                    protocol.serve(stream, false).await;
                } else {
                    let rejection = protocol.serve(stream, true);
                    tokio::time::timeout(REJECT_TIMEOUT, rejection).await.ok();
                }
            };
            self.tasks.spawn_on(connection, &runtime);
        }
    }

    /// Accepts connections on the leader's port whenever this member is the leader, also while its lease has lapsed. Never returns.
    ///
    /// `passed` is a listening socket for that port which all members share. While there is no leader, connections wait
    /// in its backlog. They must not wait long: clients need a response, and an abandoned request must not be executed
    /// once a quorum is back. So followers accept the connections that have been left waiting.
    pub async fn accept_as_leader<S: State>(
        &self,
        mut port: LeaderPort<S>,
        passed: Option<&std::net::TcpListener>,
    ) {
        let address = port.address();
        loop {
            match port.turn(|| Listener::open(address, passed)).await {
                Turn::Lead { term, socket } => tokio::select! {
                    () = self.accept(&socket) => {}
                    () = port.left_office(term) => {}
                },
                Turn::Follow { .. } => tokio::select! {
                    () = self.accept_waiting(passed) => {}
                    () = port.changed() => {}
                },
            }
        }
    }

    /// On a follower, accepts the connections that have waited too long for a leader on the shared socket `passed`.
    /// Never returns.
    async fn accept_waiting(&self, passed: Option<&std::net::TcpListener>) {
        match passed.map(Listener::for_the_waiting) {
            None => {}
            Some(Ok(listener)) => self.accept(&listener).await,
            Some(Err(error)) => {
                warn!(%error, "cannot accept waiting clients on this follower; they wait until there is a leader")
            }
        }
        std::future::pending().await
    }

    /// Waits up to `wait` until all connections have ended. The caller must have stopped accepting.
    pub async fn ended(&self, wait: Duration) {
        self.tasks.close();
        if tokio::time::timeout(wait, self.tasks.wait()).await.is_err() {
            debug!("client connections were still open at shutdown");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Sends the value of `is_full`, and waits until the client closes the connection.
    #[derive(Clone)]
    struct Greeter;

    impl Serve for Greeter {
        async fn serve(self, mut stream: TcpStream, is_full: bool) {
            stream.write_u8(is_full.into()).await.unwrap();
            stream.read_u8().await.unwrap_err();
        }
    }

    #[tokio::test]
    async fn client_over_the_limit_is_rejected() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let listener = Listener::open(address, Some(&socket)).unwrap();
        let connections = Connections::new(ConnectionLimit::new(1, 0), Greeter);
        let clients = async {
            let mut first = TcpStream::connect(address).await.unwrap();
            assert_eq!(first.read_u8().await.unwrap(), 0);
            let mut second = TcpStream::connect(address).await.unwrap();
            assert_eq!(second.read_u8().await.unwrap(), 1);
            drop((first, second));
            let mut third = TcpStream::connect(address).await.unwrap();
            assert_eq!(third.read_u8().await.unwrap(), 0);
        };
        tokio::select! {
            () = connections.accept(&listener) => {}
            () = clients => {}
        }
        connections.ended(Duration::from_secs(60)).await;
        assert!(connections.tasks.is_empty());
    }
}
