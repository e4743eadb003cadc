//! Many clients that use all members at once, and a record of everything they saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use futures::FutureExt as _;
use linearizability::{Action, Operation, Outcome};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use super::etcd::EtcdClients;
use super::local_reads::{self, LocalReads, ObservedValue};
use super::offline_writes::{self, OfflineWrites};
use super::request::{Kv, Reply, Request, Ticket};
use crate::clock::{DEADLINE, now};

/// Options of the load.
#[derive(Debug, Clone, Copy)]
pub struct LoadOptions {
    /// Seed of the clients' random choices.
    pub seed: u64,
    /// Number of clients with consistent operations.
    pub clients: u64,
    /// Whether some clients read and write without a quorum.
    pub local: bool,
    /// Whether some clients use etcd's API.
    pub etcd: bool,
    /// With `etcd`: whether to enable authentication first. All clients then act as root, and one changes permissions.
    pub users: bool,
}

/// Number of keys in use at a time: few, so that clients compete for them.
const KEYS: u64 = 6;

/// Switch to new keys after this many operations, because the checker's work grows superlinearly with a key's history.
const OPERATIONS_A_ROUND: u64 = 6000;

/// Request timeout. A paused member accepts requests and never responds.
const ANSWER_WITHIN: Duration = Duration::from_secs(6);

/// The pause between two operations of a client. The history should span many faults rather than many operations.
const THINK_TIME: Duration = Duration::from_millis(3);

/// Pause after a request that no member accepted.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What all clients share.
#[derive(Debug)]
pub struct Load {
    pub(super) kv: Kv,
    /// The same client with a longer time limit, for requests that wait until a group has recovered.
    pub(super) patient: Kv,
    /// The token of all clients, if the store needs one.
    pub token: Option<String>,
    think_time: Duration,
    options: LoadOptions,
    started: Instant,
    history: Mutex<Vec<Operation>>,
    /// Number of operations started. It selects the keys in use and makes each value unique.
    begun: AtomicU64,
    answered: AtomicU64,
    refusals: Mutex<BTreeMap<String, u64>>,
    /// Reads without a quorum, and what they must agree with.
    pub local_reads: LocalReads,
    /// Writes without a quorum.
    pub remembered: OfflineWrites,
    /// Clients of etcd's API, if there are any.
    pub(super) etcd: Option<EtcdClients>,
    broken: Mutex<Vec<String>>,
    stop: Arc<AtomicBool>,
}

/// A running load.
#[derive(Debug)]
pub struct RunningLoad {
    /// What its clients share.
    pub load: Arc<Load>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

impl RunningLoad {
    /// Starts the clients.
    pub fn start(ports: Vec<u16>, options: LoadOptions) -> anyhow::Result<Self> {
        let members = ports.into_iter().map(|port| format!("127.0.0.1:{port}"));
        Self::start_at(members.collect(), options)
    }

    /// Starts the clients against members at these addresses with their ports.
    pub fn start_at(addresses: Vec<String>, options: LoadOptions) -> anyhow::Result<Self> {
        Self::start_as(addresses, options, None, THINK_TIME)
    }

    /// Like [`Self::start_at`], for a store that needs `token`, and with this pause between a client's operations.
    pub fn start_as(
        addresses: Vec<String>,
        options: LoadOptions,
        token: Option<&str>,
        think_time: Duration,
    ) -> anyhow::Result<Self> {
        let members = addresses.len();
        let (started, stop) = (now(), Arc::new(AtomicBool::new(false)));
        let etcd = || EtcdClients::new(addresses.clone(), options.seed, started, stop.clone());
        let etcd = options.etcd.then(etcd);
        let root = etcd
            .as_ref()
            .filter(|_| options.users)
            .map(EtcdClients::enable_authentication)
            .transpose()?;
        let token = root.or(token.map(str::to_owned));
        let load = Arc::new(Load {
            kv: Kv::with_token(addresses.clone(), ANSWER_WITHIN, token.as_deref())?,
            patient: Kv::with_token(addresses, DEADLINE * 2, token.as_deref())?,
            token,
            think_time,
            options,
            started,
            history: Mutex::default(),
            begun: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            refusals: Mutex::default(),
            local_reads: LocalReads::new(members),
            remembered: OfflineWrites::new(members),
            etcd,
            broken: Mutex::default(),
            stop,
        });
        let shared = load.clone();
        let thread = std::thread::spawn(move || run(&shared));
        Ok(Self {
            load,
            thread: Some(thread),
        })
    }

