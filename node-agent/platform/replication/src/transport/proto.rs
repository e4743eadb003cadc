//! The peer protocol, which `e2e/run protocols` generates from `proto/peer.proto`, and its conversions to and from
//! openraft's types.

#![expect(
    private_interfaces,
    reason = "the generated types are public in a private module"
)]

use bytes::Bytes;
use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest as RaftVoteRequest, VoteResponse};
use tonic::Status;

use crate::storage::codec;
use crate::storage::types::{self, TypeConfig};

#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    clippy::disallowed_types,
    reason = "generated code"
)]
mod generated {
    include!("../../proto/peer.rs");
}

/// Response metadata of `WatchConfig`: whether the group has a configuration for edge caches. Its value is `true`, `false`
/// or `unknown`. Only members below the format floor omit it.
pub(crate) const HAS_CONFIG: &str = "quorate-has-config";

pub(crate) use generated::*;

/// The result of an append: all entries were stored, a prefix of them was stored, or the reason why none was.
pub(crate) type Appended = openraft::raft::AppendResult<TypeConfig>;

fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("the message lacks its field {field}"))
}

impl From<&types::LogId> for LogId {
    fn from(id: &types::LogId) -> Self {
        let position = codec::position(id);
        Self {
            term: position.term,
            node: position.node,
            index: position.index,
        }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        codec::log_id(wal::Position {
            term: id.term,
            node: id.node,
            index: id.index,
        })
    }
}

impl From<&types::Vote> for VoteValue {
    fn from(vote: &types::Vote) -> Self {
        let stored = codec::stored_vote(vote);
        Self {
            term: stored.term,
            node: stored.node,
            committed: stored.committed,
        }
    }
}

impl From<VoteValue> for types::Vote {
    fn from(vote: VoteValue) -> Self {
        codec::vote(wal::Vote {
            term: vote.term,
            node: vote.node,
            committed: vote.committed,
        })
    }
}

impl From<AppendEntriesRequest<TypeConfig>> for AppendRequest {
    fn from(request: AppendEntriesRequest<TypeConfig>) -> Self {
        let entries = request.entries.iter().map(|entry| Entry {
            id: Some((&entry.log_id).into()),
            payload: codec::encode(&entry.payload),
        });
        Self {
            vote: Some((&request.vote).into()),
            prev: request.prev_log_id.as_ref().map(Into::into),
            entries: entries.collect(),
            leader_commit: request.leader_commit.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<AppendRequest> for AppendEntriesRequest<TypeConfig> {
    type Error = Status;

    fn try_from(request: AppendRequest) -> Result<Self, Status> {
        let entries = request.entries.into_iter().map(|entry| {
            let id = entry.id.ok_or_else(|| missing("entries.id"))?;
            let payload: &Bytes = &entry.payload;
            let payload =
                codec::decode(payload).map_err(|error| Status::invalid_argument(error.to_string()))?;
            Ok(types::Entry::new(id.into(), payload))
        });
        Ok(Self {
            vote: request.vote.ok_or_else(|| missing("vote"))?.into(),
            prev_log_id: request.prev.map(Into::into),
            entries: entries.collect::<Result<_, Status>>()?,
            leader_commit: request.leader_commit.map(Into::into),
        })
    }
}

impl From<Appended> for AppendReply {
    fn from(appended: Appended) -> Self {
        let result = match &appended {
            Ok(None) => append_reply::Result::Success(Empty {}),
            Ok(Some(id)) => append_reply::Result::Partial(id.into()),
            Err(AppendError::Conflict { log_id, hint: _ }) => append_reply::Result::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => append_reply::Result::HigherVote(vote.into()),
        };
        Self { result: Some(result) }
    }
}

impl TryFrom<AppendReply> for Appended {
    type Error = Status;

    fn try_from(reply: AppendReply) -> Result<Self, Status> {
        Ok(match reply.result.ok_or_else(|| missing("result"))? {
            append_reply::Result::Success(Empty {}) => Ok(None),
            append_reply::Result::Partial(id) => Ok(Some(id.into())),
            append_reply::Result::Conflict(id) => Err(AppendError::Conflict {
                log_id: id.into(),
                hint: None,
            }),
            append_reply::Result::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

impl From<RaftVoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: RaftVoteRequest<TypeConfig>) -> Self {
        Self {
            vote: Some((&request.vote).into()),
            last: request.last_log_id.as_ref().map(Into::into),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            transfer_from: request.leadership_transfer_from.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<VoteRequest> for RaftVoteRequest<TypeConfig> {
    type Error = Status;

    fn try_from(request: VoteRequest) -> Result<Self, Status> {
        Ok(Self {
            vote: request.vote.ok_or_else(|| missing("vote"))?.into(),
            last_log_id: request.last.map(Into::into),
            leadership_transfer_from: request.transfer_from.map(Into::into),
        })
    }
}

impl From<VoteResponse<TypeConfig>> for VoteReply {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self {
            vote: Some((&response.vote).into()),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<VoteReply> for VoteResponse<TypeConfig> {
    type Error = Status;

    fn try_from(reply: VoteReply) -> Result<Self, Status> {
        let vote: types::Vote = reply.vote.ok_or_else(|| missing("vote"))?.into();
        Ok(Self::new(vote, reply.last.map(Into::into), reply.granted))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::storage::types::Vote;

    #[test]
    fn transfer_vote_has_these_bytes() {
        let leader = Vote::new_committed(7, 1);
        let mut request = RaftVoteRequest::<TypeConfig>::new(Vote::new(8, 2), None);
        request.leadership_transfer_from = Some(leader);
        let bytes = VoteRequest::from(request).encode_to_vec();
        assert_eq!(
            bytes,
            [
                0x0a, 4, 0x08, 8, 0x10, 2, 0x18, 1, 0x22, 6, 0x08, 7, 0x10, 1, 0x18, 1
            ]
        );
        let decoded = RaftVoteRequest::<TypeConfig>::try_from(VoteRequest::decode(&bytes[..]).unwrap());
        assert_eq!(decoded.unwrap().leadership_transfer_from, Some(leader));
    }
}
