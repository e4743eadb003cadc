//! Checks that a quorum serves: writes, linearizable reads, all features, and a leader with a lease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use kv_api::{ApiResponse, Lifetime, Operation, RequestOptions, Value};
use replication::LOG_FORMAT;

use crate::liveness::SLOW_DEADLINE;
use crate::member::Machine;
use crate::phases::Simulation;
use crate::world::{World, event, lock};

/// A key whose TTL is longer than any simulation, and shorter than the error of most wrong clocks.
const LASTING_KEY: &str = "lasting";
const LASTING_MS: u64 = 3_600_000;
/// A patient client's timeout, and its pause before a retry.
const TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(100);

/// What each member has not done yet.
type Missing = Arc<Mutex<BTreeMap<usize, &'static str>>>;

/// Stores the key that must not expire.
pub(crate) fn store_lasting_key(simulation: &mut Simulation<'_>) -> anyhow::Result<()> {
    let (machine, is_stored) = (simulation.world.machines[0].clone(), Arc::new(Mutex::new(false)));
    let stored = is_stored.clone();
    simulation.spawn(async move {
        perform(&machine, set(LASTING_KEY, Lifetime::Millis(LASTING_MS))).await;
        *lock(&stored) = true;
    });
    simulation.until("a key is stored", SLOW_DEADLINE, |_| {
        lock(&is_stored).then_some(())
    })
}

/// Waits until `quorum` serves, and returns the leader. A leader outside the quorum may reach only a part of it.
pub(crate) fn await_service(simulation: &mut Simulation<'_>, quorum: &[usize]) -> anyhow::Result<usize> {
    let missing = Missing::default();
    for number in quorum {
        lock(&missing).insert(*number, "a write");
        simulation.spawn(probe(simulation.world.clone(), *number, missing.clone()));
    }
    let served = simulation.until("the quorum serves, with a lease", SLOW_DEADLINE, |world| {
        let leader = world.machines.iter().position(|machine| machine.serves())?;
        let excused = if quorum.contains(&leader) {
            0
        } else {
            quorum.len() - 1
        };
        (lock(&missing).len() <= excused).then_some(leader)
    });
    let leader = served.with_context(|| format!("members lack {:?}", lock(&missing)))?;
    event(format!("the quorum serves, and member {leader} leads"));
    Ok(leader)
}

async fn probe(world: Arc<World>, number: usize, missing: Missing) {
    let machine = &world.machines[number];
    perform(machine, set("served", Lifetime::Forever)).await;
    lock(&missing).insert(number, "a read");
    let key = LASTING_KEY.into();
    if !perform(machine, Operation::Get { key }).await.valid {
        world.broke("a TTL of an hour has ended".to_owned());
    }
    lock(&missing).insert(number, "features");
    let format = || {
        machine.call(TIMEOUT, |inside| {
            Box::pin(async move { inside.replica.group_format() })
        })
    };
    while format().await != Ok(LOG_FORMAT) {
        tokio::time::sleep(PAUSE).await;
    }
    lock(&missing).remove(&number);
}

fn set(key: &str, lifetime: Lifetime) -> Operation {
    Operation::Set {
        key: key.into(),
        value: Value::from("yes"),
        lifetime,
    }
}

/// Retries an operation until it succeeds.
async fn perform(machine: &Machine, operation: Operation) -> ApiResponse {
    let terms = RequestOptions {
        timeout: Some(TIMEOUT),
        ..RequestOptions::default()
    };
    loop {
        let operation = operation.clone();
        let called = machine.call(TIMEOUT, move |inside| {
            Box::pin(async move { inside.front.perform(operation, &terms).await })
        });
        match called.await {
            Ok(Ok(response)) if !response.timeout && !response.unknown => return response,
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}
