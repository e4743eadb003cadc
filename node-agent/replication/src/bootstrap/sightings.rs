//! Evidence that a group exists although no seed is in it. A reinstalled seed joins that group, and bootstraps no second one.
//!
//! Three sources count: Raft calls that are meant for the seed's former node id, gossip, and members that introduce
//! themselves to seeds which Raft does not call ([`call_seeds`]).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{Client, Seeds, introduction};
use crate::member::Member;
use crate::raft::peers::dial;

/// How long a started seed listens for an existing group before it takes part in a bootstrap. It covers a connection attempt
/// that times out (1 s), the longest election pause, and the next attempt. Tests of this crate have no lost packets.
const LISTEN_FOR: Duration = Duration::from_millis(if cfg!(test) { 1500 } else { 3000 });
/// How long a sighting counts. Gossip repeats its own every 10 s.
const KEPT_FOR: Duration = Duration::from_secs(15);
/// The most addresses that are kept: as many as a group has members.
const SIGHTINGS_MAX: usize = 64;
/// The pause between two introductions to a seed, and how long one may take.
const CALL_PAUSE: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);

/// The members of groups that this process has heard of lately.
pub(crate) struct Sightings {
    started: Instant,
    /// Group and time of the last sighting, by `host:port` of the member's peer port.
    seen: Mutex<BTreeMap<String, (Uuid, Instant)>>,
}

impl Sightings {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            seen: Mutex::default(),
        }
    }

    /// Notes that a member of `group` has its peer port at `address`.
    pub(crate) fn note(&self, group: Uuid, address: String) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.retain(|_, (_, at)| at.elapsed() < KEPT_FOR);
        if seen.len() < SIGHTINGS_MAX || seen.contains_key(&address) {
            seen.insert(address, (group, Instant::now()));
        }
    }

    /// The group of each address that was sighted lately.
    pub(super) fn recent(&self) -> BTreeMap<String, Uuid> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = seen.iter().filter(|(_, (_, at))| at.elapsed() < KEPT_FOR);
        recent
            .map(|(address, (group, _))| (address.clone(), *group))
            .collect()
    }

    /// Allows a bootstrap once this process has listened long enough and has sighted no group. The error says why not.
    pub(super) fn allow_bootstrap(&self) -> Result<(), String> {
        if let Some((address, group)) = self.recent().first_key_value() {
            return Err(format!(
                "a member of the group {group} runs at {address}, so this machine bootstraps no other group: it joins \
                 that one as soon as it can reach it"
            ));
        }
        if self.started.elapsed() < LISTEN_FOR {
            return Err("listening for an existing group before bootstrapping a new one".to_owned());
        }
        Ok(())
    }

    /// The alarm of a member of the group `own` that members of another group call.
    pub(super) fn other_group(&self, own: Uuid) -> Option<String> {
        // Members of a group that disaster recovery has replaced give way by themselves.
        let is_replaced = |group_id| crate::replaces(own, crate::Identity { group_id, node_id: 0 });
        let is_rival = |(_, group): &(String, Uuid)| *group != own && !is_replaced(*group);
        let (address, group) = self.recent().into_iter().find(is_rival)?;
        Some(format!(
            "a member of the group {group} calls from {address}, but this member is in the group {own}: two groups use \
             the same machines; stop the members of the one that is not wanted"
        ))
    }
}

/// Introduces this member to the seeds that Raft may not call. The leader does so for seeds that are no members; without a
/// leader, every member does so for all seeds. Never returns.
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
            // The seed may be gone for good. Only the call matters, not its response.
            let called = client.introduce(introduction(member, seeds));
            timeout(CALL_TIMEOUT, called).await.ok();
        }
    }
}

fn is_due(member: &Member, seed: &str) -> bool {
    member
        .running()
        .is_some_and(|running| match member.lease.is_valid() {
            true => !running.peer_addresses().iter().any(|address| address == seed),
            false => running.leader_silent_for() >= CALL_PAUSE,
        })
}
