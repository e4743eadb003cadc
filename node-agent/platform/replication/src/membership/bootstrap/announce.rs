//! Announces an existing group to the seeds that Raft does not call, so that none of them bootstraps a second group.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::contract::options::Seeds;
use crate::member::Member;
use crate::membership::bootstrap::client::{Client, introduction};
use crate::transport::dial::dial;

/// The interval between the `Introduce` RPCs that tell a seed about this group, and the timeout of each.
const CALL_PAUSE: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);

/// Keeps introducing this member to the seeds that Raft may not contact. The leader does this for seeds that are not
/// members; without a leader, every member does it for all seeds. Never returns.
pub(super) async fn call_seeds(member: Arc<Member>, seeds: Seeds) {
    let others = seeds.addresses().iter();
    let others = others.filter(|seed| **seed != member.options.peer_advertise);
    join_all(others.map(|seed| call_seed(&member, &seeds, seed))).await;
}

async fn call_seed(member: &Member, seeds: &Seeds, seed: &str) {
    let mut client = None;
    loop {
        sleep(CALL_PAUSE).await;
        if !is_due(member, seed) {
            client = None;
            continue;
        }
        if client.is_none() {
            client = dial(seed, member.certificates.clone()).ok().map(Client::new);
        }
        if let Some(client) = &mut client {
            // Ignore errors, because the seed may be gone for good. The call only has to tell the seed that a group
            // exists.
            let called = client.introduce(introduction(member, seeds));
            timeout(CALL_TIMEOUT, called).await.ok();
        }
    }
}

fn is_due(member: &Member, seed: &str) -> bool {
    member
        .running()
        .is_some_and(|running| match member.leader.lease.is_valid() {
            true => !running.peer_addresses().iter().any(|address| address == seed),
            false => running.since_leader_contact() >= CALL_PAUSE,
        })
}