    /// Ends the clients, each after its present operation.
    pub fn finish(mut self) -> anyhow::Result<Arc<Load>> {
        self.end()?;
        Ok(self.load.clone())
    }

    fn end(&mut self) -> anyhow::Result<()> {
        self.load.stop.store(true, Ordering::Relaxed);
        match self.thread.take() {
            Some(thread) => thread.join().map_err(|_| anyhow!("a client panicked"))?,
            None => Ok(()),
        }
    }
}

impl Drop for RunningLoad {
    fn drop(&mut self) {
        self.end().ok();
    }
}

fn run(load: &Arc<Load>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting the clients' runtime")?;
    runtime.block_on(async {
        let mut clients = JoinSet::new();
        for number in 0..load.options.clients {
            clients.spawn(Client::new(load.clone(), number).run());
        }
        if load.options.local {
            for member in 0..load.kv.members() {
                clients.spawn(local_reads::read_one_member(load.clone(), member));
                clients.spawn(offline_writes::write_at_one_member(load.clone(), member));
            }
            clients.spawn(offline_writes::watch_order(load.clone()));
        }
        if let Some(etcd) = &load.etcd {
            for client in etcd.start()? {
                clients.spawn(client.map(Ok));
            }
        }
        while let Some(ended) = clients.join_next().await {
            if let Err(error) = ended.context("a client's task ended").flatten() {
                load.broke(format!("{error:#}"));
            }
        }
        Ok(())
    })
}

impl Load {
    /// How many consistent operations were answered so far.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Whether some clients read and write without a quorum.
    pub(crate) fn is_local(&self) -> bool {
        self.options.local
    }

    /// The number of members that the clients use.
    pub(crate) fn members(&self) -> usize {
        self.kv.members()
    }

    /// The guarantee violations that clients noticed during the load.
    pub fn broken(&self) -> Vec<String> {
        self.broken.lock().clone()
    }

    /// Why requests were refused, and how often.
    pub fn refusals(&self) -> BTreeMap<String, u64> {
        self.refusals.lock().clone()
    }

    /// The history of the consistent operations so far.
    pub fn history(&self) -> Vec<Operation> {
        self.history.lock().clone()
    }

