//! Checks queued offline writes. Each member has one writer that counts upwards on its own keys. A write that the
//! member accepted must be visible there at once, reach the quorum exactly once and in order, and never be lost without
//! notice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::ensure;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::load::{Load, RETRY_PAUSE};
use super::request::{Reply, Request, Ticket};

/// Number of keys of each writer.
const KEYS: usize = 2;

/// A writer's progress on one of its keys, whose values are counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteProgress {
    /// The newest value that a quorum has committed.
    pub stored: u64,
    /// The newest value that was accepted, by a quorum or by the member alone.
    pub accepted: u64,
    /// The newest value that was sent.
    pub asked: u64,
}

/// The progress of all offline writers.
#[derive(Debug)]
pub struct OfflineWrites {
    promises: Mutex<BTreeMap<String, WriteProgress>>,
    accepted_alone: Vec<AtomicU64>,
    members: usize,
    lost_disks: Vec<AtomicU64>,
}

impl OfflineWrites {
    pub(super) fn new(members: usize) -> Self {
        let zeros = || (0..members).map(|_| AtomicU64::new(0)).collect();
        Self {
            promises: Mutex::default(),
            accepted_alone: zeros(),
            members,
            lost_disks: zeros(),
        }
    }

    /// How many writes the member accepted alone.
    pub fn accepted_alone(&self, member: usize) -> u64 {
        self.accepted_alone[member].load(Ordering::Relaxed)
    }

    /// The progress of every key.
    pub fn promises(&self) -> BTreeMap<String, WriteProgress> {
        self.promises.lock().clone()
    }

    /// Notes that the member's disk is about to be emptied, or was.
    /// Writes that only this member had may be lost then.
    pub fn disk_lost(&self, member: usize) {
        self.lost_disks[member].fetch_add(1, Ordering::SeqCst);
        let mut promises = self.promises.lock();
        for key in (0..KEYS).map(|number| key(member, number)) {
            if let Some(promise) = promises.get_mut(&key) {
                promise.accepted = promise.stored;
            }
        }
    }

    fn update(&self, key: &str, change: impl FnOnce(&mut WriteProgress)) -> WriteProgress {
        let mut promises = self.promises.lock();
        let promise = promises.entry(key.to_owned()).or_default();
        change(promise);
        *promise
    }
}

fn key(member: usize, number: usize) -> String {
    format!("m{member}-{number}")
}

/// Writes and reads at one member, without a quorum where there is none.
pub(super) async fn write_at_one_member(load: Arc<Load>, member: usize) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(member as u64);
    let Some(session) = load.session(&mut rng).await else {
        return Ok(());
    };
    for seq in 1.. {
        let key = key(member, rng.random_range(0..KEYS));
        let disks = load.remembered.lost_disks[member].load(Ordering::SeqCst);
        let number = load.remembered.update(&key, |promise| promise.asked += 1).asked;
        let ticket = Ticket {
            session: session.clone(),
            seq,
        };
        let request = Request::set(&key, number.to_string())
            .local()
            .ticket(Some(ticket));
        if !write(&load, member, &key, &request, number, disks).await? {
            return Ok(());
        }
        let promise = load.remembered.update(&key, |_| ());
        let reply = load.kv.ask(member, &Request::get(&key).local()).await;
        // A disk that was emptied meanwhile need not show the write.
        let same_disk = load.remembered.lost_disks[member].load(Ordering::SeqCst) == disks;
        if let Reply::Answer(answer) = reply
            && same_disk
        {
            ensure!(
                answer.value == number.to_string() || promise.accepted < number,
                "member {member} accepted {key}={number} and then showed {answer:?}"
            );
        }
        tokio::time::sleep(RETRY_PAUSE / 2).await;
    }
    Ok(())
}

/// Retries a write until its outcome is known. Returns false if the load stops first.
async fn write(
    load: &Load,
    member: usize,
    key: &str,
    request: &Request,
    number: u64,
    disks: u64,
) -> anyhow::Result<bool> {
    while !load.stopped() {
        match load.kv.ask(member, request).await {
            Reply::Answer(answer) if answer.valid => {
                let remembered = &load.remembered;
                // A write that only a since-emptied disk had accepted counts as not accepted.
                let alone = answer.remembered || answer.timeout;
                if remembered.lost_disks[member].load(Ordering::SeqCst) == disks || !alone {
                    remembered.update(key, |promise| {
                        promise.accepted = number;
                        if !alone {
                            promise.stored = number;
                        }
                    });
                }
                if alone {
                    remembered.accepted_alone[member].fetch_add(1, Ordering::Relaxed);
                }
                return Ok(true);
            }
            Reply::Refused(why) if why.starts_with("410") => {
                anyhow::bail!("the session of the writer at {member} was refused: {why}");
            }
            _ => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
    Ok(false)
}

/// Reads all the writers' keys consistently, and checks that their counters never decrease.
pub(super) async fn watch_order(load: Arc<Load>) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(0);
    let mut seen: BTreeMap<String, u64> = BTreeMap::new();
    while !load.stopped() {
        let owner = rng.random_range(0..load.remembered.members);
        let key = key(owner, rng.random_range(0..KEYS));
        let member = rng.random_range(0..load.kv.members());
        if let Reply::Answer(answer) = load.kv.ask(member, &Request::get(&key)).await
            && answer.valid
            && !answer.timeout
        {
            let number: u64 = answer.value.parse()?;
            let last = seen.entry(key.clone()).or_default();
            ensure!(
                number >= *last,
                "{key} fell from {last} to {number}: a queued offline write was applied twice or out of order"
            );
            *last = number;
        }
        tokio::time::sleep(RETRY_PAUSE / 4).await;
    }
    Ok(())
}
