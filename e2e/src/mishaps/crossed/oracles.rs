//! Threads that hold the group to its three promises, also while a step is under way.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::ensure;
use operator_api::ServiceKind;
use operator_api::verdict::GroupHealth;

use super::clients::{self, FIRST};
use super::site::{CACHE, VOTERS};
use crate::clock::{DEADLINE, eventually_slowly, now};
use crate::machines::address;
use crate::mishaps::observer::verdict;

const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// How long the verdict may contradict the client.
const DISAGREEMENT_MAX: Duration = Duration::from_secs(10);
/// A step has taken effect once the verdict and the client have agreed for this long.
const AGREEMENT_MIN: Duration = Duration::from_secs(4);

/// A promise of the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Oracle {
    /// Acknowledged data is there.
    Data,
    /// What the rules refuse is refused on every port of every process.
    Access,
    /// The verdict is "down" exactly while a client cannot read and write, give or take 10 s.
    Verdict,
    /// No one-time boot starts twice, or after its cancellation.
    Boot,
    /// The archived log has no gap, and replaying it gives the group's state.
    Archive,
}

struct Seen {
    /// The first failure of each oracle.
    failures: BTreeMap<Oracle, String>,
    /// When the last probe ended that agreed with the verdict.
    agreed: Instant,
    disagreed: Instant,
    /// When the first of the latest probes ended that all disagreed.
    disagrees_since: Option<Instant>,
}

/// Watches until it is dropped.
pub(super) struct Oracles(Arc<Mutex<Seen>>);

impl Oracles {
    pub(super) fn start(service: ServiceKind) -> Self {
        let oracles = Self(Arc::new(Mutex::new(Seen {
            failures: BTreeMap::new(),
            agreed: now(),
            disagreed: now(),
            disagrees_since: None,
        })));
        oracles.repeat(move |oracles| oracles.probe(service));
        for host in (1..=CACHE).map(address) {
            oracles.repeat(move |oracles| {
                if let Some(port) = clients::open_port(service, &host) {
                    oracles.fail(
                        Oracle::Access,
                        format!("{host}:{port} served an anonymous client"),
                    );
                }
            });
        }
        oracles
    }

    fn repeat(&self, probe: impl Fn(&Self) + Send + 'static) {
        let seen = Arc::downgrade(&self.0);
        std::thread::spawn(move || {
            while seen.upgrade().map(|seen| probe(&Self(seen))).is_some() {
                std::thread::sleep(PROBE_PAUSE);
            }
        });
    }

    fn probe(&self, service: ServiceKind) {
        let read = clients::has(service, FIRST);
        if matches!(read, Ok(false)) {
            self.fail(Oracle::Data, format!("`{FIRST}` is gone"));
        }
        // A hub commits each login, so its read is also a write.
        let served = read.and_then(|_| match service {
            ServiceKind::Adc => Ok(()),
            _ => clients::put(service, "data/probe"),
        });
        let verdict = verdict(service, *VOTERS.end());
        let mut seen = self.seen();
        if served.is_ok() == (verdict.health != GroupHealth::Down) {
            (seen.agreed, seen.disagrees_since) = (now(), None);
            return;
        }
        seen.disagreed = now();
        if seen.disagrees_since.get_or_insert_with(now).elapsed() > DISAGREEMENT_MAX {
            drop(seen);
            let served = served.map_err(|error| format!("{error:#}"));
            self.fail(
                Oracle::Verdict,
                format!("the client saw {served:?} beside {verdict:?}"),
            );
        }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fail(&self, oracle: Oracle, why: String) {
        self.seen().failures.entry(oracle).or_insert(why);
    }

    /// Waits until the verdict has settled on what the client sees, or its oracle has failed.
    pub(super) fn await_agreement(&self) -> anyhow::Result<()> {
        let began = now();
        eventually_slowly("the verdict agrees with the client", DEADLINE, || {
            let seen = self.seen();
            ensure!(
                seen.agreed >= began.max(seen.disagreed) + AGREEMENT_MIN
                    || seen.failures.contains_key(&Oracle::Verdict)
            );
            Ok(())
        })
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        let failures = &self.seen().failures;
        ensure!(failures.is_empty(), "failed oracles: {failures:?}");
        Ok(())
    }
}
