//! The event loop of one local group, from its start until Ctrl-C.
//!
//! The loop waits for a process event, a status poll, the end of a membership step, or a signal. Slow work runs in
//! background tasks, at most one of each kind. The next membership step is planned only from a poll that started after
//! the previous step ended.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use anyhow::Context;
use futures::future::join_all;
use operator_api::MemberStatus;
use operator_api::membership::{Initialization, Observed, Offer, Step, WantedMember, plan, serving_leader};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::agent::MemberTemplate;
use super::layout::{Layout, MemberLayout};
use super::listener::check_free;
use super::membership::{MemberLayouts, Statuses, ask, observe};
use super::screen::Screen;
use super::supervisor::{Event, Order, Supervised, ordered};
use crate::status;

/// A running local group.
pub(crate) struct Driver {
    layout: Layout,
    agent: MemberTemplate,
    token: String,
    client: AdminClient,
    screen: Screen,
    layouts: MemberLayouts,
    wanted: Vec<WantedMember>,
    members: BTreeMap<String, Supervised>,
    pids: BTreeMap<String, u32>,
    /// The last status that each member reported.
    statuses: BTreeMap<String, MemberStatus>,
    initialization: Initialization,
    offer: Option<Offer>,
    events: (mpsc::UnboundedSender<Event>, mpsc::UnboundedReceiver<Event>),
    started_at: Instant,
    /// The time of the last process event or membership step. Polling is faster for a while after it.
    last_event: Instant,
    is_ready: bool,
    note: String,
    /// The last error of a membership step, so that it is not printed four times a second.
    complaint: String,
    /// The alarms that were last printed, so that they are shown once.
    alarms: String,
    tasks: Tasks,
}

/// The loop's background tasks, at most one of each kind.
#[derive(Default)]
struct Tasks {
    poll: JoinSet<Statuses>,
    /// Whether the running status poll started before the last membership change ended. If so, its result is stale and
    /// must not be used to plan the next change.
    is_poll_stale: bool,
    step: JoinSet<StepEnd>,
    import: JoinSet<anyhow::Result<String>>,
    has_imported: bool,
    /// Whether the import has succeeded or failed.
    has_import_ended: bool,
}

/// The result of a membership step.
enum StepEnd {
    Asked(Result<Option<Offer>, ClientError>),
    /// The member's process has exited, so its data can be deleted.
    Stopped {
        name: String,
        for_good: bool,
    },
}

impl Driver {
    /// Prepares a group without starting it. Fails when one of its ports is taken.
    pub(crate) fn prepare(layout: Layout, agent: MemberTemplate, screen: Screen) -> anyhow::Result<Self> {
        let wanted = layout.wanted();
        let layouts: MemberLayouts = wanted
            .iter()
            .cloned()
            .chain(layout.surplus())
            .map(|slot| (slot.name.clone(), slot))
            .collect();
        let all: Vec<_> = layouts.values().cloned().collect();
        check_free(&all)?;
        screen.expect(layout.service());
        let now = Instant::now();
        Ok(Self {
            initialization: layout.initialization()?,
            token: String::new(),
            client: AdminClient::new("", None),
            wanted: wanted.iter().map(MemberLayout::wanted).collect(),
            layout,
            agent,
            screen,
            layouts,
            members: BTreeMap::new(),
            pids: BTreeMap::new(),
            statuses: BTreeMap::new(),
            offer: None,
            events: mpsc::unbounded_channel(),
            started_at: now,
            last_event: now,
            is_ready: false,
            note: String::new(),
            complaint: String::new(),
            alarms: String::new(),
            tasks: Tasks::default(),
        })
    }

    /// Starts every member.
    pub(crate) fn start(mut self) -> anyhow::Result<Self> {
        self.layout.save()?;
        let all: Vec<_> = self.layouts.values().cloned().collect();
        self.layout.describe(&all)?;
        self.token = base::read_token(&self.layout.directory().token_file())?;
        self.client = AdminClient::new("", Some(self.token.clone()));
        for slot in &all {
            self.start_member(slot)?;
        }
        Ok(self)
    }

