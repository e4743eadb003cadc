//! A UDP socket that knows the interface of each datagram, since DHCP clients have no address to route to.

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
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

pub(super) struct DhcpSocket {
    socket: UdpSocket,
    port: u16,
}

/// Where a datagram came from.
pub(super) struct Arrival {
    pub(super) from: SocketAddrV4,
    /// The address that the datagram was sent to. For a broadcast, an address of this machine.
    pub(super) local: Ipv4Addr,
    interface: i32,
}

impl Arrival {
    /// Whether `address` is in a subnet of the interface on which the datagram arrived.
    pub(super) fn is_on_link(&self, address: Ipv4Addr) -> bool {
        let v4 = |address: Option<SockaddrStorage>| Some(address?.as_sockaddr_in()?.ip());
        getifaddrs().into_iter().flatten().any(|own| {
            let subnet = v4(own.address).zip(v4(own.netmask));
            // An address may have a label such as `eth0:1`.
            let name = own.interface_name.split(':').next().unwrap_or_default();
            subnet.is_some_and(|(own, mask)| own & mask == address & mask)
                && if_nametoindex(name).is_ok_and(|index| i32::try_from(index) == Ok(self.interface))
        })
    }
}

impl DhcpSocket {
    /// Binds a port at `address`, which need not be on this machine yet. The error names the port.
    pub(super) fn bind(address: Ipv4Addr, port: u16) -> io::Result<Self> {
        let address = SocketAddr::from((address, port));
        let bind = || {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
            // A DHCP server on this machine keeps receiving the broadcasts too.
            socket.set_reuse_address(true)?;
            socket.set_broadcast(true)?;
            socket.set_freebind_v4(true)?;
            socket.set_nonblocking(true)?;
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
            socket.bind(&address.into())?;
            UdpSocket::from_std(socket.into())
        };
        match bind() {
            Ok(socket) => Ok(Self { socket, port }),
            Err(error) => Err(io::Error::new(
                error.kind(),
                format!("opening the UDP port {address}: {error}"),
            )),
        }
    }

    pub(super) const fn port(&self) -> u16 {
        self.port
    }

    /// Receives a datagram, and returns its length in bytes.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Arrival)> {
        let receive = || {
            let (mut parts, mut control) = ([IoSliceMut::new(buffer)], nix::cmsg_space!(in_pktinfo));
            let fd = self.socket.as_raw_fd();
            let message = recvmsg::<SockaddrIn>(fd, &mut parts, Some(&mut control), MsgFlags::empty())?;
            let info = message.cmsgs()?.find_map(|control| match control {
                ControlMessageOwned::Ipv4PacketInfo(info) => Some(info),
                _ => None,
            });
            let (from, info) = message.address.zip(info).ok_or(io::ErrorKind::InvalidData)?;
            let arrival = Arrival {
                from: from.into(),
                local: info.ipi_spec_dst.s_addr.to_ne_bytes().into(),
                interface: info.ipi_ifindex,
            };
            Ok((message.bytes, arrival))
        };
        self.socket.async_io(Interest::READABLE, receive).await
    }

    /// Sends the response to a datagram. Linux refuses it unless this machine has the address `source`, so only the
    /// holder of a virtual IP answers.
    pub(super) fn send(
        &self,
        bytes: &[u8],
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
