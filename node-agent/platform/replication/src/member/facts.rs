//! The leader commits the group's format and clocks whenever they differ from what the log says.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tracing::debug;

use crate::contract::features::{Feature, LOG_FORMAT};
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::commit::commit;
use crate::raft::running::Running;
use crate::storage::codec;

/// How often the leader compares the facts with the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The same while it waits for the last member to state the newest format.
const CHECK_INTERVAL_UPGRADING: Duration = Duration::from_millis(50);

/// Keeps the facts in the log current while this member leads.
pub(crate) async fn keep_facts(member: Arc<Member>, running: Running) {
    // An edge cache's own log has no other reader and no TTL, so it keeps its format.
    if is_cache(running.identity.group_id) {
        return;
    }
    let mut office = member.leader.office.subscribe();
    loop {
        let (leads, format) = (member.settle_clock(&running), running.group_format());
        if leads
            && format >= Feature::GroupFacts.format()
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
