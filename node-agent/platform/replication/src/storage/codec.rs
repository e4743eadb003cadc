//! The format of an entry's payload in the log and between peers. It is our own, because openraft promises no
//! stable format.
//!
//! ```text
//!  1 byte   the rest
//! | 0x00 | nothing                                      a blank entry
//! | 0x01 | stamp u64 LE (ms since the epoch) | command  the service's command (postcard)
//! | 0x02 | membership (postcard, MembershipV1)          voters and addresses
//! | 0x03 | (replaced version, ConfigVersion) (postcard)  the group's configuration; since log format 4
//! | 0x04 | KeyChange (postcard)                          the group's data keys; since log format 7
//! | 0x05 | Facts (postcard)                              the group's format and clocks; since log format 13
//! | 0x06 | stamp u64 LE | wall time u64 LE | command     a command whose two times differ; since log format 13
//! ```
//! The first byte is the kind. A kind is never reused; a new format gets a new one. The golden bytes are in the tests.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::contract::config::{ConfigVersion, KeyChange};
use crate::contract::group::NodeId;
use crate::storage::facts::{Facts, Stamp};
use crate::storage::types::{LeaderId, LogId, MemberNode, Membership, Proposal, Vote};

const KIND_BLANK: u8 = 0;
const KIND_COMMAND: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;
const KIND_CONFIG: u8 = 3;
const KIND_KEYS: u8 = 4;
const KIND_FACTS: u8 = 5;
const KIND_DATED_COMMAND: u8 = 6;
/// Length of the kind and the time stamp.
const COMMAND_HEADER_BYTES: usize = 9;
/// The same with the wall time.
const DATED_HEADER_BYTES: usize = 17;

/// A write probe is a configuration that replaces this version. None has that number, so every member ignores it.
pub(crate) const PROBE_FOLLOWS: u64 = u64::MAX;

pub(crate) type Payload = EntryPayload<Proposal, Membership>;

/// An entry payload that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Raft log entry payload unreadable: {0}")]
pub(crate) struct PayloadUnreadable(pub(crate) String);

#[derive(Serialize, Deserialize)]
struct MembershipV1 {
    configs: Vec<BTreeSet<NodeId>>,
    nodes: BTreeMap<NodeId, NodeV1>,
}

#[derive(Serialize, Deserialize)]
struct NodeV1 {
    name: String,
    peer_address: String,
    admin_address: String,
}

/// Encodes a serialised command with its times.
pub(crate) fn command_proposal(stamp: Stamp, command: &[u8]) -> Proposal {
    let is_dated = stamp.wall_ms != stamp.clock_ms;
    let mut bytes = BytesMut::with_capacity(DATED_HEADER_BYTES + command.len());
    bytes.put_u8(if is_dated {
        KIND_DATED_COMMAND
    } else {
        KIND_COMMAND
    });
    bytes.put_u64_le(stamp.clock_ms);
    if is_dated {
        bytes.put_u64_le(stamp.wall_ms);
    }
    bytes.put_slice(command);
    Proposal::from_payload(bytes.freeze())
}

/// A command whose two times are equal.
#[cfg(test)]
pub(crate) fn proposal(unix_ms: u64, command: &[u8]) -> Proposal {
    command_proposal(Stamp::new(unix_ms, 0), command)
}

/// The inverse of [`command_proposal`].
pub(crate) fn decode_command(payload: &Bytes) -> Result<(Stamp, Bytes), PayloadUnreadable> {
    if !is_command(payload) {
        return Err(PayloadUnreadable(format!(
            "{} bytes that are not a command",
            payload.len()
        )));
    }
    let mut rest = payload.clone();
    let (kind, clock_ms) = (rest.get_u8(), rest.get_u64_le());
    let wall_ms = if kind == KIND_COMMAND {
        clock_ms
    } else {
        rest.get_u64_le()
    };
    Ok((Stamp { clock_ms, wall_ms }, rest))
}

pub(crate) fn is_command(payload: &[u8]) -> bool {
    matches!(
        (payload.first(), payload.len()),
        (Some(&KIND_COMMAND), COMMAND_HEADER_BYTES..) | (Some(&KIND_DATED_COMMAND), DATED_HEADER_BYTES..)
    )
}

pub(crate) fn facts_proposal(facts: &Facts) -> Proposal {
    let bytes = postcard::to_extend(facts, vec![KIND_FACTS]);
    Proposal::from_payload(bytes.expect("numbers in memory always serialise").into())
}

