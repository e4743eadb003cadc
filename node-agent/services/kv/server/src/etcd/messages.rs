//! Builds etcd's small response messages, whose values must be loaded.

use bytes::Bytes;
use etcd_api::etcdserverpb::response_op::Response;
use etcd_api::etcdserverpb::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};
use kv_core::Key;
use kv_core::etcd::{Found, Pair, Record, StepDone, TxnDone};

use crate::transport::outgoing::shared;

/// Converts one of the store's numbers to protobuf's `int64`, saturating.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(crate) fn key(key: &Key) -> Bytes {
    Bytes::copy_from_slice(key)
}

fn key_value(name: &Key, record: Record) -> KeyValue {
    KeyValue {
        key: key(name),
        create_revision: signed(record.created),
        mod_revision: signed(record.modified),
        version: signed(record.version),
        lease: record.lease.cast_signed(),
        value: shared(&record.value),
    }
}

pub(crate) fn pair(pair: Pair) -> KeyValue {
    key_value(&pair.key, pair.record)
}

pub(crate) fn found(found: Found, header: ResponseHeader) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: found.pairs.into_iter().map(pair).collect(),
        more: found.more,
        count: signed(found.count),
    }
}

/// The response to a transaction. `header` has the revision after the transaction.
pub(crate) fn txn(done: TxnDone, header: ResponseHeader) -> TxnResponse {
    let mut revision = header.revision - i64::from(done.changes());
    TxnResponse {
        header: Some(header),
        ..steps(done, &mut revision, header.revision)
    }
}

/// The response header for one step of a transaction. As in etcd, it has the revision that the step saw. That is the
/// revision before the transaction until the first write, and `after` from that write on.
pub(crate) fn step_header(step: &StepDone, revision: &mut i64, after: i64) -> ResponseHeader {
    if matches!(step, StepDone::Put { .. } | StepDone::Delete { deleted: 1.., .. }) {
        *revision = after;
    }
    ResponseHeader {
        revision: *revision,
        ..ResponseHeader::default()
    }
}

/// The response to a nested transaction, whose header has no revision.
fn steps(done: TxnDone, revision: &mut i64, after: i64) -> TxnResponse {
    let step = |step| {
        let header = step_header(&step, revision, after);
        let response = match step {
            StepDone::Range(done) => Response::ResponseRange(found(done, header)),
            StepDone::Put { previous } => Response::ResponsePut(PutResponse {
                header: Some(header),
                prev_kv: previous.map(pair),
            }),
            StepDone::Delete { deleted, previous } => Response::ResponseDeleteRange(DeleteRangeResponse {
                header: Some(header),
                deleted: signed(deleted),
                prev_kvs: previous.into_iter().map(pair).collect(),
            }),
            StepDone::Txn(done) => Response::ResponseTxn(steps(done, revision, after)),
        };
        ResponseOp {
            response: Some(response),
        }
    };
    TxnResponse {
        header: Some(ResponseHeader::default()),
        succeeded: done.holds,
        responses: done.steps.into_iter().map(step).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revisions(response: &TxnResponse) -> Vec<i64> {
        let steps = response
            .responses
            .iter()
            .flat_map(|op| match op.response.as_ref().unwrap() {
                Response::ResponseRange(range) => vec![range.header.unwrap().revision],
                Response::ResponsePut(put) => vec![put.header.unwrap().revision],
                Response::ResponseDeleteRange(delete) => vec![delete.header.unwrap().revision],
                Response::ResponseTxn(inner) => revisions(inner),
            });
        response
            .header
            .iter()
            .map(|header| header.revision)
            .chain(steps)
            .collect()
    }

    // The expected revisions are those that etcd 3.6.7 returns.
    #[test]
    fn steps_before_the_first_change_name_the_revision_before_the_transaction() {
        let range = || StepDone::Range(Found::default());
        let no_delete = || StepDone::Delete {
            deleted: 0,
            previous: Vec::new(),
        };
        let done = |steps| TxnDone { holds: true, steps };
        let header = ResponseHeader {
            revision: 3,
            ..ResponseHeader::default()
        };
        let inner = StepDone::Txn(done(vec![range(), StepDone::Put { previous: None }, range()]));
        let changing = done(vec![range(), no_delete(), inner, range(), no_delete()]);
        assert_eq!(revisions(&txn(changing, header)), [3, 2, 2, 0, 2, 3, 3, 3, 3]);
        assert_eq!(
            revisions(&txn(done(vec![range(), no_delete()]), header)),
            [3, 3, 3]
        );
    }
}
