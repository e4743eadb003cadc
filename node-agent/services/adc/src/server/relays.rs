//! Relays lines between users of different members: searches, results, connection requests and private messages. These
//! lines bypass the Raft log, but arrive in order and exactly once. A line never overtakes a change of the replicated
//! state that the sending member had already shown to its users.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::Sid;
use adc_core::peer::{PeerRequest, Relayed};
use adc_core::session::Reach;
use adc_core::state::Front;
use replication::NodeId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::peer_client::{Incoming, PeerClient};

/// Maximum number of bytes that wait for one member. Further lines are dropped.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Maximum number of lines of one batch, and bytes beyond which no further line is added to it.
const BATCH_LINES_MAX: usize = 8192;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Delay before a failed batch is retried.
const RETRY: Duration = Duration::from_millis(100);

/// The result of a batch: the member, and the next sequence number that it expects; `None` if it did not respond.
pub(super) type RelayResult = (NodeId, Option<u64>);

/// Lines to the other members, and from them.
pub(super) struct Relays {
    link: Arc<PeerClient>,
    me: NodeId,
    epoch: u64,
    queues: Queues,
    /// For each other member: its epoch, and the next sequence number expected from it.
    expected: BTreeMap<NodeId, (u64, u64)>,
    passed: mpsc::Sender<RelayResult>,
    tasks: TaskTracker,
}

/// Lines that wait for the other members.
#[derive(Debug, Default)]
struct Queues {
    peers: BTreeMap<NodeId, Outgoing>,
    /// The first sequence number of a new queue. Lower numbers may have been used by queues that were removed, and must
    /// not be reused if their members return.
    spent: u64,
}

#[derive(Debug, Default)]
struct Outgoing {
    /// The member's epoch: a random number that changes when its hub service restarts.
    epoch: u64,
    /// Whether the replicated state records the member as serving clients.
    is_open: bool,
    first: u64,
    lines: VecDeque<Relayed>,
    bytes: usize,
    is_busy: bool,
    retry_at: Option<Instant>,
}

impl Relays {
    /// Creates the relays without any peers, and the channel for their responses.
    pub(super) fn new(
        link: Arc<PeerClient>,
        me: NodeId,
        epoch: u64,
        tasks: TaskTracker,
    ) -> (Self, mpsc::Receiver<RelayResult>) {
        // Each member has at most one batch in flight.
        let (passed, results) = mpsc::channel(64);
        let relays = Self {
            link,
            me,
            epoch,
            queues: Queues::default(),
            expected: BTreeMap::new(),
            passed,
            tasks,
        };
        (relays, results)
    }

    /// Updates the set of peers from the replicated state. Call this as soon as that state changes, so that users can
    /// reach every user that they see. Returns the direct lines that were queued for failed members, because their
    /// recipients will reconnect elsewhere.
    pub(super) fn set_peers(
        &mut self,
        fronts: impl Iterator<Item = (NodeId, Front)> + Clone,
    ) -> Vec<Relayed> {
        let me = self.me;
        self.queues.set_peers(fronts.filter(move |(id, _)| *id != me))
    }

    /// Queues a line for the users of one other member.
    ///
    /// # Errors
    /// The line, when that member's front is not open, or too much waits for it already.
    pub(super) fn put(&mut self, peer: NodeId, relayed: Relayed) -> Result<(), Relayed> {
        match self.queues.peers.get_mut(&peer) {
            Some(peer) => peer.put(relayed),
            None => Err(relayed),
        }
    }

    /// The other members that serve clients.
    pub(super) fn open_peers(&self) -> impl Iterator<Item = NodeId> {
        let open = self.queues.peers.iter().filter(|(_, peer)| peer.is_open);
        open.map(|(id, _)| *id)
    }

    /// Whether the members that serve clients have acknowledged all lines.
    pub(super) fn is_empty(&self) -> bool {
        let mut peers = self.queues.peers.values();
        peers.all(|peer| !peer.is_open || peer.lines.is_empty())
    }

    /// Queues a line for the users of all other members.
    pub(super) fn put_to_all(&mut self, relayed: &Relayed) {
        for peer in self.queues.peers.values_mut().filter(|peer| peer.is_open) {
            // A member whose queue is full misses the line.
            peer.put(relayed.clone()).ok();
        }
    }

    /// Sends a batch to each member that has none in flight. `seen` is the number of this member's next effect.
    pub(super) fn start(&mut self, seen: u64) {
        let now = Instant::now();
        for (id, peer) in &mut self.queues.peers {
            let is_put_off = peer.retry_at.is_some_and(|at| at > now);
            if !peer.is_open || peer.is_busy || peer.lines.is_empty() || is_put_off {
                continue;
            }
            peer.retry_at = None;
            peer.is_busy = true;
            let request = PeerRequest::Relay {
                epoch: self.epoch,
                first: peer.first,
                seen,
                from: self.me,
                lines: peer.batch(),
            };
            let (link, passed, id) = (self.link.clone(), self.passed.clone(), *id);
            self.tasks.spawn(async move {
                let next = link.relay(id, &request).await;
                // Sending fails only when the service has stopped.
                passed.send((id, next)).await.ok();
            });
        }
    }

    /// Handles the result of a batch: removes the delivered lines from the queue.
    pub(super) fn passed(&mut self, (peer, next): RelayResult) {
        let Some(peer) = self.queues.peers.get_mut(&peer) else {
            return;
        };
        peer.is_busy = false;
        match next {
            None => peer.retry_at = Some(Instant::now() + RETRY),
            Some(next) => {
                while peer.first < next
                    && let Some(line) = peer.lines.pop_front()
                {
                    peer.bytes -= size(&line);
                    peer.first += 1;
                }
            }
        }
    }

