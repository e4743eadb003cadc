//! A UDP proxy on loopback between TFTP clients and a server. It observes every packet, signals when a given block
//! passes, and can drop, duplicate, delay and reorder packets, deterministically for a seed.
//!
//! Clients see a server that responds from one port. Each client gets its own socket towards the server, so the server
//! can tell them apart.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::clock::now;
use crate::gaps::Conversation;
use crate::wire::{Packet, decode};

/// What the link does to packets, in both directions.
#[derive(Debug, Clone, Copy, Default)]
pub struct Link {
    /// Fraction of packets that is lost, 0 to 1.
    pub loss: f64,
    /// Fraction of packets that is duplicated.
    pub duplicate: f64,
    /// Fraction of packets that is overtaken by later ones.
    pub reorder: f64,
    /// One-way delay of every packet.
    pub delay: Duration,
    /// Seed of the random numbers that decide what happens to each packet.
    pub seed: u64,
}

/// Extra delay of a reordered packet.
const REORDER_DELAY: Duration = Duration::from_millis(3);

/// Maximum time between checks of the stop flag.
const WAKE_UP: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

/// The largest UDP payload.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// A running link. Dropping it stops it.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    watched: Arc<Mutex<Observations>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Observations {
    conversations: BTreeMap<SocketAddr, Conversation>,
    triggers: Vec<(u64, Sender<Instant>)>,
}

impl Proxy {
    /// Starts a link to the server on `server_port` of loopback.
    pub fn start(server_port: u16, link: Link) -> anyhow::Result<Self> {
        Self::to(SocketAddr::from((Ipv4Addr::LOCALHOST, server_port)), link)
    }

    /// Starts a link to a server with an IPv4 address.
    pub fn to(server: SocketAddr, link: Link) -> anyhow::Result<Self> {
        let front = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).context("binding the proxy's port")?;
        front
            .set_nonblocking(true)
            .context("making the proxy's socket non-blocking")?;
        let port = front.local_addr().context("reading the proxy's port")?.port();
        let watched = Arc::new(Mutex::new(Observations::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut relay = Relay {
            front,
            server,
            link,
            rng: StdRng::seed_from_u64(link.seed),
            peers: Vec::new(),
            waiting: BinaryHeap::new(),
            sequence: 0,
            watched: Arc::clone(&watched),
        };
        let stopping = Arc::clone(&stop);
        let thread = std::thread::Builder::new()
            .name("udp-proxy".to_owned())
            .spawn(move || {
                while !stopping.load(Ordering::Relaxed) {
                    relay.turn();
                }
            })
            .context("starting the proxy's thread")?;
        Ok(Self {
            port,
            watched,
            stop,
            thread: Some(thread),
        })
    }

    /// The port that clients talk to.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns a channel that fires once when a client has been sent block `block` (0: when its request passes).
    #[must_use]
    pub fn at_block(&self, block: u64) -> Receiver<Instant> {
        let (sender, receiver) = channel();
        self.watched.lock().triggers.push((block, sender));
        receiver
    }

    /// The traffic so far, as one conversation per client.
    #[must_use]
    pub fn conversations(&self) -> Vec<Conversation> {
        self.watched.lock().conversations.values().cloned().collect()
    }

    /// The only conversation; an error when there were none or several.
    pub fn conversation(&self) -> anyhow::Result<Conversation> {
        let mut all = self.conversations();
        anyhow::ensure!(
            all.len() == 1,
            "{} conversations instead of one passed the proxy",
            all.len()
        );
        all.pop().context("no conversation passed the proxy")
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic of the relay has already been printed; the
            // test fails by itself when packets are missing.
            thread.join().ok();
        }
    }
}

/// A client, and the socket that represents it towards the server.
struct Peer {
    client: SocketAddr,
    back: UdpSocket,
    /// The address that the server responds from, once known (RFC 1350 section 4: it chooses its own TID).
    tid: Option<SocketAddr>,
}

/// A delayed packet that awaits delivery.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    due: Instant,
    sequence: u64,
    peer: usize,
    to_client: bool,
    datagram: Vec<u8>,
}

/// The state of the proxy's thread.
struct Relay {
    front: UdpSocket,
    server: SocketAddr,
    link: Link,
    rng: StdRng,
    peers: Vec<Peer>,
    waiting: BinaryHeap<Reverse<DelayedPacket>>,
    sequence: u64,
    watched: Arc<Mutex<Observations>>,
}

