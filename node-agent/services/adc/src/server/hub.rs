//! The hub task, which owns all state that a member's connections share. It proposes clients' actions to the Raft log,
//! and sends each resulting effect to the clients, once and in order.

mod bot;
mod bots;
mod certificate;
mod clients;
mod hybrid;
mod lists;
mod logins;
mod maintenance;
mod notify;
mod offline;
mod passwords;
mod policy;
mod quorum;
mod rights;
mod takeover;
mod throttle;
mod virtual_ips;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::{Sid, SidBlock};
use adc_core::state::{AdcState, Claim, Event, LinkId};
use adc_core::vault::Vault;
use bytes::{Bytes, BytesMut};
use replication::{NodeId, Replica, Shutdown};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::TaskTracker;
use tracing::info;

use super::Counters;
use super::batcher::{BatchResponse, EventBatcher, FrontChange};
use super::events::{ToHub, ToWorker};
use super::id_map::IdMap;
use super::peer_client::{FromPeers, Incoming, PeerClient, PeerNotice, ValidationRequest};
use super::relays::{RelayResult, Relays};
use super::roster::Roster;
use super::settings::{LiveSettings, WorkerShared};
use super::worker::WorkerHandle;
use maintenance::Maintenance;

/// Interval of the hub task's periodic work.
const TICK: Duration = Duration::from_millis(50);
/// Longest time that a stopping member gives its clients to read the last lines.
const DRAIN_MAX: Duration = Duration::from_millis(2500);
/// Rate, in users per second, at which clients are told to reconnect after a graceful stop. It is limited because each
/// reconnecting client downloads the whole user list.
const DRAIN_USERS_PER_SECOND: u64 = 500;
/// Number of SIDs allocated at once. More are allocated when fewer than `BORROW_BELOW` are left. A restart loses unused
/// SIDs, so the number is small.
const BORROW: u32 = 1024;
const BORROW_BELOW: u64 = 512;

/// Dependencies of the hub task.
pub(super) struct Parts {
    pub(super) replica: Replica<AdcState>,
    pub(super) link: Arc<PeerClient>,
    pub(super) from_peers: FromPeers,
    pub(super) workers: Vec<WorkerHandle>,
    pub(super) from_workers: mpsc::Receiver<Vec<ToHub>>,
    pub(super) live: watch::Receiver<Arc<LiveSettings>>,
    pub(super) own_certificate: watch::Sender<Option<super::Tls>>,
    pub(super) vault: Option<Arc<Vault>>,
    pub(super) counters: Arc<Counters>,
    /// Whether connections may be accepted.
    pub(super) ready: watch::Sender<bool>,
    pub(super) tasks: TaskTracker,
}

/// Login state of a client.
enum Client {
    /// The login is proposed, or will be retried.
    Claiming {
        claim: Box<Claim>,
        since: Instant,
        /// When to retry the login. Set while the client's old session is still held by a member that may have failed.
        again_at: Option<Instant>,
        /// Whether the connection has ended meanwhile.
        is_gone: bool,
        /// Why a part of its `INF` is not shown. The user is told after the login.
        withheld: Option<&'static str>,
    },
    /// The client is logged in.
    User { sid: Sid },
}

/// What the hub task owns.
pub(super) struct Hub {
    replica: Replica<AdcState>,
    me: NodeId,
    workers: Vec<WorkerHandle>,
    clients: IdMap<LinkId, Client>,
    roster: Roster,
    /// The `INF` fields of the bots that this member's users know.
    bots: BTreeMap<Sid, Arc<str>>,
    outage: quorum::Outage,
    batcher: EventBatcher,
    relays: Relays,
    maintenance: Maintenance,
    virtual_ips: virtual_ips::VirtualIps,
    heal_at: Instant,
    uploads: policy::Uploads,
    certificate: certificate::OwnTls,
    setter: bot::Setter,
    started: Instant,
    vault: Option<Arc<Vault>>,
    counters: Arc<Counters>,
    ready: watch::Sender<bool>,
    sids: SidPool,
    broadcast: Broadcast,
    chat: Chat,
    logins: Logins,
    options: Arc<LiveSettings>,
}

/// The session IDs that this member may hand out.
#[derive(Default)]
struct SidPool {
    blocks: VecDeque<SidBlock>,
    is_borrowing: bool,
    waiting: VecDeque<LinkId>,
}

