//! Lets members fetch each other's health reports over the peer port. A report's bytes are opaque to this crate.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tonic::Code;

use super::Node;
use crate::contract::group::NodeId;
use crate::raft::clock::Clock;
use crate::transport::dial::reason;

/// Timeout for fetching a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a member's report could not be fetched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    /// The member responds, but runs an older version that has no reports.
    #[error("the member runs an older version")]
    Unsupported,
    /// The member did not respond in time, or refused, for this reason.
    #[error("{0}")]
    Unreachable(String),
}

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

    /// Fetches the report that the member `peer` has published last.
    ///
    /// # Errors
    /// See [`ReportError`].
    pub fn fetch_report(&self, peer: NodeId) -> BoxFuture<'_, Result<Bytes, ReportError>> {
        Box::pin(async move {
            let unreachable = ReportError::Unreachable;
            let running = self.member.running();
            let found = running.and_then(|running| Some((running, running.node(peer)?)));
            let (running, node) = found.ok_or_else(|| unreachable(format!("node {peer} is not a member")))?;
            let limit = self.stretch(REPORT_TIMEOUT);
            let fetched = match timeout(limit, running.peers.report(peer, &node.peer_address)).await {
                Ok(Ok(report)) => Ok(report),
                Ok(Err(status)) if status.code() == Code::Unimplemented => Err(ReportError::Unsupported),
                Ok(Err(status)) => Err(unreachable(reason(&status))),
                Err(_) => Err(unreachable(format!("no response within {} s", limit.as_secs()))),
            };
            let is_lost = matches!(fetched, Err(ReportError::Unreachable(_)));
            running.peers.note_report(peer, is_lost);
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
            .is_some_and(|running| running.space.takes_commands())
    }

    /// Whether this member could serve clients as the leader.
    #[must_use]
    pub fn is_eligible(&self) -> bool {
        self.member.eligibility.rank().is_able()
    }
}