    /// Runs until it is ordered to stop, then stops every member.
    pub(crate) async fn run(mut self, mut order: watch::Receiver<Order>) -> anyhow::Result<()> {
        let mut poll_at = Instant::now();
        let mut rotation = tokio::time::interval(LOG_CHECK_INTERVAL);
        let outcome = loop {
            let handled = tokio::select! {
                () = ordered(&mut order, Order::Stop) => break Ok(()),
                Some(event) = self.events.1.recv() => {
                    self.on_event(event);
                    poll_at = Instant::now();
                    Ok(())
                }
                Some(polled) = self.tasks.poll.join_next() => {
                    let handled = self.on_poll(polled.unwrap_or_default());
                    poll_at = self.next_poll();
                    handled
                }
                Some(end) = self.tasks.step.join_next() => {
                    self.tasks.is_poll_stale = !self.tasks.poll.is_empty();
                    self.last_event = Instant::now();
                    poll_at = self.last_event;
                    end.context("a membership task panicked").and_then(|end| self.on_step_end(end))
                }
                Some(imported) = self.tasks.import.join_next() => {
                    self.on_imported(imported.context("the import task panicked").and_then(|imported| imported));
                    Ok(())
                }
                () = tokio::time::sleep_until(poll_at), if self.tasks.poll.is_empty() => {
                    self.poll();
                    Ok(())
                }
                _ = rotation.tick() => {
                    self.rotate_logs();
                    Ok(())
                }
            };
            if handled.is_err() {
                break handled;
            }
        };
        self.stop(order).await;
        outcome
    }

    fn start_member(&mut self, slot: &MemberLayout) -> anyhow::Result<()> {
        let program = self.agent.program(slot, self.layout.directory().token_file())?;
        let supervised = Supervised::start(program, self.events.0.clone());
        self.members.insert(slot.name.clone(), supervised);
        Ok(())
    }

    fn on_event(&mut self, event: Event) {
        self.last_event = Instant::now();
        match event {
            Event::Started { name, pid } => {
                if let Some(member) = self.members.get_mut(&name) {
                    member.on_start();
                }
                self.pids.insert(name, pid);
            }
            Event::Died {
                name,
                how,
                restart_after,
            } => {
                self.pids.remove(&name);
                self.screen.say(&format!(
                    "{name} {how}; it starts again in {:.1} s",
                    restart_after.as_secs_f64()
                ));
            }
            Event::Stopped { name } => {
                self.pids.remove(&name);
            }
        }
    }

    fn poll(&mut self) {
        let poll = observe(self.client.clone(), self.layouts.clone(), self.pids.clone());
        self.tasks.poll.spawn(poll);
    }

    /// The time of the next status poll: soon while the group is forming, otherwise at the display's refresh rate.
    fn next_poll(&self) -> Instant {
        let now = Instant::now();
        let is_forming = !self.is_ready && now - self.last_event < SETTLE_TIME;
        now + if is_forming {
            POLL_INTERVAL_FORMING
        } else {
            POLL_INTERVAL
        }
    }

    fn on_poll(&mut self, polled: Statuses) -> anyhow::Result<()> {
        for (name, status) in &polled {
            if let Some(member) = self.members.get_mut(name) {
                member.record_poll(status.is_some());
            }
            if let Some(status) = status {
                self.statuses.insert(name.clone(), status.clone());
            }
        }
        let alarms = status::alarms(self.statuses.values());
        if alarms != self.alarms {
            if !alarms.is_empty() {
                self.screen.say(alarms.trim_end());
            }
            self.alarms = alarms;
        }
        let is_stale = std::mem::take(&mut self.tasks.is_poll_stale);
        let decided = if is_stale || !self.tasks.step.is_empty() {
            Ok(())
        } else {
            self.decide(polled)
        };
        self.show();
        decided
    }

