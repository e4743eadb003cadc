use kv_core::{Change, Command, Lifetime, Request};
use replication::{LogTime, State as _};

use super::*;
use crate::requests::outbox::log::{OutboxRecord, encode, recover};

fn draft(key: &str, value: Option<&str>, policy: Policy) -> NewOfflineWrite {
    NewOfflineWrite {
        member: 5,
        key: key.into(),
        value: value.map(Value::from),
        request: (0, 0),
        owner: Owner::NONE,
        policy,
        unix_ms: 100,
    }
}

fn add(
    outbox: &mut OutboxQueue,
    key: &str,
    value: Option<&str>,
    policy: Policy,
    present: Option<&Item>,
) -> OfflineWrite {
    let entry = outbox.draw_up(draft(key, value, policy), present, 0);
    outbox.keep(entry.clone());
    entry.write
}

fn item(value: &str, revision: u64) -> Item {
    Item {
        value: value.into(),
        revision,
        unix_ms: 50,
        member: 0,
        number: 0,
        lineage: Lineage::default(),
    }
}

fn shown(outbox: &OutboxQueue, key: &str, present: Option<&Item>) -> Option<Option<Value>> {
    outbox
        .shows(key, present, u64::MAX)
        .map(|PendingItem(item)| item.map(|item| item.value.read().into()))
}

#[test]
fn last_write_shows_until_it_is_merged() {
    let mut outbox = OutboxQueue::default();
    let present = item("there", 3);
    assert_eq!(shown(&outbox, "k", Some(&present)), None);
    add(&mut outbox, "k", Some("1"), Policy::Arrival, Some(&present));
    add(&mut outbox, "k", None, Policy::Arrival, Some(&present));
    assert_eq!(shown(&outbox, "k", Some(&present)), Some(None));
    add(&mut outbox, "k", Some("2"), Policy::Arrival, Some(&present));
    assert_eq!(shown(&outbox, "k", Some(&present)), Some(Some("2".into())));
    // A write is not visible until it is on disk.
    assert_eq!(outbox.shows("k", Some(&present), 0), None);
    for number in outbox.merged(|_| 2) {
        outbox.forget(number);
    }
    assert_eq!((outbox.len(), outbox.last()), (1, 3));
    outbox.forget(3);
    assert_eq!((outbox.is_empty(), outbox.bytes()), (true, 0));
    assert_eq!(shown(&outbox, "k", Some(&present)), None);
}

#[test]
fn what_is_shown_is_what_the_merge_would_leave() {
    for policy in [Policy::Base, Policy::Latest] {
        let mut outbox = OutboxQueue::default();
        let present = item("there", 3);
        add(&mut outbox, "k", Some("1"), policy, Some(&present));
        let second = add(&mut outbox, "k", Some("2"), policy, Some(&present));
        assert_eq!((second.after, second.base, second.unix_ms), (1, 3, 101));
        assert_eq!(shown(&outbox, "k", Some(&present)), Some(Some("2".into())));
        let mut newer = item("newer", 4);
        newer.unix_ms = 500;
        assert_eq!(shown(&outbox, "k", Some(&newer)), None, "{policy:?}");
    }
}

#[test]
fn write_after_an_own_removal_expects_no_value() {
    let mut outbox = OutboxQueue::default();
    let present = item("there", 3);
    add(&mut outbox, "k", None, Policy::Base, Some(&present));
    let after = add(&mut outbox, "k", Some("2"), Policy::Base, Some(&present));
    assert_eq!((after.base, after.after), (0, 0));
    assert_eq!(shown(&outbox, "k", Some(&present)), Some(Some("2".into())));
}

