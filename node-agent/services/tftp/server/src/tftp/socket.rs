//! The UDP socket that all transfers share: batched receives, segmented sends (GSO), and responses from the address
//! that the client sent to.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::socket::{setsockopt, sockopt};
use quinn_udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
    set_socket_send_buffer_size_force,
};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Size of a receive buffer when uploads are disabled. Requests have at most 1,024 bytes; the rest is room for
/// datagrams that the kernel coalesces (GRO).
const SMALL_BYTES: usize = 4096;
/// Size of a receive buffer when uploads are enabled: the most that the kernel delivers at once.
const LARGE_BYTES: usize = 65_535;
/// Size of the kernel's send and receive buffers. The receive buffer must hold simultaneous requests of a few thousand
/// clients, and everything that arrives during a failover. All clients share the send buffer.
const KERNEL_QUEUE_BYTES: usize = 4 << 20;
/// Datagrams that were queued for longer are stale, because clients retransmit within 5 s.
const WAITS_MAX: Duration = Duration::from_secs(5);
/// The largest UDP payload (RFC 768 over IPv4), so the most that one segmented send can carry.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 65_507;

/// Opens the listening socket.
///
/// # Errors
/// When the address is in use or does not belong to this machine.
pub fn bind(address: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        // `[::]` serves IPv4 clients too.
        socket.set_only_v6(false)?;
    }
    // Best effort: the kernel caps it at net.core.rmem_max.
    let _ = socket.set_recv_buffer_size(KERNEL_QUEUE_BYTES);
    socket.bind(&address.into())?;
    // Enable receive timestamps now, even if the socket is not read yet, so that stale datagrams can be dropped later.
    UdpSocketState::new((&socket).into())?;
    Ok(socket.into())
}

/// A received datagram.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Datagram<'a> {
    pub(crate) peer: SocketAddr,
    /// The destination address and port. The address is unspecified behind a Kubernetes Service.
    pub(crate) local: SocketAddr,
    pub(crate) bytes: &'a [u8],
    /// How long the datagram was queued in the kernel before it was read.
    pub(crate) waited: Duration,
}

impl Datagram<'_> {
    /// Whether the datagram was queued for so long that it must be ignored; its client has retransmitted or is gone by
    /// now. Datagrams can wait long in a follower's open port. Firmware reuses the same ports on every boot, so an old
    /// ACK could be mistaken for an ACK of a newer download.
    pub(crate) fn is_late(&self) -> bool {
        self.waited > WAITS_MAX
    }
}

/// The non-blocking UDP socket for client traffic.
pub(crate) struct ServerSocket {
    /// Registered for readability only. On loopback every send makes the socket writable again, which would wake the
    /// loop once more per block.
    socket: AsyncFd<std::net::UdpSocket>,
    state: UdpSocketState,
    bound: SocketAddr,
    segments_max: usize,
    drained: bool,
    /// Source addresses for outgoing packets; see [`ServerSocket::new`].
    sources: Vec<IpAddr>,
}

/// Buffers for one batch of datagrams.
pub(crate) struct Batch {
    buffers: [Vec<u8>; BATCH_SIZE],
    metas: [RecvMeta; BATCH_SIZE],
    filled: usize,
    /// The time of the last receive since the Unix epoch, on the clock that the kernel uses for datagram timestamps.
    received_at: Duration,
    /// Whether clients reach this member through NAT; see `Options::address_moves`.
    address_moves: bool,
}

impl Batch {
    /// Allocates the buffers. With `takes_files` they are large enough for upload blocks.
    pub(crate) fn new(address_moves: bool, takes_files: bool) -> Self {
        let bytes = if takes_files { LARGE_BYTES } else { SMALL_BYTES };
        Self {
            buffers: std::array::from_fn(|_| vec![0; bytes]),
            metas: [RecvMeta::default(); BATCH_SIZE],
            filled: 0,
            received_at: Duration::ZERO,
            address_moves,
        }
    }

