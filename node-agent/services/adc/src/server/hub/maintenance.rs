//! Periodic maintenance. Every member pings the fronts (client-facing parts) of the other members. The leader also
//! declares unreachable fronts lost, and expires reconnect grace periods, bans and mutes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::Sid;
use adc_core::peer::PeerRequest;
use adc_core::state::{AdcState, Command, Event, Front, Limits, LinkId};
use replication::{NodeId, Replica};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::super::peer_client::PeerClient;
use super::{Client, Hub};

/// How often a front is pinged.
const PING_EVERY: Duration = Duration::from_millis(200);
/// How long after a failed ping a front is pinged again.
const PING_RETRY: Duration = Duration::from_millis(60);
/// A front that responded this recently is considered alive.
const RECENT: Duration = Duration::from_millis(500);
/// Number of consecutive failed pings after which a member is declared lost. After a false alarm, the member registers
/// its users again, and they notice nothing.
const REFUSALS_MAX: u32 = 3;
/// Time without a response after which a front is declared lost.
const UNREACHABLE_MAX: Duration = Duration::from_secs(4);
/// Maximum number of notifications to other members in flight. Further ones are dropped.
const NOTICES_MAX: usize = 64;
/// Interval at which the leader checks for expired grace periods, bans and mutes.
const EXPIRE: Duration = Duration::from_secs(1);
/// Interval at which this member's users in the replicated state are compared with its actual connections.
const RECONCILE_EVERY: Duration = Duration::from_secs(1);

/// Pings the other fronts, and proposes the hub's own commands.
pub(super) struct Maintenance {
    link: Arc<PeerClient>,
    me: NodeId,
    pub(super) limits: Limits,
    peers: BTreeMap<NodeId, PingState>,
    pulses: mpsc::Sender<(NodeId, bool)>,
    expire_at: Instant,
    /// One permit, held by the command in flight.
    is_busy: Arc<tokio::sync::Semaphore>,
    /// One permit for each notification in flight.
    news: Arc<tokio::sync::Semaphore>,
    tasks: TaskTracker,
}

#[derive(Debug)]
struct PingState {
    heard: Instant,
    ask_at: Instant,
    is_asked: bool,
    refusals: u32,
    /// Whether the front has ever responded to this member.
    is_known: bool,
    /// The front's latest epoch in the directory, and whether it was declared lost.
    run: Option<(u64, bool)>,
    /// Whether the member has started or restarted its hub service, and has not responded to a ping since. The start
    /// proves that the member is alive. Pings may still fail because its address has changed, as after a pod restart.
    is_new: bool,
}

impl PingState {
    const fn new(now: Instant) -> Self {
        Self {
            heard: now,
            ask_at: now,
            is_asked: false,
            refusals: 0,
            is_known: false,
            run: None,
            is_new: false,
        }
    }

    /// Records the result of a ping.
    fn answered(&mut self, is_there: bool, now: Instant) {
        self.is_asked = false;
        if is_there {
            self.heard = now;
            (self.is_known, self.is_new) = (true, false);
            self.refusals = 0;
            self.ask_at = now + PING_EVERY;
        } else {
            self.refusals += 1;
            self.ask_at = now + PING_RETRY;
        }
    }

    /// Records the front's state in the directory.
    fn seen(&mut self, front: Front, now: Instant) {
        let run = (front.epoch, front.lost);
        let before = self.run.replace(run);
        if !front.lost && before.is_some_and(|before| before != run) {
            self.is_new = true;
            self.refusals = 0;
            self.heard = now;
        }
    }

    fn is_lost(&self, now: Instant) -> bool {
        let refuses = self.refusals >= REFUSALS_MAX && !self.is_new;
        refuses || now.saturating_duration_since(self.heard) > UNREACHABLE_MAX
    }
}

