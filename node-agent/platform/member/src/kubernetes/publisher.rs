//! Keeps one EndpointSlice up to date: the leader writes its own address into it, and undoes changes by other writers.
//!
//! Every member watches the EndpointSlice. So a newly elected leader already knows the resource version and has an open
//! connection, and needs only a single write. The service never waits for the publisher.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use operator_api::LeaderEpoch;
use replication::{Node, NodeId};
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::api::{ApiError, ApiServer, Change};
use super::metrics::RouteMetrics;
use super::slice::{Decision, Pod, PodRouting, decide, epoch_of, is_older, routing, with_unreachable};

/// Writes this member's address into one EndpointSlice while the member leads.
pub(super) struct Publisher {
    pub(super) api: Arc<ApiServer>,
    pub(super) pod: Arc<Pod>,
    pub(super) slice: String,
    pub(super) node: Node,
    /// Names of the group's unreachable members. They are written into an annotation of the EndpointSlice, where the
    /// operator sees them.
    pub(super) silent: watch::Receiver<String>,
    pub(super) metrics: RouteMetrics,
    /// Tells the rest of the agent whether the EndpointSlice routes clients to this pod, and since when.
    pub(super) routing: watch::Sender<(PodRouting, Instant)>,
    /// How long a former leader stays in the EndpointSlice after a leadership transfer.
    pub(super) listed: Duration,
}

impl Publisher {
    /// Runs until it is dropped.
    pub(super) async fn run(self) {
        let (changes, observed) = mpsc::channel(CHANGES_MAX);
        let watching = watch_slice(self.api.clone(), self.slice.clone(), changes);
        let state = State {
            listening: self.node.listening(),
            observed: None,
            led: None,
            failures: 0,
            not_before: Instant::now(),
            complaint: String::new(),
            publisher: self,
        };
        tokio::join!(watching, state.run(observed));
    }
}

struct State {
    publisher: Publisher,
    listening: watch::Receiver<Option<u64>>,
    /// The EndpointSlice as last seen; `None` if it has not been read yet or was deleted.
    observed: Option<Value>,
    led: Option<Tenure>,
    /// Number of consecutive failed requests.
    failures: u32,
    /// No request is sent before this time.
    not_before: Instant,
    /// The last logged error, so that each is logged once.
    complaint: String,
}

/// This member's current leadership, and whether the EndpointSlice shows it.
#[derive(Clone, Copy)]
struct Tenure {
    epoch: LeaderEpoch,
    since: Instant,
    is_published: bool,
    /// The former leader that transferred leadership to this member, while it is still listed in the EndpointSlice to
    /// drain.
    drains: Option<NodeId>,
    /// When the former leader must be removed from the EndpointSlice. `None` until the EndpointSlice names this member
    /// as the leader.
    drains_until: Option<Instant>,
}

/// What the publisher waits for before it acts again.
enum Next {
    /// A change of the EndpointSlice or of the leadership.
    Change,
    /// A change of the EndpointSlice or of the leadership, or this deadline, whichever comes first.
    Until(Instant),
}

impl Next {
    fn or_at(self, at: Instant) -> Self {
        Self::Until(match self {
            Self::Change => at,
            Self::Until(earlier) => at.min(earlier),
        })
    }
}

impl State {
    async fn run(mut self, mut changes: mpsc::Receiver<Change>) {
        loop {
            self.look_whether_led();
            let next = self.act().await;
            let retry = async {
                match next {
                    Next::Change => std::future::pending().await,
                    Next::Until(at) => tokio::time::sleep_until(at).await,
                }
            };
            tokio::select! {
                changed = self.listening.changed() => if changed.is_err() { return },
                changed = self.publisher.silent.changed() => if changed.is_err() { return },
                change = changes.recv() => match change {
                    Some(change) => self.observe(change),
                    None => return,
                },
                () = retry => {}
            }
        }
    }

    /// Updates whether this member serves as the leader, and in which term. It does so while the service's listener is
    /// open.
    fn look_whether_led(&mut self) {
        let term = *self.listening.borrow_and_update();
        let epoch = term.and_then(|term| {
            let node_id = self.publisher.node.status().node_id?;
            Some(LeaderEpoch { term, node_id })
        });
        if self.led.map(|led| led.epoch) != epoch {
            let publisher = &self.publisher;
            self.led = epoch.map(|epoch| Tenure {
                epoch,
                since: Instant::now(),
                is_published: false,
                drains: (publisher.node)
                    .handed_over_by(epoch.term)
                    .filter(|_| !publisher.listed.is_zero()),
                drains_until: None,
            });
            // A new leader skips the backoff from earlier failures.
            (self.failures, self.not_before) = (0, Instant::now());
            self.publisher
                .metrics
                .unpublished_since(self.led.map(|led| led.since));
        }
    }

