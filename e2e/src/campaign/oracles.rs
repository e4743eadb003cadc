//! The product's promises, and the clients that hold a group to them from outside, also while a fault is under way.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use operator_api::ServiceKind;
use operator_api::verdict::{GroupHealth, Verdict};
use parking_lot::Mutex;

use super::item;
use super::quorum::Outlook;
use crate::ServiceClient;
use crate::clock::{eventually_slowly, now};

/// The file, key or account that exists from the start.
pub(super) const FIRST: &str = "first";
/// The name under which clients request the file [`FIRST`]. A rule rewrites it.
pub(super) const ALIAS: &str = "default";
/// The file or key that no anonymous client may read.
pub(super) const PROTECTED: &str = "protected";
/// The store's token, the password of the hub's accounts, and the content of the files and keys above.
pub(super) const PASSWORD: &str = "0123456789abcdef0123";

/// The timeout of each request of a probe.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A probe's value has this many copies of [`PASSWORD`], so that it needs several packets.
const VALUE_COPIES: usize = 200;
/// A fault has taken effect once the verdict and the client have not changed for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(6);

/// A promise of the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Oracle {
    /// Acknowledged data is there.
    Data,
    /// What the rules refuse is refused on every port of every process.
    Access,
    /// The verdict is "down" exactly while a client cannot read and write, and the group survives what it says.
    Verdict,
    /// A quorum of sound members serves, however slow they are. A truthful "down" does not pass.
    Quorum,
    /// The history of a key-value store's clients is linearizable.
    Linearizable,
    /// No one-time boot starts twice, or after its cancellation.
    Boot,
    /// The archived log has no gap, and replaying it gives the group's state.
    Archive,
    /// A restore to a time on the client's clock gives what the client had then.
    Moment,
}

impl Oracle {
    pub(super) fn failed(self, why: impl std::fmt::Display) -> String {
        format!("the oracle {self:?} failed: {why}")
    }
}

/// The clients that one host must refuse, each with the name that it asks for.
pub(super) type Intruders = Vec<(ServiceClient, String)>;

/// How the oracles reach a group.
pub(super) struct Probes<'a> {
    pub(super) service: ServiceKind,
    /// A client that may read everything.
    pub(super) reader: ServiceClient,
    /// A client that may write each [`item`].
    pub(super) writer: ServiceClient,
    /// The verdict as an administrator sees it, if there is one.
    pub(super) verdict: Box<dyn Fn() -> Option<Verdict> + Sync + 'a>,
    /// How long the verdict may contradict the client.
    pub(super) verdict_lag_max: Duration,
    pub(super) deadline: Duration,
    pub(super) hosts: usize,
    /// Whether an intruder that is told "not found" has passed the access rules.
    pub(super) is_missing_open: bool,
    /// The intruders of each of the `hosts`, from 1.
    pub(super) intruders: Box<dyn Fn(usize) -> Intruders + Sync + 'a>,
}

/// What the client and the verdict say.
#[derive(Debug, Clone, Default)]
pub(super) struct State {
    pub(super) is_served: bool,
    is_said_served: bool,
    is_healthy: bool,
    leader: Option<String>,
    pub(super) failures_tolerated: usize,
    /// For people: the verdict with its reasons, and the client's error.
    pub(super) verdict: String,
}

#[derive(Default)]
struct Seen {
    /// The first failure of each oracle.
    failures: BTreeMap<Oracle, String>,
    state: State,
    /// When the first and the last probe began that found `state`.
    period: Option<(Instant, Instant)>,
    disagrees_since: Option<Instant>,
    /// The numbers of the probes whose writes must stay.
    written: Vec<usize>,
    may_lose_writes: bool,
    /// Counts the changes of `may_lose_writes`, so that a write that spans one is not relied on.
    epoch: usize,
}

pub(super) struct Oracles<'a> {
    probes: Probes<'a>,
    seen: Mutex<Seen>,
    is_done: AtomicBool,
}