/// What is on its way to this member's users.
#[derive(Default)]
struct Broadcast {
    /// Number of the next effect to send to the users.
    cursor: u64,
    /// Broadcast lines that have not been passed to the worker threads yet.
    lines: BytesMut,
    lines_count: u32,
    /// Relayed lines from other members. They are held until this member's users have been told about the senders'
    /// logins.
    held: Vec<Incoming>,
}

/// Chat lines and private messages that are kept for later.
#[derive(Default)]
struct Chat {
    offline_messages: offline::OfflineMessages,
    /// The cached response to `+history`, and the number of its newest line. The response can take megabytes, so users
    /// share one copy.
    history: (Option<u64>, Bytes),
}

/// What decides about logins, and about the rights of users.
struct Logins {
    orphans: clients::Orphans,
    second_addresses: hybrid::SecondAddresses,
    rights: rights::Rights,
    throttle: throttle::LoginThrottle,
}

/// The hub task's input channels, except the channel from the worker threads.
struct Results {
    responses: mpsc::Receiver<BatchResponse>,
    passed: mpsc::Receiver<RelayResult>,
    pulses: mpsc::Receiver<(NodeId, bool)>,
    incoming: mpsc::Receiver<Incoming>,
    proofs: mpsc::Receiver<ValidationRequest>,
    news: mpsc::Receiver<PeerNotice>,
    proved: mpsc::Receiver<hybrid::Proved>,
    settings: mpsc::Receiver<(Sid, String)>,
}

/// Runs the hub until its member stops.
pub(super) async fn run(parts: Parts, until: &Shutdown) {
    let (replica, mut live) = (parts.replica.clone(), parts.live.clone());
    tokio::select! {
        () = joined(&replica) => {}
        () = until.requested() => return,
    }
    let mut transfers = replica.transfer_notices();
    let (mut hub, mut from_workers, mut results) = Hub::new(parts);
    hub.set_virtual_ips(hub.options.virtual_ips.clone());
    hub.compare();
    hub.follow_certificate();
    hub.reconfigure_workers();
    let mut applied = replica.applied();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut drained: Option<Instant> = None;
    loop {
        tokio::select! {
            Some(batch) = from_workers.recv() => hub.hear(batch),
            _ = applied.changed() => {}
            Ok(()) = live.changed() => hub.reconfigure(live.borrow_and_update().clone()),
            Some((sid, text)) = results.settings.recv() => hub.say_to(sid, &text),
            Some(notice) = transfers.recv() => hub.prepare_transfer(notice),
            Some(result) = results.responses.recv() => hub.responses(result),
            Some(result) = results.passed.recv() => hub.relays.passed(result),
            Some(result) = results.pulses.recv() => hub.maintenance.pulse(result),
            Some(lines) = results.incoming.recv() => hub.broadcast.held.push(lines),
            Some(proved) = results.proved.recv() => hub.proved(proved),
            // Sending fails if the peer has stopped waiting.
            Some((proof, done)) = results.proofs.recv() => drop(done.send(hub.prove(&proof))),
            Some(news) = results.news.recv() => hub.learn(news),
            _ = tick.tick() => {
                // Its users must move to a member that has the rules.
                if replica.rules().is_err_and(replication::NoRules::is_lasting) && !hub.clients.is_empty() {
                    hub.drain();
                }
                hub.tick();
            }
            () = until.requested(), if drained.is_none() => {
                info!(users = hub.users(), "the hub on this member is stopping; asking the users to reconnect");
                hub.drain();
                drained = Some(Instant::now() + DRAIN_MAX);
            }
        }
        // Handle all queued requests before notifying the users, so that their effects share one write.
        while let Ok(batch) = from_workers.try_recv() {
            hub.hear(batch);
        }
        hub.advance(drained.is_some()).await;
        // Once ready, the hub keeps accepting clients, even if the leader wrongly declares this member failed.
        let is_ready = drained.is_none() && (*hub.ready.borrow() || hub.is_open_here());
        hub.ready
            .send_if_modified(|ready| std::mem::replace(ready, is_ready) != is_ready);
        let is_quiet = hub.batcher.is_empty() && hub.relays.is_empty() && hub.counters.connections() == 0;
        if drained.is_some_and(|until| is_quiet || until <= Instant::now()) {
            return;
        }
    }
}

