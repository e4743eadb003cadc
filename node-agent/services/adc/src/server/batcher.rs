//! Sends the client events of this member (logins, chat, departures) to the leader in ordered batches. Events that
//! arrive while a batch is in flight go into the next batch. A batch with an unknown outcome is retried. Events have
//! sequence numbers, so a retry never applies an event twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use adc_core::message::Sid;
use adc_core::state::{Command, Event, Front, Limits};
use replication::NodeId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::peer_client::PeerClient;

/// Maximum number of events in one log entry.
const BATCH_EVENTS_MAX: usize = 1024;
/// Size of a log entry, in bytes, beyond which no further event is added.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Queue length at which further chat lines and `INF` updates are dropped. The queue only grows this long without a
/// leader.
const EVENTS_MAX: usize = 16_384;
/// Delay before a failed batch is retried.
const RETRY: Duration = Duration::from_millis(20);

/// The leader's response to a command: the state of the front. The outer `None` means that the command was not applied,
/// or that the outcome is unknown.
pub(super) type BatchResponse = Option<Option<Front>>;

/// What the hub must do after the leader's response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FrontChange {
    Unchanged,
    /// This member's front was registered again in the replicated state. Its users count as disconnected (orphans)
    /// there, so it must propose their logins again.
    Reopened,
}

/// Collects the events of a front, and sends them to the leader.
pub(super) struct EventBatcher {
    link: Arc<PeerClient>,
    front: NodeId,
    epoch: u64,
    pub(super) limits: Limits,
    events: VecDeque<Event>,
    /// Number of the first queued event.
    first: u64,
    is_open: bool,
    is_busy: bool,
    retry_at: Option<Instant>,
    /// When the queued events began to wait without any of them being applied.
    waits_since: Option<Instant>,
    responses: mpsc::Sender<BatchResponse>,
    tasks: TaskTracker,
}

impl EventBatcher {
    /// Creates a batcher for a front that is not open yet, and the channel for the leader's responses.
    pub(super) fn new(
        link: Arc<PeerClient>,
        front: NodeId,
        epoch: u64,
        limits: Limits,
        tasks: TaskTracker,
    ) -> (Self, mpsc::Receiver<BatchResponse>) {
        // Only one command is in flight at a time.
        let (responses, results) = mpsc::channel(1);
        let batcher = Self {
            link,
            front,
            epoch,
            limits,
            events: VecDeque::new(),
            first: 0,
            is_open: false,
            is_busy: false,
            retry_at: None,
            waits_since: None,
            responses,
            tasks,
        };
        (batcher, results)
    }

    /// Queues an event. Chat and updates are dropped if too many events wait.
    pub(super) fn put(&mut self, event: Event) {
        let may_be_dropped = matches!(
            event,
            Event::Say { .. } | Event::CallBot { .. } | Event::Update { .. }
        );
        if !may_be_dropped || self.events.len() < EVENTS_MAX {
            self.waits_since.get_or_insert_with(Instant::now);
            self.events.push_back(event);
        }
    }

    /// Returns the users whose chat lines are stuck in the queue, once no event has been applied for the duration
    /// `after`.
    pub(super) fn unheard(&self, after: Duration) -> impl Iterator<Item = Sid> {
        let is_stuck = self.waits_since.is_some_and(|since| since.elapsed() >= after);
        let speaker = |event: &Event| match event {
            Event::Say { sid, .. } | Event::CallBot { sid, .. } => Some(*sid),
            _ => None,
        };
        let events = is_stuck.then_some(&self.events);
        events.into_iter().flatten().filter_map(speaker)
    }

    /// Puts events at the head of the queue. Only allowed right after the front has opened, when nothing is in flight.
    pub(super) fn put_first(&mut self, events: Vec<Event>) {
        debug_assert!(!self.is_busy, "the numbers of the events would change");
        for event in events.into_iter().rev() {
            self.events.push_front(event);
        }
    }

    /// Whether the front is open, and no event waits.
    pub(super) fn is_empty(&self) -> bool {
        self.is_open && self.events.is_empty()
    }

    /// Whether the release of every session that this front has given up is applied.
    pub(super) fn has_no_release(&self) -> bool {
        !self
            .events
            .iter()
            .any(|event| matches!(event, Event::Release { .. }))
    }

    pub(super) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether the replicated state records this member's front as open in its current epoch (incarnation). `front` is
    /// that record.
    pub(super) fn is_open_in(&self, front: Option<Front>) -> bool {
        front.is_some_and(|front| front.epoch == self.epoch && !front.lost)
    }

    /// Whether `front`, this member's record in the replicated state, marks its current epoch (incarnation) as lost.
    /// After a restart, a replica that is still catching up marks the previous epoch as lost.
    pub(super) fn is_lost_in(&self, front: Option<Front>) -> bool {
        front.is_some_and(|front| front.epoch == self.epoch && front.lost)
    }

    /// Records that the leader declared this front lost, so that it opens again.
    pub(super) fn lost(&mut self) {
        self.is_open = false;
    }

    /// Sends the next batch, or the command that opens the front, unless a command is in flight.
    pub(super) fn start(&mut self) {
        let waits = self.retry_at.is_some_and(|at| at > Instant::now());
        if self.is_busy || waits || (self.is_open && self.events.is_empty()) {
            return;
        }
        self.retry_at = None;
        self.is_busy = true;
        let (front, epoch, limits) = (self.front, self.epoch, self.limits);
        let command = if self.is_open {
            Command::Batch {
                front,
                epoch,
                first: self.first,
                events: self.batch(),
                limits,
            }
        } else {
            Command::Open { front, epoch, limits }
        };
        let (link, responses) = (self.link.clone(), self.responses.clone());
        self.tasks.spawn(async move {
            // Sending fails only when the service has stopped.
            responses.send(link.order(command).await).await.ok();
        });
    }

    fn batch(&self) -> Vec<Event> {
        let mut bytes = 0;
        let has_room = |event: &&Event| {
            let room = bytes < BATCH_BYTES_MAX;
            bytes += size(event);
            room
        };
        let taken = self.events.iter().take(BATCH_EVENTS_MAX);
        taken.take_while(has_room).cloned().collect()
    }

    /// Handles the leader's response: removes the applied events from the queue.
    pub(super) fn responses(&mut self, responses: BatchResponse) -> FrontChange {
        self.is_busy = false;
        let Some(front) = responses else {
            self.retry_at = Some(Instant::now() + RETRY);
            return FrontChange::Unchanged;
        };
        let was_open = self.is_open;
        match front.filter(|front| front.epoch == self.epoch) {
            Some(front) => {
                while self.first < front.next && self.events.pop_front().is_some() {
                    self.first += 1;
                    self.waits_since = None;
                }
                if !self.events.is_empty() {
                    self.waits_since.get_or_insert_with(Instant::now);
                }
                self.is_open = !front.lost;
            }
            None => self.is_open = false,
        }
        if self.is_open && !was_open {
            FrontChange::Reopened
        } else {
            FrontChange::Unchanged
        }
    }
}

/// Estimates the size of an event in the log, in bytes.
fn size(event: &Event) -> usize {
    const FIXED: usize = 32;
    FIXED
        + match event {
            Event::Claim(claim) => claim.nick.len() + claim.inf.len() + claim.offer.len() + 64,
            Event::Update { fields, .. } => fields.len(),
            Event::Say { text, .. } | Event::CallBot { text, .. } => text.len(),
            _ => 0,
        }
}
