//! Binds the group's ports before any member starts.
//!
//! `local` binds each service's client socket once and passes it to every member (`LISTEN_FDS`). Only the leader reads
//! from it or accepts connections. The socket stays open during a failover, so clients get no ICMP port-unreachable and
//! no refused connection: their traffic queues until the next leader takes over.

use std::io::Error;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

use anyhow::anyhow;
use operator_api::config::{self, ServiceKind};
use socket2::{Domain, Protocol, Socket, Type};

use super::layout::MemberLayout;

/// The client socket of a service, which all its members inherit.
#[derive(Debug)]
pub(crate) struct ClientSocket {
    /// The address that the socket is bound to.
    pub address: SocketAddr,
    pub socket: OwnedFd,
}

impl ClientSocket {
    fn new(socket: Socket) -> Result<Self, Error> {
        let address = socket.local_addr()?.as_socket();
        Ok(Self {
            address: address.ok_or_else(|| Error::other("not an IP address"))?,
            socket: socket.into(),
        })
    }
}

/// Binds the client socket of a service. Errors suggest the flag `option` for choosing another port.
pub(crate) fn bind(service: ServiceKind, address: SocketAddr, option: &str) -> anyhow::Result<ClientSocket> {
    match service.protocol() {
        config::Protocol::Udp => bind_udp(address, option),
        config::Protocol::Tcp => bind_tcp(address, option),
    }
}

/// Binds a service's HTTP socket: the TCP port with the same number as its client port.
pub(crate) fn bind_web(address: SocketAddr, option: &str) -> anyhow::Result<OwnedFd> {
    bind_tcp(address, option).map(|bound| bound.socket)
}

fn bind_udp(address: SocketAddr, option: &str) -> anyhow::Result<ClientSocket> {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            // `[::]` serves IPv4 clients too, whatever this machine's default is.
            socket.set_only_v6(false)?;
        }
        // The kernel may grant less. A failover under load then costs more retransmissions.
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES).ok();
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        ClientSocket::new(socket)
    };
    bind().map_err(|error: Error| explain(&error, "UDP", address, option))
}

/// Binds and listens. Connections wait in the backlog until a leader accepts them.
fn bind_tcp(address: SocketAddr, option: &str) -> anyhow::Result<ClientSocket> {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // Old connections in TIME_WAIT must not block the port.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        ClientSocket::new(socket)
    };
    bind().map_err(|error: Error| explain(&error, "TCP", address, option))
}

/// Checks that the members' ports are free.
pub(crate) fn check_free(members: &[MemberLayout]) -> anyhow::Result<()> {
    for member in members {
        let own = member
            .own_client
            .map(|address| (address, "the service's own port option"));
        let ports = [(member.admin, "--admin-port"), (member.peer, "--peer-port")];
        for (address, option) in ports.into_iter().chain(own) {
            TcpListener::bind(address).map_err(|error| explain(&error, "TCP", address, option))?;
        }
    }
    Ok(())
}

/// Turns the failure to bind a port into an error that names the option for another address.
fn explain(error: &Error, protocol: &str, address: SocketAddr, option: &str) -> anyhow::Error {
    let reason = base::port_refused(protocol, address, error);
    anyhow!("{reason}; or choose another one with {option}")
}

/// Size of the UDP receive buffer, which holds client packets during a failover: enough for 2,000 TFTP windows. With
/// default settings, Linux grants less.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The listen backlog, which holds connections during a failover. Linux caps it at `net.core.somaxconn`, 4096 by
/// default.
const BACKLOG: i32 = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_port_is_explained() {
        let first = bind_udp("127.0.0.1:0".parse().unwrap(), "--tftp-port").unwrap();
        let address = first.address;
        let error = bind_udp(address, "--tftp-port").unwrap_err().to_string();
        let port = address.port();
        assert!(
            error.starts_with(&format!(
                "UDP port {port} on 127.0.0.1 is in use by another process"
            )),
            "{error}"
        );
        assert!(error.ends_with("with --tftp-port"), "{error}");
    }

    #[test]
    fn connection_waits_until_it_is_accepted() {
        let bound = bind_tcp("127.0.0.1:0".parse().unwrap(), "--kv-port").unwrap();
        let _client = std::net::TcpStream::connect(bound.address).unwrap();
        let error = bind_tcp(bound.address, "--kv-port").unwrap_err().to_string();
        assert!(
            error.starts_with("TCP port") && error.ends_with("with --kv-port"),
            "{error}"
        );
        let later = TcpListener::from(bound.socket);
        later.set_nonblocking(false).unwrap();
        later.accept().unwrap();
    }

    #[test]
    fn taken_admin_port_is_explained() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let member = MemberLayout {
            name: "tftp-0".to_owned(),
            admin: taken.local_addr().unwrap(),
            peer: "127.0.0.1:0".parse().unwrap(),
            own_client: None,
            dir: "unused".into(),
        };
        let error = check_free(&[member]).unwrap_err().to_string();
        assert!(error.contains("another one with --admin-port"), "{error}");
    }

    #[test]
    fn foreign_address_is_explained() {
        let error = bind_udp("192.0.2.1:6969".parse().unwrap(), "--tftp-listen").unwrap_err();
        assert!(
            error.to_string().contains("does not have the address 192.0.2.1"),
            "{error}"
        );
    }
}