impl Relay {
    /// Waits for the next event and handles it.
    fn turn(&mut self) {
        self.wait();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while let Ok((len, client)) = self.front.recv_from(&mut buffer) {
            self.take_from_client(client, &buffer[..len]);
        }
        for index in 0..self.peers.len() {
            while let Ok((len, from)) = self.peers[index].back.recv_from(&mut buffer) {
                self.peers[index].tid = Some(from);
                self.travel(index, true, &buffer[..len]);
            }
        }
        self.deliver_due();
    }

    fn wait(&self) {
        let timeout = match self.waiting.peek() {
            Some(Reverse(next)) => {
                let left = next
                    .due
                    .saturating_duration_since(now())
                    .min(Duration::from_millis(50));
                Timespec {
                    tv_sec: 0,
                    tv_nsec: i64::from(left.subsec_nanos()),
                }
            }
            None => WAKE_UP,
        };
        let mut sockets: Vec<PollFd<'_>> = std::iter::once(&self.front)
            .chain(self.peers.iter().map(|peer| &peer.back))
            .map(|socket| PollFd::new(socket, PollFlags::IN))
            .collect();
        // An interrupted poll only shortens the wait.
        poll(&mut sockets, Some(&timeout)).ok();
    }

    fn take_from_client(&mut self, client: SocketAddr, datagram: &[u8]) {
        let index = match self.peers.iter().position(|peer| peer.client == client) {
            Some(index) => index,
            None => match open_back(self.server) {
                Ok(back) => {
                    self.peers.push(Peer {
                        client,
                        back,
                        tid: None,
                    });
                    self.peers.len() - 1
                }
                // Out of sockets: the packet is lost, as on a real link.
                Err(_) => return,
            },
        };
        let is_request = matches!(decode(datagram), Ok(Packet::Request { .. }));
        if is_request {
            self.peers[index].tid = None;
        }
        let reached = {
            let mut watched = self.watched.lock();
            let seen = watched
                .conversations
                .entry(client)
                .or_insert_with(|| Conversation::new(now()));
            seen.from_client(now(), datagram);
            seen.blocks
        };
        self.travel(index, false, datagram);
        if is_request {
            fire(&self.watched, reached);
        }
    }

    /// Randomly drops, duplicates or delays a packet.
    fn travel(&mut self, peer: usize, to_client: bool, datagram: &[u8]) {
        if self.rng.random_bool(self.link.loss) {
            return;
        }
        let copies = if self.rng.random_bool(self.link.duplicate) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            let late = if self.rng.random_bool(self.link.reorder) {
                REORDER_DELAY
            } else {
                Duration::ZERO
            };
            let delay = self.link.delay + late;
            if delay.is_zero() {
                self.deliver(peer, to_client, datagram);
                continue;
            }
            self.sequence += 1;
            self.waiting.push(Reverse(DelayedPacket {
                due: now() + delay,
                sequence: self.sequence,
                peer,
                to_client,
                datagram: datagram.to_vec(),
            }));
        }
    }

    fn deliver_due(&mut self) {
        while self.waiting.peek().is_some_and(|Reverse(next)| next.due <= now()) {
            if let Some(Reverse(next)) = self.waiting.pop() {
                self.deliver(next.peer, next.to_client, &next.datagram);
            }
        }
    }

    fn deliver(&mut self, peer: usize, to_client: bool, datagram: &[u8]) {
        let Peer { client, back, tid } = &self.peers[peer];
        if !to_client {
            // A send error counts as packet loss.
            back.send_to(datagram, tid.unwrap_or(self.server)).ok();
            return;
        }
        // Count the block before sending it: the client exits on the last block, and its test then reads the count.
        let reached = decode(datagram).ok().and_then(|packet| {
            let mut watched = self.watched.lock();
            let seen = watched.conversations.get_mut(client)?;
            seen.from_server(now(), &packet);
            Some(seen.blocks)
        });
        self.front.send_to(datagram, client).ok();
        if let Some(reached) = reached {
            fire(&self.watched, reached);
        }
    }
}

fn open_back(server: SocketAddr) -> io::Result<UdpSocket> {
    let own = if server.ip().is_loopback() {
        Ipv4Addr::LOCALHOST
    } else {
        Ipv4Addr::UNSPECIFIED
    };
    // The socket is not connected, because a server may respond from another port.
    let back = UdpSocket::bind((own, 0))?;
    back.set_nonblocking(true)?;
    Ok(back)
}

/// Notifies the triggers for all blocks up to `reached`.
fn fire(watched: &Mutex<Observations>, reached: u64) {
    watched.lock().triggers.retain(|(block, sender)| {
        let wait_on = *block > reached;
        if !wait_on {
            // The receiver may have been dropped.
            sender.send(now()).ok();
        }
        wait_on
    });
}