/// The inverse of [`facts_proposal`]; `None` for another kind of entry.
pub(crate) fn decode_facts(proposal: &Proposal) -> Result<Option<Facts>, PayloadUnreadable> {
    let facts = proposal
        .payload()
        .strip_prefix(&[KIND_FACTS])
        .map(postcard::from_bytes);
    facts
        .transpose()
        .map_err(|error| PayloadUnreadable(format!("format and clocks: {error}")))
}

/// Encodes a version of the group's configuration that replaces the version `follows`.
pub(crate) fn config_proposal(follows: u64, next: &ConfigVersion) -> Proposal {
    let bytes = postcard::to_extend(&(follows, next), vec![KIND_CONFIG]);
    Proposal::from_payload(
        bytes
            .expect("numbers and bytes in memory always serialise")
            .into(),
    )
}

/// The inverse of [`config_proposal`]; `None` for a service's command.
pub(crate) fn decode_config(proposal: &Proposal) -> Result<Option<(u64, ConfigVersion)>, PayloadUnreadable> {
    let Some((&KIND_CONFIG, body)) = proposal.payload().split_first() else {
        return Ok(None);
    };
    let decoded = postcard::from_bytes(body).map(Some);
    decoded.map_err(|error| PayloadUnreadable(format!("configuration: {error}")))
}

pub(crate) fn keys_proposal(change: &KeyChange) -> Proposal {
    let bytes = postcard::to_extend(change, vec![KIND_KEYS]);
    Proposal::from_payload(
        bytes
            .expect("numbers and bytes in memory always serialise")
            .into(),
    )
}

/// The inverse of [`keys_proposal`]; `None` for another kind of entry.
pub(crate) fn decode_keys(proposal: &Proposal) -> Result<Option<KeyChange>, PayloadUnreadable> {
    let change = proposal
        .payload()
        .strip_prefix(&[KIND_KEYS])
        .map(postcard::from_bytes);
    change
        .transpose()
        .map_err(|error| PayloadUnreadable(format!("data keys: {error}")))
}

/// Encodes an entry's payload. The bytes of a command are shared, not copied.
pub(crate) fn encode(payload: &Payload) -> Bytes {
    match payload {
        EntryPayload::Blank => Bytes::from_static(&[KIND_BLANK]),
        EntryPayload::Normal(proposal) => proposal.payload().clone(),
        EntryPayload::Membership(membership) => {
            let mut bytes = vec![KIND_MEMBERSHIP];
            bytes.extend(encode_membership(membership));
            bytes.into()
        }
    }
}

/// The inverse of [`encode`].
pub(crate) fn decode(payload: &Bytes) -> Result<Payload, PayloadUnreadable> {
    match payload.first() {
        Some(&KIND_BLANK) if payload.len() == 1 => Ok(EntryPayload::Blank),
        _ if is_command(payload) => Ok(EntryPayload::Normal(Proposal::from_payload(payload.clone()))),
        Some(&(KIND_CONFIG | KIND_KEYS | KIND_FACTS)) => {
            Ok(EntryPayload::Normal(Proposal::from_payload(payload.clone())))
        }
        Some(&KIND_MEMBERSHIP) => Ok(EntryPayload::Membership(decode_membership(&payload[1..])?)),
        kind => Err(PayloadUnreadable(format!(
            "{} bytes of kind {kind:?}",
            payload.len()
        ))),
    }
}

/// The membership in an entry's payload, if it has one.
pub(crate) fn membership_in(payload: &[u8]) -> Option<Membership> {
    decode_membership(payload.strip_prefix(&[KIND_MEMBERSHIP])?).ok()
}

/// Encodes a membership in postcard.
pub(crate) fn encode_membership(membership: &Membership) -> Vec<u8> {
    let value = MembershipV1 {
        configs: membership.get_joint_config().clone(),
        nodes: membership
            .nodes()
            .map(|(id, node)| {
                let node = NodeV1 {
                    name: node.name.clone(),
                    peer_address: node.peer_address.clone(),
                    admin_address: node.admin_address.clone(),
                };
                (*id, node)
            })
            .collect(),
    };
    postcard::to_allocvec(&value).expect("sets, maps and strings in memory always serialise")
}

