//! Encodes large responses while they are sent; `messages.rs` builds the small ones. The numbers are the field numbers
//! in `etcd.proto`.

use std::ops::Range;

use etcd_api::etcdserverpb::event::EventType;
use etcd_api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse, WatchResponse,
};
use kv_core::etcd::{Found, Pair, Record, StepDone, TxnDone};
use kv_core::{Blob, Event};

use crate::etcd::messages::{signed, step_header};
use crate::requests::watches::EventBatch;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::{field_len, number_len, value_len};

/// A `KeyValue` that borrows its bytes.
struct KeyValue<'a> {
    key: &'a [u8],
    /// The fields 2 to 4: `create_revision`, `mod_revision` and `version`.
    numbers: [u64; 3],
    value: Option<&'a Blob>,
    lease: u64,
}

impl<'a> KeyValue<'a> {
    const fn of(key: &'a [u8], record: &'a Record) -> Self {
        Self {
            key,
            numbers: [record.created, record.modified, record.version],
            value: Some(&record.value),
            lease: record.lease,
        }
    }

    fn len(&self) -> usize {
        let numbers = (2..)
            .zip(self.numbers)
            .map(|(tag, number)| number_len(tag, number));
        let value = value_len(5, self.value.map_or(0, Blob::len));
        value_len(1, self.key.len()) + numbers.sum::<usize>() + value + number_len(6, self.lease)
    }

    fn write(&self, tag: u32, out: &mut Outgoing) {
        out.begin(tag, self.len());
        if !self.key.is_empty() {
            out.begin(1, self.key.len());
            out.put(self.key);
        }
        for (tag, number) in (2..).zip(self.numbers) {
            out.number(tag, number);
        }
        if let Some(value) = self.value {
            out.stored_value(5, value);
        }
        out.number(6, self.lease);
    }
}

/// Encodes `head`, followed by `pairs` as the repeated field `tag`.
pub(crate) fn with_pairs(head: &impl prost::Message, tag: u32, pairs: Vec<Pair>) -> Outgoing {
    let length = |pair: &Pair| field_len(tag, KeyValue::of(&pair.key, &pair.record).len());
    let write = move |pair: Pair, out: &mut Outgoing| KeyValue::of(&pair.key, &pair.record).write(tag, out);
    let mut out = Outgoing::of(head);
    out.items(pairs.iter().map(length).sum(), pairs.into_iter(), write);
    out
}

/// Encodes a `RangeResponse`.
pub(crate) fn found(found: Found, header: ResponseHeader) -> Outgoing {
    let head = RangeResponse {
        header: Some(header),
        ..RangeResponse::default()
    };
    let mut out = with_pairs(&head, 2, found.pairs);
    out.number(3, found.more.into());
    out.number(4, found.count);
    out
}

/// Encodes a `PutResponse`.
pub(crate) fn put(previous: Option<Pair>, header: ResponseHeader) -> Outgoing {
    let head = PutResponse {
        header: Some(header),
        prev_kv: None,
    };
    with_pairs(&head, 2, previous.into_iter().collect())
}

/// Encodes a `DeleteRangeResponse`.
pub(crate) fn deleted(deleted: u64, previous: Vec<Pair>, header: ResponseHeader) -> Outgoing {
    let head = DeleteRangeResponse {
        header: Some(header),
        deleted: signed(deleted),
        prev_kvs: Vec::new(),
    };
    with_pairs(&head, 3, previous)
}

/// Encodes a `TxnResponse`.
pub(crate) fn txn(done: TxnDone, header: ResponseHeader) -> Outgoing {
    let mut revision = header.revision - i64::from(done.changes());
    steps(done, header, &mut revision, header.revision)
}

fn steps(done: TxnDone, header: ResponseHeader, revision: &mut i64, after: i64) -> Outgoing {
    let mut out = Outgoing::of(&TxnResponse {
        header: Some(header),
        succeeded: done.holds,
        responses: Vec::new(),
    });
    for step in done.steps {
        let inner = step_header(&step, revision, after);
        let (tag, response) = match step {
            StepDone::Range(done) => (1, found(done, inner)),
            StepDone::Put { previous } => (2, put(previous, inner)),
            StepDone::Delete {
                deleted: count,
                previous,
            } => (3, deleted(count, previous, inner)),
            StepDone::Txn(done) => (4, steps(done, ResponseHeader::default(), revision, after)),
        };
        let mut operation = Outgoing::default();
        operation.nested(tag, response);
        out.nested(3, operation);
    }
    out
}

