//! Checks leases. Each lease has two keys that no other client changes, and which must expire together and permanently.
//! None may expire within its TTL, whatever the wall clocks say. That leases do expire is checked at the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kv_api::{Lifetime, Operation, RequestOptions, Value};
use linearizability::Action;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::clients::session;
use crate::member::{Machine, MemberHandles, Reply};
use crate::pairs::{self, halves};
use crate::records::{DefiniteOutcome, certain};
use crate::world::{World, lock};

/// Number of clients with leases.
const HOLDERS: u64 = 2;
const PAUSE: Duration = Duration::from_millis(60);
const TIMEOUT: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// How far ahead all clocks are set at the end, in milliseconds: more than a clock that drifts (60 s) and the
/// longest lease (2 s) together.
const LATEST_MS: i64 = 65_000;
/// Hosts are up to a tick apart, and the log counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
/// How long the remaining leases may take to end after the last fault.
const DEADLINE: Duration = Duration::from_secs(40);

/// What is known of all leases.
#[derive(Default)]
pub(crate) struct Leases {
    /// Number of leases that were seen to expire.
    ended: AtomicUsize,
    /// The keys that were left alive at the end, with their value.
    left: std::sync::Mutex<Vec<(u64, String)>>,
}

impl Leases {
    pub(crate) fn ended(&self) -> usize {
        self.ended.load(Ordering::Relaxed)
    }
}

pub(crate) fn start(world: &Arc<World>) -> Vec<tokio::task::JoinHandle<()>> {
    let hold = |number| tokio::task::spawn_local(hold(world.clone(), number));
    (0..HOLDERS).map(hold).collect()
}

/// The name of a holder's two keys.
fn pair(holder: u64) -> String {
    format!("l{holder}")
}

struct Holder {
    world: Arc<World>,
    number: u64,
    rng: StdRng,
    session: u64,
    seq: u64,
}

