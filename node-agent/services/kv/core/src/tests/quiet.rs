//! Log format 5: quiet watches, views, and revisions after a restore.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn upgraded(history_bytes: u64) -> KvState {
    let mut state = KvState::default();
    apply(&mut state, Change::Trim { revision: 0 });
    apply(
        &mut state,
        Change::KeepPast {
            bytes_max: history_bytes,
        },
    );
    state
}

#[test]
fn quiet_watch_outlives_eviction_but_not_a_clients_compaction() {
    let mut state = upgraded(1000);
    apply(&mut state, set("q", "1"));
    let (quiet, from) = (Span::one("q".into()), state.revision() + 1);
    for _ in 0..20 {
        apply(&mut state, set("b", "1"));
        apply(&mut state, Change::Delete { key: "b".into() });
    }
    // A change that is still in the history is no reason to end the watch.
    apply(&mut state, set("q", "2"));
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    assert!(state.watchable_from() > from && state.is_quiet_since(&quiet, from));
    assert!(!state.is_quiet_since(&quiet, from - 1));
    assert!(!state.is_quiet_since(&Span::one("b".into()), from));
    let revision = state.revision();
    apply(&mut state, Change::Compact { revision });
    assert!(!state.is_quiet_since(&quiet, from));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(41), ..ProptestConfig::default() })]

    #[test]
    fn no_evicted_change_is_called_quiet(writes in prop::collection::vec(prop::collection::btree_map("[a-c]{1,4}", any::<bool>(), 1..4), 1..60)) {
        let (mut state, mut whole) = (upgraded(900), upgraded(u64::MAX));
        for keys in writes {
            let steps = keys.into_iter().flat_map(|(key, deletes)| {
                let set = Step::Set { key: key.as_str().into(), value: "v".into(), lifetime: Lifetime::Forever };
                [Some(set), deletes.then(|| Step::Delete { key: key.into() })]
            });
            let change = Change::Transact(Transaction { then: steps.flatten().collect(), ..Transaction::default() });
            apply(&mut state, change.clone());
            apply(&mut whole, change);
        }
        let restored = KvState::restore(&state.snapshot()).unwrap();
        prop_assert_eq!(restored.snapshot(), state.snapshot());
        prop_assert!(restored.changes(state.watchable_from()).unwrap().eq(state.changes(state.watchable_from()).unwrap()));
        for name in ["a", "b", "ab", "ca", "abc", "bbba"] {
            for span in [Span::one(name.into()), Span::of_prefix(name.as_bytes())] {
                for from in 1..state.watchable_from() {
                    let mut evicted = whole.changes(from).unwrap().take_while(|event| event.revision < state.watchable_from());
                    prop_assert!(!(restored.is_quiet_since(&span, from) && evicted.any(|event| span.has(&event.key))), "{span:?} {from}");
                }
            }
        }
    }
}

#[test]
fn view_keeps_its_revision_and_the_ones_before() {
    let mut state = upgraded(u64::MAX);
    for number in 0..20 {
        apply(&mut state, set(&format!("k{}", number % 7), &number.to_string()));
    }
    let (view, hashes) = (state.view(), [0, 5].map(|revision| state.hash(revision)));
    apply(&mut state, set("k1", "later"));
    apply(&mut state, Change::Compact { revision: 22 });
    assert!(state.take_garbage().is_some());
    assert_eq!([0, 5].map(|revision| view.hash(revision)), hashes);
    assert_eq!(state.hash(5), Err(Declined::Compacted));
}

#[test]
fn restored_revisions_are_short_and_never_reused() {
    const HOUR: u64 = 3_600_000_000;
    let now = REVISION_EPOCH_US + 2 * 365 * 24 * HOUR;
    for source in [1, 5_000_000_000, 50_000_000_000_000] {
        let (first, second) = (
            restored_revision(source, now),
            restored_revision(source, now + HOUR),
        );
        // The first group may have made 99,999 revisions in each second of that hour.
        assert!(
            source < first && first + 3600 * 99_999 < second && second < SHORT_REVISION_END,
            "{source}"
        );
    }
    let chain = (1..1000).fold(1, |revision, hours| {
        restored_revision(revision + 1000, now + hours * HOUR)
    });
    assert!(chain < SHORT_REVISION_END / 10);
    // A group that an older version restored keeps counting microseconds.
    assert_eq!(restored_revision(now - HOUR, now), now);
}
