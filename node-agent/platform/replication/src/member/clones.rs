//! Detects that a member's data directory is a copy of another member's. Two processes with one node id could vote twice.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use crate::contract::group::Identity;
use crate::member::Member;
use crate::member::remains::Cause;
use crate::raft::running::Running;
use crate::transport::dial::{UNKNOWN_NODE, dial};
use crate::transport::peers::{FROM, GROUP, TO};
use crate::transport::proto::Empty;
use crate::transport::proto::peer_client::PeerClient;

/// The gRPC metadata key in which a probe for clones carries its sender's [`Member::process_id`]. It lets a member
/// notice that it has probed itself under another address.
const PROBE: &str = "quorate-probe";
/// Timeout of a probe for another process with this member's identity. A member whose address has changed probes at
/// startup, and is delayed by at most this long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between probes for another process with this member's identity. It is shorter than the time after which
/// a leader records a member's new address.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// After this long without contact from a leader, a member gives up its node id if another ready process uses the same
/// id. The wait is long enough for a clone to detect the original and give up first.
const UNCALLED_FOR: Duration = Duration::from_secs(5);

impl Member {
    /// Quarantines this member if it is a clone: its group records another address for it, and a process with the same
    /// identity runs there. A member that has merely moved finds no such process. Returns the reason for the
    /// quarantine, or `None`.
    pub(crate) async fn yield_to_original(&self, identity: Identity, recorded: &str) -> Option<String> {
        let is_copy = recorded != self.options.peer_advertise && self.has_twin_at(identity, recorded).await;
        let evidence = format!("the original runs at {recorded}");
        is_copy.then(|| self.quarantine(identity, Cause::Cloned, &evidence))
    }

    /// Quarantines this member if its group switched to a clone at `address` while this member was down. That is the
    /// case if no leader contacts this member, and a process with the same identity runs there. The caller must know
    /// that process to be ready.
    pub(crate) async fn yield_to_successor(&self, address: &str) {
        let Some(running) = self.running() else {
            return;
        };
        let is_uncalled = || !self.leader.lease.is_valid() && running.since_leader_contact() >= UNCALLED_FOR;
        if is_uncalled() && self.has_twin_at(running.identity, address).await && is_uncalled() {
            let evidence = format!("the group now uses the process at {address}");
            self.quarantine(running.identity, Cause::Cloned, &evidence);
        }
    }

    /// Whether another process at `address` accepts RPCs for this identity.
    async fn has_twin_at(&self, identity: Identity, address: &str) -> bool {
        let Ok(channel) = dial(address, self.certificates.clone()) else {
            return false;
        };
        let mut request = Request::new(Empty {});
        for (key, value) in [
            (GROUP, identity.group_id.to_string()),
            (FROM, UNKNOWN_NODE.to_string()),
            (TO, identity.node_id.to_string()),
            (PROBE, self.process_id.to_string()),
        ] {
            let value = value
                .parse()
                .expect("UUIDs and decimal numbers are valid metadata");
            request.metadata_mut().insert(key, value);
        }
        let mut client = PeerClient::new(channel);
        matches!(timeout(PROBE_TIMEOUT, client.hello(request)).await, Ok(Ok(_)))
    }

    /// Rejects a probe for clones that this process has sent itself, so that it does not mistake itself for a clone.
    pub(crate) fn refuse_own_probe<T>(&self, request: &Request<T>) -> Result<(), Status> {
        match request.metadata().get(PROBE) {
            Some(caller) if *caller == self.process_id.to_string() => Err(Status::new(
                Code::AlreadyExists,
                "this check for a clone was sent by this same process",
            )),
            _ => Ok(()),
        }
    }
}

/// Keeps checking whether this member is a clone, as long as the group records another address for it. One check at
/// startup is not enough, because the original may start later. A leader never quarantines itself: it may hold entries
/// that the original lacks.
pub(crate) async fn watch_for_original(member: Arc<Member>, running: Running) {
    let identity = running.identity;
    let is_elsewhere = |recorded: &String| *recorded != member.options.peer_advertise;
    let recorded = || running.node(identity.node_id).map(|node| node.peer_address);
    while let Some(recorded) = recorded().filter(is_elsewhere) {
        if !member.leader.lease.is_valid() && member.yield_to_original(identity, &recorded).await.is_some() {
            return;
        }
        sleep(PROBE_PAUSE).await;
    }
}
