//! The data on a disk that its member distrusts, and the reason for that.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use wal::{Position, Salvage, is_damage};

use crate::contract::group::Identity;
use crate::contract::repairs::Repaired;
use crate::storage::codec;
use crate::storage::data_dir::{DataDir, QUARANTINE};
use crate::storage::inventory::{Inventory, Roster};
use crate::storage::snapshot::{SnapshotData, SnapshotFile};

/// What a member has found on its disk.
#[derive(Clone)]
pub(crate) enum Disk {
    Unchecked,
    /// No trace of a group.
    Empty,
    Trusted,
    Quarantined(Arc<Remains>),
}

/// Why a member must not start Raft on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A file is damaged or missing, as the text describes.
    Damaged(Repaired, String),
    /// The machine went down with relaxed durability.
    Unsynced,
    /// Both copies of the identity are lost.
    Unidentified,
    RolledBack,
    Cloned,
    Removed,
    /// Disaster recovery has replaced the group.
    Replaced,
    Diverged,
}

impl Cause {
    /// The causes that a start cannot see in the files themselves, with the names of their marker files.
    const MARKED: [(Self, &str); 5] = [
        (Self::Replaced, "replaced"),
        (Self::Cloned, "cloned"),
        (Self::Diverged, "diverged"),
        (Self::Removed, "removed"),
        (Self::RolledBack, "rolled-back"),
    ];

    /// The cause with which the directory is marked for this identity.
    pub(crate) fn marked(data: &DataDir, identity: Identity) -> Option<Self> {
        let found = Self::MARKED
            .into_iter()
            .find(|(_, name)| data.has_mark(&marker(name, identity)));
        found.map(|(cause, _)| cause)
    }

    /// Makes the next start find this cause.
    pub(crate) fn mark(&self, data: &DataDir, identity: Identity) -> io::Result<()> {
        let found = Self::MARKED.into_iter().find(|(cause, _)| cause == self);
        found.map_or(Ok(()), |(_, name)| data.set_mark(&marker(name, identity)))
    }

    /// Whether the disk only lacks data. Its member may then use its node id again after a repair.
    pub(crate) const fn is_repairable(&self) -> bool {
        matches!(self, Self::Damaged(..) | Self::Unsynced | Self::RolledBack)
    }

    pub(crate) fn sentence(&self, Identity { node_id, group_id }: Identity) -> String {
        match self {
            Self::Damaged(_, what) => what.clone(),
            Self::Unsynced => {
                "the machine went down and its log was not synced (relaxed durability)".to_owned()
            }
            Self::Unidentified => "identity.json and member.json are missing or damaged".to_owned(),
            Self::RolledBack => {
                format!(
                    "the disk of node {node_id} was rolled back: it lacks log entries that it had acknowledged"
                )
            }
            Self::Cloned => format!("the data directory is a copy: another process runs as node {node_id}"),
            Self::Removed => format!("node {node_id} was removed from its group"),
            Self::Replaced => format!("disaster recovery has replaced the group {group_id}"),
            Self::Diverged => format!("the state of node {node_id} differed from the majority's"),
        }
    }
}

/// The name of a marker. The file is empty, so that it can be created on a full disk.
fn marker(cause: &str, Identity { group_id, node_id }: Identity) -> String {
    format!("{QUARANTINE}{cause}.{group_id}.{node_id}")
}

/// The intact parts of a disk in quarantine. They stay readable after a replacement has moved their files.
pub(crate) struct Remains {
    /// The nil UUID and node 0 if the identity is lost.
    pub(crate) identity: Identity,
    pub(crate) cause: Cause,
    pub(crate) log: Salvage,
    pub(crate) snapshot: Option<SnapshotData>,
    pub(crate) roster: Roster,
    pub(crate) prospect: Mutex<Prospect>,
    /// Whether the administrator has asked for disaster recovery from this member.
    pub(crate) is_recovery_requested: AtomicBool,
    /// Whether another member has read this disk in order to create a new group with all of its entries.
    pub(crate) is_merged: AtomicBool,
}

/// The result of the last survey of the other members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Prospect {
    /// What the member waits for, and what the administrator can do.
    pub(crate) advice: String,
    /// Whether the member can be repaired in place.
    pub(crate) keeps_node_id: bool,
    /// The last entry that disaster recovery from this member would keep.
    pub(crate) last: Option<Position>,
}

impl Remains {
    /// Reads the whole log and the snapshot. Blocks.
    pub(crate) fn read(
        data: &DataDir,
        identity: Identity,
        cause: Cause,
        options: &wal::Options,
    ) -> io::Result<Self> {
        let snapshot = match SnapshotFile::new(data.path()).open() {
            Err(error) if is_damage(&error) => None,
            opened => opened?,
        };
        let record = data.record().filter(|record| record.identity == identity);
        let mut roster = record.map(|record| record.roster).unwrap_or_default();
        if let Some(snapshot) = &snapshot {
            roster.update(&Roster::of(&snapshot.meta.last_membership));
        }
        let log = Salvage::read(&data.log(), options, &mut |at, payload| {
            if let Some(membership) = codec::membership_in(payload) {
                roster.update(&Roster::new(Some(at), &membership));
            }
        })?;
        let remains = Self {
            identity,
            cause,
            log,
            snapshot,
            roster,
            prospect: Mutex::default(),
            is_recovery_requested: false.into(),
            is_merged: false.into(),
        };
        let prospect = Mutex::new(Prospect {
            keeps_node_id: remains.inventory("").knows_promises(),
            ..Prospect::default()
        });
        Ok(Self { prospect, ..remains })
    }

    pub(crate) fn inventory(&self, name: &str) -> Inventory {
        let mut log = self.log.outline().clone();
        let is_unsynced = self.cause == Cause::Unsynced && log.is_end_known;
        if !matches!(self.cause, Cause::Damaged(..)) {
            (log.is_end_known, log.is_term_known) = (false, false);
        }
        Inventory {
            name: name.to_owned(),
            node: self.cause.is_repairable().then_some(self.identity.node_id),
            has_leader: false,
            log,
            is_unsynced,
            snapshot: self.snapshot.as_ref().and_then(SnapshotData::position),
            roster: self.roster.clone(),
        }
    }
}
