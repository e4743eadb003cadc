//! Converts etcd's request messages, with the validation that etcd performs before it accesses any key.

use std::collections::BTreeSet;

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_api::etcdserverpb::request_op::Request;
use etcd_api::etcdserverpb::{self as messages, RequestOp};
use kv_core::etcd::{Compare, Delete, End, Field, Order, Put, Range, Relation, Span, Step, Target, Txn};
use kv_core::{Key, Value};

/// A transaction may have this many comparisons and operations in total, including nested transactions, or three full lists
/// of them if that is more. The duplicate-key check is quadratic in it.
const ALL_OPS_MAX: usize = 1024;
/// Maximum nesting depth below the outermost transaction.
const DEPTH_MAX: usize = 8;

/// Converts an `int64` field in which negative values mean the same as 0.
pub(crate) fn natural(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

/// Converts a key range. An empty `end` means the single key, and a zero byte means all keys from `key` on.
pub(crate) fn span(key: &Bytes, end: &Bytes) -> Result<Span, Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    Ok(Span {
        key: Key::from(&key[..]),
        end: match &end[..] {
            [] => End::Here,
            [0] => End::Nowhere,
            end => End::Before(Key::from(end)),
        },
    })
}

pub(crate) fn range(message: &messages::RangeRequest) -> Result<Range, Error> {
    let (order, target) = (
        SortOrder::try_from(message.sort_order).map_err(|_| Error::InvalidSortOption)?,
        SortTarget::try_from(message.sort_target).map_err(|_| Error::InvalidSortOption)?,
    );
    let by = match target {
        SortTarget::Key => Field::Key,
        SortTarget::Version => Field::Version,
        SortTarget::Create => Field::Created,
        SortTarget::Mod => Field::Modified,
        SortTarget::Value => Field::Value,
    };
    let falls = order == SortOrder::Descend;
    let between = |from, to| (natural(from), natural(to));
    Ok(Range {
        span: span(&message.key, &message.range_end)?,
        revision: natural(message.revision),
        limit: natural(message.limit),
        // Ascending key order is the default, and needs no sort.
        order: (by != Field::Key || falls).then_some(Order { by, falls }),
        keys_only: message.keys_only,
        count_only: message.count_only,
        modified: between(message.min_mod_revision, message.max_mod_revision),
        created: between(message.min_create_revision, message.max_create_revision),
    })
}

pub(crate) fn put(message: &messages::PutRequest) -> Result<Put, Error> {
    if message.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if message.ignore_value && !message.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if message.ignore_lease && message.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(Put {
        key: Key::from(&message.key[..]),
        value: (!message.ignore_value).then(|| Value::from(&message.value[..])),
        lease: (!message.ignore_lease).then_some(message.lease.cast_unsigned()),
        previous: message.prev_kv,
    })
}

pub(crate) fn delete(message: &messages::DeleteRangeRequest) -> Result<Delete, Error> {
    Ok(Delete {
        span: span(&message.key, &message.range_end)?,
        previous: message.prev_kv,
    })
}

/// `ops_max` limits the comparisons, and the operations of each branch.
pub(crate) fn txn(message: &messages::TxnRequest, ops_max: usize) -> Result<Txn, Error> {
    let txn = txn_within(message, 1 + DEPTH_MAX, ops_max)?;
    if ops(&txn) > ALL_OPS_MAX.max(3 * ops_max) {
        return Err(Error::TooManyOps);
    }
    WrittenKeys::by(&txn.then)?;
    WrittenKeys::by(&txn.otherwise)?;
    Ok(txn)
}