/// Holds one lease after the other.
async fn hold(world: Arc<World>, number: u64) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ (0x40 + number) << 32);
    let Some(session) = session(&world, &mut rng).await else {
        return;
    };
    let mut holder = Holder {
        world,
        number,
        rng,
        session,
        seq: 0,
    };
    while !holder.world.stopped() {
        if holder.one().await.is_none() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Holder {
    /// Applies a change exactly once. Returns `None` if the session is lost.
    async fn change(&mut self, change: Operation) -> Option<DefiniteOutcome> {
        self.seq += 1;
        let ask = async |machine: &Machine, terms: RequestOptions| {
            let change = change.clone();
            let asked = machine.ask(ANSWER_WITHIN, move |inside: MemberHandles| {
                Box::pin(async move { inside.front.perform(change, &terms).await })
            });
            Reply::from(asked.await)
        };
        certain(&self.world, &mut self.rng, (self.session, self.seq), ask).await
    }

    /// Runs one lease from grant to end. Returns `None` if the session is lost or the simulation ends.
    async fn one(&mut self) -> Option<()> {
        let ttl_ms = self.rng.random_range(200..2000);
        let mut renewed_ns = self.world.now();
        let lease = match self.change(Operation::GrantLease { ttl_ms }).await? {
            DefiniteOutcome::Answer(answer) => answer.lease,
            DefiniteOutcome::NotThere => None,
        };
        // Without a lease, the request for it has timed out.
        let Some(lease) = lease else { return Some(()) };
        let text = format!("{}-{}", self.number, self.seq);
        let mut bound = 0;
        for key in halves(&pair(self.number)) {
            let change = Operation::Set {
                key,
                value: Value::from(text.as_str()),
                lifetime: Lifetime::Lease(lease),
            };
            match self.change(change).await? {
                DefiniteOutcome::Answer(answer) if answer.timeout => {}
                DefiniteOutcome::Answer(_) => bound += 1,
                // The lease has ended already.
                DefiniteOutcome::NotThere => {
                    self.check_expiry(lease, renewed_ns, ttl_ms);
                    return Some(());
                }
            }
        }
        let is_whole = bound == halves(&pair(self.number)).len();
        let mut is_over = !is_whole;
        for _ in 0..self.rng.random_range(0..8) {
            if is_over || self.world.stopped() {
                break;
            }
            match self.rng.random_range(0..3) {
                0 => {
                    let called_ns = self.world.now();
                    is_over = !self.keeps_alive(lease).await?;
                    if !is_over {
                        renewed_ns = called_ns;
                    }
                }
                1 => is_over = self.is_gone(&text).await?,
                _ => {
                    let pause = Duration::from_millis(self.rng.random_range(20..600));
                    tokio::time::sleep(pause).await;
                }
            }
        }
        if !is_whole || self.rng.random_bool(0.2) {
            // A revocation that timed out has not taken effect, and is retried.
            while let DefiniteOutcome::Answer(answer) = self.change(Operation::Revoke { lease }).await?
                && answer.timeout
            {}
        } else {
            while !is_over {
                if self.world.stopped() {
                    lock(&self.world.leases.left).push((self.number, text));
                    return None;
                }
                tokio::time::sleep(PAUSE).await;
                is_over = self.is_gone(&text).await?;
            }
            self.check_expiry(lease, renewed_ns, ttl_ms);
            self.world.leases.ended.fetch_add(1, Ordering::Relaxed);
        }
        // An expired lease must stay expired.
        if is_whole && !self.is_gone(&text).await? {
            self.broke(lease, "is over, and its keys are there");
        }
        if self.keeps_alive(lease).await? {
            self.broke(lease, "is over, and is kept alive");
        }
        Some(())
    }

    /// Checks that the TTL of an expired lease has passed since the last renewal was sent.
    fn check_expiry(&self, lease: u64, renewed_ns: u64, ttl_ms: u64) {
        let lasted = Duration::from_nanos(self.world.now() - renewed_ns);
        // A simulated pause advances one member's uptime more than the client's.
        let was_paused = self.world.jumped_ns.load(Ordering::Relaxed) > renewed_ns;
        if !was_paused && lasted + ROUNDING < Duration::from_millis(ttl_ms) {
            self.broke(
                lease,
                &format!("ended after {lasted:?}, within its TTL of {ttl_ms} ms"),
            );
        }
    }

    fn broke(&self, lease: u64, how: &str) {
        self.world
            .broke(format!("lease {lease} of holder {} {how}", self.number));
    }

    /// Whether the lease exists and could be kept alive. A request that timed out is inconclusive, and is retried.
    async fn keeps_alive(&mut self, lease: u64) -> Option<bool> {
        loop {
            match self.change(Operation::KeepAlive { lease }).await? {
                DefiniteOutcome::Answer(answer) if answer.timeout => {}
                DefiniteOutcome::Answer(_) => return Some(true),
                DefiniteOutcome::NotThere => return Some(false),
            }
        }
    }

    /// Whether both keys are gone, or `None` if the simulation ends before a member responds.
    async fn is_gone(&mut self, text: &str) -> Option<bool> {
        loop {
            let machine = self.world.machines[self.rng.random_range(0..self.world.machines.len())].clone();
            let by_range = self.rng.random_bool(0.5);
            match gone(&self.world, &machine, self.number, text, by_range).await {
                Some(gone) => return Some(gone),
                None if self.world.stopped() => return None,
                None => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Whether both keys are gone according to one member, or `None` if it does not respond.
async fn gone(world: &World, machine: &Machine, holder: u64, text: &str, by_range: bool) -> Option<bool> {
    let asked = machine.ask(ANSWER_WITHIN, move |inside: MemberHandles| {
        let terms = RequestOptions {
            // With a timeout, `pairs::ask` reads a range; without one it sends a transaction.
            timeout: by_range.then_some(TIMEOUT),
            ..RequestOptions::default()
        };
        Box::pin(async move { pairs::ask(&inside.front, &Action::Get, &pair(holder), &terms).await })
    });
    let answer = match Reply::from(asked.await) {
        Reply::Answer(answer) if !answer.timeout && !answer.unknown => answer,
        _ => return None,
    };
    if answer.valid && answer.value != Value::from(text) {
        let found = &answer.value;
        world.broke(format!("holder {holder} has {found:?}, and not {text}"));
    }
    Some(!answer.valid)
}

/// Waits at the end until every remaining lease has ended, and reports those that do not end.
pub(crate) async fn end(world: &World) {
    let left = std::mem::take(&mut *lock(&world.leases.left));
    // A lease may have been granted according to a clock that had drifted ahead.
    for machine in &world.machines {
        machine.skew_ms.store(LATEST_MS, Ordering::Relaxed);
    }
    let until = Instant::now() + DEADLINE;
    for (holder, text) in left {
        loop {
            // A read without a timeout is a transaction. It goes through the log, whose timestamps expire leases.
            match gone(world, &world.machines[0], holder, &text, false).await {
                Some(true) => {
                    world.leases.ended.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                _ if Instant::now() > until => {
                    break world.broke(format!("{text} of holder {holder} does not end"));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}
