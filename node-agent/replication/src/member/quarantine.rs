//! Takes a member out of service when its disk was rolled back, or is a clone of another member's. Such a member could
//! vote twice, or elect a leader that lacks acknowledged entries.
//!
//! The member marks its data directory and exits. After the restart it has no node id, like a member with an empty
//! disk, so the operator or the agent replaces it. Its data is deleted only after a leader has admitted it again: until
//! then it may be the last copy.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};
use tracing::warn;
use uuid::Uuid;

use crate::contract::group::Identity;
use crate::contract::lineage::replaces;
use crate::member::Member;
use crate::raft::running::Running;
use crate::storage::data_dir::QUARANTINE;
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

/// Why a member must not use its node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    RolledBack,
    Cloned,
}

impl Cause {
    const ALL: [Self; 2] = [Self::RolledBack, Self::Cloned];

    /// The name of the empty file that marks the data directory as quarantined. An empty file can be created on a full
    /// disk. The name contains the identity, so that the marker does not apply to a later identity.
    fn mark(self, Identity { group_id, node_id }: Identity) -> String {
        let cause = match self {
            Self::RolledBack => "rolled-back",
            Self::Cloned => "cloned",
        };
        format!("{QUARANTINE}{cause}.{group_id}.{node_id}")
    }

    fn sentence(self, Identity { node_id, .. }: Identity) -> String {
        match self {
            Self::RolledBack => {
                format!(
                    "the disk of node {node_id} was rolled back: it lacks log entries that it had acknowledged"
                )
            }
            Self::Cloned => {
                format!("the data directory is a copy: another process runs as node {node_id}")
            }
        }
    }
}

impl Member {
    /// The alarm of a member whose data directory is in quarantine for this identity; none if it is not.
    pub(crate) fn quarantine_alarm(&self, identity: Identity) -> Option<String> {
        let cause = self.cause(identity)?;
        Some(format!(
            "{}. This member keeps its data until a leader admits it as a new member",
            cause.sentence(identity)
        ))
    }

    fn cause(&self, identity: Identity) -> Option<Cause> {
        let is_marked = |cause: &Cause| self.data.has_mark(&cause.mark(identity));
        Cause::ALL.into_iter().find(is_marked)
    }

    /// Sets [`Member::rebuilding_alarm`]. Call it before the quarantined data is deleted.
    pub(crate) fn begin_rebuilding(&self) {
        let why = self
            .quarantined()
            .and_then(|kept| Some(self.cause(kept)?.sentence(kept)));
        if let Some(why) = why {
            *self.rebuilding.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(format!("this member is being rebuilt under a new node id: {why}"));
        }
    }

    /// The alarm that explains why this member is being rebuilt. It clears when the member first becomes ready.
    pub(crate) fn rebuilding_alarm(&self, is_ready: bool) -> Option<String> {
        let mut alarm = self.rebuilding.lock().unwrap_or_else(PoisonError::into_inner);
        alarm.take_if(|_| is_ready);
        alarm.clone()
    }

    /// The identity whose data this member keeps in quarantine.
    pub(crate) fn quarantined(&self) -> Option<Identity> {
        let identity = self.data.identity().ok()??.identity;
        self.quarantine_alarm(identity).map(|_| identity)
    }

    /// Checks that quarantined data may be deleted in order to join `group`. `None` stands for a group that has yet to
    /// be bootstrapped. The error becomes the member's alarm.
    pub(crate) fn may_enter(&self, group: Option<Uuid>) -> Result<(), String> {
        match self.quarantined() {
            // After disaster recovery the data is set aside, not deleted.
            Some(kept) if group.is_some_and(|group| replaces(group, kept)) => Ok(()),
            Some(kept) if Some(kept.group_id) != group => Err(format!(
                "{} holds data of the group {}, which this member does not give up for another group: move the \
                 directory away if that group is gone",
                self.data.path().display(),
                kept.group_id
            )),
            _ => Ok(()),
        }
    }

    /// Quarantines this member: writes a marker file into its data directory, and fails the member. Returns the reason,
    /// which includes `evidence`.
    pub(crate) fn quarantine(&self, identity: Identity, cause: Cause, evidence: &str) -> String {
        let sentence = cause.sentence(identity);
        if cfg!(simulation) {
            panic!("no simulated disk is rolled back or copied, but {sentence} ({evidence})");
        }
        // If the marker file cannot be written, the member would fail again at each start, so discard its identity
        // instead. No data is lost: the leader or the other process with this identity has it.
        let marked = self.data.set_mark(&cause.mark(identity));
        if let Err(error) = marked.or_else(|_| self.data.forget_identity()) {
            warn!(
                %error,
                "cannot write the quarantine marker, nor remove this member's identity; its next start may fail too: \
                 check that the data directory is writable"
            );
        }
        let reason = format!("{sentence} ({evidence}); it is rebuilt as a new member at its next start");
        self.failure.send_replace(Some(reason.clone()));
        reason
    }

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
        let is_uncalled = || !self.lease.is_valid() && running.since_leader_contact() >= UNCALLED_FOR;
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
        if !member.lease.is_valid() && member.yield_to_original(identity, &recorded).await.is_some() {
            return;
        }
        sleep(PROBE_PAUSE).await;
    }
}