/// Whether a transaction has only serializable reads, which a member serves without a quorum.
pub(crate) fn is_serializable(message: &messages::TxnRequest) -> bool {
    let mut ops = message.success.iter().chain(&message.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

fn ops(txn: &Txn) -> usize {
    let steps = txn.steps().map(|step| match step {
        Step::Txn(txn) => 1 + ops(txn),
        Step::Range(_) | Step::Put(_) | Step::Delete(_) => 1,
    });
    txn.compare.len() + steps.sum::<usize>()
}

fn txn_within(message: &messages::TxnRequest, depth: usize, ops_max: usize) -> Result<Txn, Error> {
    let most = message
        .compare
        .len()
        .max(message.success.len())
        .max(message.failure.len());
    let depth = depth.checked_sub(1).filter(|_| most <= ops_max);
    let depth = depth.ok_or(Error::TooManyOps)?;
    let steps = |ops: &[RequestOp]| {
        ops.iter()
            .map(|op| step(op, depth, ops_max))
            .collect::<Result<_, _>>()
    };
    Ok(Txn {
        compare: message.compare.iter().map(compare).collect::<Result<_, _>>()?,
        then: steps(&message.success)?,
        otherwise: steps(&message.failure)?,
    })
}

fn step(op: &RequestOp, depth: usize, ops_max: usize) -> Result<Step, Error> {
    Ok(match &op.request {
        Some(Request::RequestRange(message)) => Step::Range(range(message)?),
        Some(Request::RequestPut(message)) => Step::Put(put(message)?),
        Some(Request::RequestDeleteRange(message)) => Step::Delete(delete(message)?),
        Some(Request::RequestTxn(message)) => Step::Txn(Box::new(txn_within(message, depth, ops_max)?)),
        // etcd returns the same error for an unknown operation.
        None => return Err(Error::KeyNotFound),
    })
}

fn compare(message: &messages::Compare) -> Result<Compare, Error> {
    // An omitted operand counts as 0, and an unknown relation as equality.
    let relation = match CompareResult::try_from(message.result).unwrap_or(CompareResult::Equal) {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let number = |target: fn(u64) -> Target, number: i64| match (u64::try_from(number), relation) {
        (Ok(number), _) => (relation, target(number)),
        // The operand is negative, and the store has no negative numbers. So the comparison is always true or always
        // false.
        (Err(_), Relation::Greater | Relation::NotEqual) => (Relation::Less, target(u64::MAX)),
        (Err(_), Relation::Equal | Relation::Less) => (Relation::Less, target(0)),
    };
    // `target` selects the field to compare. An operand of another kind counts as omitted.
    let target = CompareTarget::try_from(message.target).unwrap_or(CompareTarget::Version);
    let (relation, target) = match (target, &message.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(version))) => number(Target::Version, *version),
        (CompareTarget::Version, _) => number(Target::Version, 0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(at))) => number(Target::Created, *at),
        (CompareTarget::Create, _) => number(Target::Created, 0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(at))) => number(Target::Modified, *at),
        (CompareTarget::Mod, _) => number(Target::Modified, 0),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => {
            (relation, Target::Value(Value::from(&value[..])))
        }
        (CompareTarget::Value, _) => (relation, Target::Value(Value::empty())),
        (CompareTarget::Lease, Some(TargetUnion::Lease(lease)))
            if matches!(relation, Relation::Greater | Relation::Less) =>
        {
            number(Target::Lease, *lease)
        }
        // A client may have chosen a negative lease ID, which the store holds as a large unsigned one.
        (CompareTarget::Lease, Some(TargetUnion::Lease(lease))) => {
            (relation, Target::Lease(lease.cast_unsigned()))
        }
        (CompareTarget::Lease, _) => number(Target::Lease, 0),
    };
    Ok(Compare {
        span: span(&message.key, &message.range_end)?,
        relation,
        target,
    })
}

/// The keys that a branch writes. No key may be written twice, because both changes would have the same revision.
#[derive(Default)]
struct WrittenKeys<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a Span>,
}

