//! The leader's event loop: wait for an event, pass it to its session, and execute the session's outputs.

mod blocks;
mod egress;
mod record;
mod requests;
mod takeover;
mod timers;
mod uploads;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use replication::{Leadership, NoRules, ProposeError, RulesInForce, Shutdown};
use tftp_core::packet::{Packet, Request};
use tftp_core::refusal::Refusal;
use tftp_core::state::{Outcome, SessionId, SessionKey};
use tftp_core::transfer::{End, Input, Output};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::warn;

use crate::content::ContentError;
use crate::files::PartialUpload;
use crate::requests::Metrics;
use crate::tftp::Context;
use crate::tftp::nat::relay::Relayed;
use crate::tftp::open::{self, Opened};
use crate::tftp::read_only::ReadOnlyServer;
use crate::tftp::session::Session;
use crate::tftp::socket::{Batch, Datagram, ServerSocket, unspecified};
use crate::tftp::volatile::is_volatile;
use blocks::Packets;
use egress::Egress;
use requests::PendingOpen;
use uploads::{IncomingUploads, UploadEvent};

/// How long the loop receives datagrams before it lets timers and finished jobs run.
const TURN_MAX: Duration = Duration::from_micros(500);
/// Busy-polling threshold and duration. If a client responds within this time, the loop polls for this long for the
/// next packet instead of sleeping. The member runs nothing else on that CPU meanwhile.
const POLL_MAX: Duration = Duration::from_micros(150);
/// See [`Leader::pause_polling`]. The kernel's timer slack adds 50 µs to the sleep.
const COALESCE_CLIENTS_MIN: usize = 32;
const COALESCE_TIME: Duration = Duration::from_micros(10);
/// How often the leader sends each download's last acknowledged block to the other members. After a failover, the new
/// leader's knowledge is stale by this interval plus the network latency.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);
/// Under load, the interval for publishing download positions grows by this much per active client. With more clients
/// each one reads more slowly, so a published position lags by no more blocks than before.
const PUBLISH_INTERVAL_PER_CLIENT: Duration = Duration::from_micros(100);
/// Upper bound of the interval at which download positions are sent to the other members.
const PUBLISH_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// Delay before a failed proposal to close sessions is retried.
const CLOSE_RETRY: Duration = Duration::from_secs(1);
/// A timer that fires this late indicates that the whole process was delayed. The socket is then read first, because
/// queued ACKs may make the retransmission unnecessary.
const LATE: Duration = Duration::from_millis(20);

/// The result of a background job of the leader's loop.
enum Done {
    Opened(SessionKey, Opened),
    Checkpointed(Vec<(SessionId, u64)>, Result<Outcome, ProposeError>),
    /// Whether a quorum has the checkpoint of a download that is not in the log.
    Stored(SessionId, u64, bool),
    Closed(Vec<SessionId>, Result<Outcome, ProposeError>),
    Loaded(SessionKey, Result<(), ContentError>),
    AwaitedRules(SessionKey, Request, Result<RulesInForce, NoRules>),
    Uploading(SessionKey, u64, UploadEvent),
    FoundUploads(Vec<Arc<PartialUpload>>),
    /// The result of a job for which no client waits.
    Nothing,
}

#[expect(
    clippy::large_enum_variant,
    reason = "one at a time, on the stack: boxing would allocate for each job"
)]
enum Event {
    Stop,
    LeadershipChanged,
    Readable,
    Timer,
    Done(Done),
    Relayed(Relayed),
}

