//! Reads this machine's clocks and those of the other members, for the rules in `raft/clock.rs`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataMap;
use uuid::Uuid;

use crate::contract::group::{Leadership, NodeId};
use crate::member::Member;
use crate::platform::uptime;
use crate::raft::clock::{Clock, Now, Reading};
use crate::raft::running::Running;
use crate::storage::data_dir::current_boot_id;
use crate::storage::facts::BootId;
use crate::transport::dial::Lane;
use crate::transport::proto;

/// The gRPC metadata keys of a [`Reading`], in the response to `Hello`.
const WALL: &str = "quorate-wall-us";
const LOG: &str = "quorate-log-us";

/// How often a member reads each other member's clocks. A corrected clock takes this long to count.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// The same while the member only estimates the log's clock. It is shorter than the first election after a start.
const READ_INTERVAL_UNSET: Duration = Duration::from_millis(200);
/// A slow response only widens the bounds of a reading, so this just ends calls that are lost.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

static BOOT: LazyLock<Option<BootId>> =
    LazyLock::new(|| current_boot_id().parse().ok().map(Uuid::into_bytes));

impl Member {
    /// Calls `with` on this member's clock.
    pub(crate) fn clock<T>(&self, with: impl FnOnce(&mut Clock, Now) -> T) -> T {
        // Lock first: an entry that is applied after the reading would seem to come from the future.
        let mut clock = self.applied.clock();
        let now = Now {
            wall_us: self.platform.unix_ms().cast_signed().saturating_mul(1000),
            uptime_us: uptime_us(),
            boot: *BOOT,
        };
        with(&mut clock, now)
    }

    /// Makes a leader's estimate of the log's clock final. Returns whether this member leads.
    pub(crate) fn settle_clock(&self, running: &Running) -> bool {
        let leads = matches!(*self.leader.office.borrow(), Leadership::Leader { .. });
        if leads {
            self.settle_as_leader(running);
        }
        leads
    }

    /// Like [`Member::settle_clock`], for a caller that knows that this member leads.
    pub(crate) fn settle_as_leader(&self, running: &Running) {
        if !self.applied.clock().is_set() {
            self.tell_clock_the_members(running);
            self.clock(Clock::settle);
        }
    }

    /// Adds this member's clocks to a response.
    pub(crate) fn write_clocks(&self, metadata: &mut MetadataMap) {
        write_reading(self.clock(Clock::reading), metadata);
    }

    fn tell_clock_the_members(&self, running: &Running) {
        let (roster, mut clock) = (running.roster(), self.applied.clock());
        clock.retain(|peer| roster.nodes.iter().any(|(id, _)| *id == peer));
        clock.set_voters(
            running.identity.node_id,
            roster.voters.into_iter().flatten().collect(),
        );
    }
}

/// Keeps reading the clocks of all other members.
pub(crate) async fn follow_clocks(member: Arc<Member>, running: Running) {
    let mut metrics = running.raft.server_metrics();
    loop {
        let roster = running.roster();
        member.tell_clock_the_members(&running);
        let others = roster
            .nodes
            .iter()
            .filter(|(id, _)| *id != running.identity.node_id);
        let reads =
            Vec::from_iter(others.map(|(id, node)| follow_peer(&member, &running, *id, &node.peer_address)));
        let (has_peers, mut reads) = (!reads.is_empty(), join_all(reads));
        while running.roster() == roster {
            tokio::select! {
                biased;
                changed = metrics.changed() => if changed.is_err() { return },
                _ = &mut reads, if has_peers => {}
            }
        }
    }
}

/// Never returns.
async fn follow_peer(member: &Member, running: &Running, peer: NodeId, address: &str) {
    loop {
        let (sent_us, response) = (uptime_us(), ask(running, peer, address).await);
        let leads = running.raft.server_metrics().borrow_watched().current_leader == Some(peer);
        let is_set = member.clock(|clock, now| {
            match response {
                Some(reading) => clock.hear(now, sent_us, (peer, leads), reading),
                None => clock.retain(|id| id != peer),
            }
            clock.is_set()
        });
        sleep(if is_set {
            READ_INTERVAL
        } else {
            READ_INTERVAL_UNSET
        })
        .await;
    }
}

/// Also finds an older peer before it leads or follows, and notices its upgrade: all that read the floor state their clocks.
async fn ask(running: &Running, peer: NodeId, address: &str) -> Option<Reading> {
    let mut client = running
        .peers
        .client_for_hello(peer, address, Lane::Heartbeat)
        .ok()?;
    let response = timeout(READ_TIMEOUT, client.hello(proto::Empty {})).await;
    let reading = read_reading(response.ok()?.ok()?.metadata());
    running.peers.set_older(peer, reading.is_none());
    reading
}

fn write_reading(reading: Reading, metadata: &mut MetadataMap) {
    metadata.insert(WALL, reading.wall_us.into());
    if let Some(log_us) = reading.log_us {
        metadata.insert(LOG, log_us.into());
    }
}

fn read_reading(metadata: &MetadataMap) -> Option<Reading> {
    let number = |key: &str| metadata.get(key)?.to_str().ok()?.parse().ok();
    Some(Reading {
        wall_us: number(WALL)?,
        log_us: number(LOG),
    })
}

fn uptime_us() -> i64 {
    i64::try_from(uptime().as_micros()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_travels_as_this_metadata() {
        let (mut metadata, reading) = (
            MetadataMap::new(),
            Reading {
                wall_us: 7,
                log_us: Some(5),
            },
        );
        assert_eq!(read_reading(&metadata), None);
        write_reading(reading, &mut metadata);
        assert_eq!(metadata.get("quorate-wall-us").unwrap(), "7");
        assert_eq!(metadata.get("quorate-log-us").unwrap(), "5");
        assert_eq!(read_reading(&metadata), Some(reading));
    }
}