impl<'a> WrittenKeys<'a> {
    fn by(steps: &'a [Step]) -> Result<Self, Error> {
        let mut written = Self::default();
        for step in steps {
            // etcd's own check overlooks deletions without an upper bound.
            if let Step::Delete(delete) = step
                && delete.span.end != End::Nowhere
            {
                written.deletes.push(&delete.span);
            }
        }
        for step in steps {
            if let Step::Txn(txn) = step {
                // Only one of the two branches runs, so they may write the same keys.
                let (then, otherwise) = (Self::by(&txn.then)?, Self::by(&txn.otherwise)?);
                let mut puts = then.puts;
                puts.extend(otherwise.puts);
                puts.into_iter().try_for_each(|key| written.put(key))?;
                written.deletes.extend(then.deletes);
                written.deletes.extend(otherwise.deletes);
            }
        }
        for step in steps {
            if let Step::Put(put) = step {
                written.put(&put.key)?;
            }
        }
        Ok(written)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        let is_deleted = self.deletes.iter().any(|span| span.has(key));
        match !is_deleted && self.puts.insert(key) {
            true => Ok(()),
            false => Err(Error::DuplicateKey),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(request: Request) -> RequestOp {
        RequestOp {
            request: Some(request),
        }
    }

    fn putting(key: &'static str) -> RequestOp {
        op(Request::RequestPut(messages::PutRequest {
            key: key.into(),
            ..Default::default()
        }))
    }

    fn deleting(key: &'static str, end: &'static str) -> RequestOp {
        op(Request::RequestDeleteRange(messages::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        }))
    }

    fn inner(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        op(Request::RequestTxn(messages::TxnRequest {
            success,
            failure,
            ..Default::default()
        }))
    }

    const OPS_MAX: usize = 128;

    fn read(success: Vec<RequestOp>) -> Result<(), Error> {
        let message = messages::TxnRequest {
            success,
            ..Default::default()
        };
        txn(&message, OPS_MAX).map(drop)
    }

    #[test]
    fn no_key_is_written_twice_in_a_transaction() {
        assert_eq!(read(vec![putting("a"), putting("b"), deleting("c", "")]), Ok(()));
        assert_eq!(read(vec![putting("a"), putting("a")]), Err(Error::DuplicateKey));
        assert_eq!(
            read(vec![putting("b"), deleting("a", "c")]),
            Err(Error::DuplicateKey)
        );
        assert_eq!(read(vec![deleting("a", "c"), deleting("b", "")]), Ok(()));
        // Only one of the two branches runs.
        let both = || inner(vec![putting("a")], vec![putting("a"), putting("b")]);
        assert_eq!(read(vec![both()]), Ok(()));
        assert_eq!(read(vec![both(), putting("b")]), Err(Error::DuplicateKey));
        assert_eq!(read(vec![both(), both()]), Err(Error::DuplicateKey));
        assert_eq!(read(vec![both(), deleting("a", "")]), Err(Error::DuplicateKey));
    }

    #[test]
    fn transactions_are_bounded_in_steps_and_depth() {
        assert_eq!(read(vec![deleting("a", ""); OPS_MAX]), Ok(()));
        assert_eq!(read(vec![deleting("a", ""); OPS_MAX + 1]), Err(Error::TooManyOps));
        let deep = |depth| (0..depth).fold(putting("a"), |within, _| inner(vec![within], vec![]));
        assert_eq!(read(vec![deep(8)]), Ok(()));
        assert_eq!(read(vec![deep(9)]), Err(Error::TooManyOps));
        let wide = |inner_txns| vec![inner(vec![deleting("a", ""); OPS_MAX - 1], vec![]); inner_txns];
        assert_eq!(read(wide(ALL_OPS_MAX / OPS_MAX)), Ok(()));
        assert_eq!(read(wide(ALL_OPS_MAX / OPS_MAX + 1)), Err(Error::TooManyOps));
    }

    #[test]
    fn comparison_follows_its_target_and_not_its_operand() {
        let read = |target: CompareTarget, operand| {
            let message = messages::Compare {
                key: "k".into(),
                target: target.into(),
                target_union: Some(operand),
                ..Default::default()
            };
            compare(&message).unwrap().target
        };
        assert_eq!(
            read(CompareTarget::Mod, TargetUnion::ModRevision(7)),
            Target::Modified(7)
        );
        assert_eq!(
            read(CompareTarget::Mod, TargetUnion::Version(7)),
            Target::Modified(0)
        );
        assert_eq!(
            read(CompareTarget::Version, TargetUnion::Value("v".into())),
            Target::Version(0)
        );
        assert_eq!(
            read(CompareTarget::Value, TargetUnion::Lease(7)),
            Target::Value(Value::empty())
        );
    }

    #[test]
    fn keys_are_required_and_ends_have_their_meaning() {
        let span = |key: &'static str, end: &'static str| span(&key.into(), &end.into());
        assert_eq!(span("", ""), Err(Error::EmptyKey));
        assert_eq!(span("a", "").unwrap().end, End::Here);
        assert_eq!(span("a", "\0").unwrap().end, End::Nowhere);
        assert_eq!(span("a", "b").unwrap().end, End::Before("b".into()));
    }
}