#[test]
fn write_does_not_conflict_with_a_predecessor_that_a_leader_has_committed() {
    for (policy, has_rival, expected) in [
        (Policy::Base, false, "2"),
        (Policy::Latest, false, "2"),
        (Policy::KeepQuorum, false, "2"),
        (Policy::Base, true, "rival"),
    ] {
        let (mut state, mut outbox, mut index) = (KvState::default(), OutboxQueue::default(), 0);
        let mut apply = |state: &mut KvState, (session, seq), change| {
            index += 1;
            let request = Request {
                session,
                seq,
                floor: 0,
                change,
            };
            state.apply(LogTime { index, unix_ms: 500 }, Command::Batch(vec![request]));
        };
        let set = |value: &str| Change::set("k".into(), value.into(), Lifetime::Forever);
        apply(&mut state, (0, 0), Change::Open { member: Some(5) });
        let request = (state.last_session(), 1);
        let first = outbox.draw_up(
            NewOfflineWrite {
                request,
                owner: Owner::anonymous(),
                ..draft("k", Some("1"), policy)
            },
            None,
            0,
        );
        outbox.keep(first);
        add(&mut outbox, "k", Some("2"), policy, None);
        apply(&mut state, request, set("1"));
        if has_rival {
            apply(&mut state, (0, 0), set("rival"));
        }
        while let Some((member, mut batch)) = outbox.first_batch(u64::MAX) {
            batch.truncate(independent(&batch));
            batch.iter_mut().for_each(|(owner, _)| *owner = owner.unmarked());
            apply(&mut state, (0, 0), Change::merge(member, batch));
            for number in outbox.merged(|member| state.merged(member)) {
                outbox.forget_merged(number, &state);
            }
        }
        assert_eq!(state.get("k").unwrap().value, expected.into(), "{policy:?}");
    }
}

#[test]
fn room_is_bounded_and_comes_back() {
    let mut outbox = OutboxQueue::default();
    assert!(outbox.promise(BYTES_MAX));
    assert!(!outbox.promise(1));
    outbox.release(BYTES_MAX);
    for _ in 0..WRITES_MAX {
        assert!(outbox.promise(1));
    }
    assert!(!outbox.promise(1));
}

#[test]
fn sequence_numbers_continue_after_the_last_merged_one() {
    let mut outbox = OutboxQueue::default();
    let entry = outbox.draw_up(draft("k", None, Policy::Arrival), None, 41);
    assert_eq!(entry.write.number, 42);
}

#[test]
fn batches_are_of_one_member_and_of_what_is_on_the_disk() {
    let mut outbox = OutboxQueue::default();
    add(&mut outbox, "a", Some("1"), Policy::Arrival, None);
    add(&mut outbox, "b", Some("1"), Policy::Arrival, None);
    let mut other = draft("c", Some("1"), Policy::Arrival);
    other.member = 6;
    let entry = outbox.draw_up(other, None, 0);
    outbox.keep(entry);
    let numbers = |upto| {
        let (member, batch) = outbox.first_batch(upto)?;
        Some((
            member,
            batch.iter().map(|(_, write)| write.number).collect::<Vec<_>>(),
        ))
    };
    assert_eq!(numbers(9), Some((5, vec![1, 2])));
    assert_eq!(numbers(1), Some((5, vec![1])));
    assert_eq!(numbers(0), None);
}

#[test]
fn golden_bytes_and_every_prefix_is_a_legal_prefix() {
    let mut outbox = OutboxQueue::default();
    let write = add(&mut outbox, "k", Some("v"), Policy::Base, None);
    let records = [OutboxRecord::Last(7), OutboxRecord::Write(5, write.clone())];
    let bytes = encode(&records, true);
    assert_eq!(&bytes[..12], b"QROUTB01\x02\0\0\0");
    assert_eq!(&bytes[16..22], b"\x00\x07\x0e\0\0\0");
    assert_eq!(&bytes[26..], b"\x01\x05\x01\0\0\x01k\x01\x01v\0\0\x64\x01");
    let whole = recover(&bytes);
    assert_eq!((whole.last, whole.writes.len(), whole.is_damaged), (7, 1, false));
    for length in 0..bytes.len() {
        let part = recover(&bytes[..length]);
        assert!(part.writes.is_empty() && !part.is_damaged, "{length}");
        assert!(part.good_bytes <= length);
    }
    let owned = QueuedWrite {
        member: 5,
        write,
        owner: Owner::of("app"),
    };
    let bytes = encode(&[OutboxRecord::from(owned.clone())], true);
    assert_eq!(
        &bytes[16..],
        b"\x02\x05\x01\0\0\x01k\x01\x01v\0\0\x64\x01\xcb\x8e\x9d\xf2\xca\xdb\xb3\xb9\xa1\x01"
    );
    assert_eq!(recover(&bytes).writes, [owned]);
}
