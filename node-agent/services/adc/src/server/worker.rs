//! A worker thread: it owns the sockets and sessions of its connections, and knows nothing of other members.
//!
//! Each iteration first handles all pending input, then writes once to each user that has output. Broadcast lines may
//! be delayed briefly to coalesce them: see [`BroadcastPacer`].

mod connection;
mod pending;
mod socket;
mod wire;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::{LineBuilder, Sid};
use adc_core::session::Input;
use adc_core::state::{Departure, LinkId};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};

use super::accept::Accepted;
use super::events::{Admitted, ToHub, ToWorker};
use super::id_map::IdMap;
use super::settings::WorkerShared;
use connection::{Connection, ReadError};
use pending::Pending;
use socket::Sockets;

/// Capacity of the channel from the hub task to one worker, in batches.
pub(super) const FROM_HUB_MAX: usize = 64;
/// Capacity of the channel from all workers to the hub task, in batches.
pub(super) const TO_HUB_MAX: usize = 64;
/// Backpressure: while this many requests wait for the hub task, the worker stops reading from clients.
const BACKLOG_MAX: usize = 16_384;
/// The pause after a broadcast is its duration divided by `REST_DIVISOR`, but at most `REST_MAX`.
///
/// Measured with three members on one core and 5,000 users: these values delivered 1.3 to 1.5 million lines a second. A
/// divisor of 4 with a maximum of 5 ms delivered 1.1 to 1.25 million. A single member was equally fast with both
/// settings.
const REST_DIVISOR: u32 = 2;
const REST_MAX: Duration = Duration::from_millis(10);
/// After a broadcast that took less than this, the next one may start at once.
const BROADCAST_MIN: Duration = Duration::from_millis(1);
/// Limit on the total bytes of direct (single-recipient) lines in a worker's send queues. It is raised to the size of
/// two full queues if that is more. Direct lines share no memory, so without this limit each slow reader could hold
/// `sendQueueBytesMax` bytes.
const UNSHARED_BYTES_MAX: usize = 32 << 20;
/// Interval at which connection timeouts are checked.
const TICK: Duration = Duration::from_millis(500);
const STOPPING: &str = "This hub server is stopping: you will be reconnected in a moment";
const MOVING: &str = "The hub moves to another server: you will be reconnected in a moment";

/// The hub task's handle to a worker thread.
#[derive(Debug)]
pub(super) struct WorkerHandle {
    pub(super) orders: mpsc::Sender<Vec<ToWorker>>,
    /// Messages that the hub task has not sent to the worker yet.
    pub(super) outbox: Vec<ToWorker>,
}

impl WorkerHandle {
    pub(super) fn start(
        number: usize,
        common: Arc<WorkerShared>,
        to_hub: mpsc::Sender<Vec<ToHub>>,
    ) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let sockets = {
            let _inside = runtime.enter();
            Sockets::new()?
        };
        let (orders, from_hub) = mpsc::channel(FROM_HUB_MAX);
        std::thread::Builder::new()
            .name(format!("front-{number}"))
            .spawn(move || runtime.block_on(Worker::new(common, to_hub, sockets).run(from_hub)))?;
        Ok(Self {
            orders,
            outbox: Vec::new(),
        })
    }
}

/// Paces broadcasts, so that lines are coalesced.
///
/// A write costs about the same for one line as for twenty, and a broadcast takes thousands of writes. The next
/// broadcast therefore starts after a pause of half the last one's duration, and includes the lines that arrived
/// meanwhile ([`Pending`]). A small hub never pauses.
#[derive(Default)]
struct BroadcastPacer {
    links: Vec<LinkId>,
    /// When the next broadcast may start; at once if `None`.
    due: Option<Instant>,
}

impl BroadcastPacer {
    fn is_due(&self) -> bool {
        self.due.is_none_or(|due| due <= Instant::now())
    }

    /// Records a broadcast that started at `since` and has just ended.
    fn took(&mut self, since: Instant) {
        let (now, took) = (Instant::now(), since.elapsed());
        self.due = (took >= BROADCAST_MIN).then(|| now + (took / REST_DIVISOR).min(REST_MAX));
    }
}

