//! The state of a member that finds its group through seeds, including evidence that a group exists although no seed is
//! in it. A reinstalled seed then joins that group instead of bootstrapping a second one.
//!
//! There are three sources of evidence: Raft RPCs for the seed's former node id, gossip, and the introductions that
//! members send to seeds outside their group (`membership/bootstrap/announce.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use uuid::Uuid;

use crate::contract::group::Identity;
use crate::contract::lineage::replaces;
use crate::contract::options::Seeds;

/// How long a seed waits after its start for an existing group to contact it, before it takes part in a bootstrap. The
/// time covers a connection attempt that times out (1 s), the longest election pause, and the next attempt. Unit tests
/// wait less, because they lose no packets.
const LISTEN_FOR: Duration = Duration::from_millis(if cfg!(test) { 1500 } else { 3000 });
/// How long a report that a member of some group runs at an address stays valid. Gossip renews its reports every 10 s.
const KEPT_FOR: Duration = Duration::from_secs(15);
/// Maximum number of stored addresses: the maximum size of a group.
const SIGHTINGS_MAX: usize = 64;

/// The state of a member that was started with seeds.
pub(crate) struct SeedDiscovery {
    pub(crate) seeds: Mutex<Seeds>,
    /// Why the member is in no group yet.
    waiting: Mutex<Option<String>>,
    pub(crate) sightings: Sightings,
}

impl SeedDiscovery {
    pub(crate) fn new(seeds: Seeds) -> Self {
        Self {
            seeds: Mutex::new(seeds),
            waiting: Mutex::new(None),
            sightings: Sightings::new(),
        }
    }

    pub(crate) fn seeds(&self) -> Seeds {
        self.seeds.lock().clone()
    }

    /// The alarm about finding a group. If `group` is `None`, it says why this member has not joined one yet. Otherwise
    /// it warns if members of another group contact this member.
    pub(crate) fn alarm(&self, group: Option<Uuid>) -> Option<String> {
        match group {
            None => self.waiting_reason().clone(),
            Some(group) => self.sightings.other_group(group),
        }
    }

    pub(crate) fn waiting_reason(&self) -> MutexGuard<'_, Option<String>> {
        self.waiting.lock()
    }
}

/// The members of any group that this process has recently seen.
pub(crate) struct Sightings {
    started: Instant,
    /// Group and time of the last sighting, by `host:port` of the member's peer port.
    seen: Mutex<BTreeMap<String, (Uuid, Instant)>>,
}

impl Sightings {
    fn new() -> Self {
        Self {
            started: Instant::now(),
            seen: Mutex::default(),
        }
    }

    /// Records that a member of `group` has its peer port at `address`.
    pub(crate) fn note(&self, group: Uuid, address: String) {
        let mut seen = self.seen.lock();
        seen.retain(|_, (_, at)| at.elapsed() < KEPT_FOR);
        if seen.len() < SIGHTINGS_MAX || seen.contains_key(&address) {
            seen.insert(address, (group, Instant::now()));
        }
    }

    /// The group of each recently seen address.
    pub(crate) fn recent(&self) -> BTreeMap<String, Uuid> {
        let seen = self.seen.lock();
        let recent = seen.iter().filter(|(_, (_, at))| at.elapsed() < KEPT_FOR);
        recent
            .map(|(address, (group, _))| (address.clone(), *group))
            .collect()
    }

    /// Checks that this member may bootstrap a group: it has waited long enough, and has seen no member of an existing
    /// group. The error says which condition is not met.
    pub(crate) fn allow_bootstrap(&self) -> Result<(), String> {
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

    /// The alarm to raise if a member of a group other than `own` was seen recently.
    fn other_group(&self, own: Uuid) -> Option<String> {
        // Members of a group that disaster recovery has replaced shut down by themselves.
        let is_replaced = |group_id| replaces(own, Identity { group_id, node_id: 0 });
        let is_rival = |(_, group): &(String, Uuid)| *group != own && !is_replaced(*group);
        let (address, group) = self.recent().into_iter().find(is_rival)?;
        Some(format!(
            "a member of the group {group} calls from {address}, but this member is in the group {own}: two groups use \
             the same machines; stop the members of the unwanted group"
        ))
    }
}
