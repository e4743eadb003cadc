use std::sync::Mutex;

use proptest::prelude::*;
use replication::State as _;

use super::*;
use crate::etcd::{Delete, Field, Order, Put, Range, Span, StepDone};
use crate::{Command, Value};

/// A sink that waits for every request and collects the outcomes.
#[derive(Debug, Default)]
struct Everything(Mutex<Vec<Outcome>>);

impl OutcomeSink for Everything {
    fn bytes_wanted(&self, _: RequestId) -> usize {
        usize::MAX
    }

    fn deliver(&self, _: RequestId, _: u64, outcome: &Outcome) {
        self.0.lock().unwrap().push(outcome.clone());
    }
}

fn apply(state: &mut KvState, session: u64, change: Change) -> Outcome {
    let request = Request {
        session,
        seq: 1,
        floor: 0,
        change,
    };
    let at = LogTime { unix_ms: 0, index: 7 };
    state.apply(at, Command::Batch(vec![request])).remove(0)
}

/// A store with session 1, and keys `k/0000` and so on with values of these sizes.
fn store(sizes: impl IntoIterator<Item = usize>) -> KvState {
    let mut state = KvState::default();
    apply(&mut state, 0, Change::KeepPast { bytes_max: 1 << 20 });
    apply(&mut state, 0, Change::Open { member: Some(1) });
    for (number, size) in sizes.into_iter().enumerate() {
        let (key, value) = (
            format!("k/{number:04}").into(),
            Value::from(&vec![b'v'; size][..]),
        );
        apply(&mut state, 0, Change::Set { key, value });
    }
    state
}

fn list() -> Range {
    Range::now(Span::of_prefix(b"k/"))
}

fn mark() -> EtcdStep {
    EtcdStep::Put(Put {
        key: "mark".into(),
        value: Some("1".into()),
        lease: Some(0),
        previous: false,
    })
}

fn txn(then: impl IntoIterator<Item = EtcdStep>) -> Change {
    Change::Txn(Box::new(Txn {
        then: then.into_iter().collect(),
        ..Txn::default()
    }))
}

fn withheld(fallback: Outcome) -> Outcome {
    let fallback = Box::new(fallback);
    Outcome::Withheld { index: 7, fallback }
}

#[test]
fn only_the_member_that_waits_gathers_large_reads() {
    let change = txn([mark(), EtcdStep::Range(list())]);
    let (mut asked, mut other) = (store([100; 100]), store([100; 100]));
    let sink = Arc::new(Everything::default());
    asked.attach(&sink);
    for state in [&mut asked, &mut other] {
        assert_eq!(apply(state, 1, change.clone()), withheld(Outcome::Forgotten));
    }
    assert_eq!(asked.snapshot(), other.snapshot());
    let Some(Outcome::Txn { done, .. }) = sink.0.lock().unwrap().pop() else {
        panic!("the sink got no transaction");
    };
    assert_eq!(done.steps[1], StepDone::Range(asked.find(&list()).unwrap()));
}

#[test]
fn a_logged_transaction_beyond_the_bound_makes_its_changes_and_gathers_nothing() {
    let mut state = store([0; 3000]);
    let sink = Arc::new(Everything::default());
    state.attach(&sink);
    let change = txn(vec![EtcdStep::Range(list()); 127].into_iter().chain([mark()]));
    assert!(matches!(&change, Change::Txn(txn) if state.response_bytes(txn).is_none()));
    assert_eq!(apply(&mut state, 1, change), withheld(Outcome::Forgotten));
    assert!(state.get("mark").is_some());
    assert_eq!(*sink.0.lock().unwrap(), []);
}

fn step() -> impl Strategy<Value = EtcdStep> {
    let range = (0..12_u64, any::<[bool; 4]>()).prop_map(|(limit, [keys_only, sorts, falls, is_old])| {
        let by = Field::Value;
        EtcdStep::Range(Range {
            limit,
            keys_only,
            order: sorts.then_some(Order { by, falls }),
            revision: if is_old { 4 } else { 0 },
            ..list()
        })
    });
    let delete = EtcdStep::Delete(Delete {
        span: Span::of_prefix(b"k/000"),
        previous: true,
    });
    prop_oneof![4 => range, 1 => Just(delete), 1 => Just(mark())]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// A member with a sink collects all reads, as every member of earlier versions does.
    #[test]
    fn sessions_are_equal_on_members_with_and_without_a_sink(
        sizes in prop::collection::vec(0..700_usize, 5..20),
        steps in prop::collection::vec(step(), 1..4),
    ) {
        let (mut asked, mut other) = (store(sizes.clone()), store(sizes));
        asked.attach(&Arc::new(Everything::default()));
        let change = txn(steps);
        prop_assert_eq!(apply(&mut asked, 1, change.clone()), apply(&mut other, 1, change));
        prop_assert_eq!(asked.snapshot(), other.snapshot());
    }
}

#[test]
fn a_sorted_range_with_a_limit_finds_the_first_keys_of_a_long_span() {
    let state = store((0..5000).map(|number| number * 7 % 50));
    let sorted = |limit| Range {
        order: Some(Order {
            by: Field::Value,
            falls: true,
        }),
        limit,
        ..list()
    };
    let (all, first) = (state.find(&sorted(0)).unwrap(), state.find(&sorted(150)).unwrap());
    assert_eq!(first.pairs, all.pairs[..150]);
    assert_eq!((first.more, first.count), (true, 5000));
}
