use futures::FutureExt as _;

use super::transfer::STALL_MAX;
use super::*;
use crate::requests::metrics::Metrics;
use crate::requests::status::StatusHandle;

const MIB: usize = 1 << 20;

/// The response budget for the default quota: 24 MiB for small responses, 48 MiB for large ones.
pub(crate) fn budget() -> Budget {
    let metrics = Metrics::register(&prometheus::Registry::new(), StatusHandle::default()).unwrap();
    Budget::of_responses(0, metrics.responses)
}

fn taken(budget: &Budget, bytes: usize) -> Arc<Reservation> {
    budget.try_take(bytes).unwrap().unwrap()
}

#[tokio::test]
async fn large_responses_wait_in_turn_and_small_ones_pass_them() {
    let budget = budget();
    let whole_store = taken(&budget, 4000 * MIB);
    let mut second = Box::pin(budget.take(30 * MIB));
    assert!((&mut second).now_or_never().is_none());
    // This request would fit, but the second one has waited longer.
    assert_eq!(budget.try_take(3 * MIB), Err(BudgetExhausted));
    drop(taken(&budget, MIB));
    drop(whole_store);
    assert_eq!(budget.used(), 30 * MIB);
    drop(second);
    assert_eq!(budget.used(), 0);
}

#[tokio::test]
async fn the_smallest_waiting_response_is_served_first() {
    let budget = budget();
    let mut full: Vec<_> = (0..24).map(|_| taken(&budget, MIB)).collect();
    let (mut early, mut late) = (Box::pin(budget.take(2 * MIB)), Box::pin(budget.take(MIB)));
    assert!((&mut early).now_or_never().is_none() && (&mut late).now_or_never().is_none());
    full.pop();
    assert!(late.now_or_never().is_some());
    assert_eq!(budget.take_by(2 * MIB, Some(now())).await, Err(BudgetExhausted));
    assert_eq!(budget.small.metrics.refused.get(), 1);
}

#[tokio::test]
async fn a_stalled_client_is_evicted_for_a_waiting_request() {
    let budget = budget();
    let (sender, stalled) = Backlog::new(4);
    assert!(sender.push("event", Some(taken(&budget, 30 * MIB))));
    assert!(budget.take_by(30 * MIB, None).await.is_ok());
    assert_eq!(stalled.next().await, None);
    assert!(!sender.push("later", None));
    assert_eq!(budget.large.metrics.evicted.get(), 1);
}

#[tokio::test]
async fn a_fast_start_earns_no_long_stall() {
    let (budget, transfer) = (budget(), EvictionSignal::default().transfer());
    let began = now();
    let hold = transfer.hold(taken(&budget, 30 * MIB));
    hold.moved(20 * MIB);
    assert!(!transfer.is_late(began + STALL_MAX));
    assert!(transfer.is_late(now() + STALL_MAX + EVICT_EVERY));
}

#[tokio::test]
async fn a_read_that_has_waited_is_served_even_if_the_store_grew() {
    let budget = budget();
    let (first, claim) = (taken(&budget, 30 * MIB), budget.claim());
    assert!(!claim.covers(20 * MIB));
    drop(first);
    claim.wait(None).await.unwrap();
    let _other = taken(&budget, 28 * MIB);
    assert!(claim.covers(21 * MIB));
    assert_eq!(budget.used(), 49 * MIB);
}