/// The state of the TFTP server while this member is the leader.
pub(crate) struct Leader {
    context: Arc<Context>,
    metrics: Metrics,
    egress: Egress,
    term: u64,
    /// All timestamps of this leader are `Duration`s since this instant.
    epoch: Instant,
    sessions: BTreeMap<SessionKey, Session>,
    keys: BTreeMap<SessionId, SessionKey>,
    opening: BTreeMap<SessionKey, PendingOpen>,
    /// Timer heap. Each session has at least one entry, at or before its deadline.
    timers: BinaryHeap<Reverse<(Duration, SessionId)>>,
    jobs: FuturesUnordered<BoxFuture<'static, Done>>,
    closing: Vec<SessionId>,
    close_runs: bool,
    /// The earliest time for the next proposal to close sessions, after one has failed.
    close_at: Duration,
    /// The earliest time for the next search of all sessions for idle ones.
    evict_at: Duration,
    checkpoints: BTreeMap<SessionId, u64>,
    checkpoint_runs: bool,
    unpublished: Vec<SessionKey>,
    published_at: Duration,
    /// When the last batch of datagrams was fully handled.
    handled_at: Duration,
    /// The loop busy-polls until this time; see [`POLL_MAX`].
    polls_until: Duration,
    /// Whether a datagram of this turn has started a job that its client waits for.
    awaits_quorum: bool,
    packets: Packets,
    incoming: IncomingUploads,
    /// Serves new downloads while the group commits nothing.
    read_only: ReadOnlyServer,
}

