//! A group that compacts its MVCC history automatically, by size or by age, under the usual faults.
//!
//! Watchers may miss changes here, so the usual checker cannot reconstruct the store from them. Instead a single writer
//! creates every revision, and each revision's keys follow from its number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use etcd_clients::Load;
use kv_server::server::simulated::Retention;
use linearizability::revisions::{Answer, Call, Change, Event, Keys, Record, Request};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use replication::simulation::transfer;
use tokio::time::sleep;

use crate::checks::digest;
use crate::etcd::load;
use crate::member::MemberHandles;
use crate::world::{World, lock};

/// Each revision writes both keys.
const KEYS: [&str; 2] = ["a", "b"];
const VALUE_BYTES: usize = 1000;
/// Bounds on what a revision counts against the byte budget: at least its values, and at most those plus the replaced
/// values plus a quarter.
const COST_MIN: u64 = (KEYS.len() * VALUE_BYTES) as u64;
const COST_MAX: u64 = COST_MIN * 5 / 2;
/// An empty store is at revision 1.
const FIRST_WRITTEN: u64 = 2;
/// Revisions that are written after the last fault: more than [`BY_BYTES`] keeps.
const WRITTEN_AT_END: u64 = 30;
const BY_BYTES: Retention = Retention {
    bytes_max: 10 * COST_MAX,
    kept_for: Duration::from_secs(3600),
};
const BY_AGE: Retention = Retention {
    bytes_max: 1 << 30,
    kept_for: Duration::from_secs(2),
};
/// Number of leaders within `kept_for` at the end, so that no revision expires within a single leader's term.
const LEADERS: u32 = 4;
const READERS: u64 = 3;
/// Maximum number of revisions that readers go back.
const BACK_MAX: u64 = 60;
const PAUSE: Duration = Duration::from_millis(20);
/// How long a watch lasts, and a request may take.
const WITHIN: Duration = Duration::from_millis(200);

/// The limits for a seed. Groups of three (even seeds) and of five get both kinds.
pub(crate) const fn of_seed(seed: u64) -> Retention {
    if seed % 4 < 2 { BY_BYTES } else { BY_AGE }
}

/// Runs the clients until the simulation ends.
pub(crate) async fn run(world: &Arc<World>, retention: Retention) {
    let load = load(world);
    let mut rng = StdRng::seed_from_u64(world.plan.seed);
    let writing = async {
        let (mut newest, mut last) = (1, u64::MAX);
        while newest < last {
            let member = rng.random_range(0..world.machines.len());
            let answer = load.ask("writer", member, write(newest + 1), Some(WITHIN));
            match answer.await {
                Answer::Done { revision, .. } => newest = revision,
                _ => sleep(PAUSE).await,
            }
            if world.stopped() {
                last = last.min(newest + WRITTEN_AT_END);
            }
        }
        newest
    };
    let reading = futures::future::join_all((1..=READERS).map(|number| read(world, &load, number)));
    let (last, _) = tokio::join!(writing, reading);
    if let Err(how) = end(world, &load, retention, last).await {
        world.broke(format!("{how:#}"));
    }
    *lock(&world.calls) = load.calls();
}

/// The request that creates this revision, unless it exists.
fn write(revision: u64) -> Request {
    let before = keys(revision - 1)
        .get(KEYS[0])
        .map_or(0, |record| record.modified);
    Request::Change(Change {
        value: value(revision),
        compare: [(KEYS[0].to_owned(), before)].into(),
        puts: KEYS.map(str::to_owned).into(),
        deletes: Vec::new(),
    })
}

fn value(revision: u64) -> String {
    format!("{revision:0VALUE_BYTES$}")
}

fn keys(revision: u64) -> Keys {
    let record = Record {
        value: value(revision),
        created: FIRST_WRITTEN,
        modified: revision,
        version: revision - 1,
    };
    let written = KEYS.into_iter().filter(|_| revision >= FIRST_WRITTEN);
    written.map(|key| (key.to_owned(), record.clone())).collect()
}

fn events(revision: u64) -> impl Iterator<Item = Event> {
    keys(revision).into_iter().map(move |(key, record)| Event {
        revision,
        key,
        put: Some((record.value, record.created, record.version)),
    })
}

async fn read(world: &World, load: &Load, number: u64) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ (number << 32));
    let mut newest = 0;
    while !world.stopped() {
        // Revision 0 reads the current state.
        let revision = newest - rng.random_range(0..=BACK_MAX.min(newest));
        let request = match rng.random_range(0..5) {
            0 if revision > 0 => Request::Watch { from: revision + 1 },
            1 => Request::Read {
                revision: 0,
                local: false,
            },
            kind => Request::Read {
                revision,
                local: kind == 2 && revision > 0,
            },
        };
        let member = rng.random_range(0..world.machines.len());
        if let Answer::Done { revision, .. } = load.ask("reader", member, request, Some(WITHIN)).await {
            newest = newest.max(revision);
        }
        sleep(PAUSE).await;
    }
}