    fn observe(&mut self, change: Change) {
        let seen = match change {
            Change::Gone => None,
            // Ignore a stale watch event: the response to a write or a read may have delivered a newer version already.
            Change::Is(seen) if self.observed.as_ref().is_some_and(|known| is_older(&seen, known)) => return,
            Change::Is(seen) => Some(seen),
        };
        self.see(seen);
    }

    fn see(&mut self, seen: Option<Value>) {
        let publisher = &self.publisher;
        publisher.metrics.observed(seen.as_ref().and_then(epoch_of));
        let routing = (seen.as_ref()).map_or(PodRouting::Elsewhere, |slice| routing(slice, &publisher.pod));
        publisher.routing.send_if_modified(|(known, since)| {
            let changes = *known != routing;
            if changes {
                (*known, *since) = (routing, Instant::now());
            }
            changes
        });
        self.observed = seen;
    }

    /// Writes or reads the EndpointSlice, if necessary. Returns what to wait for before the next call.
    async fn act(&mut self) -> Next {
        let Some(led) = self.led else {
            return Next::Change;
        };
        let Some(observed) = &self.observed else {
            // Read the EndpointSlice instead of waiting for the watch. After an outage, the watch backs off for longer
            // than a leader should wait.
            if Instant::now() >= self.not_before {
                self.read().await;
            }
            return Next::Until(self.not_before.max(Instant::now()));
        };
        let is_gone = led.drains.is_some() && self.publisher.node.handed_over_by(led.epoch.term).is_none();
        let is_drained = is_gone || led.drains_until.is_some_and(|until| until <= Instant::now());
        let drains = led.drains.filter(|_| !is_drained);
        match decide(observed, &self.publisher.pod, led.epoch, drains) {
            Decision::Keep => {
                let told = with_unreachable(observed, &self.publisher.silent.borrow());
                let next = self.keep(led, drains);
                match told.filter(|_| self.publisher.node.status().serving) {
                    Some(slice) if Instant::now() >= self.not_before => {
                        self.write(&slice).await;
                        Next::Until(Instant::now())
                    }
                    Some(_) => next.or_at(self.not_before),
                    None => next,
                }
            }
            Decision::Deposed(later) => {
                let epoch = led.epoch;
                self.complain(&format!(
                    "the EndpointSlice already names a newer leader (term.node {later}) than this member ({epoch})"
                ));
                Next::Change
            }
            Decision::Unable(why) => {
                self.complain(&why);
                Next::Change
            }
            Decision::Write(_) if Instant::now() < self.not_before => Next::Until(self.not_before),
            // Write only with a valid leader lease: a process that was paused may not know yet that it was deposed.
            Decision::Write(_) if !self.publisher.node.status().serving => {
                Next::Until(Instant::now() + LEASE_RECHECK)
            }
            Decision::Write(slice) => {
                let changes_itself = is_drained && led.drains.is_some();
                if led.is_published && !changes_itself {
                    tracing::warn!(
                        slice = self.publisher.slice,
                        "another writer changed the EndpointSlice; repairing it"
                    );
                    self.led = Some(Tenure {
                        since: Instant::now(),
                        is_published: false,
                        ..led
                    });
                    self.publisher.metrics.unpublished_since(Some(Instant::now()));
                }
                self.write(&slice).await;
                Next::Until(Instant::now())
            }
        }
    }

    /// Records that the EndpointSlice is up to date. `drains` is the former leader that is still listed in it, if any.
    fn keep(&mut self, led: Tenure, drains: Option<NodeId>) -> Next {
        if !led.is_published {
            let metrics = &self.publisher.metrics;
            metrics.unpublished_since(None);
            metrics.published(led.since.elapsed());
            let (epoch, after) = (led.epoch, led.since.elapsed());
            tracing::info!(slice = self.publisher.slice, %epoch, ?after, "published");
        }
        let until =
            drains.map(|_| (led.drains_until).unwrap_or_else(|| Instant::now() + self.publisher.listed));
        self.led = Some(Tenure {
            is_published: true,
            drains,
            drains_until: until,
            ..led
        });
        self.complaint.clear();
        until.map_or(Next::Change, |until| {
            Next::Until(until.min(Instant::now() + DRAIN_LOOK))
        })
    }