/// The inverse of [`encode_membership`].
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<Membership, PayloadUnreadable> {
    let value: MembershipV1 =
        postcard::from_bytes(bytes).map_err(|error| PayloadUnreadable(format!("membership: {error}")))?;
    if value.configs.is_empty() && value.nodes.is_empty() {
        return Ok(Membership::default());
    }
    let nodes: BTreeMap<NodeId, MemberNode> = value
        .nodes
        .into_iter()
        .map(|(id, node)| {
            let node = MemberNode {
                name: node.name,
                peer_address: node.peer_address,
                admin_address: node.admin_address,
            };
            (id, node)
        })
        .collect();
    Membership::new(value.configs, nodes).map_err(|error| PayloadUnreadable(format!("membership: {error}")))
}

/// Converts openraft's log id to the WAL's type.
pub(crate) fn position(id: &LogId) -> wal::Position {
    wal::Position {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

/// The inverse of [`position`].
pub(crate) fn log_id(position: wal::Position) -> LogId {
    LogId::new(
        LeaderId {
            term: position.term,
            node_id: position.node,
        },
        position.index,
    )
}

/// Converts openraft's vote to the WAL's type.
pub(crate) fn stored_vote(vote: &Vote) -> wal::Vote {
    wal::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

/// The inverse of [`stored_vote`].
pub(crate) fn vote(stored: wal::Vote) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: stored.term,
            node_id: stored.node,
        },
        committed: stored.committed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership() -> Membership {
        let node = MemberNode {
            name: "tftp-0".into(),
            peer_address: "127.0.0.1:7401".into(),
            admin_address: "127.0.0.1:9401".into(),
        };
        Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, node)])).unwrap()
    }

    #[test]
    fn golden_bytes_of_every_kind() {
        assert_eq!(&encode(&EntryPayload::Blank)[..], [0]);
        let command = EntryPayload::Normal(proposal(0x0102, b"hi"));
        assert_eq!(&encode(&command)[..], [1, 2, 1, 0, 0, 0, 0, 0, 0, b'h', b'i']);
        let bytes = encode(&EntryPayload::Membership(membership()));
        let mut golden = vec![2, 1, 1, 1, 1, 1, 6];
        golden.extend(b"tftp-0\x0e127.0.0.1:7401\x0e127.0.0.1:9401");
        assert_eq!(&bytes[..], golden);
    }

    #[test]
    fn every_kind_survives_a_round_trip() {
        let command = EntryPayload::Normal(proposal(7, b"command"));
        for payload in [
            EntryPayload::Blank,
            command,
            EntryPayload::Membership(membership()),
        ] {
            assert_eq!(decode(&encode(&payload)).unwrap(), payload);
        }
    }

    #[test]
    fn unknown_kinds_and_short_payloads_are_refused() {
        for bytes in [&[][..], &[9], &[1, 2], &[2, 255], &[0, 1], &[6; 16]] {
            assert!(decode(&Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn an_entry_with_keys_has_these_bytes() {
        let change = KeyChange::Keys {
            former: "a".into(),
            next: "bc".into(),
        };
        let proposal = keys_proposal(&change);
        assert_eq!(&proposal.payload()[..], b"\x04\x00\x01a\x02bc");
        assert_eq!(decode_keys(&proposal), Ok(Some(change)));
    }

    #[test]
    fn a_configuration_entry_has_these_bytes() {
        let next = ConfigVersion {
            version: 2,
            unix_ms: 5,
            bytes: Bytes::from_static(b"ab"),
        };
        let proposal = config_proposal(1, &next);
        assert_eq!(&proposal.payload()[..], b"\x03\x01\x02\x05\x02ab");
        assert_eq!(decode_config(&proposal), Ok(Some((1, next))));
    }

    #[test]
    fn entries_of_format_13_have_these_bytes() {
        let facts = Facts {
            format: 13,
            wall_offset_ms: -2,
            boot: Some((*b"0123456789abcdef", 3)),
        };
        let entry = facts_proposal(&facts);
        assert_eq!(&entry.payload()[..], b"\x05\x0d\x03\x010123456789abcdef\x06");
        assert_eq!(decode_facts(&entry), Ok(Some(facts)));
        let command = command_proposal(Stamp::new(9, -2), b"hi");
        assert_eq!(
            &command.payload()[..],
            b"\x06\x09\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0hi"
        );
        assert_eq!(
            decode_command(command.payload()),
            Ok((Stamp::new(9, -2), "hi".into()))
        );
        for entry in [entry, command] {
            assert_eq!(decode(entry.payload()), Ok(EntryPayload::Normal(entry)));
        }
    }
}
