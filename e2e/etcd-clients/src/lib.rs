//! Clients of etcd's API that use all members at once and record their history for [`linearizability::revisions`].
//!
//! They speak real gRPC but open no sockets: [`Members`] carries their requests to real processes or to simulated
//! members. They write multi-key transactions, read current and old revisions, watch, and compact. One of them watches
//! all changes, so that the checker knows the outcome of a request that got no response.
//!
//! - `client`: the requests that each client generates
//! - `messages`: their translation to and from etcd's messages
//! - `holder`, `users`: clients that renew leases and change permissions, and check the results themselves

mod client;
mod holder;
mod messages;
mod users;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use linearizability::revisions::{Answer, Call, Change, Event, Request};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
pub use tonic::body::Body;
pub use tonic::codegen::http;
use tonic::codegen::{Service, StdError};

use client::Client;

/// Request timeout. A paused member accepts requests and never responds.
const ANSWER_WITHIN: Duration = Duration::from_secs(8);
/// The pause after a request that got no response.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Timeout of each request of the final check, when all members are up.
const DEADLINE: Duration = Duration::from_secs(40);
/// How many revisions are read at every member at the end, besides the newest one.
const COMPARED: u64 = 6;
/// The key that is written at the end.
const LAST_KEY: &str = "end";

/// A pending response.
pub type Sending = BoxFuture<'static, Result<http::Response<Body>, StdError>>;

/// The transport to the members of a group.
pub trait Members: Send + Sync + 'static {
    /// Number of members.
    fn count(&self) -> usize;
    /// Sends a request of gRPC to a member.
    fn send(&self, member: usize, request: http::Request<Body>) -> Sending;
    /// Nanoseconds of one clock for all clients.
    fn now(&self) -> u64;
    /// The total by which a simulation has advanced the members' monotonic clocks beyond the clients' clock.
    fn jumped(&self) -> Duration {
        Duration::ZERO
    }
    /// Whether the clients are to end.
    fn stopped(&self) -> bool;
    /// The first revision that another watcher still needs. No client compacts it.
    fn needed_from(&self) -> u64 {
        u64::MAX
    }
}

/// What all clients share.
pub struct Load {
    members: Arc<dyn Members>,
    seed: u64,
    /// The longest pause of a client between two requests.
    pause: Duration,
    calls: Mutex<Vec<Call>>,
    /// Number of changes that clients have asked for. It makes the value of each unique.
    begun: AtomicU64,
    /// The revision before all changes; 0 until it is known.
    first: AtomicU64,
    /// Up to this revision, all changes are known.
    known: AtomicU64,
    /// The greatest revision to which clients have asked to compact.
    compacted: AtomicU64,
    /// Numbers of acknowledged changes and of reads of old revisions.
    changed: AtomicU64,
    read_old: AtomicU64,
    /// Root's token, once authentication is enabled.
    token: OnceLock<String>,
    /// Number of permissions that were used and then revoked.
    revoked: AtomicU64,
    /// The first violation that a client has found by itself.
    broken: OnceLock<String>,
}

/// The response to a request; `None` after an error or a timeout.
async fn answered<T>(request: impl Future<Output = Result<T, tonic::Status>>) -> Option<T> {
    tokio::time::timeout(ANSWER_WITHIN, request).await.ok()?.ok()
}

/// The connection to one member.
#[derive(Clone)]
struct MemberConnection {
    members: Arc<dyn Members>,
    member: usize,
    token: Option<String>,
}

impl Service<http::Request<Body>> for MemberConnection {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = Sending;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), StdError>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Sending {
        if let Some(token) = self.token.as_ref().and_then(|token| token.parse().ok()) {
            request.headers_mut().insert("token", token);
        }
        self.members.send(self.member, request)
    }
}

impl Load {
    /// Creates clients for these members that pause at most `pause` between requests. Their choices follow from the
    /// seed.
    pub fn new(members: Arc<dyn Members>, seed: u64, pause: Duration) -> Arc<Self> {
        Arc::new(Self {
            members,
            seed,
            pause,
            calls: Mutex::default(),
            begun: AtomicU64::new(0),
            first: AtomicU64::new(0),
            known: AtomicU64::new(0),
            compacted: AtomicU64::new(0),
            changed: AtomicU64::new(0),
            read_old: AtomicU64::new(0),
            token: OnceLock::new(),
            revoked: AtomicU64::new(0),
            broken: OnceLock::new(),
        })
    }

    /// Enables authentication before the clients start, and returns root's token, which they will use. Returns `None` if
    /// they are stopped first.
    pub async fn enable_authentication(&self) -> Option<&str> {
        let token = users::enable(self).await?;
        Some(self.token.get_or_init(|| token))
    }

    /// Number of permissions that were used, revoked, and then refused by all members.
    pub fn revoked(&self) -> u64 {
        self.revoked.load(Ordering::Relaxed)
    }

    fn broke(&self, how: String) {
        self.broken.set(how).ok();
    }

