//! Runs gossip on a dedicated thread: publishes this member's metadata and builds its view of the group.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chitchat::transport::Transport;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::error;

use crate::gossip::datagram::{Authenticator, Token};
use crate::gossip::facts::{Published, is_name};
use crate::gossip::socket::{Network, SealedSocket, SharedObservations};
use crate::gossip::view::{self, View};
use crate::gossip::{Facts, GOSSIP_EVERY, Gossip, Lifecycle, Options, StartError, seeds};

/// Starts the gossip thread. `through` wraps the socket; tests use it to drop datagrams.
pub(crate) async fn start(
    options: Options,
    facts: Facts,
    through: impl FnOnce(Network) -> Box<dyn Transport> + Send + 'static,
) -> Result<Gossip, StartError> {
    if !is_name(&options.name) {
        return Err(StartError::Name(options.name));
    }
    if options.secret.all()[0].is_empty() {
        return Err(StartError::EmptySecret);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(StartError::System)?;
    let (tell_start, start) = oneshot::channel();
    let work = move || {
        runtime.block_on(async {
            match Driver::new(options, facts, through).await {
                Ok((driver, gossip)) => {
                    if tell_start.send(Ok(gossip)).is_ok() {
                        driver.run().await;
                    }
                }
                // Sending fails only if the caller has stopped waiting.
                Err(error) => drop(tell_start.send(Err(error))),
            }
        });
        // Do not wait for a DNS lookup that may still be running.
        runtime.shutdown_background();
    };
    std::thread::Builder::new()
        .name("gossip".to_owned())
        .spawn(work)
        .map_err(StartError::System)?;
    start
        .await
        .unwrap_or_else(|_| Err(StartError::System(io::Error::other("the gossip thread panicked"))))
}

struct Driver {
    chitchat: ChitchatHandle,
    observations: SharedObservations,
    seeds: Vec<String>,
    /// Metadata of each member, including members that chitchat has already evicted.
    published: BTreeMap<ChitchatId, Published>,
    /// When the applied index was last published.
    index_published: Instant,
    leave: Option<GracefulLeave>,
    facts: watch::Receiver<Facts>,
    /// Whether this member is leaving, and whether all others have learned that.
    leaving: watch::Receiver<bool>,
    left: watch::Sender<bool>,
    /// Newly discovered addresses to gossip with soon.
    found: mpsc::Receiver<SocketAddr>,
    tell_found: mpsc::Sender<SocketAddr>,
    view: watch::Sender<Arc<View>>,
    changes: watch::Sender<()>,
}

/// State of a graceful leave that this member has announced.
struct GracefulLeave {
    /// Version of this member's metadata that contains the announcement.
    version: u64,
    /// Deadline for the other members to learn of the leave.
    until: Instant,
}

impl Driver {
    async fn new(
        options: Options,
        facts: Facts,
        through: impl FnOnce(Network) -> Box<dyn Transport>,
    ) -> Result<(Self, Gossip), StartError> {
        let bind_error = |error| StartError::Bind {
            address: options.listen,
            error,
        };
        let socket = UdpSocket::bind(options.listen).await.map_err(bind_error)?;
        let mut address = options.advertise;
        if address.port() == 0 {
            address.set_port(socket.local_addr().map_err(bind_error)?.port());
        }
        let own = ChitchatId::new(options.name, generation(), address);
        let observations = SharedObservations::new(own.clone());
        let (tell_found, found) = mpsc::channel(FOUND_MAX);
        let seal = Authenticator::new(&options.secret, &options.group, Token::of(&own));
        let socket = SealedSocket::new(socket, seal, observations.clone(), tell_found.clone())
            .map_err(StartError::System)?;
        let chitchat = spawn_chitchat(config(own.clone()), Vec::new(), &*through(Network::new(socket)))
            .await
            .map_err(|error| StartError::System(io::Error::other(error)))?;

        let (say, facts) = watch::channel(facts);
        let (leave, leaving) = watch::channel(false);
        let (left, has_left) = watch::channel(false);
        let (view, seen) = watch::channel(Arc::default());
        let (changes, changed) = watch::channel(());
        let mut driver = Self {
            chitchat,
            observations,
            seeds: options.seeds,
            published: BTreeMap::from([(own, Published::default())]),
            index_published: Instant::now(),
            leave: None,
            facts,
            leaving,
            left,
            found,
            tell_found,
            view,
            changes,
        };
        driver.refresh().await;
        let gossip = Gossip {
            address,
            facts: Arc::new(say),
            leaving: Arc::new(leave),
            left: has_left,
            view: seen,
            changes: changed,
        };
        Ok((driver, gossip))
    }

    /// Runs until the last [`Gossip`] handle is dropped.
    async fn run(mut self) {
        let seeds = std::mem::take(&mut self.seeds);
        let (observations, found) = (self.observations.clone(), self.tell_found.clone());
        let search = seeds::search(&seeds, &observations, |address| found.try_send(address).is_ok());
        tokio::pin!(search);
        let end = self.chitchat.termination_watcher();
        tokio::pin!(end);
        let mut ticks = interval(REFRESH_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = &mut search => {}
                Some(address) = self.found.recv() => self.contact(address),
                Ok(()) = self.leaving.changed() => self.refresh().await,
                said = self.facts.changed() => {
                    if said.is_err() {
                        return;
                    }
                    self.refresh().await;
                }
                _ = ticks.tick() => {
                    self.ask();
                    self.refresh().await;
                }
                () = sleep(ASK_EVERY), if self.is_awaited() => self.refresh().await,
                ended = &mut end => {
                    error!(?ended, "gossip has stopped: this member sees no others until it is restarted");
                    return self.show(View::default());
                }
            }
        }
    }

    /// Publishes changed metadata and updates the view of the other members.
    async fn refresh(&mut self) {
        let chitchat = self.chitchat.chitchat();
        let mut chitchat = chitchat.lock().await;
        let own = self.chitchat.chitchat_id();
        for (id, state) in chitchat.node_states() {
            if let Some(published) = Published::read(|key| state.get(key)).filter(|_| id != own) {
                self.published.insert(id.clone(), published);
            }
        }
        let own = own.clone();
        let said = self.published.remove(&own).unwrap_or_default();
        let facts = self.facts_to_publish(&said.facts);
        self.published.insert(own.clone(), Published { facts, ..said });

        let (mut heard, now) = self.observations.lock();
        heard.peers.forget(now);
        self.published
            .retain(|id, _| *id == own || heard.peers.contains(id));
        let view = View {
            strangers: heard.strangers.recent(now),
            traffic: heard.traffic,
            ..view::build(&heard.peers, &mut self.published, now)
        };
        let state = chitchat.self_node_state();
        for (key, value) in self.published[&own].write() {
            if !value.is_empty() || state.contains_key(key) {
                state.set(key, value);
            }
        }
        if self.is_awaited() {
            let leave = self.leave.get_or_insert_with(|| GracefulLeave {
                version: state.max_version(),
                until: Instant::now() + LEAVE_TIMEOUT,
            });
            let behind = heard.peers.behind(leave.version, now);
            if behind.is_empty() || Instant::now() >= leave.until {
                self.left.send_replace(true);
            }
            for address in behind {
                self.contact(address);
            }
        }
        drop(heard);
        self.show(view);
    }

    fn show(&self, view: View) {
        let is_new = !view.is_like(&self.view.borrow());
        self.view.send_replace(Arc::new(view));
        if is_new {
            self.changes.send_replace(());
        }
    }

    /// Returns the metadata to publish, given the previously published `said`. A change of only the applied index is
    /// rate-limited, because it changes constantly and each change goes to all members.
    fn facts_to_publish(&mut self, said: &Facts) -> Facts {
        let mut facts = self.facts.borrow_and_update().clone();
        if *self.leaving.borrow_and_update() {
            facts.state = Lifecycle::Leaving;
        }
        let index = std::mem::replace(&mut facts.applied_index, said.applied_index);
        if facts == *said && self.index_published.elapsed() < INDEX_PUBLISHED_EVERY {
            return facts;
        }
        if index != said.applied_index {
            self.index_published = Instant::now();
        }
        facts.applied_index = index;
        facts
    }

    /// Whether a caller is waiting for all members to learn that this one is leaving.
    fn is_awaited(&self) -> bool {
        *self.leaving.borrow() && !*self.left.borrow()
    }

    fn ask(&self) {
        let (heard, now) = self.observations.lock();
        for address in heard.peers.to_probe(now) {
            self.contact(address);
        }
    }

    fn contact(&self, address: SocketAddr) {
        // An error means that chitchat has stopped, and this thread is about to stop too.
        self.chitchat.gossip(address).ok();
    }
}