/// An `Event` that borrows its bytes.
struct EventRef<'a> {
    kind: u64,
    now: KeyValue<'a>,
    before: Option<KeyValue<'a>>,
}

/// The field number of `events` in a `WatchResponse`.
const EVENTS: u32 = 11;

impl<'a> EventRef<'a> {
    /// Borrows a store event for encoding. Returns `None` for an event from before the MVCC history was enabled. Events
    /// from the revision `previous_from` on include the previous value.
    fn of(event: &'a Event, previous_from: u64) -> Option<Self> {
        let trace = event.trace.as_ref()?;
        let before = trace
            .before
            .as_deref()
            .filter(|_| event.revision >= previous_from);
        Some(Self {
            kind: match event.value {
                Some(_) => EventType::Put as u64,
                None => EventType::Delete as u64,
            },
            now: KeyValue {
                key: &event.key,
                numbers: [trace.created, event.revision, trace.version],
                value: event.value.as_ref(),
                lease: trace.lease,
            },
            before: before.map(|record| KeyValue::of(&event.key, record)),
        })
    }

    fn len(&self) -> usize {
        let before = self
            .before
            .as_ref()
            .map_or(0, |before| field_len(3, before.len()));
        number_len(1, self.kind) + field_len(2, self.now.len()) + before
    }

    fn write(&self, out: &mut Outgoing) {
        out.begin(EVENTS, self.len());
        out.number(1, self.kind);
        self.now.write(2, out);
        if let Some(before) = &self.before {
            before.write(3, out);
        }
    }
}

/// The encoded size of an event in a `WatchResponse`; see [`events`] for `previous_from`.
pub(crate) fn event_len(event: &Event, previous_from: u64) -> usize {
    EventRef::of(event, previous_from).map_or(0, |told| field_len(EVENTS, told.len()))
}

/// Encodes `head`, followed by the wanted events in an index range of a batch. Events from the revision `previous_from`
/// on include the previous value.
pub(crate) fn events(
    head: &WatchResponse,
    (batch, indexes): (&EventBatch, Range<usize>),
    wants: impl Fn(&Event) -> bool + Send + 'static,
    previous_from: u64,
) -> Outgoing {
    let wanted = batch.events()[indexes.clone()]
        .iter()
        .filter(|event| wants(event));
    let bytes = wanted.map(|event| event_len(event, previous_from)).sum();
    let mut out = Outgoing::of(head);
    out.items(bytes, batch.clone().select(indexes, wants), move |event, out| {
        if let Some(told) = EventRef::of(&event, previous_from) {
            told.write(out);
        }
    });
    out
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::etcd::messages;

    #[test]
    fn streamed_responses_are_what_prost_writes() {
        let pair = |bytes: usize, lease: u64| Pair {
            key: "k".into(),
            record: Record {
                value: Blob::from(&vec![b'v'; bytes][..]),
                created: 2,
                modified: 300,
                version: 1,
                lease,
            },
        };
        let pairs = vec![pair(0, 0), pair(100_000, u64::MAX), pair(5000, 7)];
        let mut steps = vec![
            StepDone::Range(Found::default()),
            StepDone::Range(Found {
                pairs: (0..20).flat_map(|_| pairs.clone()).collect(),
                more: true,
                count: 900,
            }),
            StepDone::Put { previous: None },
            StepDone::Put {
                previous: Some(pair(9000, 0)),
            },
            StepDone::Delete {
                deleted: 3,
                previous: pairs,
            },
        ];
        steps.push(StepDone::Txn(TxnDone {
            holds: false,
            steps: steps.clone(),
        }));
        let done = TxnDone { holds: true, steps };
        let header = ResponseHeader {
            revision: 301,
            member_id: 2,
            ..ResponseHeader::default()
        };
        let (expected, streamed) = (
            messages::txn(done.clone(), header).encode_to_vec(),
            txn(done, header),
        );
        assert_eq!(streamed.len(), expected.len());
        assert!(streamed.into_vec() == expected);
    }
}
