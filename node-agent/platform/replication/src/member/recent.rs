//! Summarises the newest log entries for administrators.

use std::collections::BTreeMap;
use std::io;

use base::blocking;
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver as _;
use wal::Wal;

use crate::contract::group::NodeId;
use crate::contract::summary::EntrySummary;
use crate::member::Member;
use crate::raft::state_machine::Machine;
use crate::storage::codec;
use crate::storage::types::Membership;

/// Maximum bytes of entries read for one listing, unless the last entry alone is larger.
const BYTES_MAX: u64 = 1 << 20;

/// A summary of one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The Raft term of the leader that wrote it.
    pub term: u64,
    /// When the leader wrote it, in milliseconds since the Unix epoch. Raft's own entries have no time.
    pub unix_ms: Option<u64>,
    /// What the entry does.
    pub words: EntrySummary,
}

/// Summarises up to `entries_max` entries of the member's log, newest first.
pub(crate) async fn recent(member: &Member, entries_max: u64) -> io::Result<Vec<RecentEntry>> {
    let Some(running) = member.running() else {
        return Ok(Vec::new());
    };
    let names: BTreeMap<NodeId, String> = {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(id, node)| (*id, node.name.clone())).collect()
    };
    let (wal, machine) = (running.wal.clone(), member.applied.clone());
    blocking(move || read(&wal, &*machine, &names, entries_max)).await?
}

fn read(
    wal: &Wal,
    machine: &dyn Machine,
    names: &BTreeMap<NodeId, String>,
    entries_max: u64,
) -> io::Result<Vec<RecentEntry>> {
    let last = wal.last().map_or(0, |last| last.index);
    let fit = wal.before_youngest(last, BYTES_MAX) + 1;
    let first = fit.max((last + 1).saturating_sub(entries_max)).min(last);
    let entries = wal.entries(first..last + 1, usize::MAX)?;
    let describe = |entry: &wal::Entry| {
        let unreadable = |error: codec::PayloadUnreadable| io::Error::new(io::ErrorKind::InvalidData, error);
        let (unix_ms, words) = match codec::decode(&entry.payload).map_err(unreadable)? {
            EntryPayload::Blank => {
                let leader = names.get(&entry.position.node);
                let leader = leader.map_or_else(|| format!("node {}", entry.position.node), Clone::clone);
                (None, EntrySummary::of([("new leader", Some(leader))]))
            }
            EntryPayload::Membership(membership) => (None, members(&membership)),
            EntryPayload::Normal(proposal)
                if codec::decode_keys(&proposal).map_err(unreadable)?.is_some() =>
            {
                (
                    None,
                    EntrySummary::of([("change of encryption keys", None::<&str>)]),
                )
            }
            EntryPayload::Normal(proposal)
                if codec::decode_facts(&proposal).map_err(unreadable)?.is_some() =>
            {
                (None, EntrySummary::of([("format and clocks", None::<&str>)]))
            }
            EntryPayload::Normal(proposal) => match codec::decode_config(&proposal).map_err(unreadable)? {
                Some((codec::PROBE_FOLLOWS, _)) => {
                    (None, EntrySummary::of([("write probe", None::<String>)]))
                }
                Some((_, next)) => {
                    let version = Some(format!("version {}", next.version));
                    (Some(next.unix_ms), EntrySummary::of([("configuration", version)]))
                }
                None => {
                    let (stamp, command) = codec::decode_command(proposal.payload()).map_err(unreadable)?;
                    (Some(stamp.wall_ms), machine.describe(&command))
                }
            },
        };
        Ok(RecentEntry {
            index: entry.position.index,
            term: entry.position.term,
            unix_ms,
            words,
        })
    };
    entries.iter().rev().map(describe).collect()
}

fn members(membership: &Membership) -> EntrySummary {
    // Two voter sets mean joint consensus (Raft paper, §6).
    let what = match membership.get_joint_config().len() {
        0 | 1 => "members are",
        _ => "voters change among",
    };
    let voters: Vec<NodeId> = membership.voter_ids().collect();
    EntrySummary::of([(
        what,
        Some(
            membership
                .nodes()
                .map(|(id, node)| match voters.contains(id) {
                    true => node.name.clone(),
                    false => format!("{} (learner)", node.name),
                })
                .collect::<Vec<_>>()
                .join(", "),
        ),
    )])
}
