//! Tests an edge cache against its group's state directly, without a network.

use kv_core::{Change, Command, Event, OfflineWrite, Policy, Request, Value};
use proptest::prelude::*;
use replication::{LogTime, State as _};

use super::*;
use crate::requests::peer::{self, FeedStep};

const CACHE: NodeId = 1 << 63;

struct Pair {
    id: u128,
    group: KvState,
    cache: KvState,
    sync: CacheSync,
}

fn apply(state: &mut KvState, change: Change) {
    let request = Request {
        session: 0,
        seq: 0,
        floor: 0,
        change,
    };
    state.apply(LogTime::default(), Command::Batch(vec![request]));
}

fn set(key: &str, value: &str) -> Change {
    Change::Set {
        key: key.into(),
        value: value.into(),
    }
}

fn delete(key: &str) -> Change {
    Change::Delete { key: key.into() }
}

impl Pair {
    fn new(prefixes: &[&str], bytes_max: u64) -> Self {
        Self {
            id: 7,
            group: KvState::default(),
            cache: KvState::default(),
            sync: sync(prefixes, bytes_max),
        }
    }

    fn change(&mut self, change: Change) {
        apply(&mut self.group, change);
    }

    /// Syncs until the cache is up to date or has received `parts` parts. Returns their total size.
    fn follow(&mut self, mut parts: usize) -> usize {
        let mut bytes = 0;
        'questions: loop {
            let mut request = match self.sync.step(&self.cache) {
                SyncStep::Enter(part) => {
                    apply(&mut self.cache, Change::Mirror(part));
                    continue;
                }
                SyncStep::Ask(request) => request,
            };
            loop {
                let next = match request.group == self.id {
                    true => request.next(&self.group),
                    false => FeedStep::Tell(FeedPart::Group(self.id)),
                };
                let received = match next {
                    FeedStep::Tell(received) => received,
                    FeedStep::Look => continue,
                    FeedStep::Wait => return bytes,
                };
                if parts == 0 {
                    return bytes;
                }
                parts -= 1;
                bytes += peer::encode(&received).len();
                let is_last = received.is_last();
                let taken = self.sync.take(&self.cache, received);
                if let Some(part) = taken.part {
                    apply(&mut self.cache, Change::Mirror(part));
                }
                if is_last || !taken.goes_on {
                    continue 'questions;
                }
            }
        }
    }

    fn restart(&mut self, prefixes: &[&str], bytes_max: u64) {
        self.cache = KvState::restore(&self.cache.snapshot()).unwrap();
        self.sync = sync(prefixes, bytes_max);
    }

    /// The cache's keys. Also asserts that whatever the cache reports about a key matches the group.
    fn keys(&self) -> Vec<String> {
        let extent = self.cache.extent().unwrap();
        for (key, item) in self.group.range_from(b"") {
            let expected = extent.holds(key).then_some(item);
            assert_eq!(self.cache.get(key), expected, "{key}");
        }
        let keys = self.cache.range_from(b"").map(|(key, _)| key.to_string());
        let keys: Vec<_> = keys.collect();
        assert!(keys.iter().all(|key| self.group.get(key).is_some()), "{keys:?}");
        let bytes = self
            .cache
            .range_from(b"")
            .map(|(key, item)| key.len() + item.value.len());
        assert_eq!(self.cache.bytes(), bytes.sum::<usize>() as u64);
        keys
    }

    fn events(&self, from: u64) -> Option<Vec<(u64, String)>> {
        let events = self.cache.changes(from).ok()?;
        let event = |event: &Event| (event.revision, event.key.to_string());
        Some(events.map(event).collect())
    }
}

fn sync(prefixes: &[&str], bytes_max: u64) -> CacheSync {
    let prefixes: Vec<_> = prefixes.iter().map(ToString::to_string).collect();
    CacheSync::new(CACHE, &prefixes, bytes_max)
}

/// Makes more changes than a member's history keeps.
fn forget_history(pair: &mut Pair) {
    for _ in 0..20_000 {
        pair.change(set("hot", "x"));
    }
}