    /// Returns `number` clients, plus one that watches all changes, one with leases, and with authentication one that changes
    /// permissions. They finish soon after [`Members::stopped`] becomes
    /// true.
    pub fn clients(self: &Arc<Self>, number: u64) -> Vec<BoxFuture<'static, ()>> {
        let clients = (0..number).map(|number| -> BoxFuture<'static, ()> {
            let client = Client::new(self.clone(), number);
            Box::pin(client.run())
        });
        let load = self.clone();
        let follow: BoxFuture<'static, ()> = Box::pin(async move { load.follow().await });
        let holder: BoxFuture<'static, ()> = Box::pin(holder::run(self.clone()));
        let users = self
            .token
            .get()
            .map(|_| -> BoxFuture<'static, ()> { Box::pin(users::run(self.clone())) });
        clients.chain([follow, holder]).chain(users).collect()
    }

    /// Everything that clients asked for so far.
    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().clone()
    }

    /// A progress count: this many changes were made, and at least as many old revisions were read.
    pub fn progress(&self) -> u64 {
        let (changed, read_old) = (&self.changed, &self.read_old);
        changed
            .load(Ordering::Relaxed)
            .min(read_old.load(Ordering::Relaxed))
    }

    fn connection(&self, member: usize) -> MemberConnection {
        MemberConnection {
            members: self.members.clone(),
            member,
            token: self.token.get().cloned(),
        }
    }

    /// Sends a request and records its outcome. The duration is the length of a watch, or the optional timeout of any
    /// other request.
    pub async fn ask(&self, client: &str, member: usize, request: Request, time: Option<Duration>) -> Answer {
        let called = self.members.now();
        let asked = messages::ask(self.connection(member), &request, time);
        let answer = tokio::time::timeout(ANSWER_WITHIN, asked).await;
        let answer = answer.unwrap_or(Answer::Unknown);
        if let Answer::Done {
            revision: newest,
            holds,
            ..
        } = answer
        {
            let counted = match request {
                Request::Change(_) if holds => Some(&self.changed),
                Request::Read { revision, .. } if (1..newest).contains(&revision) => Some(&self.read_old),
                _ => None,
            };
            counted.map(|counted| counted.fetch_add(1, Ordering::Relaxed));
        }
        self.calls.lock().push(Call {
            client: format!("{client} at {member}"),
            request,
            called,
            returned: self.members.now(),
            answer: answer.clone(),
        });
        answer
    }

    /// Watches at one member for a while, then at another, from where it was.
    async fn follow(&self) {
        let mut rng = StdRng::seed_from_u64(self.seed ^ 0x00e7_cd00);
        while !self.members.stopped() {
            let member = rng.random_range(0..self.members.count());
            if self.first.load(Ordering::Relaxed) == 0 {
                if self.learn_first(member).await {
                    continue;
                }
            } else if self
                .learn(member, Duration::from_millis(rng.random_range(50..900)))
                .await
            {
                continue;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads the revision after which all changes are watched. Returns whether the member responded.
    async fn learn_first(&self, member: usize) -> bool {
        let read = Request::Read {
            revision: 0,
            local: false,
        };
        let Answer::Done { revision, .. } = self.ask("follower", member, read, None).await else {
            return false;
        };
        self.known.store(revision, Ordering::Relaxed);
        self.first.store(revision, Ordering::Relaxed);
        true
    }

    /// Watches for changes that are not known yet. Returns whether there were any.
    async fn learn(&self, member: usize, lasts: Duration) -> bool {
        let from = self.known.load(Ordering::Relaxed) + 1;
        let told = self
            .ask("follower", member, Request::Watch { from }, Some(lasts))
            .await;
        let last = match &told {
            Answer::Told(events) => events.last().map(|event: &Event| event.revision),
            _ => None,
        };
        self.known.fetch_max(last.unwrap_or_default(), Ordering::Relaxed);
        last.is_some()
    }

    /// Reads the MVCC history from all members. Call it after all clients have finished and all members are up.
    ///
    /// # Errors
    /// When a client has found a violation, or members do not respond, or have different keys at the same revision.
    pub async fn end(&self) -> Result<(), String> {
        if let Some(how) = self.broken.get() {
            return Err(how.clone());
        }
        let ending = async {
            // In a slow group, the clients may be stopped before their first response.
            while self.first.load(Ordering::Relaxed) == 0 && !self.learn_first(0).await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let last = self.write_last().await;
            while self.known.load(Ordering::Relaxed) < last {
                self.learn(0, RETRY_PAUSE).await;
            }
            last
        };
        let ended = tokio::time::timeout(DEADLINE, ending).await;
        let last = ended.map_err(|_| format!("no change is made and told within {DEADLINE:?} at the end"))?;
        let oldest = self
            .compacted
            .load(Ordering::Relaxed)
            .max(self.first.load(Ordering::Relaxed));
        let between = (0..COMPARED).map(|part| oldest + last.saturating_sub(oldest) * part / COMPARED);
        for revision in between.chain([last]) {
            let mut hashes = Vec::new();
            for member in 0..self.members.count() {
                // A member that has served this read has applied everything that is to be hashed.
                let read = Request::Read {
                    revision,
                    local: false,
                };
                let read = self.ask("end", member, read, None).await;
                match messages::hash(self.connection(member), revision).await {
                    Ok(hash) => hashes.push(hash),
                    // A compaction that got no response may have taken effect.
                    Err(_) if read == Answer::Compacted && revision < last => {}
                    Err(status) => {
                        return Err(format!("no hash of revision {revision} at {member}: {status}"));
                    }
                }
            }
            hashes.dedup();
            if hashes.len() > 1 {
                return Err(format!(
                    "members have different hashes of revision {revision}: {hashes:?}"
                ));
            }
        }
        Ok(())
    }

    /// Makes a final change and returns its revision.
    async fn write_last(&self) -> u64 {
        loop {
            let change = Change {
                value: self.new_value(),
                puts: vec![LAST_KEY.to_owned()],
                ..Change::default()
            };
            if let Answer::Done { revision, .. } = self.ask("end", 0, Request::Change(change), None).await {
                return revision;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// A value that no other change stores.
    fn new_value(&self) -> String {
        self.begun.fetch_add(1, Ordering::Relaxed).to_string()
    }
}
