//! Free ports on loopback.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;

/// The range in which ports are allocated. It lies below Linux's ephemeral ports (32768 to 60999), so that no client
/// socket takes a member's port while that member is down.
const RANGE: Range<u16> = 20_000..32_000;

/// Number of candidate ranges to try before giving up.
const ATTEMPTS: usize = 200;

/// Ports in a [`Slice`]. [`RANGE`] has room for 20 processes.
const SLICE_PORTS: u16 = 600;

static SLICE: Mutex<Option<Slice>> = Mutex::new(None);

/// The ports of this process. No other test process gets them, because a port is unbound while its member is down.
struct Slice {
    start: u16,
    next: u16,
    /// An abstract socket's name is unique in a network namespace, and is freed when its process ends.
    _claim: UnixDatagram,
}

impl Slice {
    fn claim() -> Option<Self> {
        let starts = RANGE.step_by(SLICE_PORTS.into());
        // Successive tests begin at different slices, since the members of the last one may still be ending.
        let (slices, process) = (starts.len(), std::process::id() as usize);
        starts
            .cycle()
            .skip(process % slices)
            .take(slices)
            .find_map(|start| {
                let name = SocketAddr::from_abstract_name(format!("quorate-e2e-ports-{start}")).ok()?;
                Some(Self {
                    start,
                    next: start,
                    _claim: UnixDatagram::bind_addr(&name).ok()?,
                })
            })
    }
}

/// The first of `count` consecutive ports that were all free a moment ago, for TCP and UDP.
pub fn free_run(count: u16) -> anyhow::Result<u16> {
    for _ in 0..ATTEMPTS {
        let first = draw(count)?;
        let free = |port| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
                && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        if (first..first + count).all(free) {
            return Ok(first);
        }
    }
    bail!(
        "found no {count} free ports in a row between {} and {}",
        RANGE.start,
        RANGE.end
    )
}

/// Hands out no port twice until the slice is exhausted, because concurrent tests bind some of their ports late.
fn draw(count: u16) -> anyhow::Result<u16> {
    let mut slice = SLICE.lock();
    *slice = slice.take().or_else(Slice::claim);
    let slice = slice.as_mut().context("other test processes hold all ports")?;
    if slice.next + count > slice.start + SLICE_PORTS {
        slice.next = slice.start;
    }
    slice.next += count;
    Ok(slice.next - count)
}