#[test]
fn changes_are_sent_once_and_watchers_see_them_in_order() {
    let mut pair = Pair::new(&["b", "a/", "a/x"], u64::MAX);
    for key in ["a", "a/1", "a/2", "b", "c"] {
        pair.change(set(key, "1"));
    }
    pair.follow(99);
    assert_eq!(pair.keys(), ["a/1", "a/2", "b"]);
    // Revisions 6 to 11. One change of `b` is skipped, because a later one supersedes it.
    for change in [
        set("b", "2"),
        set("c", "2"),
        delete("a/1"),
        set("b", "3"),
        set("a/3", "1"),
    ] {
        pair.change(change);
    }
    let bytes = pair.follow(99);
    assert!(bytes < 60, "{bytes}");
    assert_eq!(pair.keys(), ["a/2", "a/3", "b"]);
    let named = |all: &[(u64, &str)]| Some(all.iter().map(|(at, key)| (*at, (*key).to_owned())).collect());
    assert_eq!(pair.events(6), named(&[(8, "a/1"), (9, "b"), (10, "a/3")]));
    assert_eq!(pair.events(9), named(&[(9, "b"), (10, "a/3")]));
    assert_eq!(pair.follow(99), 0);
}

#[test]
fn applying_a_part_twice_is_idempotent() {
    let mut pair = Pair::new(&[], u64::MAX);
    pair.change(set("a", "1"));
    pair.follow(99);
    let write = |number, policy| OfflineWrite {
        number,
        session: 0,
        seq: 0,
        key: "a".into(),
        value: Some(Value::from("mine")),
        base: 0,
        after: 0,
        unix_ms: 1,
        policy,
    };
    let both = vec![write(1, Policy::KeepQuorum), write(2, Policy::Arrival)];
    for _ in 0..2 {
        pair.change(Change::Merge {
            member: CACHE,
            remembered: both.clone(),
        });
    }
    let SyncStep::Ask(mut request) = pair.sync.step(&pair.cache) else {
        panic!();
    };
    let FeedStep::Tell(received) = request.next(&pair.group) else {
        panic!();
    };
    let part = pair.sync.take(&pair.cache, received).part.unwrap();
    apply(&mut pair.cache, Change::Mirror(part.clone()));
    let once = pair.cache.snapshot();
    apply(&mut pair.cache, Change::Mirror(part));
    assert_eq!(pair.cache.snapshot(), once);
    assert_eq!((pair.cache.merged(CACHE), pair.cache.dropped()), (2, 1));
    assert_eq!(pair.cache.merged_after(CACHE, 0).unwrap().dropped, [1]);
    assert_eq!(request.next(&pair.group), FeedStep::Wait);
    assert_eq!(pair.keys(), ["a"]);
}

#[test]
fn interrupted_scan_resumes_where_it_stopped() {
    let mut pair = Pair::new(&[], u64::MAX);
    let value = "v".repeat(1000);
    for number in 0..500 {
        pair.change(set(&format!("k{number:03}"), &value));
    }
    // The first part names the group.
    let mut bytes = pair.follow(4);
    let extent = pair.cache.extent().unwrap();
    assert!(extent.holds("k000") && !extent.holds("k499"));
    // Changes during the scan are sent later, even for keys that the scan has passed.
    pair.change(delete("k001"));
    pair.change(set("k002", "new"));
    pair.restart(&[], u64::MAX);
    bytes += pair.follow(99);
    assert_eq!(pair.keys().len(), 499);
    assert!(bytes < 500 * 1000 * 11 / 10, "{bytes}");
}

#[test]
fn long_outage_costs_little_more_than_what_has_changed() {
    let mut pair = Pair::new(&[], u64::MAX);
    let value = "v".repeat(1000);
    for number in 0..100 {
        pair.change(set(&format!("k{number:02}"), &value));
    }
    pair.follow(99);
    let before = pair.cache.revision();
    pair.change(delete("k50"));
    pair.change(set("k51", "new"));
    forget_history(&mut pair);
    let bytes = pair.follow(99);
    assert!(bytes < 100 * 10 + 100, "{bytes}");
    assert_eq!(pair.keys().len(), 100);
    // A watcher has missed changes, so its revision is reported as compacted.
    assert_eq!(pair.events(before + 1), None);
    assert_eq!(pair.events(pair.group.revision() + 1), Some(Vec::new()));
}

