//! Many TFTP clients in one process. They receive datagrams in batches and use so little CPU that the server is the
//! bottleneck.

use std::cell::RefCell;
use std::io::{IoSliceMut, Result as IoResult};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use e2e::clock::{DEADLINE, now};
use e2e::wire::{Packet, ack, decode, request};
use quinn_udp::{BATCH_SIZE, RecvMeta, UdpSocketState};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::timeout;

/// A client's retransmission timeout.
const RETRANSMIT_AFTER: Duration = Duration::from_secs(1);

/// Clients that download the same file at the same time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Swarm<'a> {
    /// The server.
    pub(crate) server: SocketAddr,
    /// The file's name.
    pub(crate) file: &'a str,
    /// The expected content, which each client compares with what it receives.
    pub(crate) content: &'a [u8],
    /// Number of clients.
    pub(crate) clients: usize,
    /// The requested `blksize` (RFC 2348).
    pub(crate) block_size: u16,
    /// The requested `windowsize` (RFC 7440). With 1 the option is omitted.
    pub(crate) window: u16,
    /// Packet loss in each direction, per 1,000 packets.
    pub(crate) lost_per_mille: u32,
    /// Random seed of the packet loss.
    pub(crate) seed: u64,
}

/// Buffers for one batched receive call, shared by all clients.
struct ReceiveBuffers {
    buffers: Vec<Vec<u8>>,
    metas: [RecvMeta; BATCH_SIZE],
}

struct Client<'a> {
    swarm: Swarm<'a>,
    socket: UdpSocket,
    state: UdpSocketState,
    rng: StdRng,
    /// The server's source address (its TID).
    server: SocketAddr,
    is_answered: bool,
    block_size: usize,
    window: u64,
    /// Number of blocks received in order.
    blocks: u64,
    acknowledged: u64,
    /// Whether the current gap was already reported to the server.
    is_gap_reported: bool,
    is_done: bool,
}