    /// Returns the lines of a batch that are not duplicates, and the next sequence number.
    pub(super) fn new_lines(&mut self, incoming: &mut Incoming) -> (Vec<Relayed>, u64) {
        let (first, epoch) = (incoming.first, incoming.epoch);
        let (known, next) = *self.expected.get(&incoming.from).unwrap_or(&(epoch, first));
        let next = if known == epoch { next } else { first };
        let lines = std::mem::take(&mut incoming.lines);
        let end = first.saturating_add(lines.len() as u64).max(next);
        self.expected.insert(incoming.from, (epoch, end));
        let skipped = usize::try_from(next.saturating_sub(first)).unwrap_or(usize::MAX);
        (lines.into_iter().skip(skipped).collect(), end)
    }
}

impl Queues {
    /// Updates the queues to match the members' states. Lines queued before a member restarted are dropped, because
    /// their recipients are gone. A member that was declared lost gets no new lines, but keeps its queue in case it
    /// returns.
    fn set_peers(&mut self, fronts: impl Iterator<Item = (NodeId, Front)> + Clone) -> Vec<Relayed> {
        let mut undelivered = Vec::new();
        for (id, front) in fronts.clone() {
            let first = self.spent;
            let peer = self.peers.entry(id).or_insert_with(|| Outgoing {
                epoch: front.epoch,
                first,
                ..Outgoing::default()
            });
            if peer.epoch != front.epoch || (front.lost && peer.is_open) {
                peer.take_direct_lines(&mut undelivered);
            }
            if peer.epoch != front.epoch {
                peer.epoch = front.epoch;
                peer.first = peer.end();
                peer.lines.clear();
                peer.bytes = 0;
            }
            peer.is_open = !front.lost;
        }
        if self.peers.len() > fronts.clone().count() {
            let forgotten = |id: &NodeId| fronts.clone().all(|(front, _)| front != *id);
            for (_, mut peer) in self.peers.extract_if(.., |id, _| forgotten(id)) {
                self.spent = self.spent.max(peer.end());
                peer.take_direct_lines(&mut undelivered);
            }
        }
        undelivered
    }
}

impl Outgoing {
    /// The number of the next line to be queued.
    fn end(&self) -> u64 {
        self.first + self.lines.len() as u64
    }

    fn put(&mut self, line: Relayed) -> Result<(), Relayed> {
        let size = size(&line);
        if !self.is_open || self.bytes + size > QUEUE_BYTES_MAX {
            return Err(line);
        }
        self.bytes += size;
        self.lines.push_back(line);
        Ok(())
    }

    /// Removes the direct lines from the queue. Empty placeholders stay, so that the other lines keep their sequence
    /// numbers.
    fn take_direct_lines(&mut self, letters: &mut Vec<Relayed>) {
        for line in &mut self.lines {
            if matches!(line.reach, Reach::One(to) if to != Sid::NONE) {
                let nothing = Relayed {
                    reach: Reach::One(Sid::NONE),
                    line: String::new(),
                };
                let letter = std::mem::replace(line, nothing);
                self.bytes -= letter.line.len();
                letters.push(letter);
            }
        }
    }

    fn batch(&self) -> Vec<Relayed> {
        let mut bytes = 0;
        let has_room = |line: &&Relayed| {
            let room = bytes < BATCH_BYTES_MAX;
            bytes += size(line);
            room
        };
        let taken = self.lines.iter().take(BATCH_LINES_MAX);
        taken.take_while(has_room).cloned().collect()
    }
}

fn size(relayed: &Relayed) -> usize {
    const FIXED: usize = 64;
    FIXED + relayed.line.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = 2;

    fn line(text: &str) -> Relayed {
        Relayed {
            reach: Reach::All,
            line: text.to_owned(),
        }
    }

    fn front(epoch: u64, lost: bool) -> (NodeId, Front) {
        (PEER, Front { epoch, next: 1, lost })
    }

    fn waiting(queues: &Queues) -> (u64, Vec<&str>) {
        let peer = &queues.peers[&PEER];
        (
            peer.first,
            peer.lines.iter().map(|line| line.line.as_str()).collect(),
        )
    }

    #[test]
    fn a_front_that_takes_its_users_back_waits_for_the_same_numbers() {
        let mut queues = Queues::default();
        queues.set_peers([front(7, false)].into_iter());
        for text in ["a", "b"] {
            queues.peers.get_mut(&PEER).unwrap().put(line(text)).unwrap();
        }
        queues.set_peers([front(7, true)].into_iter());
        let refused = queues.peers.get_mut(&PEER).unwrap().put(line("undeliverable"));
        assert_eq!(refused, Err(line("undeliverable")));
        queues.set_peers([front(7, false)].into_iter());
        queues.peers.get_mut(&PEER).unwrap().put(line("c")).unwrap();
        assert_eq!(waiting(&queues), (0, vec!["a", "b", "c"]));
    }

    #[test]
    fn another_run_gets_nothing_old_and_no_number_twice() {
        let mut queues = Queues::default();
        queues.set_peers([front(7, false)].into_iter());
        queues.peers.get_mut(&PEER).unwrap().put(line("a")).unwrap();
        queues.set_peers([front(8, false)].into_iter());
        queues.peers.get_mut(&PEER).unwrap().put(line("b")).unwrap();
        assert_eq!(waiting(&queues), (1, vec!["b"]));
        queues.set_peers(std::iter::empty());
        assert!(queues.peers.is_empty());
        queues.set_peers([front(8, false)].into_iter());
        queues.peers.get_mut(&PEER).unwrap().put(line("c")).unwrap();
        assert_eq!(waiting(&queues), (2, vec!["c"]));
    }
}
