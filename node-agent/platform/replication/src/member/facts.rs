//! The leader commits the group's format and clocks whenever they differ from what the log says.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::timeout;
use tracing::debug;

use crate::contract::formats::{FORMAT_FLOOR, LOG_FORMAT};
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::commit::commit;
use crate::raft::leadership::has_taken_office;
use crate::raft::running::Running;
use crate::storage::codec;

/// How often the leader compares the facts with the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The same while it waits for the last member to state the newest format.
const CHECK_INTERVAL_UPGRADING: Duration = Duration::from_millis(50);

/// Keeps the facts in the log current while this member leads.
pub(crate) async fn keep_facts(member: Arc<Member>, running: Running) {
    reach_floor(&member, &running).await;
    // An edge cache's own log has no other reader and no TTL, so it stays at the floor.
    if is_cache(running.identity.group_id) {
        return;
    }
    let mut office = member.leader.office.subscribe();
    loop {
        let (leads, format) = (member.settle_clock(&running), running.next_format());
        if leads
            && let Some(facts) = member.clock(|clock, now| clock.new_facts(now, format))
            && let Err(error) = commit::<()>(&member, &running, codec::facts_proposal(&facts)).await
        {
            debug!(%error, "cannot commit the group's format and clocks; retrying");
        }
        let pause = if leads && format < LOG_FORMAT {
            CHECK_INTERVAL_UPGRADING
        } else {
            CHECK_INTERVAL
        };
        timeout(pause, office.changed()).await.ok();
    }
}

/// Returns once the log has [`FORMAT_FLOOR`], and commits at least that if this member leads. No leader serves before.
async fn reach_floor(member: &Member, running: &Running) {
    let mut metrics = running.raft.metrics();
    loop {
        let leads = has_taken_office(&metrics.borrow_and_update());
        if running.applied.format() >= FORMAT_FLOOR {
            return;
        }
        if leads && !member.eligibility.is_witness() {
            member.settle_as_leader(running);
            // A new group has the newest format before it serves.
            let format = match is_cache(running.identity.group_id) {
                true => FORMAT_FLOOR,
                false => running.next_format(),
            };
            // Like Raft's own first entry of a term, this one reserves no space: a full disk must not end all reads.
            if let Some(facts) = member.clock(|clock, now| clock.new_facts(now, format))
                && let Err(error) = running.raft.client_write(codec::facts_proposal(&facts)).await
            {
                debug!(%error, "cannot commit the group's format; retrying");
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
