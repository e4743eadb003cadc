//! Free ports on loopback.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use anyhow::bail;

/// The range in which ports are allocated. It lies below Linux's ephemeral ports (32768 to 60999), so that no client
/// socket takes a member's port while that member is down.
const RANGE: Range<u16> = 20_000..32_000;

/// Number of candidate ranges to try before giving up.
const ATTEMPTS: usize = 200;

/// The next port that this process tries.
static NEXT: Mutex<Option<u16>> = Mutex::new(None);

/// The first of `count` consecutive ports that were all free a moment ago, for TCP and UDP.
pub fn free_run(count: u16) -> anyhow::Result<u16> {
    for _ in 0..ATTEMPTS {
        let first = draw(count);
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

/// Hands out no port twice until the range is exhausted, because concurrent tests bind some of their ports late.
fn draw(count: u16) -> u16 {
    let mut next = NEXT.lock().unwrap_or_else(PoisonError::into_inner);
    let first = match *next {
        // Start at a random port, to avoid other test processes.
        None => rand::random_range(RANGE.start..RANGE.end - count),
        Some(first) if first + count > RANGE.end => RANGE.start,
        Some(first) => first,
    };
    *next = Some(first + count);
    first
}