/// Waits until this member is in its group, and has applied the log that it had when it started.
async fn joined(replica: &Replica<AdcState>) {
    const RECHECK: Duration = Duration::from_millis(20);
    while replica.id() == 0 || !replica.has_recovered() {
        tokio::time::sleep(RECHECK).await;
    }
}

impl Hub {
    fn new(parts: Parts) -> (Self, mpsc::Receiver<Vec<ToHub>>, Results) {
        let (me, epoch) = (parts.replica.id(), rand::random());
        let live = parts.live.borrow().clone();
        let (link, limits, tasks) = (parts.link, live.limits, parts.tasks);
        let (batcher, responses) = EventBatcher::new(link.clone(), me, epoch, limits, tasks.clone());
        let (relays, passed) = Relays::new(link.clone(), me, epoch, tasks.clone());
        let (seconds, proved) = hybrid::SecondAddresses::new(link.clone(), tasks.clone());
        let (setter, settings) = bot::Setter::new(link.clone(), tasks.clone());
        let (maintenance, pulses) = Maintenance::new(link, me, limits, tasks);
        let hub = Self {
            options: live,
            logins: Logins {
                orphans: clients::Orphans::default(),
                second_addresses: seconds,
                rights: rights::Rights::default(),
                throttle: throttle::LoginThrottle::default(),
            },
            chat: Chat::default(),
            broadcast: Broadcast::default(),
            sids: SidPool::default(),
            replica: parts.replica,
            me,
            workers: parts.workers,
            clients: IdMap::default(),
            roster: Roster::default(),
            bots: BTreeMap::new(),
            outage: quorum::Outage::default(),
            batcher,
            relays,
            maintenance,
            virtual_ips: virtual_ips::VirtualIps::default(),
            heal_at: Instant::now(),
            uploads: policy::Uploads::default(),
            certificate: certificate::OwnTls::new(parts.own_certificate),
            setter,
            started: Instant::now(),
            vault: parts.vault,
            counters: parts.counters,
            ready: parts.ready,
        };
        let results = Results {
            responses,
            passed,
            pulses,
            incoming: parts.from_peers.lines,
            proofs: parts.from_peers.proofs,
            news: parts.from_peers.news,
            proved,
            settings,
        };
        (hub, parts.from_workers, results)
    }

    /// Puts changed options into force, and tells the users if the hub's name or description has changed.
    fn reconfigure(&mut self, live: Arc<LiveSettings>) {
        let former = std::mem::replace(&mut self.options, live.clone());
        (self.batcher.limits, self.maintenance.limits) = (live.limits, live.limits);
        self.set_virtual_ips(live.virtual_ips.clone());
        self.reconfigure_workers();
        let (name, description) = (&live.settings.hub.name, &live.settings.hub.description);
        let former = &former.settings.hub;
        if *name != former.name {
            self.all(super::render::hub_name(name).as_bytes());
        }
        if *description != former.description && self.replica.local(|state| state.topic().is_none()) {
            self.all(super::render::topic(description).as_bytes());
        }
    }

    fn reconfigure_workers(&mut self) {
        let common = WorkerShared::new(self.options.clone(), self.tls(), self.counters.clone());
        self.seal();
        for worker in &mut self.workers {
            worker.outbox.push(ToWorker::Reconfigure(common.clone()));
        }
    }

    /// Handles a notification from another member.
    fn learn(&mut self, news: PeerNotice) {
        match news {
            PeerNotice::Released(sid, link) => self.release(sid, link),
            PeerNotice::WrongPassword(guess) => self.logins.throttle.count(Instant::now(), &guess),
        }
    }

    /// Runs after every event: sends new effects to the users, and starts queued batches and relays.
    async fn advance(&mut self, is_stopping: bool) {
        self.tell();
        self.follow_accounts();
        self.follow_bans();
        self.allow_transfer();
        let relays = &mut self.relays;
        let undelivered = self.replica.local(|state| relays.set_peers(state.fronts()));
        for relayed in undelivered {
            self.deliver(relayed);
        }
        self.deliver_offline_messages();
        self.prove_early();
        self.deliver_held();
        if is_stopping {
            self.pass_on_offline_messages();
        }
        self.batcher.start();
        self.relays.start(self.broadcast.cursor);
        self.flush().await;
    }