impl Leader {
    pub(crate) fn new(
        context: Arc<Context>,
        socket: ServerSocket,
        term: u64,
        read_only: ReadOnlyServer,
    ) -> Self {
        Self {
            read_only,
            egress: Egress::new(socket, context.replica.lease()),
            metrics: context.options.metrics.clone(),
            context,
            term,
            epoch: Instant::now(),
            sessions: BTreeMap::new(),
            keys: BTreeMap::new(),
            opening: BTreeMap::new(),
            timers: BinaryHeap::new(),
            jobs: FuturesUnordered::new(),
            closing: Vec::new(),
            close_runs: false,
            close_at: Duration::ZERO,
            evict_at: Duration::ZERO,
            checkpoints: BTreeMap::new(),
            checkpoint_runs: false,
            unpublished: Vec::new(),
            published_at: Duration::ZERO,
            handled_at: Duration::ZERO,
            polls_until: Duration::ZERO,
            awaits_quorum: false,
            packets: Packets::default(),
            incoming: IncomingUploads::default(),
        }
    }

    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }

    /// Runs `job` in the background, and passes its result to [`Leader::finish_job`].
    fn start_job(&self, job: impl Future<Output = Done> + Send + 'static) {
        self.jobs.push(job.boxed());
    }

    /// Serves clients until this member loses leadership or shuts down.
    pub(crate) async fn run(
        mut self,
        leadership: &mut watch::Receiver<Leadership>,
        relayed: &mut mpsc::Receiver<Relayed>,
        until: &Shutdown,
    ) -> ReadOnlyServer {
        let address_moves = self.context.options.address_moves.is_some();
        let mut settings = self.context.options.controls.settings.clone();
        let mut batch = self.context.options.batch(&settings.borrow_and_update());
        self.start_upload_recovery();
        let rows = self.context.replica.volatile().take_over(self.term).await;
        self.take_over(&mut batch, &rows);
        drop(rows);
        let timer = tokio::time::sleep_until(self.epoch);
        tokio::pin!(timer);
        // Create this future outside the loop: `requested()` takes a lock, and the loop runs for every packet.
        let stop = until.requested();
        tokio::pin!(stop);
        loop {
            self.propose();
            self.publish_positions();
            let timer_due = self.next_wake();
            let wake = self.epoch + timer_due;
            if timer.deadline() != wake {
                timer.as_mut().reset(wake);
            }
            let polls = self.now() < self.polls_until;
            let event = tokio::select! {
                biased;
                () = &mut stop => Event::Stop,
                changed = leadership.changed() => if changed.is_ok() { Event::LeadershipChanged } else { Event::Stop },
                Some(done) = self.jobs.next(), if !self.jobs.is_empty() => Event::Done(done),
                // Timers come before the socket, which is always readable under a flood.
                () = &mut timer => Event::Timer,
                Some(relayed) = relayed.recv(), if address_moves => Event::Relayed(relayed),
                readable = self.egress.socket.readable() => match readable {
                    Ok(()) => Event::Readable,
                    Err(error) => {
                        warn!(%error, "the TFTP socket failed; this member stops serving transfers on it");
                        Event::Stop
                    }
                },
                // Yield before busy-polling, so that other tasks and the timers can run.
                () = tokio::task::yield_now(), if polls => Event::Readable,
            };
            // Check before any I/O: a process that was paused learns here that it has lost leadership.
            let leads = *leadership.borrow() == Leadership::Leader { term: self.term };
            if !leads || !self.egress.is_lease_valid() {
                break;
            }
            match event {
                Event::Stop => break,
                Event::LeadershipChanged => {}
                Event::Readable => {
                    // The buffers are sized by whether uploads are allowed.
                    if settings.has_changed().unwrap_or(false) {
                        batch = self.context.options.batch(&settings.borrow_and_update());
                    }
                    self.receive(&mut batch);
                    if !self.egress.socket.is_drained() {
                        // The tasks that replicate small downloads share this thread.
                        tokio::task::yield_now().await;
                    }
                }
                Event::Timer => self.handle_timer(timer_due, &mut batch),
                Event::Done(done) => self.finish_job(done),
                Event::Relayed(relayed) => self.take_relayed(&relayed),
            }
        }
        if !self.opening.is_empty() {
            self.context.volatile.set_log_unsettled(true);
        }
        let leads_on = *leadership.borrow() == Leadership::Leader { term: self.term };
        self.publish_final_positions(until.is_requested() || !leads_on);
        self.read_only
    }

    fn handle_timer(&mut self, due: Duration, batch: &mut Batch) {
        if self.epoch.elapsed() > due + LATE {
            self.receive(batch);
        }
        self.egress.routes.is_unsolicited = true;
        self.fire();
        self.fire_uploads();
        self.egress.routes.is_unsolicited = false;
    }

    fn enter(&mut self, session: Session) {
        let key = session.fixed.key;
        self.keys.insert(session.id, key);
        if let Some(replaced) = self.sessions.insert(key, session) {
            self.keys.remove(&replaced.id);
            // The log replaces its own sessions.
            if is_volatile(replaced.id) {
                self.close(replaced.id);
            }
        }
        self.metrics.sessions(self.sessions.len());
    }

    /// Receives and handles datagrams. When they arrive in quick succession, it busy-polls briefly for the next one,
    /// because waking up from sleep takes longer than a round trip on a fast network.
    fn receive(&mut self, batch: &mut Batch) {
        let began = self.now();
        let mut now = began;
        // Check the lease in every iteration, because leadership can be lost while polling.
        while now < began + TURN_MAX && self.egress.is_lease_valid() {
            if let Err(error) = self.egress.socket.try_receive(batch) {
                return warn!(%error, "could not receive from the TFTP socket");
            }
            let mut packets = 0;
            for datagram in batch.datagrams(self.egress.socket.bound()) {
                packets += 1;
                let key = SessionKey::new(datagram.peer, datagram.local);
                self.egress.routes.note_direct(key);
                self.handle_datagram(datagram);
            }
            if packets > 0 {
                self.metrics.received(packets);
                let is_quick = now.saturating_sub(self.handled_at) < POLL_MAX;
                self.handled_at = self.now();
                if is_quick {
                    self.polls_until = self.handled_at + POLL_MAX;
                }
            } else if self.egress.socket.is_drained() {
                self.pause_polling();
            }
            now = self.now();
            if std::mem::take(&mut self.awaits_quorum) {
                // Polling would take the CPU from the threads that the client now waits for.
                self.polls_until = Duration::ZERO;
                return;
            }
            // Stop polling, so that pending checkpoints (download positions) get proposed. The client is waiting for
            // their commit, and a new leader would need them.
            let waits = !self.checkpoints.is_empty() && !self.checkpoint_runs;
            if waits || (self.egress.socket.is_drained() && now >= self.polls_until) {
                return;
            }
        }
    }

    /// Among many active clients, a short sleep collects a batch of ACKs for less CPU time than polling takes.
    fn pause_polling(&self) {
        if self.unpublished.len() >= COALESCE_CLIENTS_MIN {
            std::thread::sleep(COALESCE_TIME);
        } else {
            std::thread::yield_now();
        }
    }

    /// Handles datagrams that another member received and relayed.
    fn take_relayed(&mut self, relayed: &Relayed) {
        if relayed.back.is_closed() {
            return;
        }
        let local = unspecified(self.egress.socket.bound());
        for (peer, bytes) in &relayed.datagrams {
            let (peer, key) = (*peer, SessionKey::new(*peer, local));
            let session = self.sessions.get(&key);
            if self.egress.routes.note_relayed(key, &relayed.back, session) {
                self.handle_datagram(Datagram {
                    peer,
                    local,
                    bytes,
                    waited: Duration::ZERO,
                });
            }
        }
    }

    fn handle_datagram(&mut self, datagram: Datagram<'_>) {
        let key = SessionKey::new(datagram.peer, datagram.local);
        let packet = Packet::decode(datagram.bytes);
        if datagram.is_late() {
            if let Ok(Packet::Request(_)) = packet {
                self.metrics.request("late");
            }
            return;
        }
        let input = match packet {
            Ok(Packet::Ack(block)) => Input::Ack(block),
            Ok(Packet::Error { code, .. }) if self.handle_upload_error(key, code) => return,
            Ok(Packet::Error { code, .. }) => Input::PeerError { code },
            Ok(Packet::Data { block, payload }) => return self.handle_block(key, block, payload),
            Ok(Packet::Request(request)) => return self.handle_request(key, request),
            // Clients never send an OACK, and responding to one could cause a packet loop.
            Ok(Packet::Oack(_)) => return,
            Err(error) => {
                // Respond only to malformed requests. An ERROR must never get a response (RFC 1350 §7).
                if let Some(code) = error.error_code()
                    && open::may_respond(&key)
                {
                    // The file name follows the two-byte opcode.
                    let name = String::from_utf8_lossy(datagram.bytes.get(2..).unwrap_or_default());
                    let name = name.split('\0').next().unwrap_or_default();
                    self.refuse(key, name, &Refusal::new(code, error.to_string(), "malformed"));
                }
                return;
            }
        };
        // Do not send "unknown transfer ID" to an unknown client. Right after a failover, or in response to a delayed
        // packet, that ERROR would abort a healthy transfer.
        self.egress.routes.note_own_port(key);
        if self.handle_input(key, input) {
            return;
        }
        let (now, routes) = (self.now(), &mut self.egress.routes);
        if let Some(session) = routes.find_remapped_session(key, input, &self.sessions, now) {
            self.handle_input(session, input);
        }
    }

    /// Passes a client's packet to its session. Returns false if there is no such session.
    fn handle_input(&mut self, key: SessionKey, input: Input) -> bool {
        let now = self.now();
        let Some(session) = self.sessions.get_mut(&key) else {
            return false;
        };
        session.wake(now);
        session.is_routed_here |= self.egress.routes.is_here(key);
        session.transfer.handle(input, now);
        self.drain_outputs(key);
        true
    }

    fn finish_job(&mut self, done: Done) {
        match done {
            Done::Opened(key, opened) => self.finish_opening(key, opened),
            Done::AwaitedRules(key, request, Ok(rules)) => self.serve_request(key, request, &rules),
            Done::AwaitedRules(_, _, Err(_)) => self.metrics.request("ignored"),
            Done::Checkpointed(positions, result) => {
                self.checkpoint_runs = false;
                // A failed commit needs no handling here, because each transfer requests its checkpoint again.
                if result.is_ok() {
                    for (id, block) in positions {
                        self.handle(id, Input::CheckpointCommitted(block));
                    }
                }
            }
            Done::Stored(id, block, true) => self.handle(id, Input::CheckpointCommitted(block)),
            Done::Closed(ids, result) => {
                self.close_runs = false;
                if result.is_err() {
                    self.closing.extend(ids);
                    self.close_at = self.now() + CLOSE_RETRY;
                }
            }
            Done::Loaded(key, loaded) => self.finish_load(key, loaded),
            Done::Nothing | Done::Stored(..) => {}
            Done::Uploading(key, id, progress) => self.finish_upload_job(key, id, progress),
            Done::FoundUploads(partials) => self.resume_uploads(partials),
        }
    }

    fn handle(&mut self, id: SessionId, input: Input) {
        let now = self.now();
        if let Some(key) = self.keys.get(&id).copied()
            && let Some(session) = self.sessions.get_mut(&key)
        {
            session.transfer.handle(input, now);
            self.drain_outputs(key);
        }
    }

    /// Executes all pending outputs of a session, then schedules its timer.
    fn drain_outputs(&mut self, key: SessionKey) {
        while let Some(session) = self.sessions.get_mut(&key)
            && !session.is_dormant()
            && let Some(output) = session.transfer.poll_output()
        {
            let sends = matches!(output, Output::SendOack | Output::SendData { .. });
            if sends && session.transfer.is_client_silent() && !self.egress.socket.has_room() {
                // Drop the packet. The transfer's timer will retransmit it.
                continue;
            }
            match output {
                Output::SendOack => {
                    self.egress
                        .send(key, &session.fixed.oack, session.fixed.oack.len());
                    self.metrics.sent(1, 0);
                }
                Output::SendData { first, count } => self.send_data(key, first, count),
                Output::Checkpoint(block) if is_volatile(session.id) => {
                    let (id, inline, volatile) = (session.id, session.inline.clone(), &self.context.volatile);
                    let stored = volatile.store(self.term, id, Some(block), &session.fixed, inline);
                    self.start_job(stored.map(move |is_stored| Done::Stored(id, block, is_stored)));
                    self.awaits_quorum = true;
                }
                Output::Checkpoint(block) => {
                    self.checkpoints.insert(session.id, block);
                }
                Output::Closed(end) => return self.end(key, end),
            }
        }
        let Some(session) = self.sessions.get_mut(&key) else {
            return;
        };
        // Publish an unresponsive client's position a second time. The repetition tells a future leader that the client
        // has stalled at that block.
        let is_stalled = session.transfer.is_client_silent() && !session.transfer.is_unheard();
        let should_publish = session.acked() != session.published || is_stalled;
        if session.acked().is_some() && should_publish && !session.unpublished {
            session.unpublished = true;
            self.unpublished.push(key);
            if session.acked() == Some(0) && !is_volatile(session.id) {
                // Tell the other members at once that the client has acknowledged the OACK. A new leader can probe for
                // a block position, but not for this.
                self.published_at = Duration::ZERO;
            }
        }
        let deadline = session.deadline();
        if deadline < session.scheduled {
            session.scheduled = deadline;
            self.timers.push(Reverse((deadline, session.id)));
        }
    }

    fn end(&mut self, key: SessionKey, end: End) {
        if let Some(id) = self.forget(key, end) {
            self.close(id);
        }
    }

    /// Removes a session from this leader. The caller still has to close it.
    fn forget(&mut self, key: SessionKey, end: End) -> Option<SessionId> {
        let session = self.sessions.remove(&key)?;
        self.keys.remove(&session.id);
        self.egress.routes.forget(key);
        self.metrics.sessions(self.sessions.len());
        session.report_end(&self.metrics, end, self.now());
        Some(session.id)
    }
}
