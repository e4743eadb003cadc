//! Listening TCP sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tracing::warn;

/// The listen backlog. Linux caps it at `net.core.somaxconn`, which is 4096 by default.
const BACKLOG: i32 = 4096;
/// How long to wait after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How often followers check the shared listen backlog for connections that no leader accepts. A follower accepts them
/// if the backlog was non-empty at two checks in a row. A connection thus waits longer than most elections take, but
/// much less than client timeouts.
const LEADER_WAIT: Duration = Duration::from_millis(200);

/// A listening TCP socket. Other members may accept from the same one.
#[derive(Debug)]
pub struct Listener(Kind);

#[derive(Debug)]
enum Kind {
    Prompt(TcpListener),
    Waiting {
        socket: std::net::TcpListener,
        /// Whether the connections in the backlog have waited for a leader so long that this follower accepts them.
        is_due: AtomicBool,
    },
}

impl Listener {
    /// Creates a listener from the inherited socket `passed`, or binds `address` if there is none. A parent process
    /// keeps that socket open, so that the port stays open during a change of leader.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn open(address: SocketAddr, passed: Option<&std::net::TcpListener>) -> io::Result<Self> {
        match passed {
            Some(socket) => Self::from_std(socket.try_clone()?),
            None => Self::bind(address),
        }
    }

    /// Binds an address.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // Connections of an earlier process in `TIME_WAIT` must not block the port.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Self::from_std(socket.into())
    }

    fn from_std(socket: std::net::TcpListener) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket).map(|socket| Self(Kind::Prompt(socket)))
    }

    /// Creates a listener for followers. It uses the socket that all members of a group share, but accepts only
    /// connections that no leader has accepted for a while.
    ///
    /// # Errors
    /// When the process is out of file descriptors.
    pub fn for_the_waiting(passed: &std::net::TcpListener) -> io::Result<Self> {
        let socket = passed.try_clone()?;
        socket.set_nonblocking(true)?;
        Ok(Self(Kind::Waiting {
            socket,
            is_due: AtomicBool::new(false),
        }))
    }

    /// Accepts the next connection, and returns it with the client's address. IPv4-mapped addresses are converted to
    /// IPv4.
    pub async fn accept(&self) -> (TcpStream, IpAddr) {
        loop {
            let accepted = match &self.0 {
                Kind::Prompt(listener) => listener.accept().await,
                Kind::Waiting { socket, is_due } => accept_waiting(socket, is_due).await,
            };
            match accepted {
                Ok((stream, address)) => return (stream, address.ip().to_canonical()),
                // The process is out of file descriptors, or the client disconnected at once. Neither is fatal.
                Err(error) => {
                    warn!(%error, "cannot accept a client connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Like [`Listener::accept`], but skips clients that have already disconnected. Their abandoned requests must not
    /// be executed.
    pub async fn accept_present(&self) -> (TcpStream, IpAddr) {
        loop {
            let accepted = self.accept().await;
            if !has_left(&accepted.0) {
                return accepted;
            }
        }
    }
}

async fn accept_waiting(
    socket: &std::net::TcpListener,
    is_due: &AtomicBool,
) -> io::Result<(TcpStream, SocketAddr)> {
    let mut had_some = false;
    loop {
        if is_due.load(Ordering::Relaxed) {
            match socket.accept() {
                Ok((stream, address)) => {
                    stream.set_nonblocking(true)?;
                    return Ok((TcpStream::from_std(stream)?, address));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    is_due.store(false, Ordering::Relaxed);
                }
                Err(error) => return Err(error),
            }
        }
        tokio::time::sleep(LEADER_WAIT).await;
        // A leader keeps the backlog almost always empty, so waiting connections suggest that there is no leader.
        let has_some = is_ready(socket, PollFlags::IN);
        is_due.store(had_some && has_some, Ordering::Relaxed);
        had_some = has_some;
    }
}

/// Whether the client has closed its side of the connection. A half-close that only marks the end of the requests looks
/// the same, and hyper rejects such clients as well.
fn has_left(stream: &TcpStream) -> bool {
    is_ready(stream, PollFlags::RDHUP)
}

fn is_ready(socket: &impl AsFd, what: PollFlags) -> bool {
    let at_once = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    poll(&mut [PollFd::new(socket, what)], Some(&at_once)).is_ok_and(|ready| ready > 0)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[tokio::test]
    async fn waiting_clients_are_accepted_and_disconnected_ones_are_skipped() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let leaders = Listener::open(address, Some(&socket)).unwrap();
        let others = Listener::for_the_waiting(&socket).unwrap();
        for listener in [others, leaders] {
            let mut gone = std::net::TcpStream::connect(address).unwrap();
            gone.write_all(b"DELETE /v1/kv/k HTTP/1.1\r\n\r\n").unwrap();
            drop(gone);
            let there = std::net::TcpStream::connect(address).unwrap();
            let (accepted, from) = listener.accept_present().await;
            assert_eq!(accepted.peer_addr().unwrap(), there.local_addr().unwrap());
            assert_eq!(from, accepted.peer_addr().unwrap().ip());
        }
    }
}