    /// Whether this member's own replica has applied the opening of its front (its client-facing part). Only then does
    /// the replica list the users from before a restart as awaiting a reconnect, so that returning clients get their
    /// old SIDs.
    fn is_open_here(&self) -> bool {
        let here = |state: &AdcState| self.batcher.is_open_in(state.front(self.me));
        self.batcher.is_open() && self.replica.local(here)
    }

    fn users(&self) -> usize {
        let users = self.clients.values();
        users
            .filter(|client| matches!(client, Client::User { .. }))
            .count()
    }

    /// The connection of a user of this member; none for other users.
    fn link_of(&self, sid: Sid) -> Option<LinkId> {
        let (front, link) = self.roster.get(sid)?.home?;
        let is_its = |client: &Client| matches!(client, Client::User { sid: user } if *user == sid);
        // Check the SID too: a connection id from before this member's restart may have been reused.
        (front == self.me && self.clients.get(&link).is_some_and(is_its)).then_some(link)
    }

    /// Queues a message for the worker thread that serves a connection.
    fn order(&mut self, link: LinkId, order: ToWorker) {
        let threads = self.workers.len() as u64;
        let number = usize::try_from(link % threads).unwrap_or_default();
        self.workers[number].outbox.push(order);
    }

    /// Queues lines for all users.
    fn all(&mut self, lines: &[u8]) {
        self.broadcast.lines.extend_from_slice(lines);
        self.broadcast.lines_count += 1;
    }

    /// Passes the collected broadcast lines to the worker threads. Call this before queueing any other message for a
    /// worker, so that users get all lines in order.
    fn seal(&mut self) {
        if self.broadcast.lines.is_empty() {
            return;
        }
        let lines: Bytes = self.broadcast.lines.split().freeze();
        let count = std::mem::take(&mut self.broadcast.lines_count);
        for worker in &mut self.workers {
            worker.outbox.push(ToWorker::All {
                lines: lines.clone(),
                count,
            });
        }
    }

    /// Sends the queued messages to the workers. This cannot deadlock, because a worker never waits for the hub task.
    async fn flush(&mut self) {
        self.seal();
        for worker in &mut self.workers {
            if !worker.outbox.is_empty() {
                // Sending fails only if the worker thread has panicked, and then its connections are already closed.
                worker.orders.send(std::mem::take(&mut worker.outbox)).await.ok();
            }
        }
    }

    fn responses(&mut self, responses: BatchResponse) {
        if self.batcher.responses(responses) == FrontChange::Reopened {
            info!(
                front = self.me,
                "this member accepts users: it is registered with the hub's leader"
            );
            let claims = self.claims_of_users();
            self.batcher.put_first(claims);
            self.borrow();
        }
    }

    fn borrow(&mut self) {
        let left: u64 = self.sids.blocks.iter().map(|block| u64::from(block.count)).sum();
        if left < BORROW_BELOW && !self.sids.is_borrowing {
            self.sids.is_borrowing = true;
            self.batcher.put(Event::Borrow { count: BORROW });
        }
    }

    fn take_sid(&mut self) -> Option<Sid> {
        let block = self.sids.blocks.front_mut()?;
        let sid = Sid::from_number(block.first);
        block.first = block.first.wrapping_add(1);
        block.count -= 1;
        if block.count == 0 {
            self.sids.blocks.pop_front();
        }
        self.borrow();
        Some(sid)
    }

    fn tick(&mut self) {
        self.check_front();
        self.follow_leader();
        self.claim_again();
        self.tend_passwords();
        self.follow_quorum();
        let fronts: Vec<_> = self.replica.local(|state| state.fronts().collect());
        self.maintenance.tick(&self.replica, &fronts);
        self.follow_certificate();
        self.keep_visits();
        self.make_certificate();
        self.counters.set_users(self.roster.len(), self.users());
    }

    /// Over how many seconds the users of this member are told to spread their reconnects.
    fn spread_s(&self) -> u64 {
        self.users() as u64 / DRAIN_USERS_PER_SECOND
    }

    /// Asks all clients of this member to reconnect, and releases their sessions, which are kept for the grace period.
    fn drain(&mut self) {
        self.seal();
        let spread_s = self.spread_s();
        for worker in &mut self.workers {
            worker.outbox.push(ToWorker::Drain { spread_s });
        }
        for (_, client) in std::mem::take(&mut self.clients) {
            if let Client::User { sid } = client {
                self.batcher.put(Event::Release { sid });
            }
        }
    }
}
