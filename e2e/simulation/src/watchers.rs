//! Watchers of all keys. Each must receive every change exactly once and in revision order, at whichever member it
//! resumes. Changes that were made together share a revision.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use kv_api::{LIMIT, Operation, RequestOptions};
use kv_core::{Compacted, Event};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::member::{Machine, MemberHandles, NoAnswer};
use crate::world::{World, lock};

/// Number of watchers. Each goes from member to member.
const WATCHERS: usize = 2;
const PAUSE: Duration = Duration::from_millis(20);
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// How long a member may take to name the last revision at the end.
const DEADLINE: Duration = Duration::from_secs(40);

/// The events that all watchers received.
#[derive(Default)]
pub(crate) struct Watched {
    /// The changes of every revision.
    events: Mutex<BTreeMap<u64, Vec<Event>>>,
    /// The revision that each watcher waits for.
    next: [AtomicU64; WATCHERS],
    /// The last revision, which every watcher must reach; 0 as long as it is not known.
    last: AtomicU64,
}

impl Watched {
    pub(crate) fn count(&self) -> usize {
        lock(&self.events).values().map(Vec::len).sum()
    }

    /// The first revision that some watcher still waits for.
    pub(crate) fn needed_from(&self) -> u64 {
        let next = self.next.iter().map(|next| next.load(Ordering::Relaxed));
        next.min().unwrap_or(u64::MAX)
    }

    fn is_over(&self, next: u64) -> bool {
        let last = self.last.load(Ordering::Relaxed);
        last != 0 && next > last
    }
}

pub(crate) fn start(world: &Arc<World>) -> Vec<tokio::task::JoinHandle<()>> {
    let watcher = |number| tokio::task::spawn_local(watch(world.clone(), number));
    (0..WATCHERS).map(watcher).collect()
}

/// Watches at one member for a while, then at another, from where it was.
async fn watch(world: Arc<World>, number: usize) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ (0x77 + number as u64) << 24);
    let mut next = 1;
    while !world.watched.is_over(next) {
        let member = rng.random_range(0..world.machines.len());
        let until = Instant::now() + Duration::from_millis(rng.random_range(50..900));
        match begin(&world.machines[member], next).await {
            Ok(Some(mut told)) => {
                while !world.watched.is_over(next)
                    && let Ok(Some(told)) = timeout_at(until, told.recv()).await
                {
                    match told {
                        Ok(events) => {
                            for together in events.chunk_by(|one, other| one.revision == other.revision) {
                                take(
                                    &world,
                                    together,
                                    next,
                                    &format!("watcher {number} at member {member}"),
                                );
                                next += 1;
                                world.watched.next[number].store(next, Ordering::Relaxed);
                            }
                        }
                        Err(Compacted { oldest }) => world.broke(format!(
                            "member {member} has forgotten change {next}, and knows {oldest} and later ones"
                        )),
                    }
                }
            }
            Ok(None) => world.broke(format!("member {member} has forgotten change {next}")),
            Err(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

type EventReceiver = mpsc::UnboundedReceiver<Result<Vec<Event>, Compacted>>;

/// Starts a watch at a member from revision `from`. Returns `None` if some of those changes are compacted.
async fn begin(machine: &Machine, from: u64) -> Result<Option<EventReceiver>, NoAnswer> {
    let (sender, told) = mpsc::unbounded_channel();
    let asked = machine.ask(ANSWER_WITHIN, move |inside: MemberHandles| {
        Box::pin(async move {
            let mut changes = match inside.front.watch(from).await {
                Ok(changes) => changes,
                Err(refusal) => return refusal.oldest.is_none(),
            };
            tokio::task::spawn_local(async move {
                while let Some(piece) = changes.next().await {
                    if sender.send(piece).is_err() {
                        return;
                    }
                }
            });
            true
        })
    });
    Ok(asked.await?.then_some(told))
}

fn take(world: &World, together: &[Event], next: u64, who: &str) {
    if together[0].revision != next {
        world.broke(format!(
            "{who} was told of change {} where {next} comes next",
            together[0].revision
        ));
    }
    let mut events = lock(&world.watched.events);
    let known = events.entry(next).or_insert_with(|| together.to_vec());
    // A compaction drops the values that its own revision has replaced, so a later watcher may lack them.
    let compacted = |events: &[Event]| {
        let mut events = events.to_vec();
        events
            .iter_mut()
            .flat_map(|event| &mut event.trace)
            .for_each(|trace| {
                trace.before.take_if(|before| before.modified < next);
            });
        events
    };
    if known != together && compacted(known) != together && *known != compacted(together) {
        world.broke(format!("{who} was told {together:?}, another one {known:?}"));
    }
}

/// Gives the watchers the last revision, once all writers have stopped.
pub(crate) async fn end(world: &World) {
    for machine in &world.machines {
        let asked = machine.ask(DEADLINE, |inside: MemberHandles| {
            Box::pin(async move {
                let terms = RequestOptions {
                    blocking: true,
                    ..RequestOptions::default()
                };
                let range = Operation::Range {
                    prefix: "".into(),
                    after: None,
                    limit: LIMIT,
                };
                let answer = inside.front.perform(range, &terms).await.ok()?;
                answer.revision
            })
        });
        if let Ok(Some(revision)) = asked.await {
            world.watched.last.fetch_max(revision, Ordering::Relaxed);
        }
    }
    if world.watched.last.load(Ordering::Relaxed) == 0 {
        world.broke("no member says which change is the last".to_owned());
        world.watched.last.store(1, Ordering::Relaxed);
    }
}

/// Checks that the watchers' events agree with the responses that clients got.
pub(crate) fn compare(world: &World) {
    let events = lock(&world.watched.events);
    for ((key, revision), value) in world.local.sightings() {
        let told = events.get(&revision);
        let is_same = told.into_iter().flatten().any(|event| {
            let bytes = event.value.as_ref().map(|value| value.read());
            let held = bytes.as_deref();
            *event.key == *key.as_bytes() && held == Some(value.as_bytes())
        });
        if !is_same {
            world.broke(format!(
                "revision {revision} of {key} is {value:?}, and watchers were told {told:?}"
            ));
        }
    }
}
