//! A minimal TFTP client that exposes every packet, sends arbitrary options, and requests names that stock clients
//! refuse to send.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::clock::{DEADLINE, now};
use crate::wire::{Packet, ack, decode, request, unwrap_block};

/// The retransmission timeout.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// A client's socket, connected to the server: an ICMP port-unreachable shows as a refused connection.
#[derive(Debug)]
pub struct RawClient {
    socket: UdpSocket,
    buffer: Vec<u8>,
}

/// A downloaded file and the options that the server granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawDownload {
    /// The file.
    pub bytes: Vec<u8>,
    /// The options the server granted; none when it sent no OACK.
    pub granted: Option<Vec<(String, String)>>,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RawOutcome {
    /// The file was downloaded.
    File(RawDownload),
    /// The server refused.
    Refused {
        /// The ERROR's code.
        code: u16,
        /// The ERROR's message.
        message: String,
    },
}

impl RawClient {
    /// A client of the server on `port` of loopback.
    pub fn connect(port: u16) -> anyhow::Result<Self> {
        Self::connect_to((Ipv4Addr::LOCALHOST, port).into())
    }

    /// A client of an IPv4 server that may be elsewhere; the system chooses the local address.
    pub fn connect_to(server: SocketAddr) -> anyhow::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).context("binding a client port")?;
        socket.connect(server).context("connecting the client's socket")?;
        Ok(Self {
            socket,
            buffer: vec![0; 65_535],
        })
    }

    /// Sends a datagram; a refused connection (an ICMP error that came back earlier) is an error.
    pub fn send(&self, datagram: &[u8]) -> anyhow::Result<()> {
        self.socket.send(datagram).context("sending a datagram")?;
        Ok(())
    }

    /// The next datagram, or none within the time; a refused connection is an error.
    pub fn receive(&mut self, within: Duration) -> anyhow::Result<Option<&[u8]>> {
        self.socket
            .set_read_timeout(Some(within))
            .context("setting a read timeout")?;
        match self.socket.recv(&mut self.buffer) {
            Ok(len) => Ok(Some(&self.buffer[..len])),
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(error).context("receiving a datagram"),
        }
    }

    /// Discards the datagrams that have already arrived.
    pub fn forget(&mut self) -> anyhow::Result<()> {
        self.socket.set_nonblocking(true).context("not waiting")?;
        while self.socket.recv(&mut self.buffer).is_ok() {}
        self.socket.set_nonblocking(false).context("waiting again")
    }

    /// Retransmits a request until a response arrives.
    pub fn ask(&mut self, datagram: &[u8]) -> anyhow::Result<&[u8]> {
        let started = now();
        loop {
            self.send(datagram)?;
            if let Some(len) = self.receive(RETRANSMIT_AFTER)?.map(<[u8]>::len) {
                return Ok(&self.buffer[..len]);
            }
            ensure!(
                started.elapsed() < DEADLINE,
                "no response to the request after {} s",
                DEADLINE.as_secs()
            );
        }
    }

    /// Reads a file in octet mode with the given options (RFC 2347, 2348, 2349, 7440).
    pub fn download(&mut self, name: &str, options: &[(&str, &str)]) -> anyhow::Result<RawOutcome> {
        self.download_as(name, "octet", options, |_| Ok(()))
    }

    /// Reads a file in the given mode. `on_block` is called for each block before it is acknowledged.
    pub fn download_as(
        &mut self,
        name: &str,
        mode: &str,
        options: &[(&str, &str)],
        mut on_block: impl FnMut(u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<RawOutcome> {
        let mut last_sent = request(1, name, mode, options);
        let mut download = RawDownload {
            bytes: Vec::new(),
            granted: None,
        };
        let (mut block_size, mut window, mut in_window) = (512, 1, 0);
        let mut blocks = 0_u64;
        self.send(&last_sent)?;
        let mut heard = now();
        loop {
            let Some(datagram) = self.receive(RETRANSMIT_AFTER)? else {
                ensure!(heard.elapsed() < DEADLINE, "nothing more after block {blocks}");
                self.send(&last_sent)?;
                in_window = 0;
                continue;
            };
            heard = now();
            match decode(datagram)? {
                Packet::Error { code, message } => return Ok(RawOutcome::Refused { code, message }),
                Packet::Oack { options: granted } if blocks == 0 => {
                    block_size = granted_number(&granted, "blksize")?.unwrap_or(512);
                    window = granted_number(&granted, "windowsize")?.unwrap_or(1);
                    download.granted = Some(granted);
                    last_sent = ack(0).to_vec();
                    self.send(&last_sent)?;
                }
                Packet::Data { block, bytes } => {
                    let ended = bytes.len() < block_size;
                    let in_order = unwrap_block(block, blocks) == blocks + 1;
                    if in_order {
                        blocks += 1;
                        in_window += 1;
                        download.bytes.extend_from_slice(bytes);
                        on_block(blocks)?;
                    }
                    // RFC 7440 section 4: ACK a full window, the end,
                    // or the last block in order when one is missing.
                    if !in_order || ended || in_window >= window {
                        in_window = 0;
                        last_sent = ack((blocks & 0xffff) as u16).to_vec();
                        self.send(&last_sent)?;
                    }
                    if in_order && ended {
                        return Ok(RawOutcome::File(download));
                    }
                }
                other => bail!("unexpected packet {other:?}"),
            }
        }
    }
}

impl RawOutcome {
    /// The file; a refusal is an error.
    pub fn file(self) -> anyhow::Result<RawDownload> {
        match self {
            Self::File(download) => Ok(download),
            Self::Refused { code, message } => bail!("the server refused with code {code}: {message}"),
        }
    }

    /// The refusal; a file is an error.
    pub fn refusal(self) -> anyhow::Result<(u16, String)> {
        match self {
            Self::Refused { code, message } => Ok((code, message)),
            Self::File(download) => bail!("the server sent a file of {} bytes", download.bytes.len()),
        }
    }
}

fn granted_number(options: &[(String, String)], name: &str) -> anyhow::Result<Option<usize>> {
    let Some((_, value)) = options.iter().find(|(option, _)| option == name) else {
        return Ok(None);
    };
    Ok(Some(value.parse().with_context(|| {
        format!("the server granted {name} = {value:?}")
    })?))
}