impl Maintenance {
    pub(super) fn new(
        link: Arc<PeerClient>,
        me: NodeId,
        limits: Limits,
        tasks: TaskTracker,
    ) -> (Self, mpsc::Receiver<(NodeId, bool)>) {
        let (pulses, results) = mpsc::channel(64);
        let maintenance = Self {
            link,
            me,
            limits,
            peers: BTreeMap::new(),
            pulses,
            expire_at: Instant::now(),
            is_busy: Arc::new(tokio::sync::Semaphore::new(1)),
            news: Arc::new(tokio::sync::Semaphore::new(NOTICES_MAX)),
            tasks,
        };
        (maintenance, results)
    }

    /// Whether a front responded to a ping a moment ago.
    pub(super) fn is_surely_there(&self, front: NodeId) -> bool {
        self.peers
            .get(&front)
            .is_some_and(|pulse| pulse.is_known && pulse.refusals == 0 && pulse.heard.elapsed() < RECENT)
    }

    /// Records the result of a ping.
    pub(super) fn pulse(&mut self, (peer, is_there): (NodeId, bool)) {
        if let Some(pulse) = self.peers.get_mut(&peer) {
            pulse.answered(is_there, Instant::now());
        }
    }

    pub(super) fn tick(&mut self, replica: &Replica<AdcState>, fronts: &[(NodeId, Front)]) {
        let members: Vec<NodeId> = replica.peers().into_iter().map(|peer| peer.id).collect();
        self.ping_due(&members);
        let now = Instant::now();
        for (id, front) in fronts {
            if let Some(pulse) = self.peers.get_mut(id) {
                pulse.seen(*front, now);
            }
        }
        if !self.link.leads() || !replica.lease().is_valid() {
            return;
        }
        let lost: Vec<(NodeId, u64)> = fronts
            .iter()
            .filter(|(id, front)| *id != self.me && !front.lost && self.is_lost(*id))
            .map(|(id, front)| (*id, front.epoch))
            .collect();
        if !lost.is_empty() {
            let limits = self.limits;
            if self.order(Command::Lose {
                fronts: lost.clone(),
                limits,
            }) {
                warn!(
                    ?lost,
                    "hub members are unreachable; their users' sessions are kept for the grace period"
                );
            }
        } else if self.expire_at <= Instant::now() {
            self.expire_at = Instant::now() + EXPIRE;
            let unix_ms = replica.unix_ms();
            if replica.local(|state| state.is_due(unix_ms)) {
                self.order(Command::Expire);
            }
        }
    }

    fn is_lost(&self, front: NodeId) -> bool {
        match self.peers.get(&front) {
            // The member was removed from the group.
            None => true,
            Some(pulse) => pulse.is_lost(Instant::now() - self.link.replica.stretch(Duration::ZERO)),
        }
    }

    /// Pings the members whose next ping is due.
    fn ping_due(&mut self, members: &[NodeId]) {
        let now = Instant::now();
        self.peers.retain(|id, _| members.contains(id));
        for id in members {
            let pulse = self.peers.entry(*id).or_insert(PingState::new(now));
            if pulse.is_asked || pulse.ask_at > now {
                continue;
            }
            pulse.is_asked = true;
            let (link, pulses, id) = (self.link.clone(), self.pulses.clone(), *id);
            self.tasks.spawn(async move {
                let is_there = link.ping(id).await;
                // Sending fails only when the service has stopped.
                pulses.send((id, is_there)).await.ok();
            });
        }
    }

    /// Whether this member leads, and its lease is valid.
    pub(super) fn has_lease(&self) -> bool {
        self.link.leads() && self.link.replica.lease().is_valid()
    }

    /// Proposes a command on a best-effort basis.
    pub(super) fn report(&self, command: Command) {
        let link = self.link.clone();
        self.tasks.spawn(async move {
            link.order(command).await;
        });
    }

    /// Sends a best-effort notification to another member.
    pub(super) fn tell(&self, peer: NodeId, request: PeerRequest) {
        let Ok(permit) = self.news.clone().try_acquire_owned() else {
            return;
        };
        let link = self.link.clone();
        self.tasks.spawn(async move {
            link.tell(peer, &request).await;
            drop(permit);
        });
    }

