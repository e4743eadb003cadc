//! An emulated WAN link between one machine and the others. It delays and drops packets, can be taken down, and counts
//! its traffic.
//!
//! A thread copies Ethernet frames between two interfaces, because not every kernel has tc-netem(8). TCP and all other
//! protocols are the kernel's own.

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, send, socket};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::clock::now;

/// Loss and delay of a link, in each direction.
#[derive(Debug, Clone, Copy)]
pub struct LinkQuality {
    /// Fraction of packets that is lost, 0 to 1.
    pub loss: f64,
    /// One-way delay.
    pub delay: Duration,
    /// Seed of the random numbers that decide which packets are lost.
    pub seed: u64,
}

/// Traffic counters, in bytes of IP packets including headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkTraffic {
    /// Bytes sent to the machine, including lost packets.
    pub to_machine: u64,
    /// Bytes that reached the machine.
    pub arrived: u64,
    /// Bytes sent by the machine, including lost packets.
    pub from_machine: u64,
}

/// A running WAN link. Dropping it stops it.
#[derive(Debug)]
pub struct WanLink {
    shared: Arc<LinkState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct LinkState {
    stop: AtomicBool,
    is_cut: AtomicBool,
    to_machine: AtomicU64,
    arrived: AtomicU64,
    from_machine: AtomicU64,
}

/// Length of the header of an Ethernet frame.
const HEADER: usize = 14;

/// Maximum number of frames in flight per direction; further ones are dropped.
const TRAVELLING_MAX: usize = 20_000;

/// Larger frames occur only with segmentation offload.
const FRAME_BYTES_MAX: usize = 65_536;

/// Maximum time between checks of the stop flag.
const WAKE_UP: Duration = Duration::from_millis(50);

impl WanLink {
    /// Connects the interface that leads to a machine with the one that leads to the others.
    pub fn start(machine: &str, others: &str, quality: LinkQuality) -> anyhow::Result<Self> {
        let shared = Arc::new(LinkState::default());
        let mut carrier = LinkThread {
            ends: [open(machine)?, open(others)?],
            travelling: [VecDeque::new(), VecDeque::new()],
            quality,
            random: StdRng::seed_from_u64(quality.seed),
            shared: shared.clone(),
        };
        let thread = std::thread::Builder::new()
            .name("bad-line".to_owned())
            .spawn(move || {
                while !carrier.shared.stop.load(Ordering::Relaxed) {
                    carrier.turn();
                }
            })
            .context("starting the WAN link's thread")?;
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Takes the link down, or brings it back up.
    pub fn cut(&self, is_cut: bool) {
        self.shared.is_cut.store(is_cut, Ordering::Relaxed);
    }

    /// The traffic since the start.
    #[must_use]
    pub fn passed(&self) -> LinkTraffic {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        LinkTraffic {
            to_machine: read(&self.shared.to_machine),
            arrived: read(&self.shared.arrived),
            from_machine: read(&self.shared.from_machine),
        }
    }
}

impl Drop for WanLink {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A panic has already been printed; the test fails by itself when packets are missing.
            thread.join().ok();
        }
    }
}

/// The state of the link's thread. The first end faces the machine.
struct LinkThread {
    ends: [OwnedFd; 2],
    /// Frames on their way to each end, with the time of their arrival.
    travelling: [VecDeque<(Instant, Vec<u8>)>; 2],
    quality: LinkQuality,
    random: StdRng,
    shared: Arc<LinkState>,
}

impl LinkThread {
    /// Waits for the next event and handles it.
    fn turn(&mut self) {
        let due = self
            .travelling
            .iter()
            .filter_map(|frames| Some(frames.front()?.0))
            .min();
        let wait = due.map_or(WAKE_UP, |due| due.saturating_duration_since(now()).min(WAKE_UP));
        let wait = Timespec {
            tv_sec: 0,
            tv_nsec: i64::from(wait.subsec_nanos()),
        };
        let mut ends = [0, 1].map(|end| PollFd::new(&self.ends[end], PollFlags::IN));
        // An interrupted poll only shortens the wait.
        poll(&mut ends, Some(&wait)).ok();
        let mut frame = vec![0; FRAME_BYTES_MAX];
        for from in [0, 1] {
            while let Ok(length) = recv(self.ends[from].as_raw_fd(), &mut frame, MsgFlags::MSG_DONTWAIT) {
                self.take(from, &frame[..length]);
            }
        }
        for to in [0, 1] {
            while self.travelling[to].front().is_some_and(|(due, _)| *due <= now()) {
                if let Some((_, frame)) = self.travelling[to].pop_front() {
                    self.deliver(to, &frame);
                }
            }
        }
    }

    fn take(&mut self, from: usize, frame: &[u8]) {
        let sent = [&self.shared.from_machine, &self.shared.to_machine][from];
        sent.fetch_add(packet_bytes(frame), Ordering::Relaxed);
        let is_lost = self.random.random_bool(self.quality.loss);
        let has_room = self.travelling[1 - from].len() < TRAVELLING_MAX;
        if !is_lost && has_room && !self.shared.is_cut.load(Ordering::Relaxed) {
            self.travelling[1 - from].push_back((now() + self.quality.delay, frame.to_vec()));
        }
    }

    fn deliver(&self, to: usize, frame: &[u8]) {
        // A frame that the interface rejects counts as lost.
        let sent = send(self.ends[to].as_raw_fd(), frame, MsgFlags::MSG_DONTWAIT);
        if to == 0 && sent.is_ok() {
            self.shared
                .arrived
                .fetch_add(packet_bytes(frame), Ordering::Relaxed);
        }
    }
}

fn packet_bytes(frame: &[u8]) -> u64 {
    frame.len().saturating_sub(HEADER) as u64
}

/// Opens a raw socket that receives and sends all frames of an interface (packet(7)).
fn open(interface: &str) -> anyhow::Result<OwnedFd> {
    let mut all = getifaddrs().context("listing the interfaces")?;
    let link = all.find_map(|found| {
        let link = found.address?.as_link_addr().copied();
        link.filter(|_| found.interface_name == interface)
    });
    let link = link.with_context(|| format!("there is no interface {interface}"))?;
    let opened = socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::EthAll,
    );
    let opened = opened.context("opening a raw socket: does this run as root?")?;
    bind(opened.as_raw_fd(), &link).with_context(|| format!("listening at {interface}"))?;
    Ok(opened)
}