    async fn write(&mut self, slice: &Value) {
        let began = Instant::now();
        let outcome = self.publisher.api.replace(&self.publisher.slice, slice).await;
        self.publisher.metrics.wrote(&outcome, began.elapsed());
        match outcome {
            Ok(written) => {
                self.failures = 0;
                // Pause, so that this leader and another writer do not overwrite each other in a tight loop.
                self.not_before = Instant::now() + REPAIR_PAUSE;
                self.see(Some(written));
            }
            Err(error) => {
                if error != ApiError::Conflict {
                    self.complain(&error.to_string());
                }
                self.failures = self.failures.saturating_add(1);
                self.not_before = Instant::now() + self.pause(&error);
                // The failed write may still have been applied. Read the EndpointSlice again to decide what to write
                // next.
                match self.publisher.api.get(&self.publisher.slice).await {
                    Ok(seen) => self.see(Some(seen)),
                    Err(ApiError::NotFound) => self.see(None),
                    Err(_) => {}
                }
            }
        }
    }

    /// Reads the EndpointSlice when no copy is cached, because it was never read or was deleted.
    async fn read(&mut self) {
        match self.publisher.api.get(&self.publisher.slice).await {
            Ok(seen) => {
                self.failures = 0;
                self.see(Some(seen));
            }
            Err(error) => {
                self.complain(&error.to_string());
                self.failures = self.failures.saturating_add(1);
                self.not_before = Instant::now() + self.pause(&error);
            }
        }
    }

    fn pause(&self, error: &ApiError) -> Duration {
        let max = match error {
            // Another writer was quicker, perhaps a former leader. Retry the first conflict at once.
            ApiError::Conflict if self.failures == 1 => return Duration::ZERO,
            // Only an administrator or the operator can fix a refusal, so retry slowly.
            ApiError::Refused(_) => REFUSED_PAUSE_MAX,
            _ => PAUSE_MAX,
        };
        let exponent = self.failures.saturating_sub(1).min(30);
        PAUSE_MIN
            .mul_f64(PAUSE_GROWTH.powi(exponent.cast_signed()))
            .min(max)
    }

    /// Logs why the leader's address is not in the EndpointSlice, unless the same reason was logged last time.
    fn complain(&mut self, what: &str) {
        if self.complaint != what {
            what.clone_into(&mut self.complaint);
            tracing::warn!(
                slice = self.publisher.slice,
                reason = what,
                "the leader's address is not published in the EndpointSlice, so the Service may not reach the leader"
            );
        }
    }
}

/// Watches the EndpointSlice and sends every change to `changes`, until the receiver is dropped.
async fn watch_slice(api: Arc<ApiServer>, slice: String, changes: mpsc::Sender<Change>) {
    let mut failures = 0u32;
    while !changes.is_closed() {
        let opened = Instant::now();
        let ended = watch_once(&api, &slice, &changes).await;
        // A watch that broke only after a while does not count as a failure.
        failures = match ended {
            Err(_) if opened.elapsed() < WATCH_PAUSE_MAX => failures.saturating_add(1),
            _ => 0,
        };
        match ended {
            Err(error) if failures == 1 => {
                tracing::warn!(slice, %error, "the EndpointSlice cannot be watched; retrying")
            }
            Err(error) => tracing::debug!(slice, %error, "the EndpointSlice cannot be watched; retrying"),
            Ok(()) => {}
        }
        let pause = base::backoff(WATCH_PAUSE_MIN, WATCH_PAUSE_MAX, failures);
        tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
    }
}

/// Runs one watch: sends the current EndpointSlice, and then every change until the watch ends.
async fn watch_once(api: &ApiServer, slice: &str, changes: &mpsc::Sender<Change>) -> Result<(), ApiError> {
    let (found, version) = api.list(slice).await?;
    let first = found.map_or(Change::Gone, Change::Is);
    if changes.send(first).await.is_err() {
        return Ok(());
    }
    // Add jitter, so that the members do not all reconnect at once.
    let duration = WATCH_TIME.mul_f64(rand::random_range(0.8..1.2));
    let mut seen = api.watch(slice, &version, duration).await?;
    while let Some(change) = seen.next().await {
        if changes.send(change?).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Capacity of the queue of EndpointSlice changes that wait to be handled.
const CHANGES_MAX: usize = 16;

/// Backoff after a leader's failed request: initial delay, growth and limits. The last limit applies when the API
/// server refuses.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_GROWTH: f64 = 1.5;
const PAUSE_MAX: Duration = Duration::from_secs(1);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The pause between two successful writes of one leader.
const REPAIR_PAUSE: Duration = Duration::from_millis(500);

/// Interval at which a leader checks whether the former leader is still alive.
const DRAIN_LOOK: Duration = Duration::from_millis(50);

/// Interval at which a leader whose lease has expired checks it again before it writes.
const LEASE_RECHECK: Duration = Duration::from_millis(50);

/// Duration of a watch, after which the EndpointSlice is read again.
const WATCH_TIME: Duration = Duration::from_secs(300);

/// Backoff before a watch is reopened, and its limit while the API server is unreachable.
const WATCH_PAUSE_MIN: Duration = Duration::from_millis(100);
const WATCH_PAUSE_MAX: Duration = Duration::from_secs(10);
