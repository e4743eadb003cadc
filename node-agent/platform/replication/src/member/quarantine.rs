//! Quarantine: whatever makes a member distrust its disk, it keeps the data, and does not start Raft on it. With
//! entries missing, it could elect a leader that lacks acknowledged writes.
//!
//! The member reports its group but no node id, and bootstraps no other group. It leaves quarantine when a leader admits
//! it as a new member, or when `membership/repair.rs` has rebuilt its files.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing::warn;
use uuid::Uuid;

use crate::contract::group::Identity;
use crate::contract::lineage::replaces;
use crate::contract::repairs::Repaired;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::remains::{Cause, Disk, Remains};
use crate::storage::replacement::Keep;

/// Part of the alarm of a member in quarantine that can be repaired in place. Do not remove such a member.
pub const KEEPS_NODE_ID: &str = "The member keeps its node ID";

impl Member {
    pub(crate) fn disk(&self) -> Disk {
        self.faults.disk.lock().clone()
    }

    pub(crate) fn set_disk(&self, disk: Disk) {
        *self.faults.disk.lock() = disk;
    }

    /// The data that this member keeps in quarantine.
    pub(crate) fn quarantined(&self) -> Option<Arc<Remains>> {
        match self.disk() {
            Disk::Quarantined(remains) if self.running().is_none() => Some(remains),
            _ => None,
        }
    }

    pub(crate) fn quarantine_alarm(&self) -> Option<String> {
        let remains = self.quarantined()?;
        let (path, why) = (
            self.data.path().display(),
            remains.cause.sentence(remains.identity),
        );
        let prospect = remains.prospect.lock();
        let advice = match prospect.advice.as_str() {
            "" => "The member is asking the others for intact copies",
            advice => advice,
        };
        let alarm = format!("the data in {path} is kept in quarantine: {why}. {advice}");
        Some(if prospect.keeps_node_id {
            format!("{alarm}. {KEEPS_NODE_ID}")
        } else {
            alarm
        })
    }

    /// Ends the quarantine, after Raft has started on other files.
    pub(crate) fn trust_disk(&self) {
        if let Disk::Quarantined(remains) = self.disk() {
            let why = remains.cause.sentence(remains.identity);
            match remains.cause {
                // A member that was killed while it joined has no log yet, which is no fault of the disk.
                _ if remains.roster.at.is_none() => {}
                Cause::Damaged(what, _) => self.faults.repairs.record(what, &why),
                Cause::Unidentified => self.faults.repairs.record(Repaired::Identity, &why),
                Cause::Diverged => self.faults.repairs.record(Repaired::State, &why),
                _ => {}
            }
            *self.faults.rebuilding.lock() = Some(format!("this member is being rebuilt: {why}"));
        }
        self.set_disk(Disk::Trusted);
    }

    /// The alarm that explains why this member is being rebuilt. It clears when the member first becomes ready.
    pub(crate) fn rebuilding_alarm(&self, is_ready: bool) -> Option<String> {
        let mut alarm = self.faults.rebuilding.lock();
        alarm.take_if(|_| is_ready);
        alarm.clone()
    }

    /// Checks that this member may take part in the bootstrap of a group. The error becomes its alarm.
    pub(crate) fn may_bootstrap(&self) -> Result<(), String> {
        self.quarantined().map_or(Ok(()), |remains| {
            Err(format!(
                "this member does not give up the data of the group {} to bootstrap another",
                remains.identity.group_id
            ))
        })
    }

    /// Checks that this member may join `group`, and returns how long it must then keep its present data.
    pub(crate) fn may_join(&self, group: Uuid) -> Result<Keep, String> {
        let Some(remains) = self.quarantined() else {
            return Ok(Keep::UntilCaughtUpWith(group));
        };
        let (kept, is_successor) = (remains.identity.group_id, replaces(group, remains.identity));
        // An edge cache holds only copies.
        let was_cache = is_cache(kept) || (kept.is_nil() && self.data.has_mark("followed.json"));
        if (kept == group && remains.cause != Cause::Replaced)
            || (is_successor && remains.is_merged.load(Ordering::Relaxed))
            || (was_cache && is_cache(group))
        {
            Ok(Keep::UntilCaughtUpWith(group))
        } else if is_successor || (kept.is_nil() && !is_cache(group)) {
            Ok(Keep::SetAside(kept))
        } else {
            Err(self.refusal(&remains))
        }
    }

    fn refusal(&self, remains: &Remains) -> String {
        format!(
            "{} holds data of the group {}, which this member does not give up for another group: move the directory \
             away if that data is no longer needed",
            self.data.path().display(),
            remains.identity.group_id
        )
    }

    /// Fails this running member, and marks its data directory so that the next start quarantines it. Returns the
    /// reason, which includes `evidence`.
    pub(crate) fn quarantine(&self, identity: Identity, cause: Cause, evidence: &str) -> String {
        let sentence = cause.sentence(identity);
        self.leader.lease.revoke(u64::MAX);
        if let Err(error) = cause.mark(&self.data, identity) {
            warn!(
                %error,
                "cannot write the quarantine marker, so the next start will fail too: check that the data directory \
                 is writable"
            );
        }
        let reason = format!("{sentence} ({evidence}); it is rebuilt as a new member at its next start");
        self.faults.failure.send_replace(Some(reason.clone()));
        reason
    }
}
