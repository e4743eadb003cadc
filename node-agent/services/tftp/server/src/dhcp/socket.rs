//! A socket for one UDP port that knows the interface of each datagram, since DHCP clients have no address to route to.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd as _;

use nix::ifaddrs::getifaddrs;
use nix::libc::{in_addr, in_pktinfo};
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::dhcp::networks::Subnet;
use crate::dhcp::udp;

pub(super) struct DhcpSocket {
    socket: UdpSocket,
    port: u16,
    /// Whether it receives IP packets, and sends datagrams with their UDP header.
    is_raw: bool,
}

/// Where a datagram came from.
pub(super) struct Arrival {
    pub(super) from: SocketAddrV4,
    /// The address that the datagram was sent to. For a broadcast, an address of this machine.
    pub(super) local: Ipv4Addr,
    pub(super) is_broadcast: bool,
    interface: i32,
}

impl Arrival {
    /// The subnets of the interface on which the datagram arrived.
    pub(super) fn subnets(&self) -> Vec<Subnet> {
        let v4 = |address: Option<SockaddrStorage>| Some(address?.as_sockaddr_in()?.ip());
        let subnets = getifaddrs().into_iter().flatten().filter_map(|own| {
            let subnet = v4(own.address).zip(v4(own.netmask))?;
            // An address may have a label such as `eth0:1`.
            let index = if_nametoindex(own.interface_name.split(':').next()?).ok()?;
            (i32::try_from(index) == Ok(self.interface)).then_some(subnet)
        });
        subnets.collect()
    }
}

impl DhcpSocket {
    /// Binds a port at `address`, which need not be on this machine yet. The error names the port.
    pub(super) fn bind(address: Ipv4Addr, port: u16) -> io::Result<Self> {
        let address = SocketAddr::from((address, port));
        let bind = || {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
            // A DHCP server on this machine that sets this too keeps receiving the broadcasts.
            socket.set_reuse_address(true)?;
            socket.set_freebind_v4(true)?;
            prepare(&socket)?;
            socket.bind(&address.into())?;
            UdpSocket::from_std(socket.into())
        };
        let socket = bind().map_err(|error| {
            io::Error::new(error.kind(), format!("opening the UDP port {address}: {error}"))
        })?;
        Ok(Self {
            socket,
            port,
            is_raw: false,
        })
    }

    /// Receives a copy of each datagram for `port` that the firewall admits, at all addresses. The port stays free for a
    /// DHCP server on this machine. Needs `CAP_NET_RAW`.
    pub(super) fn raw(port: u16) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::UDP))?;
        // Classic BPF, so that TFTP's packets never wake this socket.
        socket.attach_filter(&[
            // X = the length of the IP header.
            SockFilter::new(0xb1, 0, 0, 0),
            // A = the 16 bits at X + 2, the destination port.
            SockFilter::new(0x48, 0, 0, 2),
            // Skip one instruction unless A is the port.
            SockFilter::new(0x15, 0, 1, port.into()),
            // Keep the whole packet.
            SockFilter::new(0x06, 0, 0, u32::MAX),
            // Drop it.
            SockFilter::new(0x06, 0, 0, 0),
        ])?;
        prepare(&socket)?;
        Ok(Self {
            socket: UdpSocket::from_std(socket.into())?,
            port,
            is_raw: true,
        })
    }

    pub(super) const fn port(&self) -> u16 {
        self.port
    }

    /// Receives a datagram into `buffer`, and returns its payload.
    pub(super) async fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<(&'a [u8], Arrival)> {
        loop {
            let received = self
                .socket
                .async_io(Interest::READABLE, || receive(&self.socket, buffer));
            let (length, mut arrival) = received.await?;
            if !self.is_raw {
                return Ok((&buffer[..length], arrival));
            }
            if let Some((port, payload)) = udp::decode(&buffer[..length], self.port) {
                arrival.from.set_port(port);
                return Ok((&buffer[payload], arrival));
            }
        }
    }

    /// Sends the response to a datagram. Linux refuses it unless this machine has the address `source`, so only the
    /// holder of a virtual IP answers.
    pub(super) fn send(
        &self,
        payload: &[u8],
        source: Ipv4Addr,
        to: SocketAddrV4,
        arrival: &Arrival,
    ) -> io::Result<()> {
        let info = in_pktinfo {
            ipi_ifindex: if to.ip().is_broadcast() {
                arrival.interface
            } else {
                0
            },
            ipi_spec_dst: in_addr {
                s_addr: u32::from_ne_bytes(source.octets()),
            },
            ipi_addr: in_addr { s_addr: 0 },
        };
        let bytes = match self.is_raw {
            true => &udp::encode(SocketAddrV4::new(source, self.port), to, payload)
                .ok_or(io::ErrorKind::InvalidInput)?,
            false => payload,
        };
        let (parts, control) = ([IoSlice::new(bytes)], [ControlMessage::Ipv4PacketInfo(&info)]);
        let to = SockaddrIn::from(to);
        sendmsg(
            self.socket.as_raw_fd(),
            &parts,
            &control,
            MsgFlags::empty(),
            Some(&to),
        )?;
        Ok(())
    }
}

fn prepare(socket: &Socket) -> io::Result<()> {
    socket.set_broadcast(true)?;
    socket.set_nonblocking(true)?;
    Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?)
}

/// Receives one packet, and returns its length in bytes.
fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Arrival)> {
    let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(in_pktinfo));
    let fd = socket.as_raw_fd();
    let message = recvmsg::<SockaddrIn>(fd, &mut parts, Some(&mut control), MsgFlags::empty())?;
    let info = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(info),
        _ => None,
    });
    let (from, info) = message.address.zip(info).ok_or(io::ErrorKind::InvalidData)?;
    let arrival = Arrival {
        from: from.into(),
        local: info.ipi_spec_dst.s_addr.to_ne_bytes().into(),
        is_broadcast: info.ipi_addr.s_addr != info.ipi_spec_dst.s_addr,
        interface: info.ipi_ifindex,
    };
    Ok((message.bytes, arrival))
}