fn config(own: ChitchatId) -> ChitchatConfig {
    ChitchatConfig {
        listen_addr: own.gossip_advertise_addr,
        chitchat_id: own,
        // No cluster id is needed: datagrams of other groups fail authentication.
        cluster_id: String::new(),
        gossip_interval: GOSSIP_EVERY,
        // `seeds.rs` contacts the seeds instead of chitchat.
        seed_nodes: Vec::new(),
        // chitchat's own failure detector only influences which members it picks for gossip.
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: 40.0,
            sampling_window_size: 100,
            max_interval: Duration::from_secs(10),
            initial_interval: GOSSIP_EVERY,
            dead_node_grace_period: DEAD_SHARED_FOR * 2,
        },
        // Keys are never deleted: an absent value is published as an empty string.
        marked_for_deletion_grace_period: Duration::from_secs(3600),
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// Returns chitchat's generation id, which distinguishes the runs of this member. It grows with each restart, unless
/// the clock was set back.
#[expect(clippy::disallowed_methods, reason = "this is the driver")]
fn generation() -> u64 {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    u64::try_from(since_1970.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Interval between failure detector runs, and so the longest delay before a failure is noticed.
pub(crate) const REFRESH_EVERY: Duration = Duration::from_millis(250);

/// Minimum interval between updates of the applied index. Sending it on every refresh would exceed all other traffic.
const INDEX_PUBLISHED_EVERY: Duration = Duration::from_secs(10);

/// How long gossip keeps telling new members about a dead one. Without a limit, a crash-looping member would fill all
/// datagrams with entries for its earlier runs.
const DEAD_SHARED_FOR: Duration = Duration::from_secs(120);

/// Capacity of the queue of discovered addresses. Dropped addresses are discovered again later.
const FOUND_MAX: usize = 64;

/// Longest time that a leaving member waits for the others to learn of it.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Gossip interval while leaving. A peer receives the announcement with the third datagram, and confirms it with the
/// next two.
const ASK_EVERY: Duration = Duration::from_millis(50);