impl Swarm<'_> {
    /// Downloads the file with all clients, and returns the time until the last one finishes. `arrived` counts the
    /// bytes received so far.
    ///
    /// # Errors
    /// When a client receives wrong bytes or an error packet, or times out.
    pub(crate) fn download(&self, arrived: &AtomicU64) -> anyhow::Result<Duration> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("starting a runtime for the clients")?;
        let buffers = RefCell::new(ReceiveBuffers {
            buffers: vec![vec![0; 65_535]; BATCH_SIZE],
            metas: [RecvMeta::default(); BATCH_SIZE],
        });
        let started = now();
        let clients = (0..self.clients).map(|number| self.download_once(number as u64, &buffers, arrived));
        runtime.block_on(futures::future::try_join_all(clients))?;
        Ok(started.elapsed())
    }

    async fn download_once(
        &self,
        number: u64,
        buffers: &RefCell<ReceiveBuffers>,
        arrived: &AtomicU64,
    ) -> anyhow::Result<()> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .context("binding a client's port")?;
        let mut client = Client {
            swarm: *self,
            state: UdpSocketState::new((&socket).into()).context("setting the client's socket up")?,
            socket,
            rng: StdRng::seed_from_u64(self.seed + number),
            server: self.server,
            is_answered: false,
            block_size: 512,
            window: 1,
            blocks: 0,
            acknowledged: 0,
            is_gap_reported: false,
            is_done: false,
        };
        client.ask();
        let mut received = now();
        while !client.is_done {
            match timeout(RETRANSMIT_AFTER, client.socket.readable()).await {
                Ok(readable) => readable.context("waiting for the server")?,
                Err(_) => {
                    ensure!(
                        received.elapsed() < DEADLINE,
                        "client {number}: timed out after block {}",
                        client.blocks
                    );
                    client.repeat();
                    continue;
                }
            }
            let before = client.blocks;
            client.receive(&mut buffers.borrow_mut())?;
            if client.blocks > before {
                received = now();
                let bytes = (client.blocks - before) * client.block_size as u64;
                arrived.fetch_add(bytes, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}

impl Client<'_> {
    fn ask(&self) {
        let (size, window) = (self.swarm.block_size.to_string(), self.swarm.window.to_string());
        let options = [("blksize", size.as_str()), ("windowsize", window.as_str())];
        let options = &options[..if self.swarm.window > 1 { 2 } else { 1 }];
        self.send(&request(1, self.swarm.file, "octet", options));
    }

    /// Drops the packet if the send buffer is full, as a network would. This bypasses tokio, which would also drop the
    /// first packet, before it knows that the socket is writable.
    fn send(&self, packet: &[u8]) {
        SockRef::from(&self.socket)
            .send_to(packet, &self.server.into())
            .ok();
    }

    fn is_lost(&mut self) -> bool {
        self.swarm.lost_per_mille > 0 && self.rng.random_range(0..1000) < self.swarm.lost_per_mille
    }

    fn acknowledge(&mut self) {
        self.acknowledged = self.blocks;
        if !self.is_lost() {
            self.send(&ack((self.blocks & 0xffff) as u16));
        }
    }

    fn repeat(&mut self) {
        if self.is_answered {
            self.is_gap_reported = false;
            self.acknowledge();
        } else {
            self.ask();
        }
    }

    /// Processes the datagrams that have arrived.
    fn receive(&mut self, buffers: &mut ReceiveBuffers) -> anyhow::Result<()> {
        let ReceiveBuffers { buffers, metas } = buffers;
        let received: IoResult<usize> = self.socket.try_io(Interest::READABLE, || {
            let mut slices: Vec<_> = buffers.iter_mut().map(|buffer| IoSliceMut::new(buffer)).collect();
            self.state.recv((&self.socket).into(), &mut slices, metas)
        });
        let Ok(received) = received else {
            // Spurious wakeup.
            return Ok(());
        };
        for (buffer, meta) in buffers.iter().zip(metas.iter()).take(received) {
            for packet in buffer[..meta.len].chunks(meta.stride.max(1)) {
                if !self.is_lost() {
                    self.take(packet, meta.addr)?;
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, packet: &[u8], from: SocketAddr) -> anyhow::Result<()> {
        match decode(packet)? {
            Packet::Oack { options } if self.blocks == 0 => {
                (self.server, self.is_answered) = (from, true);
                for (name, value) in options {
                    let value: u16 = value
                        .parse()
                        .with_context(|| format!("the server grants {name} {value}"))?;
                    match name.as_str() {
                        "blksize" => self.block_size = value.into(),
                        "windowsize" => self.window = value.into(),
                        _ => bail!("the server granted {name}, which was not requested"),
                    }
                }
                self.acknowledge();
            }
            Packet::Data { block, bytes } => {
                (self.server, self.is_answered) = (from, true);
                self.take_block(block, bytes)?;
            }
            Packet::Error { code, message } => bail!("the server sent error {code}: {message}"),
            _ => {}
        }
        Ok(())
    }

    fn take_block(&mut self, number: u16, bytes: &[u8]) -> anyhow::Result<()> {
        if number != ((self.blocks + 1) & 0xffff) as u16 {
            // RFC 7440 §4: acknowledge the last in-order block, once per gap. In lockstep this is a duplicate block
            // whose ACK was lost.
            if self.window == 1 || !self.is_gap_reported {
                self.is_gap_reported = true;
                self.acknowledge();
            }
            return Ok(());
        }
        let offset = usize::try_from(self.blocks)? * self.block_size;
        ensure!(
            self.swarm.content.get(offset..offset + bytes.len()) == Some(bytes),
            "block {} has the wrong content",
            self.blocks + 1
        );
        self.blocks += 1;
        self.is_gap_reported = false;
        let is_last = bytes.len() < self.block_size;
        if is_last || self.blocks - self.acknowledged >= self.window {
            self.acknowledge();
        }
        if is_last {
            ensure!(
                offset + bytes.len() == self.swarm.content.len(),
                "the file ends too early"
            );
            self.is_done = true;
        }
        Ok(())
    }
}
