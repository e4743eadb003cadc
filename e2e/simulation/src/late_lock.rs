//! Checks that a lock has no second holder when a waiter's member catches up.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use kv_api::{ApiResponse, Lifetime, Operation, RequestOptions, Value};

use crate::elections::{Group, PAPER_LATENCY};
use crate::member::MemberHandles;

const ANSWER_WITHIN: Duration = Duration::from_secs(600);
/// So many large values that a follower gets them in several messages.
const FILLERS: usize = 12;

/// Starts a request at a member. The result gets its response.
fn start<T: Send + Sync + 'static>(
    group: &mut Group<'_>,
    member: usize,
    request: impl AsyncFnOnce(MemberHandles) -> T + Send + 'static,
) -> Arc<OnceLock<T>> {
    let (machine, response) = (group.world.machines[member].clone(), Arc::new(OnceLock::new()));
    let shared = response.clone();
    group
        .sim
        .client(format!("client{}", group.sim.elapsed().as_nanos()), async move {
            let called = machine.call(ANSWER_WITHIN, |inside| {
                Box::pin(async move { request(inside).await })
            });
            shared.set(called.await.map_err(|why| format!("{why:?}"))?).ok();
            Ok(())
        });
    response
}

fn perform(group: &mut Group<'_>, member: usize, operation: Operation) -> anyhow::Result<ApiResponse> {
    let terms = RequestOptions {
        blocking: true,
        ..RequestOptions::default()
    };
    let response = start(group, member, async move |inside: MemberHandles| {
        inside.front.perform(operation, &terms).await.ok()
    });
    group
        .until("a response", |_| response.get().cloned())?
        .context("a request is refused")
}

/// Asks for the lock with a new lease. Returns the lease, and whether the lock is granted.
fn contend(group: &mut Group<'_>, member: usize) -> anyhow::Result<(u64, Arc<OnceLock<bool>>)> {
    let lease = perform(group, member, Operation::GrantLease { ttl_ms: 600_000 })?
        .lease
        .context("no lease")?;
    let is_granted = start(group, member, async move |inside: MemberHandles| {
        inside.front.lock("job", lease).await
    });
    group.pass(Duration::from_secs(1))?;
    Ok((lease, is_granted))
}

/// While a waiter's member is cut off, the lock is released, the waiter's lease ends, and a third client takes the lock.
pub(crate) fn catch_up(seed: u64) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let mut group = Group::new(3, seed, root.path(), PAPER_LATENCY);
    let leader = group.whole()?;
    let ((first, _), (second, waiter)) = (
        contend(&mut group, leader)?,
        contend(&mut group, (leader + 1) % 3)?,
    );
    let [cut, others @ ..] = [1, 2, 3].map(|step| group.world.machines[(leader + step) % 3].name.clone());
    others
        .iter()
        .for_each(|other| group.sim.hold(cut.as_str(), other.as_str()));
    perform(&mut group, leader, Operation::Revoke { lease: first })?;
    for _ in 0..FILLERS {
        let value = Value::from("x".repeat(600_000).as_str());
        perform(
            &mut group,
            leader,
            Operation::Set {
                key: "filler".into(),
                value,
                lifetime: Lifetime::Forever,
            },
        )?;
    }
    perform(&mut group, leader, Operation::Revoke { lease: second })?;
    let (_, third) = contend(&mut group, leader)?;
    ensure!(
        (waiter.get(), third.get()) == (None, Some(&true)),
        "the third client does not hold the lock"
    );
    others
        .iter()
        .for_each(|other| group.sim.release(cut.as_str(), other.as_str()));
    let is_granted = group.until("the waiter gets a response", |_| waiter.get().copied())?;
    ensure!(!is_granted, "the lock has two holders");
    println!("a member that caught up granted no lock a second time");
    Ok(())
}