    /// Nanoseconds since the load began.
    pub fn elapsed(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A key that is in use now.
    pub(super) fn key(&self, rng: &mut StdRng) -> String {
        let round = self.begun.load(Ordering::Relaxed) / OPERATIONS_A_ROUND;
        // The seed keeps the keys of two loads on one store apart.
        format!("s{}r{round}-{}", self.options.seed, rng.random_range(0..KEYS))
    }

    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn broke(&self, how: String) {
        self.broken.lock().push(how);
    }

    fn refused(&self, why: &str) {
        // Without digits, refusals with the same reason are counted together.
        let reason: String = why.chars().filter(|c| !c.is_ascii_digit()).take(80).collect();
        *self.refusals.lock().entry(reason).or_default() += 1;
    }

    /// Opens a session, retrying until it succeeds. Returns `None` if the load stops first.
    pub(super) async fn session(&self, rng: &mut StdRng) -> Option<String> {
        while !self.stopped() {
            let member = rng.random_range(0..self.kv.members());
            if let Ok(session) = self.kv.open_session(member).await {
                return Some(session);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        None
    }

    /// Sends a request with the longer time limit, and records the operation in the history.
    pub async fn operate(&self, client: &str, member: usize, request: &Request) -> Reply {
        let called = self.elapsed();
        let reply = self.patient.ask(member, request).await;
        self.note(client, member, request, called, &reply, false);
        reply
    }

    /// Records an operation. `doubtful` means that an earlier attempt may have taken effect, so a rejection of this one
    /// proves nothing.
    fn note(
        &self,
        client: &str,
        member: usize,
        request: &Request,
        called: u64,
        reply: &Reply,
        doubtful: bool,
    ) {
        let outcome = match reply {
            Reply::Refused(_) if doubtful => Outcome::Unknown,
            reply => reply.outcome(),
        };
        if let Reply::Refused(why) = reply {
            self.refused(why);
        }
        if let Outcome::Answered { .. } = outcome {
            self.answered.fetch_add(1, Ordering::Relaxed);
        }
        if let Reply::Answer(answer) = reply
            && let (Outcome::Answered { valid, value }, Some(revision)) = (&outcome, answer.revision)
            && *valid
        {
            let value = match &request.action {
                Action::Get => Some(value),
                Action::Set(value) | Action::Swap { new: value, .. } => Some(value),
                Action::Delete => None,
            };
            if let Some(value) = value {
                let sighting = ObservedValue {
                    revision,
                    value: value.clone(),
                    seen_by: client.to_owned(),
                };
                self.local_reads.agree(&request.key, sighting);
            }
        }
        self.history.lock().push(Operation {
            client: format!("{client} at {member}"),
            key: request.key.clone(),
            action: request.action.clone(),
            called,
            returned: self.elapsed(),
            outcome,
        });
    }
}

/// One client with consistent operations. Every second client has a session and retries requests that got no response.
struct Client {
    load: Arc<Load>,
    name: String,
    rng: StdRng,
    member: usize,
    session: Option<String>,
    seq: u64,
    seen: BTreeMap<String, String>,
}

impl Client {
    fn new(load: Arc<Load>, number: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(load.options.seed.wrapping_add(number));
        Self {
            member: rng.random_range(0..load.kv.members()),
            name: format!("c{number}{}", if number.is_multiple_of(2) { "s" } else { "" }),
            load,
            rng,
            session: None,
            seq: 0,
            seen: BTreeMap::new(),
        }
    }

    async fn run(mut self) -> anyhow::Result<()> {
        if self.name.ends_with('s') {
            self.session = self.load.session(&mut self.rng).await;
        }
        while !self.load.stopped() {
            if self.rng.random_bool(0.3) {
                self.member = self.rng.random_range(0..self.load.kv.members());
            }
            let request = self.draw();
            let reply = self.ask(&request).await;
            self.learn(&request, &reply);
            tokio::time::sleep(self.load.think_time).await;
        }
        Ok(())
    }

    fn draw(&mut self) -> Request {
        let number = self.load.begun.fetch_add(1, Ordering::Relaxed);
        let key = self.load.key(&mut self.rng);
        // Every fourth value is large enough to be a movable blob, which has a checksum and a place on the disk.
        let width = if number.is_multiple_of(4) { 300 } else { 0 };
        let value = format!("{number:0width$}");
        let request = match self.rng.random_range(0..100) {
            0..35 => Request::get(key),
            35..60 => Request::set(key, value),
            60..95 => {
                let old = self.seen.get(&key).cloned().unwrap_or_default();
                Request::swap(key, old, value)
            }
            _ => Request::new(key, Action::Delete),
        };
        self.seq += 1;
        let ticket = self.session.clone().filter(|_| request.action != Action::Get);
        let ticket = ticket.map(|session| Ticket {
            session,
            seq: self.seq,
        });
        let request = request.ticket(ticket);
        match self.rng.random_range(0..10) {
            0 => request.blocking(),
            1..4 => request.within(Duration::from_millis(self.rng.random_range(20..500))),
            _ => request,
        }
    }

    /// Sends a request. With a session, retries until the outcome is known.
    async fn ask(&mut self, request: &Request) -> Reply {
        let called = self.load.elapsed();
        let mut doubtful = false;
        loop {
            let copy = Request {
                first: !doubtful,
                ..request.clone()
            };
            let reply = self.load.kv.ask(self.member, &copy).await;
            let again = match &reply {
                Reply::Lost(_) => true,
                Reply::Answer(answer) => answer.unknown,
                Reply::Refused(_) => doubtful,
            };
            if !again || request.ticket.is_none() || self.load.stopped() {
                let load = &self.load;
                load.note(&self.name, self.member, request, called, &reply, doubtful);
                if !matches!(reply, Reply::Answer(_)) {
                    // A client that stayed with a paused member would spend one timeout after another there.
                    self.member = (self.member + 1) % load.kv.members();
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                return reply;
            }
            doubtful |= !matches!(reply, Reply::Refused(_));
            tokio::time::sleep(RETRY_PAUSE).await;
            self.member = self.rng.random_range(0..self.load.kv.members());
        }
    }

    fn learn(&mut self, request: &Request, reply: &Reply) {
        if let Outcome::Answered { valid, value } = reply.outcome() {
            let value = match (&request.action, valid) {
                (Action::Set(value), _) | (Action::Swap { new: value, .. }, true) => value.clone(),
                (Action::Delete, _) => String::new(),
                (Action::Get | Action::Swap { .. }, _) => value,
            };
            self.seen.insert(request.key.clone(), value);
        }
    }
}