    /// Sends a best-effort notification to all other members.
    pub(super) fn tell_all(&self, request: &PeerRequest) {
        for peer in self.peers.keys().filter(|peer| **peer != self.me) {
            self.tell(*peer, request.clone());
        }
    }

    /// Proposes a command, unless another one is in flight. Returns whether it did.
    pub(super) fn order(&self, command: Command) -> bool {
        let Ok(permit) = self.is_busy.clone().try_acquire_owned() else {
            return false;
        };
        let link = self.link.clone();
        self.tasks.spawn(async move {
            // If this fails, a later tick proposes the same again.
            link.order(command).await;
            drop(permit);
        });
        true
    }
}

impl Hub {
    /// Registers this member's users again if the leader wrongly declared the member lost. Also periodically compares
    /// the replicated state with the actual connections.
    pub(super) fn check_front(&mut self) {
        let (front, is_told) = self
            .replica
            .local(|state| (state.front(self.me), state.next_effect() == self.broadcast.cursor));
        if self.batcher.is_lost_in(front) && self.batcher.is_open() {
            warn!(
                front = self.me,
                "the leader declared this member lost, because it had no contact with it; registering its \
                     connected users again"
            );
            self.batcher.lost();
        }
        if self.batcher.is_empty() && is_told && self.heal_at <= Instant::now() {
            self.heal_at = Instant::now() + RECONCILE_EVERY;
            self.reconcile();
            self.check_rights();
            self.tidy_seconds();
        }
    }

    /// Reconciles this member's users in the replicated state with its actual connections. Called only when no batch is
    /// in flight, so the two normally match. They differ only if a delayed batch arrived after its sequence numbers had
    /// been reused.
    fn reconcile(&mut self) {
        let me = self.me;
        let users: BTreeMap<LinkId, Sid> = self.replica.local(|state| {
            let links = state
                .users()
                .filter_map(|user| Some((user.home.link()?, user.sid)));
            links
                .filter(|((front, _), _)| *front == me)
                .map(|((_, link), sid)| (link, sid))
                .collect()
        });
        for (link, sid) in &users {
            if !self.clients.contains_key(link) {
                let departure = adc_core::state::Departure::Left;
                self.batcher.put(Event::Leave { sid: *sid, departure });
            }
        }
        let is_missing = |(link, client): &(&LinkId, &Client)| {
            matches!(client, Client::User { .. }) && !users.contains_key(link)
        };
        if self.clients.iter().any(|client| is_missing(&client)) {
            let claims = self.claims_of_users();
            for claim in claims {
                let has_place = matches!(&claim, Event::Claim(claim) if users.contains_key(&claim.link));
                if !has_place {
                    self.batcher.put(claim);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn front_that_came_back_is_not_given_up_before_the_way_to_it_is_known() {
        let begin = Instant::now();
        let front = |epoch, lost| Front { epoch, next: 0, lost };
        let mut pulse = PingState::new(begin);
        pulse.seen(front(1, false), begin);
        pulse.answered(true, begin);
        for _ in 0..REFUSALS_MAX {
            assert!(!pulse.is_lost(begin));
            pulse.answered(false, begin);
        }
        assert!(pulse.is_lost(begin), "the front is unreachable");
        pulse.seen(front(1, true), begin);
        // The front restarts, and its old address still refuses connections.
        pulse.seen(front(2, false), begin);
        for _ in 0..10 * REFUSALS_MAX {
            pulse.answered(false, begin);
            pulse.seen(front(2, false), begin);
            assert!(!pulse.is_lost(begin), "it has just begun");
        }
        assert!(pulse.is_lost(begin + UNREACHABLE_MAX * 2), "and was gone at once");
        pulse.answered(true, begin);
        for _ in 0..REFUSALS_MAX {
            pulse.answered(false, begin);
        }
        assert!(pulse.is_lost(begin), "once it was reached it counts as any other");
    }
}
