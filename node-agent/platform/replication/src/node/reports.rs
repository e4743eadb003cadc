//! Lets members fetch each other's health reports over the peer port. A report's bytes are opaque to this crate.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::Node;
use crate::contract::group::NodeId;
use crate::raft::clock::Clock;
use crate::transport::dial::reason;

/// Timeout for fetching a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Replaces the report that other members get from this one.
    pub fn publish_report(&self, report: Bytes) {
        self.member.messages.report.send_replace(report);
    }

    /// Sets who gets the reports of [`UpstreamLink::check_in`](crate::edge::UpstreamLink::check_in). Only the first call has an
    /// effect.
    pub fn on_check_in(&self, hear: impl Fn(&[u8]) + Send + Sync + 'static) {
        self.member.hooks.check_in.get_or_init(|| Box::new(hear));
    }

    /// Sets who says, by its name, whether an edge cache is below [`FORMAT_FLOOR`](crate::FORMAT_FLOOR). The polls of such a
    /// cache are refused. Only the first call has an effect.
    pub fn refuse_caches_if(&self, is_older: impl Fn(&str) -> bool + Send + Sync + 'static) {
        self.member
            .hooks
            .is_older_cache
            .get_or_init(|| Box::new(is_older));
    }

    /// Fetches the report that the member `peer` has published last.
    ///
    /// # Errors
    /// When the member refuses, or does not respond in time. The message says why.
    pub fn fetch_report(&self, peer: NodeId) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let running = self.member.running();
            let found = running.and_then(|running| Some((running, running.node(peer)?)));
            let (running, node) = found.ok_or_else(|| format!("node {peer} is not a member"))?;
            let limit = self.stretch(REPORT_TIMEOUT);
            let fetched = match timeout(limit, running.peers.report(peer, &node.peer_address)).await {
                Ok(fetched) => fetched.map_err(|status| reason(&status)),
                Err(_) => Err(format!("no response within {} s", limit.as_secs())),
            };
            running.peers.note_report(peer, fetched.is_err());
            fetched
        })
    }

    /// See [`Replica::wall_ms`](crate::Replica::wall_ms).
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.member.clock(Clock::wall_ms)
    }

    /// The members whose wall clocks are over 5 s from the group's, each with the milliseconds by which it is ahead.
    #[must_use]
    pub fn wrong_clocks(&self) -> Vec<(NodeId, i64)> {
        self.member.clock(Clock::wrong_clocks)
    }

    /// Whether the data disk is too full for this member to store further entries for long. While it is, the member
    /// leads only if no other can. Call it periodically: the result is recorded for elections.
    #[must_use]
    pub fn check_disk_full(&self) -> bool {
        let running = self.member.running();
        let is_full = running.is_some_and(|running| running.space.alarm().is_some());
        self.member.eligibility.set_disk_full(is_full);
        is_full
    }

    /// Whether this member's log takes commands. On a full disk it does until its preallocated segments refuse one.
    #[must_use]
    pub fn takes_commands(&self) -> bool {
        self.member
            .running()
            .is_some_and(|running| running.takes_commands())
    }

    /// Whether this member could serve clients as the leader.
    #[must_use]
    pub fn is_eligible(&self) -> bool {
        self.member.eligibility.rank().is_able()
    }
}