    /// Iterates over the datagrams of the last receive. A datagram that was truncated to its buffer is included, and is
    /// not a valid packet.
    pub(crate) fn datagrams(&self, bound: SocketAddr) -> impl Iterator<Item = Datagram<'_>> {
        let received = self.metas.iter().zip(&self.buffers).take(self.filled);
        received.flat_map(move |(meta, buffer)| {
            let to = meta.dst_ip.unwrap_or(bound.ip());
            let to = if self.address_moves && !is_broadcast_or_multicast(to) {
                unspecified(bound).ip()
            } else {
                to
            };
            let local = SocketAddr::new(to, bound.port());
            let bytes = &buffer[..meta.len.min(buffer.len())];
            let peer = meta.addr;
            let waited = meta
                .timestamp
                .map_or(Duration::ZERO, |came_at| self.received_at.saturating_sub(came_at));
            bytes.chunks(meta.stride.max(1)).map(move |bytes| Datagram {
                peer,
                local,
                bytes,
                waited,
            })
        })
    }
}

/// Whether `address` is the broadcast address or a multicast address.
pub(crate) fn is_broadcast_or_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => ip.is_broadcast() || ip.is_multicast(),
        IpAddr::V6(ip) => ip.is_multicast(),
    }
}

/// The wildcard address with the port of `bound`. Behind a Kubernetes Service it stands in for the packet's destination
/// address, so that a session has the same key on every member.
pub(crate) fn unspecified(bound: SocketAddr) -> SocketAddr {
    let address: IpAddr = match bound {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    SocketAddr::new(address, bound.port())
}

impl ServerSocket {
    /// Wraps a bound socket. `sources` are this member's own addresses, at most one IPv4 and one IPv6. They are used as
    /// source addresses when a session's local address is unspecified. Without one, the kernel chooses.
    pub(crate) fn new(socket: std::net::UdpSocket, sources: Vec<IpAddr>) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        let address = socket.local_addr()?;
        socket.set_nonblocking(true)?;
        allow_fragments(&socket, address)?;
        // Set the send buffer size here, so that inherited sockets get it too. Exceeding net.core.wmem_max requires
        // CAP_NET_ADMIN.
        if set_socket_send_buffer_size_force(&socket, KERNEL_QUEUE_BYTES).is_err() {
            SockRef::from(&socket).set_send_buffer_size(KERNEL_QUEUE_BYTES)?;
        }
        #[expect(
            deprecated,
            reason = "the replacement is unsafe to guard against descriptors closed elsewhere; this socket owns its descriptor"
        )]
        let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;
        Ok(Self {
            segments_max: state.max_gso_segments(),
            bound: address,
            state,
            socket,
            drained: false,
            sources,
        })
    }

    /// The address that the socket is bound to, which may be the unspecified address.
    pub(crate) fn bound(&self) -> SocketAddr {
        self.bound
    }

    /// Waits until the socket may have datagrams to receive.
    pub(crate) async fn readable(&mut self) -> io::Result<()> {
        if self.drained {
            // Clear readiness before draining the queue, so that any later datagram wakes us again.
            self.socket.readable().await?.clear_ready();
            self.drained = false;
        }
        Ok(())
    }

    /// Whether the last receive emptied the kernel's queue.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Receives the queued datagrams, if any, without blocking.
    pub(crate) fn try_receive(&mut self, batch: &mut Batch) -> io::Result<()> {
        batch.filled = 0;
        let mut slices = batch.buffers.each_mut().map(|buffer| IoSliceMut::new(buffer));
        let socket = self.socket.get_ref();
        match self.state.recv(socket.into(), &mut slices, &mut batch.metas) {
            Ok(filled) => {
                batch.filled = filled;
                batch.received_at = wall_clock();
                // A partly filled batch means that the queue is empty. Remembering that saves one receive call per
                // block.
                self.drained = filled < BATCH_SIZE;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.drained = true,
            // An ICMP error caused by an earlier send to a client that is gone. The socket itself is fine.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => self.drained = false,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// How many packets of `bytes` each fit in one send.
    pub(crate) fn segments_max(&self, bytes: usize) -> usize {
        self.segments_max.min(DATAGRAM_BYTES_MAX / bytes.max(1)).max(1)
    }

    fn source(&self, peer: SocketAddr) -> Option<IpAddr> {
        let is_v4 = peer.ip().to_canonical().is_ipv4();
        self.sources
            .iter()
            .copied()
            .find(|source| source.is_ipv4() == is_v4)
    }

    /// Sends packets of `segment` bytes each (the last may be shorter) without blocking. Packets that do not fit into
    /// the send buffer are dropped, and the transfer's timer retransmits them.
    pub(crate) fn send(&self, peer: SocketAddr, local: SocketAddr, contents: &[u8], segment: usize) {
        let src_ip = Some(local.ip())
            .filter(|ip| !ip.is_unspecified())
            .or_else(|| self.source(peer));
        let send = |contents| {
            let transmit = Transmit {
                destination: peer,
                ecn: None,
                contents,
                segment_size: Some(segment),
                src_ip,
            };
            self.state.try_send(self.socket.get_ref().into(), &transmit)
        };
        let sent = match send(contents) {
            Err(error) if contents.len() > segment && is_gso_unsupported(&error) => {
                contents.chunks(segment).try_for_each(send)
            }
            sent => sent,
        };
        if let Err(error) = sent {
            tracing::debug!(%peer, %error, "packet not sent");
        }
    }

    /// Whether the send buffer is less than half full. All clients share it, and packets to a switched-off host stay
    /// there for seconds while the kernel tries to resolve its address. Packets to unresponsive clients are therefore
    /// sent only while this is true, which reserves the other half for responsive ones.
    pub(crate) fn has_room(&self) -> bool {
        let now = Timespec::default();
        let mut polled = [PollFd::new(self.socket.get_ref(), PollFlags::OUT)];
        // Linux reports a UDP socket as writable below half full (sock_writeable). If `poll` is interrupted, assume
        // room.
        poll(&mut polled, Some(&now)).is_err() || polled[0].revents().contains(PollFlags::OUT)
    }
}

/// The clock that the kernel stamps datagrams with.
#[expect(clippy::disallowed_methods, reason = "this is the driver")]
fn wall_clock() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Allows IP fragmentation of packets above the path MTU. quinn-udp disables it for QUIC, but a TFTP client that
/// requests large blocks expects it (RFC 2348 allows it, with a warning).
fn allow_fragments(socket: &std::net::UdpSocket, address: SocketAddr) -> io::Result<()> {
    // Set the IPv4 option on IPv6 sockets too, because they also serve IPv4 clients.
    set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DONT)?;
    if address.is_ipv6() {
        set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::DONT)?;
        match setsockopt(socket, sockopt::Ipv6DontFrag, &false) {
            // QEMU's user mode lacks this option, so quinn-udp has not set it either.
            Ok(()) | Err(nix::Error::ENOPROTOOPT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Whether the error means that these packets must be sent one by one. Segmentation offload rejects packets that need
/// fragmentation (EMSGSIZE, or EINVAL before Linux 6.14) and packets that IPsec encrypts (EIO).
fn is_gso_unsupported(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MSGSIZE | Errno::INVAL | Errno::IO)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn receive(socket: &mut ServerSocket, batch: &mut Batch) {
        loop {
            socket.readable().await.unwrap();
            socket.try_receive(batch).unwrap();
            if batch.filled > 0 {
                return;
            }
        }
    }

    #[tokio::test]
    async fn a_datagram_names_both_ends_and_a_reply_leaves_from_the_same_address() {
        let mut any = ServerSocket::new(bind("0.0.0.0:0".parse().unwrap()).unwrap(), Vec::new()).unwrap();
        let client = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let server: SocketAddr = ([127, 0, 0, 2], any.bound().port()).into();
        client.send_to(b"hello", server).unwrap();
        let mut batch = Batch::new(false, false);
        receive(&mut any, &mut batch).await;
        let datagram = batch.datagrams(any.bound()).next().unwrap();
        assert_eq!(
            (datagram.peer, datagram.local),
            (client.local_addr().unwrap(), server)
        );
        assert_eq!(datagram.bytes, b"hello");
        any.send(datagram.peer, datagram.local, b"abcdefgh-i", 4);
        let mut buffer = [0; 16];
        let mut got = Vec::new();
        for _ in 0..3 {
            let (bytes, from) = client.recv_from(&mut buffer).unwrap();
            assert_eq!(from, server);
            got.push(buffer[..bytes].to_vec());
        }
        assert_eq!(got, [b"abcd".to_vec(), b"efgh".to_vec(), b"-i".to_vec()]);
    }

    #[tokio::test]
    async fn a_datagram_that_waited_for_long_is_late() {
        let mut socket =
            ServerSocket::new(bind("127.0.0.1:0".parse().unwrap()).unwrap(), Vec::new()).unwrap();
        let client = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        client.send_to(b"hello", socket.bound()).unwrap();
        let mut batch = Batch::new(false, false);
        receive(&mut socket, &mut batch).await;
        let waited = |batch: &Batch| batch.datagrams(socket.bound()).next().unwrap().waited;
        assert!(waited(&batch) < Duration::from_secs(60));
        batch.received_at += Duration::from_secs(100);
        assert!(waited(&batch) >= Duration::from_secs(100));
        assert!(batch.datagrams(socket.bound()).all(|datagram| datagram.is_late()));
    }

    #[tokio::test]
    async fn packets_beyond_the_mtu_leave_a_socket_for_both_families() {
        let any = ServerSocket::new(bind("[::]:0".parse().unwrap()).unwrap(), Vec::new()).unwrap();
        // With its headers, this packet exceeds the loopback MTU of 65,536 bytes.
        let packet = vec![7; DATAGRAM_BYTES_MAX];
        let client = std::net::UdpSocket::bind("[::1]:0").unwrap();
        let server = SocketAddr::from((Ipv6Addr::LOCALHOST, any.bound().port()));
        any.send(client.local_addr().unwrap(), server, &packet, packet.len());
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert_eq!(client.recv(&mut vec![0; 65_536]).unwrap(), packet.len());
        let for_ipv4 = rustix::net::sockopt::ip_mtu_discover(any.socket.get_ref()).unwrap();
        assert_eq!(for_ipv4, Ipv4PathMtuDiscovery::DONT);
    }

    #[tokio::test]
    async fn where_the_address_moves_packets_leave_from_the_members_own() {
        let own: Vec<IpAddr> = vec!["::1".parse().unwrap(), "127.0.0.3".parse().unwrap()];
        // By default the kernel would choose the closest source address, which is the client's own.
        for (listen, client, expected) in [
            ("0.0.0.0:0", "127.0.0.1:0", "127.0.0.3"),
            ("[::]:0", "[::1]:0", "::1"),
            ("[::]:0", "127.0.0.1:0", "127.0.0.3"),
        ] {
            let mut socket = ServerSocket::new(bind(listen.parse().unwrap()).unwrap(), own.clone()).unwrap();
            let client = std::net::UdpSocket::bind(client).unwrap();
            client
                .send_to(b"hello", (expected, socket.bound().port()))
                .unwrap();
            let mut batch = Batch::new(true, false);
            receive(&mut socket, &mut batch).await;
            let datagram = batch.datagrams(socket.bound()).next().unwrap();
            socket.send(datagram.peer, datagram.local, b"back", 4);
            let (_, from) = client.recv_from(&mut [0; 4]).unwrap();
            assert_eq!(from.ip().to_string(), expected, "{listen}");
        }
    }

    #[tokio::test]
    async fn where_the_address_moves_a_datagram_is_the_same_on_every_member() {
        for (listen, unspecified) in [("127.0.0.1:0", "0.0.0.0"), ("[::]:0", "::"), ("[::1]:0", "::")] {
            let mut socket = ServerSocket::new(bind(listen.parse().unwrap()).unwrap(), Vec::new()).unwrap();
            let client = std::net::UdpSocket::bind(("localhost", 0)).unwrap();
            let to = if listen.starts_with("[::1]") {
                "::1"
            } else {
                "127.0.0.1"
            };
            let client = if to == "::1" {
                std::net::UdpSocket::bind("[::1]:0").unwrap()
            } else {
                client
            };
            client.send_to(b"hello", (to, socket.bound().port())).unwrap();
            let mut batch = Batch::new(true, false);
            receive(&mut socket, &mut batch).await;
            let datagram = batch.datagrams(socket.bound()).next().unwrap();
            let expected = SocketAddr::new(unspecified.parse().unwrap(), socket.bound().port());
            assert_eq!(datagram.local, expected, "{listen}");
            socket.send(datagram.peer, datagram.local, b"back", 4);
            let mut buffer = [0; 16];
            let (bytes, from) = client.recv_from(&mut buffer).unwrap();
            assert_eq!(
                (&buffer[..bytes], from.port()),
                (&b"back"[..], socket.bound().port())
            );
        }
    }
}
