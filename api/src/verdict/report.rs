//! What members tell each other about their health. Members of different versions exchange it as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Verdict;
use crate::admin::MemberStatus;
use crate::config::ServiceKind;

/// One member's account of itself and of its links to the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct MemberReport {
    /// The member's name.
    pub name: String,
    /// Its Raft node id; `None` before it has joined.
    pub node_id: Option<u64>,
    /// Its service, for the commands in advice.
    pub service: Option<ServiceKind>,
    /// Whether it runs in Kubernetes, which changes the advice.
    pub is_pod: bool,
    /// The node id of the leader that it knows.
    pub leader_id: Option<u64>,
    /// Whether it is the leader and holds its lease.
    pub leads: bool,
    /// Whether it leads, has opened its client port, and holds the virtual IPs.
    pub serves: bool,
    /// Whether it serves downloads from its own disk, without a quorum.
    pub serves_read_only: bool,
    /// Whether it is a witness.
    pub is_witness: bool,
    /// Whether it could serve clients as the leader.
    pub is_eligible: bool,
    /// Whether its disk is too full to store more of the log.
    pub is_disk_full: bool,
    /// Why it has not been ready for several seconds, or since it started.
    pub not_ready: Option<String>,
    /// The last log index that it has applied.
    pub applied_index: u64,
    /// Its faults that need the administrator.
    pub alarms: Vec<String>,
    /// Problems between members that it has learned by gossip.
    pub troubles: Vec<String>,
    /// Whether its connections to the leader's client port, at the virtual IP, fail.
    pub misses_client_port: bool,
    /// Whether such a connection has succeeded before, which shows that the site's network permits them.
    pub has_reached_client_port: bool,
    /// The membership, with this member's view of each of the others.
    pub members: Vec<SeenMember>,
    /// While the member runs from its own file: a keyed digest of each group option that is not at its default.
    pub options: Option<BTreeMap<String, String>>,
    /// The changed options that take effect only when it restarts.
    pub needs_restart: Vec<String>,
    /// The newest record of backups that it knows.
    pub backup: Option<BackupRecord>,
    /// Its verdict, if it leads.
    pub verdict: Option<Verdict>,
}

/// A member as another one sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SeenMember {
    /// The member's Raft node id.
    pub node_id: u64,
    /// Its name.
    pub name: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// Why requests to its peer port fail, if they do.
    pub unreachable: Option<String>,
    /// Whether it lacks entries that were committed several seconds ago. Only the leader knows.
    pub is_behind: bool,
    /// Whether its gossip has been missing for several seconds, although its peer port responds.
    pub is_gossip_missing: bool,
}

/// When a group was last backed up, and how often it should be. Times are seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupRecord {
    /// Grows with each change. Members adopt the greatest record.
    pub changed: u64,
    /// When the last backup was completed.
    pub completed: Option<u64>,
    /// When the age limit was set. It stands in for `completed` until the first backup.
    pub expected_since: u64,
    /// The age in seconds at which the last backup is stale; 0 for never.
    pub max_age_seconds: u64,
}

impl From<&MemberStatus> for MemberReport {
    /// Approximates the report of a member whose version has none.
    fn from(status: &MemberStatus) -> Self {
        let Some(detail) = &status.detail else {
            return Self::default();
        };
        let members = detail.members.iter().map(|member| SeenMember {
            node_id: member.node_id,
            name: member.name.clone(),
            voter: member.voter,
            unreachable: member.away.as_ref().map(|away| away.reason.clone()),
            ..SeenMember::default()
        });
        let neighbours = detail.neighbours.iter();
        Self {
            name: status.name.clone(),
            node_id: status.node_id,
            service: Some(status.service),
            leader_id: detail.leader_id.filter(|_| detail.ready),
            leads: status.leads(),
            serves: detail.serving,
            is_witness: detail.witness,
            is_eligible: !detail.witness,
            not_ready: (!detail.ready).then(|| "it has not caught up".to_owned()),
            applied_index: status.applied_index,
            alarms: Vec::from_iter(detail.alarm.clone()),
            troubles: neighbours
                .flat_map(|neighbours| neighbours.troubles.clone())
                .collect(),
            members: members.collect(),
            ..Self::default()
        }
    }
}
