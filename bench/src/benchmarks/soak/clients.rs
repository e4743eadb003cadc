//! The clients of one round. They are paced, so that three groups and their clients fit on two CPUs.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use e2e::clock::{DEADLINE, now};

use crate::kv_load::Operation;
use crate::kv_load::generator::{self, Load, Mix, Outcome, Pace, Protocol, Until};
use crate::report::readable;
use crate::tftp_swarm;

/// The file that is downloaded.
pub(super) const FILE: &str = "image";

/// This many TFTP clients start a download together, and the next ones start after the pause.
const DOWNLOADS_AT_ONCE: usize = 10;
const DOWNLOAD_PAUSE: Duration = Duration::from_millis(500);

/// The store's clients, and the requests per second that they send together.
const STORE_CLIENTS: usize = 100;
const STORE_RATE: u32 = 1000;
const VALUE_BYTES: usize = 256;

/// The hub's users. Once per interval, one of them chats.
const USERS: usize = 200;
/// Users who reconnect per interval: enough to fill the login history in the first quarter of an hour's run.
const RECONNECTS: usize = 10;
const CHAT_INTERVAL: Duration = Duration::from_millis(100);

/// What the clients of all rounds have done.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) downloads: u64,
    pub(super) logins: u64,
    /// The store's successful requests.
    pub(super) requests: u64,
    /// The store's other requests. Those to a killed member fail until it has restarted.
    pub(super) failed_requests: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [downloads, logins, requests, failed] =
            [self.downloads, self.logins, self.requests, self.failed_requests]
                .map(|count| readable(Some(count as f64)));
        write!(
            f,
            "Downloads: {downloads}. Logins: {logins}. Requests to the store: {requests} succeeded, {failed} did not"
        )
    }
}

/// Downloads [`FILE`] again and again, and returns the number of downloads.
///
/// # Errors
/// When a download fails or differs from `content`.
pub(super) fn download(server: SocketAddr, content: &[u8], lasts: Duration) -> anyhow::Result<u64> {
    let swarm = tftp_swarm::Swarm {
        server,
        file: FILE,
        content,
        clients: DOWNLOADS_AT_ONCE,
        block_size: 1428,
        window: 8,
        lost_per_mille: 0,
        seed: 1,
    };
    let (began, mut downloads) = (now(), 0);
    while began.elapsed() < lasts {
        swarm.download(&AtomicU64::new(0))?;
        downloads += DOWNLOADS_AT_ONCE as u64;
        std::thread::sleep(DOWNLOAD_PAUSE);
    }
    Ok(downloads)
}

/// Writes every key once, so that no get fails for lack of its key.
pub(super) fn fill(ports: &[u16]) -> anyhow::Result<Outcome> {
    let load = Load {
        mix: Mix::Only(Operation::Put),
        value_bytes: VALUE_BYTES,
        clients: STORE_CLIENTS,
        pace: Pace::Closed,
        warm_up: Duration::ZERO,
        until: Until::Count(generator::KEYS),
    };
    generator::run(Protocol::Http, ports, &load)
}

/// Sends puts and linearizable gets to all members of a store.
pub(super) fn put_and_get(ports: &[u16], lasts: Duration) -> anyhow::Result<Outcome> {
    let load = Load {
        mix: Mix::Half,
        value_bytes: VALUE_BYTES,
        clients: STORE_CLIENTS,
        pace: Pace::Open(STORE_RATE),
        warm_up: Duration::ZERO,
        until: Until::Time(lasts),
    };
    generator::run(Protocol::Http, ports, &load)
}

/// Lets users chat, leave and return at all members of a hub, and returns the number of planned logins.
///
/// # Errors
/// When a user cannot log in within [`DEADLINE`].
pub(super) fn chat(ports: Vec<u16>, lasts: Duration) -> anyhow::Result<u64> {
    let (began, mut users) = (now(), e2e::adc::Swarm::new(ports, USERS)?);
    users.returning = true;
    users.log_in_all(USERS, DEADLINE)?;
    let mut turns = 0;
    while began.elapsed() < lasts {
        let speaker = turns % USERS;
        let line = format!("BMSG {} message{turns}\n", users.sid(speaker));
        users.send(speaker, line.as_bytes());
        for offset in (1..USERS).step_by(USERS / RECONNECTS) {
            users.leave((speaker + offset) % USERS);
        }
        let left = now();
        while left.elapsed() < CHAT_INTERVAL {
            users.turn(CHAT_INTERVAL.saturating_sub(left.elapsed()), &mut |_, _, _| {})?;
        }
        users.log_in_all(USERS, DEADLINE)?;
        turns += 1;
    }
    Ok((USERS + turns * RECONNECTS) as u64)
}