/// Ends the probes, also when the campaign panics.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'a> Oracles<'a> {
    pub(super) fn new(probes: Probes<'a>) -> Self {
        Self {
            probes,
            seen: Mutex::default(),
            is_done: AtomicBool::new(false),
        }
    }

    /// Probes the group for as long as `campaign` runs.
    pub(super) fn watch_during<T>(&self, campaign: impl FnOnce() -> T) -> T {
        let repeat = |probe: &dyn Fn(usize)| {
            for number in (0..).take_while(|_| !self.is_done.load(Ordering::Relaxed)) {
                probe(number);
                std::thread::sleep(PROBE_PAUSE);
            }
        };
        std::thread::scope(|scope| {
            let _done = Done(&self.is_done);
            scope.spawn(|| repeat(&|number| self.probe(number)));
            for host in 1..=self.probes.hosts {
                scope.spawn(move || repeat(&|_| self.intrude(host)));
            }
            campaign()
        })
    }

    fn fail(&self, oracle: Oracle, why: String) {
        self.seen.lock().failures.entry(oracle).or_insert(why);
    }

    fn intrude(&self, host: usize) {
        for (client, name) in (self.probes.intruders)(host) {
            let is_open = |found: Option<String>| found.is_some() || self.probes.is_missing_open;
            if client.read(&name).is_ok_and(is_open) {
                self.fail(Oracle::Access, format!("{} served {name}", client.address()));
            }
        }
    }

    fn read_and_write(&self, number: usize) -> anyhow::Result<()> {
        let Probes {
            service,
            reader,
            writer,
            ..
        } = &self.probes;
        let name = if *service == ServiceKind::Tftp {
            ALIAS
        } else {
            FIRST
        };
        if !reader.has(name, PASSWORD)? {
            self.fail(Oracle::Data, format!("`{name}` is gone"));
        }
        // A hub commits each login, so its read is also a write.
        if *service != ServiceKind::Adc {
            let epoch = self.seen.lock().epoch;
            writer.write(&item(*service, number), &PASSWORD.repeat(VALUE_COPIES))?;
            let mut seen = self.seen.lock();
            if !seen.may_lose_writes && seen.epoch == epoch {
                seen.written.push(number);
            }
        }
        Ok(())
    }

    fn probe(&self, number: usize) {
        let (began, served) = (now(), self.read_and_write(number));
        let Some(verdict) = (self.probes.verdict)() else {
            return;
        };
        let reasons = Vec::from_iter(verdict.findings.iter().map(|finding| &finding.reason));
        let error = served
            .as_ref()
            .err()
            .map(|error| format!("; the client saw: {error:#}"));
        let state = State {
            is_served: served.is_ok(),
            is_said_served: verdict.health != GroupHealth::Down,
            is_healthy: verdict.health == GroupHealth::Healthy,
            verdict: format!("{} {reasons:?}{}", verdict.summary(), error.unwrap_or_default()),
            leader: verdict.leader,
            failures_tolerated: verdict.failures_tolerated,
        };
        let essence = |state: &State| {
            (
                state.is_served,
                state.is_said_served,
                state.is_healthy,
                state.leader.clone(),
                state.failures_tolerated,
            )
        };
        let mut seen = self.seen.lock();
        let same = seen.period.filter(|_| essence(&seen.state) == essence(&state));
        seen.period = Some((same.map_or(began, |(since, _)| since), began));
        if state.is_served == state.is_said_served {
            seen.disagrees_since = None;
        } else if seen.disagrees_since.get_or_insert_with(now).elapsed() > self.probes.verdict_lag_max {
            seen.failures
                .entry(Oracle::Verdict)
                .or_insert(state.verdict.clone());
        }
        seen.state = state;
    }

    pub(super) fn latest(&self) -> State {
        self.seen.lock().state.clone()
    }

    /// Says whether the writes from now on may be lost. Returns the place of the next one for [`Self::read_back`].
    pub(super) fn begin_round(&self, may_lose_writes: bool) -> usize {
        let mut seen = self.seen.lock();
        seen.epoch += usize::from(seen.may_lose_writes != may_lose_writes);
        seen.may_lose_writes = may_lose_writes;
        seen.written.len()
    }

    /// Waits for a state that has held for `span` from now on, or for the failure of an oracle.
    fn await_state(
        &self,
        span: Duration,
        is_wanted: impl Fn(&State) -> bool,
        mut meanwhile: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<State> {
        let began = now();
        eventually_slowly("the client and the verdict settle", self.probes.deadline, || {
            meanwhile()?;
            let seen = self.seen.lock();
            let has_held = seen
                .period
                .is_some_and(|(since, last)| last >= since.max(began) + span);
            let is_over = !seen.failures.is_empty() || (has_held && is_wanted(&seen.state));
            ensure!(is_over, "{}", seen.state.verdict);
            Ok(seen.state.clone())
        })
    }

    /// Waits until a probe that begins from now on is served.
    pub(super) fn await_served(&self, meanwhile: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.await_state(Duration::ZERO, |state| state.is_served, meanwhile)
            .map(drop)
    }

    /// Waits until the client and the verdict have settled on the same, which must fit `outlook`.
    pub(super) fn await_settled(
        &self,
        outlook: Outlook,
        meanwhile: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<State> {
        let refuted = |state: &State| {
            if state.is_served {
                Outlook::Down
            } else {
                Outlook::Serves
            }
        };
        let is_wanted = |state: &State| state.is_served == state.is_said_served && outlook != refuted(state);
        let settled = self.await_state(SETTLED_AFTER, is_wanted, meanwhile);
        self.check()?;
        let oracle = if outlook == refuted(&self.latest()) {
            Oracle::Quorum
        } else {
            Oracle::Verdict
        };
        settled.context(oracle.failed(format!("the faults imply the outlook {outlook:?}")))
    }

    /// Reads the probes' acknowledged writes from this place on, and returns their number.
    pub(super) fn read_back(&self, from: usize) -> anyhow::Result<usize> {
        let written = self.seen.lock().written[from..].to_vec();
        for number in &written {
            self.expect(&item(self.probes.service, number), &PASSWORD.repeat(VALUE_COPIES))?;
        }
        Ok(written.len())
    }

    /// Reads the probes' last acknowledged write, which is quick also in a slow group.
    pub(super) fn read_back_last(&self) -> anyhow::Result<usize> {
        let last = self.seen.lock().written.len().saturating_sub(1);
        self.read_back(last)
    }

    /// Fails unless the group has this acknowledged value.
    pub(super) fn expect(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let is_there = eventually_slowly("a read", self.probes.deadline, || {
            self.probes.reader.has(name, value)
        })?;
        ensure!(is_there, Oracle::Data.failed(format!("`{name}` is gone")));
        Ok(())
    }

    /// Fails if an oracle has failed.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let failures = Vec::from_iter(
            self.seen
                .lock()
                .failures
                .iter()
                .map(|(oracle, why)| oracle.failed(why)),
        );
        ensure!(failures.is_empty(), failures.join("\n"));
        Ok(())
    }
}
