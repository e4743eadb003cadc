//! The youngest log entries in words, for people who look at a member.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;

use base::blocking;
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver as _;
use wal::Wal;

use crate::NodeId;
use crate::member::Member;
use crate::raft::codec;
use crate::raft::state_machine::Machine;
use crate::raft::types::Membership;

/// Bytes of entries that one look reads at most, unless the last entry alone is larger.
const BYTES_MAX: u64 = 1 << 20;
/// Names that are listed; further ones are only counted.
const NAMES_MAX: usize = 5;
/// Characters of a name that are shown.
const NAME_CHARS_MAX: usize = 100;

/// A log entry, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The Raft term of the leader that wrote it.
    pub term: u64,
    /// When the leader wrote it, in milliseconds since the Unix epoch. Only a service's commands have a time.
    pub unix_ms: Option<u64>,
    /// What the entry does.
    pub words: Words,
}

/// What a log entry does, in words.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Words {
    /// What is done, without any name: `put`, or `2 × put, delete`.
    pub what: Cow<'static, str>,
    /// What it is done to, such as the names of keys or files; may be empty. A service that lets only some
    /// people see names has to hide them.
    pub names: String,
}

impl Words {
    /// Describes one or several changes: each is what is done, and the name that it is done to, if it has one.
    pub fn of<N: Display>(changes: impl IntoIterator<Item = (&'static str, Option<N>)>) -> Self {
        let (mut whats, mut names, mut more) = (Vec::<(&str, u64)>::new(), Vec::new(), 0_u64);
        for (what, name) in changes {
            match whats.iter_mut().find(|(known, _)| *known == what) {
                Some((_, times)) => *times += 1,
                None => whats.push((what, 1)),
            }
            match name {
                Some(name) if names.len() < NAMES_MAX => names.push(short(&name.to_string())),
                Some(_) => more += 1,
                None => {}
            }
        }
        let what = match whats[..] {
            [(what, 1)] => what.into(),
            _ => {
                let counted = whats.iter().map(|(what, times)| match times {
                    1 => (*what).to_owned(),
                    _ => format!("{times} × {what}"),
                });
                counted.collect::<Vec<_>>().join(", ").into()
            }
        };
        let mut names = names.join(", ");
        if more > 0 {
            names.push_str(&format!(" and {more} more"));
        }
        Self { what, names }
    }
}

fn short(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

/// The youngest entries of the member's log, at most `entries_max`, the newest first.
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
                (None, Words::of([("new leader", Some(leader))]))
            }
            EntryPayload::Membership(membership) => (None, members(&membership)),
            EntryPayload::Normal(proposal) => {
                let (unix_ms, command) = codec::decode_command(proposal.payload()).map_err(unreadable)?;
                (Some(unix_ms), machine.describe(&command))
            }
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

fn members(membership: &Membership) -> Words {
    // Between two sets of voters, both have a say (Raft, 6: joint consensus).
    let what = match membership.get_joint_config().len() {
        0 | 1 => "members are",
        _ => "voters change among",
    };
    let voters: Vec<NodeId> = membership.voter_ids().collect();
    Words::of([(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_changes_are_counted_and_long_lists_are_cut() {
        let one = Words::of([("put", Some("a"))]);
        assert_eq!((&*one.what, one.names.as_str()), ("put", "a"));
        let keys = ["a", "b", "c", "d", "e", "f", "g"].map(|key| ("put", Some(key)));
        let many = Words::of(keys.into_iter().chain([("expire", None), ("delete", Some("h"))]));
        assert_eq!(many.what, "7 × put, expire, delete");
        assert_eq!(many.names, "a, b, c, d, e and 3 more");
        let long = Words::of([("put", Some("ü".repeat(200)))]);
        assert_eq!(long.names, format!("{}…", "ü".repeat(NAME_CHARS_MAX)));
    }
}
