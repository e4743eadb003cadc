//! Checks reads without a quorum: a member returns only values that were written, and its revisions never decrease
//! while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use linearizability::{Action, Operation, Outcome};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::load::{Load, RETRY_PAUSE};
use super::request::{Reply, Request};

/// A value that a client read, with its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedValue {
    /// The revision that wrote it.
    pub revision: u64,
    /// The value.
    pub value: String,
    /// The client that read it.
    pub seen_by: String,
}

/// The observations of all local readers.
#[derive(Debug)]
pub struct LocalReads {
    /// Changes whenever a member is killed or loses its disk. Only
    /// then may the member show older revisions again.
    lives: Vec<AtomicU64>,
    seen: Mutex<BTreeMap<(String, u64), ObservedValue>>,
    contradictions: Mutex<Vec<String>>,
    reads: Vec<AtomicU64>,
}

impl LocalReads {
    pub(super) fn new(members: usize) -> Self {
        let zeros = || (0..members).map(|_| AtomicU64::new(0)).collect();
        Self {
            lives: zeros(),
            seen: Mutex::default(),
            contradictions: Mutex::default(),
            reads: zeros(),
        }
    }

    /// Notes that the member is about to be killed, or has just been.
    pub fn new_life(&self, member: usize) {
        self.lives[member].fetch_add(1, Ordering::SeqCst);
    }

    /// Number of reads that the member served.
    pub fn reads(&self, member: usize) -> u64 {
        self.reads[member].load(Ordering::Relaxed)
    }

    /// The violations found: two values for one revision, or a member whose revision decreased.
    pub fn contradictions(&self) -> Vec<String> {
        self.contradictions.lock().clone()
    }

    /// Returns the values that were read although no request that may have taken effect wrote them.
    pub fn values_from_nowhere(&self, history: &[Operation]) -> Vec<String> {
        let mut stored = BTreeSet::new();
        for operation in history
            .iter()
            .filter(|operation| operation.outcome != Outcome::Never)
        {
            match &operation.action {
                Action::Set(value) | Action::Swap { new: value, .. } => {
                    stored.insert((operation.key.as_str(), value.as_str()));
                }
                Action::Get | Action::Delete => {}
            }
        }
        let seen = self.seen.lock();
        let nowhere = seen
            .iter()
            .filter(|((key, _), sighting)| !stored.contains(&(key.as_str(), sighting.value.as_str())));
        nowhere
            .map(|((key, _), sighting)| format!("{key}: {sighting:?}"))
            .collect()
    }

    /// Checks that all readers saw the same value for a revision.
    pub(super) fn agree(&self, key: &str, sighting: ObservedValue) {
        let mut seen = self.seen.lock();
        let known = seen
            .entry((key.to_owned(), sighting.revision))
            .or_insert_with(|| sighting.clone());
        if known.value != sighting.value {
            self.contradictions
                .lock()
                .push(format!("{key}: {known:?}, but {sighting:?}"));
        }
    }
}

/// Reads from one member in a loop, whether or not it has a quorum.
pub(super) async fn read_one_member(load: Arc<Load>, member: usize) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(member as u64);
    let reads = &load.local_reads;
    let mut highest: BTreeMap<String, u64> = BTreeMap::new();
    let mut life = 0;
    while !load.stopped() {
        let before = reads.lives[member].load(Ordering::SeqCst);
        if before != life {
            highest.clear();
            life = before;
        }
        let key = load.key(&mut rng);
        let reply = load.kv.ask(member, &Request::get(&key).local()).await;
        let Reply::Answer(answer) = reply else {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };
        reads.reads[member].fetch_add(1, Ordering::Relaxed);
        // The keys of the consistent clients are never written without a quorum.
        let revision = answer.revision.filter(|_| answer.valid);
        if let Some(revision) = revision.filter(|_| reads.lives[member].load(Ordering::SeqCst) == life) {
            let last = highest.entry(key.clone()).or_default();
            if revision < *last {
                reads.contradictions.lock().push(format!(
                    "member {member} went back from revision {last} to {revision} of {key}"
                ));
            }
            *last = revision;
            let seen_by = format!("a local get at {member}");
            reads.agree(
                &key,
                ObservedValue {
                    revision,
                    value: answer.value,
                    seen_by,
                },
            );
        }
        tokio::time::sleep(RETRY_PAUSE / 4).await;
    }
    Ok(())
}
