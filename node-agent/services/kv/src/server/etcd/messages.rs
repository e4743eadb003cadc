//! Writes the messages of answers.

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::response_op::Response;
use etcd_api::etcdserverpb::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};

use crate::state::Key;
use crate::state::etcd::{Declined, Found, Pair, Record, StepDone, TxnDone};

/// A number of the store as protobuf has it.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(super) fn key(key: &Key) -> Bytes {
    Bytes::copy_from_slice(key)
}

fn key_value(name: &Key, record: Record) -> KeyValue {
    KeyValue {
        key: key(name),
        create_revision: signed(record.created),
        mod_revision: signed(record.modified),
        version: signed(record.version),
        lease: record.lease.cast_signed(),
        value: record.value.into(),
    }
}

pub(super) fn pair(pair: Pair) -> KeyValue {
    key_value(&pair.key, pair.record)
}

pub(super) fn found(found: Found, header: ResponseHeader) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: found.pairs.into_iter().map(pair).collect(),
        more: found.more,
        count: signed(found.count),
    }
}

pub(super) fn txn(done: TxnDone, header: ResponseHeader) -> TxnResponse {
    // The answers of steps name the revision alone.
    let inner = ResponseHeader {
        revision: header.revision,
        ..ResponseHeader::default()
    };
    let step = |step| ResponseOp {
        response: Some(match step {
            StepDone::Range(done) => Response::ResponseRange(found(done, inner)),
            StepDone::Put { previous } => Response::ResponsePut(PutResponse {
                header: Some(inner),
                prev_kv: previous.map(pair),
            }),
            StepDone::Delete { deleted, previous } => Response::ResponseDeleteRange(DeleteRangeResponse {
                header: Some(inner),
                deleted: signed(deleted),
                prev_kvs: previous.into_iter().map(pair).collect(),
            }),
            StepDone::Txn(done) => Response::ResponseTxn(txn(done, inner)),
        }),
    };
    TxnResponse {
        header: Some(header),
        succeeded: done.holds,
        responses: done.steps.into_iter().map(step).collect(),
    }
}

/// Why nothing was done, in etcd's words.
pub(super) const fn declined(why: Declined) -> Error {
    match why {
        Declined::NoLease => Error::LeaseNotFound,
        Declined::NoKey => Error::KeyNotFound,
        Declined::Compacted => Error::Compacted,
        Declined::Future => Error::FutureRev,
        Declined::LeaseExists => Error::LeaseExist,
        Declined::ForeignLease => Error::PermissionDenied,
    }
}