#[test]
fn no_key_is_held_after_the_first_that_does_not_fit() {
    let mut pair = Pair::new(&[], 3 * 150);
    for key in ["a", "b", "c", "d", "e"] {
        pair.change(set(key, "1"));
    }
    pair.follow(99);
    assert_eq!(pair.keys(), ["a", "b", "c"]);
    let holds = |pair: &Pair, begin: &str| pair.cache.extent().unwrap().holds_all(begin);
    assert!(holds(&pair, "c") && !holds(&pair, "d") && !holds(&pair, "f") && !holds(&pair, ""));
    // A growing value evicts the last keys, and their watchers see deletions.
    pair.change(set("a", &"1".repeat(100)));
    pair.follow(99);
    assert_eq!(pair.keys(), ["a", "b"]);
    assert_eq!(pair.events(6), None);
    // A new key beyond the cached range uses no space.
    pair.change(set("cc", "1"));
    assert_eq!(pair.follow(99), 0);
    pair.change(delete("a"));
    pair.follow(99);
    assert_eq!(pair.keys(), ["b", "c", "cc"]);
    pair.restart(&[], u64::MAX);
    pair.follow(99);
    assert_eq!(pair.keys().len(), 5);
    pair.restart(&[], 150);
    pair.follow(99);
    assert_eq!(pair.keys(), ["b"]);
}

#[test]
fn many_keys_are_evicted_in_several_steps() {
    let mut pair = Pair::new(&[], u64::MAX);
    for number in 0..2 * LEAVING_MAX + 9 {
        pair.change(set(&format!("k{number:05}"), "v"));
    }
    pair.follow(usize::MAX);
    assert_eq!(pair.keys().len(), 2 * LEAVING_MAX + 9);
    // After a restart the size limit is lower, and then a nearly empty group replaces the old one.
    pair.restart(&[], 143 * 9);
    pair.follow(usize::MAX);
    assert!(pair.keys().len() <= 9);
    pair.restart(&[], u64::MAX);
    pair.follow(usize::MAX);
    (pair.id, pair.group) = (8, KvState::default());
    pair.change(set("k05000", "new"));
    pair.follow(usize::MAX);
    assert_eq!(pair.keys(), ["k05000"]);
}

#[test]
fn another_group_and_other_prefixes_leave_nothing_wrong() {
    let mut pair = Pair::new(&["b"], u64::MAX);
    for key in ["a", "b", "c"] {
        pair.change(set(key, "old"));
    }
    pair.follow(99);
    pair.restart(&[], u64::MAX);
    pair.follow(99);
    assert_eq!(pair.keys(), ["a", "b", "c"]);
    pair.restart(&["a"], u64::MAX);
    pair.follow(99);
    assert_eq!(pair.keys(), ["a"]);
    // The new group has the same revisions but a different value.
    (pair.id, pair.group) = (8, KvState::default());
    for key in ["a", "b", "c", "aa"] {
        pair.change(set(key, "new"));
    }
    pair.follow(99);
    assert_eq!(pair.keys(), ["a", "aa"]);
}

#[test]
fn member_that_lags_is_waited_for() {
    let mut pair = Pair::new(&[], u64::MAX);
    pair.change(set("a", "1"));
    let behind = KvState::restore(&pair.group.snapshot()).unwrap();
    pair.change(set("a", "2"));
    pair.follow(99);
    let current = std::mem::replace(&mut pair.group, behind);
    assert_eq!(pair.follow(99), 0);
    // A scan does not bring older values back either.
    pair.restart(&["a"], u64::MAX);
    assert_eq!(pair.follow(99), 0);
    // The member's feed times out without data, so the scan is still pending.
    let SyncStep::Ask(request) = pair.sync.step(&pair.cache) else {
        panic!();
    };
    let taken = pair.sync.take(&pair.cache, request.nothing_more());
    assert_eq!((taken.part, taken.goes_on), (None, false));
    pair.group = current;
    assert_eq!(pair.keys(), ["a"]);
}

proptest! {
    /// After any sequence of events, the cache converges to the group's state.
    #[test]
    fn copy_converges(
        steps in prop::collection::vec((0..12_usize, 0..200_usize, 0..8_usize), 1..60),
        keys_max in 1..12_u64,
    ) {
        let mut pair = Pair::new(&[], keys_max * 200);
        for (key, bytes, parts) in steps {
            let key = format!("k{key:02}");
            pair.change(match bytes {
                0..60 => delete(&key),
                _ => set(&key, &"v".repeat(bytes)),
            });
            match parts {
                0 => pair.restart(&[], keys_max * 200),
                _ => { pair.follow(parts - 1); }
            }
        }
        pair.follow(usize::MAX);
        pair.keys();
        prop_assert!(pair.cache.used() <= keys_max * 200);
    }
}