    fn decide(&mut self, polled: Statuses) -> anyhow::Result<()> {
        let observed = Observed {
            initialization: self.initialization.clone(),
            answers: polled,
            offer: self.offer.clone(),
        };
        let silent = observed.answers.iter().find(|(_, status)| status.is_none());
        let step = match (plan(&observed, &self.wanted), silent) {
            // If the bootstrap marker was lost, a member that is still starting may hold the group's data.
            (Step::Initialize { .. }, Some((name, _))) => Step::Wait {
                why: format!("waiting for {name} to start"),
            },
            (step, _) => step,
        };
        let is_serving = serving_leader(&observed).is_some();
        self.note.clear();
        match &step {
            Step::Done => self.on_complete(),
            Step::Wait { why } => {
                self.note.clone_from(why);
                // A member that cannot start must not hold up the import of files.
                if is_serving && Instant::now() - self.last_event > SETTLE_TIME {
                    self.start_import()?;
                }
            }
            Step::Stuck { why } => {
                self.note = format!(
                    "{why}. Nothing was overwritten. To start over without the old data, stop this with ctrl-C and \
                     remove {}",
                    self.layout.directory().path().display()
                );
            }
            _ => {}
        }
        if step == Step::Done && is_serving {
            self.start_import()?;
        }
        self.begin(step)
    }

    fn begin(&mut self, step: Step) -> anyhow::Result<()> {
        match &step {
            Step::Done | Step::Wait { .. } | Step::Stuck { .. } => return Ok(()),
            Step::RecordInitialized { group_id } => {
                return self.record(Initialization::Done {
                    group_id: group_id.clone(),
                });
            }
            Step::Reset { member } | Step::Retire { member } => {
                let (name, for_good) = (member.clone(), matches!(step, Step::Retire { .. }));
                let supervised = self.members.remove(member);
                self.tasks.step.spawn(async move {
                    if let Some(supervised) = supervised {
                        supervised.stop().await;
                    }
                    StepEnd::Stopped { name, for_good }
                });
                return Ok(());
            }
            Step::Initialize { member, .. } if self.initialization == Initialization::Never => {
                self.record(Initialization::Asked {
                    group_id: uuid::Uuid::new_v4().to_string(),
                    member: member.clone(),
                })?;
            }
            // The identity that the leader assigned to a new member is used for at most one join attempt.
            Step::Join { .. } => self.offer = None,
            _ => {}
        }
        let group_id = match &self.initialization {
            Initialization::Never => String::new(),
            Initialization::Asked { group_id, .. } | Initialization::Done { group_id } => group_id.clone(),
        };
        let asking = ask(self.client.clone(), self.layouts.clone(), group_id, step);
        self.tasks.step.spawn(async move { StepEnd::Asked(asking.await) });
        Ok(())
    }

    fn record(&mut self, mark: Initialization) -> anyhow::Result<()> {
        self.layout.record_initialization(&mark)?;
        self.initialization = mark;
        Ok(())
    }