struct Worker {
    common: Arc<WorkerShared>,
    connections: IdMap<LinkId, Box<Connection>>,
    /// Connections to write to in this iteration.
    dirty: Vec<LinkId>,
    /// Connections to write to in the next broadcast.
    broadcast: BroadcastPacer,
    /// Broadcast lines that are not in the users' queues yet.
    pending: Pending,
    /// Requests that wait for the hub.
    backlog: Vec<ToHub>,
    to_hub: mpsc::Sender<Vec<ToHub>>,
    sockets: Sockets,
    /// Whether epoll may have more events.
    has_news: bool,
    /// Connections that may have something to be read.
    unread: Vec<LinkId>,
    /// Connections whose reading is paused until the hub task has accepted the queued requests (backpressure).
    held: Vec<LinkId>,
    /// Bytes of direct lines queued since their total was last checked.
    unchecked_bytes: usize,
}

impl Worker {
    fn new(common: Arc<WorkerShared>, to_hub: mpsc::Sender<Vec<ToHub>>, sockets: Sockets) -> Self {
        Self {
            common,
            connections: IdMap::default(),
            dirty: Vec::new(),
            broadcast: BroadcastPacer::default(),
            pending: Pending::default(),
            backlog: Vec::new(),
            to_hub,
            sockets,
            has_news: false,
            unread: Vec::new(),
            held: Vec::new(),
            unchecked_bytes: 0,
        }
    }

