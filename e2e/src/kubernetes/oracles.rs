//! Holds a store on Kubernetes to the three promises, from outside and also while a mishap is under way.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::clock::{eventually_slowly, now};
use crate::kubernetes::{DEADLINE, KvCluster, condition, run};
use crate::mishaps::crossed::Oracle;
use anyhow::{Context, ensure};

/// The token of the oracles' client.
pub const TOKEN: &str = "oracle-0123456789abcdef";

const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// How long the resource's verdict may contradict the client. The members get 10 s on machines, and the operator
/// polls them every 10 s and may be restarting.
const DISAGREEMENT_MAX: Duration = Duration::from_secs(40);
/// A mishap has taken effect once the verdict and the client have agreed for this long.
const AGREEMENT_MIN: Duration = Duration::from_secs(6);

/// The members' client port.
const PORT: u16 = 2390;

#[derive(Debug, Default)]
struct Seen {
    /// The first failure of each oracle.
    failures: BTreeMap<Oracle, String>,
    /// The numbers of the keys whose writes were acknowledged.
    written: Vec<usize>,
    revoked: Vec<String>,
    /// Whether the client was served and whether the verdict said so, and since when both have been like that.
    state: Option<((bool, bool), Instant)>,
    longest_disagreement: Duration,
}

/// The oracles of data, access and verdict, for a store with a `NodePort` Service that accepts [`TOKEN`].
#[derive(Debug)]
pub struct Oracles<'a> {
    store: &'a KvCluster<'a>,
    service: String,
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

/// Requests `/v1/kv/PATH`, and returns the response's status and body.
fn ask(server: &str, token: &str, path: &str, options: &[&str]) -> anyhow::Result<(u16, String)> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-m", "3", "-w", "%{http_code}"])
        .args(options);
    if !token.is_empty() {
        curl.args(["-H", &format!("Authorization: Bearer {token}")]);
    }
    curl.arg(format!("http://{server}/v1/kv/{path}"));
    let text = run(curl, None)?;
    let (body, status) = text.split_at(text.len() - 3);
    Ok((status.parse()?, body.to_owned()))
}

impl<'a> Oracles<'a> {
    /// Watches nothing yet.
    pub fn new(store: &'a KvCluster<'a>) -> anyhow::Result<Self> {
        Ok(Self {
            store,
            service: store.node_ports()?.remove(0),
            seen: Mutex::default(),
            is_done: AtomicBool::new(false),
        })
    }

    /// Probes the store for as long as `campaign` runs.
    pub fn watch_during(&self, campaign: impl FnOnce()) {
        std::thread::scope(|scope| {
            let _done = Done(&self.is_done);
            for probe in [
                Self::probe_data_and_verdict as fn(&Self, usize),
                Self::probe_access,
            ] {
                scope.spawn(move || {
                    for number in (0..).take_while(|_| !self.is_done.load(Ordering::Relaxed)) {
                        probe(self, number);
                        std::thread::sleep(PROBE_PAUSE);
                    }
                });
            }
            campaign();
        });
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fail(&self, oracle: Oracle, why: String) {
        self.seen().failures.entry(oracle).or_insert(why);
    }

    /// Whether the key is there. An error means that the store did not say.
    fn has(&self, number: usize) -> anyhow::Result<bool> {
        let (status, body) = ask(&self.service, TOKEN, &format!("key-{number}"), &[])?;
        let answer: serde_json::Value = serde_json::from_str(&body)?;
        ensure!(
            matches!(status, 200 | 404) && answer["timeout"] == false,
            "{status} {body}"
        );
        Ok(answer["value"] == "x")
    }

    fn probe_data_and_verdict(&self, number: usize) {
        let written = ask(
            &self.service,
            TOKEN,
            &format!("key-{number}"),
            &["-X", "PUT", "-d", "x"],
        );
        let is_served =
            matches!(&written, Ok((200, body)) if body.contains(r#""valid":true,"timeout":false"#));
        if is_served {
            let last = self.seen().written.last().copied();
            if last.is_some_and(|last| matches!(self.has(last), Ok(false))) {
                self.fail(Oracle::Data, format!("key {last:?} is gone"));
            }
            self.seen().written.push(number);
        }
        let Ok(healthy) = self
            .store
            .get()
            .and_then(|store| condition(&store, "Healthy").cloned())
        else {
            return;
        };
        let state = (is_served, healthy["reason"] != "Down");
        let mut seen = self.seen();
        let since = seen
            .state
            .filter(|(before, _)| *before == state)
            .map_or_else(now, |(_, since)| since);
        seen.state = Some((state, since));
        if state.0 != state.1 {
            seen.longest_disagreement = seen.longest_disagreement.max(since.elapsed());
            drop(seen);
            if since.elapsed() > DISAGREEMENT_MAX {
                self.fail(
                    Oracle::Verdict,
                    format!("the client saw {written:?} beside {healthy}"),
                );
            }
        }
    }

    /// No member serves an anonymous client, and the Service serves none with a revoked password.
    fn probe_access(&self, number: usize) {
        let pods = self.store.pods().unwrap_or_default();
        let members = pods
            .iter()
            .filter_map(|pod| Some(format!("{}:{PORT}", pod["status"]["podIP"].as_str()?)));
        let revoked = self.seen().revoked.clone();
        let revoked = revoked.get(number % revoked.len().max(1));
        let attempts = members
            .map(|member| (member, ""))
            .chain(revoked.map(|token| (self.service.clone(), token.as_str())));
        for (server, token) in attempts {
            if let Ok((status @ (200 | 404), _)) = ask(&server, token, "key-0?consistent=false", &[]) {
                self.fail(
                    Oracle::Access,
                    format!("{server} gave status {status} to the token {token:?}"),
                );
            }
        }
    }

    /// Waits until the client and the verdict have settled on `is_served`.
    pub fn await_agreement(&self, is_served: bool) -> anyhow::Result<()> {
        let began = now();
        eventually_slowly("the client and the verdict have settled", DEADLINE, || {
            let (state, since) = self.seen().state.context("nothing was probed")?;
            ensure!(
                state == (is_served, is_served),
                "served, and said to be: {state:?}"
            );
            ensure!(since.max(began).elapsed() >= AGREEMENT_MIN, "not for long enough");
            Ok(())
        })
    }

    /// Waits until the store refuses a password. It must then refuse it for good.
    pub fn await_revoked(&self, password: &str) -> anyhow::Result<()> {
        eventually_slowly("a deleted user is refused", DEADLINE, || {
            let response = ask(&self.service, password, "key-0", &[])?;
            ensure!(response.0 == 401, "{response:?}");
            Ok(())
        })?;
        self.seen().revoked.push(password.to_owned());
        Ok(())
    }

    /// Fails if an oracle has failed.
    pub fn check(&self) -> anyhow::Result<()> {
        let failures = &self.seen().failures;
        ensure!(failures.is_empty(), "failed oracles: {failures:?}");
        Ok(())
    }

    /// Reads every acknowledged key, and returns a summary.
    pub fn finish(self) -> anyhow::Result<String> {
        self.check()?;
        let seen = self.seen();
        for number in &seen.written {
            ensure!(
                eventually_slowly("a read", DEADLINE, || self.has(*number))?,
                "key {number} is gone"
            );
        }
        Ok(format!(
            "{} writes kept; the verdict lagged by at most {:?}",
            seen.written.len(),
            seen.longest_disagreement
        ))
    }
}
