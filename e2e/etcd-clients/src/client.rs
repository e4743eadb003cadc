//! One client. It sends random requests, and bases later ones on the responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use linearizability::revisions::{Answer, Change, Keys, Request};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::{Load, RETRY_PAUSE};

/// Few keys, so that clients compete for them.
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Duration of a watch that starts at an old revision, in milliseconds.
const WATCH_MS: std::ops::Range<u64> = 5..100;
/// The timeout of requests that have one, in milliseconds.
const TIMEOUT_MS: std::ops::Range<u64> = 30..500;

pub(crate) struct Client {
    load: Arc<Load>,
    name: String,
    rng: StdRng,
    member: usize,
    /// The keys as this client saw them last.
    keys: Keys,
    /// The newest revision that this client knows.
    newest: u64,
}

impl Client {
    pub(crate) fn new(load: Arc<Load>, number: u64) -> Self {
        Self {
            name: format!("e{number}"),
            rng: StdRng::seed_from_u64(load.seed.wrapping_mul(37).wrapping_add(number)),
            member: 0,
            keys: Keys::new(),
            newest: 0,
            load,
        }
    }

    pub(crate) async fn run(mut self) {
        while !self.load.members.stopped() {
            self.newest = self.newest.max(self.load.first.load(Ordering::Relaxed));
            if self.newest == 0 {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            if self.rng.random_bool(0.3) {
                self.elsewhere();
            }
            let request = self.draw();
            let time = match request {
                Request::Watch { .. } => Some(Duration::from_millis(self.rng.random_range(WATCH_MS))),
                _ if self.rng.random_bool(0.4) => {
                    Some(Duration::from_millis(self.rng.random_range(TIMEOUT_MS)))
                }
                _ => None,
            };
            let is_old = matches!(request, Request::Read { revision: 1.., .. });
            let answer = self.load.ask(&self.name, self.member, request, time).await;
            if answer == Answer::Unknown {
                self.elsewhere();
            }
            self.learn(answer, is_old);
            let pause = self.load.pause.mul_f64(self.rng.random());
            tokio::time::sleep(pause).await;
        }
    }

    fn elsewhere(&mut self) {
        self.member = self.rng.random_range(0..self.load.members.count());
    }

    fn draw(&mut self) -> Request {
        let local = self.rng.random_bool(0.4);
        match self.rng.random_range(0..100) {
            0..45 => Request::Change(self.change()),
            45..65 => Request::Read { revision: 0, local },
            65..90 => Request::Read {
                revision: self.old_revision(),
                local,
            },
            90..95 => Request::Watch {
                from: self.old_revision() + 1,
            },
            _ => {
                let load = &self.load;
                let from = load
                    .compacted
                    .load(Ordering::Relaxed)
                    .max(self.load.first.load(Ordering::Relaxed))
                    + 1;
                // Do not compact changes that a watcher has yet to receive.
                let to = load.known.load(Ordering::Relaxed).min(load.members.needed_from());
                if from > to {
                    return Request::Read { revision: 0, local };
                }
                let revision = self.rng.random_range(from..=to);
                load.compacted.fetch_max(revision, Ordering::Relaxed);
                Request::Compact { revision }
            }
        }
    }

    /// Any known revision; mostly one that no client has compacted.
    fn old_revision(&mut self) -> u64 {
        let first = self.load.first.load(Ordering::Relaxed);
        let oldest = match self.rng.random_bool(0.8) {
            true => self
                .load
                .compacted
                .load(Ordering::Relaxed)
                .clamp(first, self.newest),
            false => first,
        };
        self.rng.random_range(oldest..=self.newest)
    }

    /// Writes several keys. Half of the changes have conditions, most of which hold unless another client was faster.
    fn change(&mut self) -> Change {
        let mut change = Change {
            value: self.load.new_value(),
            ..Change::default()
        };
        let is_conditional = self.rng.random_bool(0.5);
        for key in KEYS.map(str::to_owned) {
            if is_conditional && self.rng.random_bool(0.4) {
                let modified = self.keys.get(&key).map_or(0, |record| record.modified);
                change.compare.insert(key.clone(), modified);
            }
            match self.rng.random_range(0..10) {
                0..4 => change.puts.push(key),
                4..6 => change.deletes.push(key),
                _ => {}
            }
        }
        if change.puts.is_empty() {
            // The unique value identifies the change.
            change
                .puts
                .extend(change.deletes.pop().or_else(|| Some(KEYS[0].to_owned())));
        }
        change
    }

    fn learn(&mut self, answer: Answer, is_old: bool) {
        let Answer::Done { revision, keys, .. } = answer else {
            return;
        };
        if revision >= self.newest {
            self.newest = revision;
            if let Some(keys) = keys.filter(|_| !is_old) {
                self.keys = keys;
            }
        }
    }
}