/// Checks that all members have the same MVCC history, including those that started from a snapshot, and that old
/// revisions get compacted.
async fn end(world: &World, load: &Load, retention: Retention, last: u64) -> anyhow::Result<()> {
    let is_by_age = retention.kept_for == BY_AGE.kept_for;
    if is_by_age {
        for _ in 0..2 * LEADERS {
            if let Some(leader) = world.machines.iter().find(|machine| machine.serves()) {
                let handing = |inside: MemberHandles| -> futures::future::LocalBoxFuture<'static, _> {
                    Box::pin(async move { transfer(&inside.node).await })
                };
                // If this transfer fails, the next one comes soon enough.
                leader.ask(retention.kept_for, handing).await.ok();
            }
            sleep(retention.kept_for / LEADERS).await;
        }
    }
    let mut oldest = BTreeSet::new();
    for member in 0..world.machines.len() {
        let mut revision = last;
        while revision > 0 {
            match load
                .ask(
                    "end",
                    member,
                    Request::Read {
                        revision,
                        local: false,
                    },
                    None,
                )
                .await
            {
                Answer::Done { .. } => revision -= 1,
                Answer::Compacted => break,
                _ => sleep(PAUSE).await,
            }
        }
        oldest.insert(revision + 1);
    }
    ensure!(
        oldest.len() == 1,
        "the oldest revisions of the members differ: {oldest:?}"
    );
    ensure!(
        !is_by_age || oldest.contains(&last),
        "revisions from {oldest:?} to {last} are too old, and were kept"
    );
    Ok(())
}

/// Checks every response, and returns their number.
pub(crate) fn check(world: &World, retention: Retention) -> anyhow::Result<String> {
    let broken = world.broken();
    ensure!(broken.is_empty(), "{}", broken.join("\n"));
    let calls = lock(&world.calls);
    let mut asked = BTreeMap::new();
    for call in calls.iter() {
        if let Request::Change(change) = &call.request {
            asked.entry(change.value.parse()?).or_insert(call.called);
        }
    }
    let jumped = world.machines.iter().map(|machine| machine.jumped()).max();
    let expected = Expected {
        retention,
        asked,
        jumped: jumped.unwrap_or_default(),
    };
    for call in calls.iter() {
        expected
            .check(call)
            .with_context(|| format!("{} at {} ns", call.client, call.returned))?;
    }
    let refused = calls.iter().filter(|call| call.answer == Answer::Compacted);
    Ok(format!(
        "{retention:?}: {} revisions, {} requests, {} of them for what the group had compacted, digest {:08x}",
        expected.asked.len(),
        calls.len(),
        refused.count(),
        digest(0, &calls)
    ))
}

struct Expected {
    retention: Retention,
    /// When the writer first asked for each revision, in virtual nanoseconds.
    asked: BTreeMap<u64, u64>,
    /// The total of a member's clock jumps, by which revisions look older to it.
    jumped: Duration,
}

impl Expected {
    fn check(&self, call: &Call) -> anyhow::Result<()> {
        match (&call.request, &call.answer) {
            (_, Answer::Refused(why)) => bail!("refused: {why}"),
            (
                &Request::Read { revision, .. },
                Answer::Done {
                    revision: newest,
                    keys: read,
                    ..
                },
            ) => {
                let revision = if revision == 0 { *newest } else { revision };
                ensure!(
                    *read == Some(keys(revision)),
                    "revision {revision} was read as {read:?}"
                );
                ensure!(
                    (newest - revision) * COST_MIN <= self.retention.bytes_max,
                    "revision {revision} is kept beyond the budget at {newest}"
                );
            }
            (&Request::Watch { from }, Answer::Told(told)) => {
                let last = told.last().map_or(0, |event| event.revision);
                let is_whole = (from..=last).flat_map(events).eq(told.iter().cloned());
                ensure!(is_whole, "a watch from {from} was told {told:?}");
            }
            (&Request::Read { revision, .. }, Answer::Compacted) => {
                self.may_be_gone(revision, call.returned)?
            }
            (&Request::Watch { from }, Answer::Compacted) => self.may_be_gone(from - 1, call.returned)?,
            _ => {}
        }
        Ok(())
    }

    fn may_be_gone(&self, revision: u64, now: u64) -> anyhow::Result<()> {
        let later = self.asked.range(revision + 1..).filter(|(_, at)| **at < now);
        let ages: Vec<_> = later.map(|(_, at)| Duration::from_nanos(now - at)).collect();
        let has_no_room = ages.len() as u64 * COST_MAX > self.retention.bytes_max;
        let is_old = ages
            .first()
            .is_some_and(|age| *age + self.jumped > self.retention.kept_for);
        ensure!(
            has_no_room || is_old,
            "revision {revision} was compacted too early"
        );
        Ok(())
    }
}