    /// Runs the thread until the hub has ended.
    async fn run(mut self, mut from_hub: mpsc::Receiver<Vec<ToWorker>>) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let to_hub = self.to_hub.clone();
        loop {
            tokio::select! {
                orders = from_hub.recv() => match orders {
                    Some(orders) => self.obey(orders),
                    None => return,
                },
                () = self.sockets.wait() => {}
                // Do not sleep while input remains, but let other events go first.
                () = tokio::task::yield_now(), if self.has_news || !self.unread.is_empty() => {}
                permit = to_hub.reserve(), if !self.backlog.is_empty() => match permit {
                    Ok(permit) => {
                        permit.send(std::mem::take(&mut self.backlog));
                        self.grant_held();
                    }
                    Err(_) => return,
                },
                _ = tick.tick() => self.tick(),
                () = rest(self.broadcast.due), if self.has_broadcast() => {}
            }
            while let Ok(orders) = from_hub.try_recv() {
                self.obey(orders);
            }
            self.hear();
            self.read();
            self.flush();
        }
    }

    fn obey(&mut self, orders: Vec<ToWorker>) {
        for order in orders {
            // Queue earlier broadcast lines first, to keep the order.
            if !matches!(order, ToWorker::All { .. }) {
                self.hand_out();
            }
            match order {
                ToWorker::Accept(accepted) => self.accept(accepted),
                ToWorker::Sid { link, sid, census } => self.input(
                    link,
                    census.map_or(Input::Sid(sid), |census| Input::SidForPinger(sid, census)),
                ),
                ToWorker::Account { link, account } => self.input(link, Input::Account(account)),
                ToWorker::Barred { link, barred } => self.input(link, Input::Barred(barred)),
                ToWorker::Proved { link, result } => self.input(link, Input::Proved(result)),
                ToWorker::Hybrid { link } => self.input(link, Input::Hybrid),
                ToWorker::Refused { link, refusal } => self.input(link, Input::Refused(refusal)),
                ToWorker::Admitted(admitted) => self.admit(*admitted),
                ToWorker::All { lines, count } => {
                    if self.pending.add(lines, count) {
                        self.hand_out();
                    }
                }
                ToWorker::Selected { features, line } => self.selected(&features, &line),
                ToWorker::One { link, lines } => self.one(link, lines),
                ToWorker::Waiting { link, status } => self.waiting(link, status),
                ToWorker::Features { link, features } => {
                    if let Some(connection) = self.connections.get_mut(&link) {
                        connection.set_features(&features);
                    }
                }
                ToWorker::Close { link, lines } => {
                    if let Some(connection) = self.connections.get_mut(&link) {
                        connection.hub_sends(lines);
                        connection.close();
                        connection.mark(&mut self.dirty);
                    }
                }
                ToWorker::Reconfigure(common) => {
                    self.connections
                        .values_mut()
                        .for_each(|connection| connection.reconfigure(&common));
                    self.common = common;
                }
                ToWorker::AtAddresses { addresses, lines } => self.at_addresses(&addresses, &lines),
                ToWorker::Drain { spread_s } => drop(self.drain(STOPPING, spread_s, |_| true)),
                ToWorker::Vacate { addresses, spread_s } => {
                    let links = self.drain(MOVING, spread_s, |connection| connection.is_at(&addresses));
                    self.backlog.push(ToHub::Vacated { links });
                }
            }
        }
    }

    fn accept(&mut self, accepted: Accepted) {
        let link = accepted.link;
        // Opening fails if the process is out of file descriptors, or the client has already disconnected.
        if let Ok(connection) = Connection::open(accepted, &self.common, &self.sockets) {
            self.connections.insert(link, Box::new(connection));
        }
    }

    /// Processes epoll events.
    fn hear(&mut self) {
        let (news, has_more) = self.sockets.news();
        self.has_news = has_more;
        for news in news {
            let Some(connection) = self.connections.get_mut(&news.link) else {
                continue;
            };
            if connection.hear(news) {
                connection.mark(&mut self.dirty);
            }
            if connection.wants_to_read() {
                self.unread.push(news.link);
            }
        }
    }

    /// Reads once from each connection that can be read from.
    fn read(&mut self) {
        for link in std::mem::take(&mut self.unread) {
            let Some(connection) = self.connections.get_mut(&link) else {
                continue;
            };
            // The connection may be in the list twice, or may not be read from at this moment.
            if !connection.wants_to_read() {
                continue;
            }
            match connection.read(&mut self.sockets) {
                Ok(true) => self.proceed(link),
                Ok(false) => {}
                Err(ReadError::End) => self.gone(link),
                Err(ReadError::Refused(error)) => {
                    let reason = error.to_string();
                    let departure = Departure::Dropped { reason };
                    self.backlog.push(ToHub::Ended { link, departure });
                    connection.close();
                    connection.mark(&mut self.dirty);
                }
            }
        }
    }

    /// Removes a connection that the client has closed, and notifies the hub task.
    fn gone(&mut self, link: LinkId) {
        if let Some(connection) = self.connections.remove(&link)
            && !connection.is_closing()
        {
            let departure = Departure::Left;
            self.backlog.push(ToHub::Ended { link, departure });
        }
    }

    fn input(&mut self, link: LinkId, input: Input<'_>) {
        if let Some(connection) = self.connections.get_mut(&link) {
            connection.handle(input, &mut self.backlog);
            self.proceed(link);
        }
    }

    /// Passes a client's received lines to its session, until the session has to wait for the hub task.
    fn proceed(&mut self, link: LinkId) {
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        let is_done = connection.take_lines(&mut self.backlog);
        connection.mark(&mut self.dirty);
        let has_room = self.backlog.len() < BACKLOG_MAX;
        connection.set_reading(is_done && has_room);
        if is_done && !has_room {
            self.held.push(link);
        }
    }

    fn grant_held(&mut self) {
        for link in std::mem::take(&mut self.held) {
            if let Some(connection) = self.connections.get_mut(&link) {
                connection.set_reading(true);
                connection.mark(&mut self.dirty);
            }
        }
    }

    fn admit(&mut self, admitted: Admitted) {
        let link = admitted.link;
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        connection.admit(admitted, &mut self.backlog);
        self.proceed(link);
    }

    /// Whether broadcast lines wait to be written.
    const fn has_broadcast(&self) -> bool {
        !self.broadcast.links.is_empty() || !self.pending.is_empty()
    }

    /// Appends the pending broadcast lines to the queues of all users.
    fn hand_out(&mut self) {
        let Some((lines, count)) = self.pending.take() else {
            return;
        };
        let mut users = 0;
        for connection in self.connections.values_mut() {
            if connection.is_user() {
                connection.hub_sends(lines.clone());
                connection.mark_for_broadcast(&mut self.broadcast.links);
                users += 1;
            }
        }
        self.common.counters.delivered(users * count);
    }

    fn selected(&mut self, features: &str, line: &Bytes) {
        let mut users = 0;
        for connection in self.connections.values_mut() {
            if connection.is_user() && connection.is_selected(features) {
                connection.hub_sends(line.clone());
                connection.mark(&mut self.dirty);
                users += 1;
            }
        }
        self.common.counters.delivered(users);
    }

    fn one(&mut self, link: LinkId, lines: Bytes) {
        if let Some(connection) = self.connections.get_mut(&link)
            && connection.is_user()
        {
            let bytes = lines.len();
            connection.hub_sends(lines);
            connection.count_unshared(bytes);
            self.unchecked_bytes += bytes;
            connection.mark(&mut self.dirty);
            self.common.counters.delivered(1);
        }
    }

    fn waiting(&mut self, link: LinkId, status: Bytes) {
        if let Some(connection) = self.connections.get_mut(&link) {
            connection.sends(status);
            connection.mark(&mut self.dirty);
        }
    }

    fn at_addresses(&mut self, addresses: &[IpAddr], lines: &Bytes) {
        for connection in self.connections.values_mut() {
            if connection.is_user() && connection.is_at(addresses) {
                connection.outlive_address();
                connection.sends(lines.clone());
                connection.mark(&mut self.dirty);
            }
        }
    }

    /// Asks the selected clients to reconnect, and closes their connections, which it returns.
    fn drain(&mut self, reason: &str, spread_s: u64, selects: impl Fn(&Connection) -> bool) -> Vec<LinkId> {
        let mut links = Vec::new();
        for (link, connection) in &mut self.connections {
            if !connection.is_closing() && selects(connection) {
                let sid = connection.sid().unwrap_or(Sid::NONE);
                let quit = LineBuilder::new(&format!("IQUI {sid}"))
                    .named("MS", reason)
                    .named("TL", 1 + link % (spread_s + 1));
                connection.sends(quit.end().into());
                connection.close();
                connection.mark(&mut self.dirty);
                links.push(*link);
            }
        }
        links
    }

    /// Writes to all clients for which something waits.
    fn flush(&mut self) {
        let limit = self.common.queue_bytes_max();
        let limit = limit.max(self.common.counters.users() * QUEUE_BYTES_PER_USER);
        for link in std::mem::take(&mut self.dirty) {
            self.write(link, limit);
        }
        if self.has_broadcast() && self.broadcast.is_due() {
            self.hand_out();
            let since = Instant::now();
            for link in std::mem::take(&mut self.broadcast.links) {
                self.write(link, limit);
            }
            self.broadcast.took(since);
        }
        // The check visits all connections, so run it only when enough bytes have been queued.
        if self.unchecked_bytes > UNSHARED_BYTES_MAX / 8 {
            self.unchecked_bytes = 0;
            self.drop_slowest();
        }
    }

    /// Drops the users with the longest queues, until the rest is within [`UNSHARED_BYTES_MAX`].
    fn drop_slowest(&mut self) {
        let limit = UNSHARED_BYTES_MAX.max(self.common.queue_bytes_max().saturating_mul(2));
        let connections = self.connections.values_mut();
        let mut behind: Vec<_> = connections
            .filter(|connection| connection.unshared_bytes() > 0)
            .collect();
        behind.sort_unstable_by_key(|connection| connection.unshared_bytes());
        let mut total = 0;
        for connection in behind {
            total += connection.unshared_bytes();
            if total > limit {
                self.common.counters.slow_reader();
                connection.give_up(&mut self.backlog);
                connection.mark(&mut self.dirty);
            }
        }
    }

    /// Writes what waits for one client. Drops a user that reads too slowly.
    fn write(&mut self, link: LinkId, limit: usize) {
        let Some(connection) = self.connections.get_mut(&link) else {
            return;
        };
        let is_open = connection.write();
        if is_open && connection.wants_to_read() {
            self.unread.push(link);
        }
        if !is_open {
            self.gone(link);
        } else if connection.is_too_slow(limit) {
            self.common.counters.slow_reader();
            connection.give_up(&mut self.backlog);
        }
    }

    fn tick(&mut self) {
        let now = Instant::now();
        let mut over = Vec::new();
        for (link, connection) in &mut self.connections {
            if connection.is_over(now) {
                over.push(*link);
            } else if connection.tick(now, &mut self.backlog) {
                connection.mark(&mut self.dirty);
            }
        }
        for link in over {
            self.gone(link);
        }
    }
}

async fn rest(until: Option<Instant>) {
    if let Some(until) = until {
        tokio::time::sleep_until(until).await;
    }
}

/// Send queue allowance per user of the hub, in bytes. The user list sent at login takes about 200 bytes per user.
const QUEUE_BYTES_PER_USER: usize = 4096;
