//! A short version of `e2e/run long adc`, in which users join and leave at random.

use std::time::Duration;

use e2e::adc::churn::{Churn, run};
use e2e::adc::unlimited;

use crate::adc_owner::start;

fn churn(kills: u32) -> Churn {
    Churn {
        users: 200,
        lasts: Duration::from_secs(10),
        acts_min: 1_000,
        kills,
        seed: 1,
    }
}

#[test]
fn members_agree_on_who_is_left_and_keep_nothing_of_the_others() {
    let done = run(&start(unlimited(0)), &churn(0)).unwrap();
    let all = [done.joins, done.leaves, done.said, done.whispered, done.searched];
    assert!(all.iter().all(|count| *count > 50), "{done:?}");
}

#[test]
fn members_agree_although_the_leader_was_killed_meanwhile() {
    let done = run(&start(unlimited(0)), &churn(1)).unwrap();
    assert!(done.joins > 100 && done.leaves > 50, "{done:?}");
}