    fn on_step_end(&mut self, end: StepEnd) -> anyhow::Result<()> {
        match end {
            StepEnd::Asked(Ok(offer)) => {
                if offer.is_some() {
                    self.offer = offer;
                }
                self.complaint.clear();
            }
            // Only a restore is refused for good.
            StepEnd::Asked(Err(error))
                if !error.is_transient() && matches!(self.initialization, Initialization::Asked { .. }) =>
            {
                self.record(Initialization::Never)?;
                return Err(error.into());
            }
            // The next poll shows whether the step took effect despite the error.
            StepEnd::Asked(Err(error)) => {
                let complaint = format!("{:#}", anyhow::Error::new(error));
                if complaint != self.complaint {
                    self.screen.say(&format!(
                        "a membership change failed, and will be retried: {complaint}"
                    ));
                    self.complaint = complaint;
                }
            }
            StepEnd::Stopped { name, for_good } => {
                self.pids.remove(&name);
                self.statuses.remove(&name);
                if let Some(slot) = self.layouts.get(&name).cloned() {
                    if for_good {
                        slot.remove()?;
                        self.layouts.remove(&name);
                        let left: Vec<_> = self.layouts.values().cloned().collect();
                        self.layout.describe(&left)?;
                    } else {
                        slot.empty()?;
                        self.start_member(&slot)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn on_complete(&mut self) {
        if let Some(root) = self
            .agent
            .service
            .root
            .as_ref()
            .filter(|_| !self.tasks.has_import_ended)
        {
            self.note = format!("storing the files of {}", root.display());
            return;
        }
        if std::mem::replace(&mut self.is_ready, true) {
            return;
        }
        let seconds = self.started_at.elapsed().as_secs_f64();
        let details = self.statuses.values().filter_map(|status| status.detail.as_ref());
        let details = Vec::from_iter(details.map(|detail| &detail.service_detail));
        self.screen.ready(
            self.layout.service(),
            &format!(
                "{} ready in {seconds:.2} s: {} (ctrl-C stops)",
                self.layout.service(),
                self.agent.service.try_it(&details)
            ),
        );
    }

    fn start_import(&mut self) -> anyhow::Result<()> {
        let Some(root) = self.agent.service.root.clone() else {
            return Ok(());
        };
        if std::mem::replace(&mut self.tasks.has_imported, true) {
            return Ok(());
        }
        let members = self.layouts.values().map(|slot| slot.admin.to_string()).collect();
        let leader = Leader::new(members, Some(self.token.clone()), IMPORT_WAIT)?;
        self.tasks
            .import
            .spawn(super::flags::local(self.agent.service.kind)?.import(leader, root));
        Ok(())
    }

    fn on_imported(&mut self, imported: anyhow::Result<String>) {
        self.tasks.has_import_ended = true;
        let root = self.agent.service.root.clone().unwrap_or_default();
        self.screen.say(&match imported {
            Ok(summary) => summary,
            Err(error) => format!(
                "{} was not imported: {error:#}; `quorate-agent files import {}` tries again",
                root.display(),
                root.display()
            ),
        });
    }

    fn show(&self) {
        self.screen.show(self.layout.service(), self.rows(), &self.note);
    }

    /// The state of every member, as far as it is known.
    fn rows(&self) -> Vec<MemberStatus> {
        let layouts = self.layouts.values();
        layouts
            .map(|slot| {
                let pid = self.pids.get(&slot.name).copied();
                self.layout.row(slot, self.statuses.get(&slot.name), pid)
            })
            .collect()
    }

    fn rotate_logs(&mut self) {
        for slot in self.layouts.values() {
            if let Err(error) = slot.rotate_log() {
                self.note = format!("the log of {} cannot be rotated: {error}", slot.name);
            }
        }
    }

    /// Stops the followers before the leader, so that the shutdown triggers no election. A second signal kills the
    /// members.
    async fn stop(&mut self, mut order: watch::Receiver<Order>) {
        self.note = "stopping; press ctrl-C again to kill the members".to_owned();
        self.show();
        self.tasks.import.shutdown().await;
        self.tasks.poll.shutdown().await;
        // Cancel the running membership step. If it is resetting a member, it is already stopping that member, and the
        // cancellation kills the process.
        self.tasks.step.shutdown().await;
        let orders: Vec<_> = self.members.values().map(Supervised::orders).collect();
        let (leaders, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.members)
                .into_iter()
                .partition(|(name, _)| {
                    let status = self.statuses.get(name);
                    status.is_some_and(|status| status.role == operator_api::Role::Leader)
                });
        let stopping = async {
            join_all(others.into_iter().map(|(_, member)| member.stop())).await;
            join_all(leaders.into_iter().map(|(_, member)| member.stop())).await;
        };
        let kill = async {
            ordered(&mut order, Order::Kill).await;
            for order in &orders {
                order.send_replace(Order::Kill);
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = stopping => {}
            () = kill => {}
        }
        self.pids.clear();
        self.note.clear();
        self.show();
    }
}

/// The interval between status polls, which is also the display's refresh rate.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between status polls while members join. It is short because each membership change waits until a poll
/// confirms the previous one.
const POLL_INTERVAL_FORMING: Duration = Duration::from_millis(20);

/// How long after an event the group is expected to keep changing.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How often the log sizes are checked. A log grows by a few thousand lines at most in this time.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the import of a file waits for a leader.
const IMPORT_WAIT: Duration = Duration::from_secs(30);
