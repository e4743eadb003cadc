//! Locks and elections, compatible with those of etcd's clients. Each contender creates the key `NAME/LEASE`, and the
//! key with the lowest creation revision holds the lock or leads.
//!
//! The HTTP API reports only a key's modification revision. For keys that this client creates, it equals the creation
//! revision, because they are written once. An etcd client, however, may rewrite its key while it leads. [`Contenders`]
//! therefore derives the order from a watch that starts before the client's own key is created: every key that exists
//! at that point is ahead, however often it is rewritten later.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::{Comparison, Condition, Operation, Step, Transaction, Value};

use crate::lease::KeptLease;
use crate::{CallOptions, Change, Client, Error, KvResponse, Row, Watch};

/// Maximum number of contenders. It equals the store's limit on leases.
const KEYS_MAX: usize = 1 << 16;
/// Number of keys to read per request: the store's maximum.
const PAGE_KEYS: u32 = 1000;
/// The timeout for reaching a quorum, long enough for several failovers.
const QUORUM_WAIT: CallOptions = CallOptions::DEFAULT.within(Duration::from_secs(30));

/// The contenders for a lock or an election, and their order of arrival.
#[derive(Debug, Default)]
struct Contenders {
    /// The creation revision of each key. For keys from the initial listing, it is the modification revision.
    created: BTreeMap<String, u64>,
    /// The revision of the initial listing.
    listed_at: u64,
    /// The revision of the last change that was applied.
    seen: u64,
}

/// The state of one contender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ContenderState {
    /// Other keys are ahead, or the watch has not delivered the contender's own key yet.
    Waiting,
    /// The contender is first.
    First,
    /// The contender's key was deleted.
    Lost,
}

impl Contenders {
    /// Applies a watch event. Returns `false` if the initial listing already included it.
    fn apply(&mut self, change: &Change) -> bool {
        if change.revision <= self.listed_at {
            return false;
        }
        self.seen = change.revision;
        if change.removed {
            self.created.remove(&change.key);
        } else if !self.created.contains_key(&change.key) {
            self.created.insert(change.key.clone(), change.revision);
        }
        true
    }

    fn first(&self) -> Option<&str> {
        let first = self.created.iter().min_by_key(|(_, created)| **created);
        first.map(|(key, _)| key.as_str())
    }

    /// The state of the contender whose key was created at `revision`, which must be after the initial listing.
    fn state_of(&self, key: &str, revision: u64) -> ContenderState {
        if self.seen < revision {
            ContenderState::Waiting
        } else if self.created.get(key) != Some(&revision) {
            ContenderState::Lost
        } else if self.created.values().any(|created| *created < revision) {
            ContenderState::Waiting
        } else {
            ContenderState::First
        }
    }

    /// Whether the contender created at `revision` can trust its position after watch events were missed. `self` is the
    /// new listing of the queue, and `before` the old one.
    ///
    /// Returns `false` if a key that was ahead has been written since, because that key may have left the queue and
    /// rejoined at the end.
    fn continues(&self, before: &Self, revision: u64) -> bool {
        let came_before = |key| before.created.get(key).is_some_and(|created| *created < revision);
        before.seen >= revision
            && !self
                .created
                .iter()
                .any(|(key, written)| *written > revision && came_before(key))
    }
}

/// The contenders, with the watch that keeps them up to date.
#[derive(Debug)]
struct LockQueue {
    client: Client,
    /// The key prefix, `NAME/`.
    prefix: String,
    contenders: Contenders,
    watch: Watch,
}

impl LockQueue {
    async fn open(client: &Client, name: &str) -> Result<Self, Error> {
        let prefix = format!("{name}/");
        // Start the watch before the listing, so that no change falls between the two.
        let watch = client.watch(&prefix, false, None).await?;
        Ok(Self {
            contenders: list_contenders(client, &prefix).await?,
            client: client.clone(),
            prefix,
            watch,
        })
    }

    /// Waits for the next change among the contenders. Cancel safe.
    async fn next(&mut self) -> Result<Change, Error> {
        loop {
            let change = self.watch.next().await?;
            if self.contenders.apply(&change) {
                check_length(&self.contenders, &self.prefix)?;
                return Ok(change);
            }
        }
    }

    /// Lists the contenders again after missed events were compacted. Returns the previous contenders.
    async fn reopen(&mut self) -> Result<Contenders, Error> {
        let watch = self.client.watch(&self.prefix, false, None).await?;
        let contenders = list_contenders(&self.client, &self.prefix).await?;
        self.watch = watch;
        Ok(std::mem::replace(&mut self.contenders, contenders))
    }
}

/// Lists the keys with a prefix. Later pages may be newer than the first page's revision. That is harmless: the watch
/// delivers those changes again, and they have no further effect.
async fn list_contenders(client: &Client, prefix: &str) -> Result<Contenders, Error> {
    let mut contenders = Contenders::default();
    let mut after: Option<String> = None;
    loop {
        let page = client
            .range(prefix, after.as_deref(), Some(PAGE_KEYS), QUORUM_WAIT)
            .await?;
        let page = page.settled()?;
        if after.is_none() {
            let listed_at = page.revision.unwrap_or_default();
            (contenders.listed_at, contenders.seen) = (listed_at, listed_at);
        }
        for row in page.items {
            let Some(key) = row.key else { continue };
            contenders
                .created
                .insert(key.clone(), row.revision.unwrap_or_default());
            after = Some(key);
        }
        check_length(&contenders, prefix)?;
        if !page.more {
            return Ok(contenders);
        }
    }
}

fn check_length(contenders: &Contenders, prefix: &str) -> Result<(), Error> {
    match contenders.created.len() > KEYS_MAX {
        true => Err(Error::Options(format!(
            "more than {KEYS_MAX} keys have the prefix `{}`: choose another name",
            prefix.escape_debug()
        ))),
        false => Ok(()),
    }
}

/// A held lock, or the leadership of an election. It ends when its lease expires.
#[derive(Debug)]
pub struct HeldLock<'a> {
    lease: &'a KeptLease,
    queue: LockQueue,
    key: String,
    revision: u64,
}

impl KeptLease {
    /// Acquires the lock `name`, waiting in first-come, first-served order. Clients of etcd's API that lock the same name
    /// wait in the same queue.
    ///
    /// A lease can be in a queue only once. If this future is dropped, its key stays queued until the lease expires.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// use std::time::Duration;
    ///
    /// let lease = client.keep_lease(Duration::from_secs(10), kv_client::CallOptions::DEFAULT).await?;
    /// let mut lock = lease.lock("backup").await?;
    /// tokio::select! {
    ///     () = async { /* the critical section */ } => {}
    ///     error = lock.lost() => return Err(error),
    /// }
    /// lease.end().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Lost`] if the lease expires or the key is deleted while waiting. Also if no member responds within 30 s, or
    /// a member rejects the request.
    pub async fn lock(&self, name: &str) -> Result<HeldLock<'_>, Error> {
        self.campaign(name, "").await
    }

    /// Waits until this client leads the election `name`. Observers see `value` while it leads. Otherwise like
    /// [`KeptLease::lock`].
    ///
    /// # Errors
    /// As for [`KeptLease::lock`].
    pub async fn campaign(&self, name: &str, value: impl AsRef<[u8]>) -> Result<HeldLock<'_>, Error> {
        let value = Value::from(value.as_ref());
        tokio::select! {
            () = self.ended() => Err(lease_ended()),
            place = self.wait_for_turn(name, &value) => place,
        }
    }

    async fn wait_for_turn(&self, name: &str, value: &Value) -> Result<HeldLock<'_>, Error> {
        let mut queue = LockQueue::open(&self.client, name).await?;
        let key = format!("{}{:x}", queue.prefix, self.id());
        let mut revision = self.enter(&key, value).await?;
        loop {
            match queue.contenders.state_of(&key, revision) {
                ContenderState::Waiting => {}
                ContenderState::Lost => return Err(key_removed()),
                ContenderState::First => {
                    // Check that this contender's key still exists. The revision that deleted the keys ahead may have
                    // deleted it too, in an event that has not arrived yet.
                    if !self.client.get(&key, QUORUM_WAIT).await?.settled()?.valid {
                        return Err(key_removed());
                    }
                    return Ok(HeldLock {
                        lease: self,
                        queue,
                        key,
                        revision,
                    });
                }
            }
            match queue.next().await {
                // Keep waiting. If the outage lasts too long, the lease expires and ends the wait.
                Ok(_) | Err(Error::Unreachable(_)) => {}
                Err(Error::Compacted { .. }) => {
                    let before = queue.reopen().await?;
                    if !queue.contenders.continues(&before, revision) {
                        self.leave(&key).await?;
                        revision = self.enter(&key, value).await?;
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Creates the contender's key and returns its creation revision.
    async fn enter(&self, key: &str, value: &Value) -> Result<u64, Error> {
        let absent = Comparison {
            key: key.into(),
            condition: Condition::Exists(false),
        };
        let set = Step::Set {
            key: key.into(),
            value: value.clone(),
            lifetime: kv_api::Lifetime::Lease(self.id()),
        };
        let transaction = Transaction {
            compare: vec![absent],
            then: vec![set],
            otherwise: Vec::new(),
        };
        let response = self.client.perform(Operation::Transact(transaction), QUORUM_WAIT);
        match response.await?.settled()? {
            KvResponse {
                valid: true,
                revision: Some(revision),
                ..
            } => Ok(revision),
            _ => Err(Error::Options(format!(
                "the key `{}` already exists: a lease can wait for a lock or election only once",
                key.escape_debug()
            ))),
        }
    }

    /// Deletes the contender's key. Its name contains the lease ID, so no other client uses it.
    async fn leave(&self, key: &str) -> Result<(), Error> {
        self.client.delete(key, QUORUM_WAIT).await?.settled().map(drop)
    }
}

impl HeldLock<'_> {
    /// The key that represents the lock or the leadership.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The key's creation revision, usable as a fencing token. It is greater than that of every earlier holder, so a
    /// service that tracks the highest one can reject a holder that has not yet noticed that it lost the lock.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Completes when the lock or leadership is lost, and returns the reason: the lease has expired or may have, or
    /// another client deleted the key. Cancel safe.
    pub async fn lost(&mut self) -> Error {
        let lease = self.lease;
        tokio::select! {
            () = lease.ended() => lease_ended(),
            () = self.removed() => key_removed(),
        }
    }

    /// Releases the lock, or resigns the leadership. The lease stays valid.
    ///
    /// # Errors
    /// If no quorum commits the release within 30 s, or a member rejects it.
    pub async fn leave(self) -> Result<(), Error> {
        self.lease.leave(&self.key).await
    }

    async fn removed(&mut self) {
        while self.queue.contenders.state_of(&self.key, self.revision) != ContenderState::Lost {
            let looked = match self.queue.next().await {
                Err(Error::Compacted { .. }) => self.queue.reopen().await.map(drop),
                looked => looked.map(drop),
            };
            match looked {
                Ok(()) | Err(Error::Unreachable(_)) => {}
                // The watch has failed permanently, so a deletion of the key goes unnoticed. The expiry of the lease is
                // still detected.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

fn lease_ended() -> Error {
    Error::Lost("the lease expired, or no quorum renewed it in time".to_owned())
}

fn key_removed() -> Error {
    Error::Lost("another client deleted its key".to_owned())
}

/// A stream of the leaders of an election.
#[derive(Debug)]
pub struct Leaders {
    queue: LockQueue,
    /// Key and revision of the last leader that was reported.
    reported: Option<(String, u64)>,
    /// Whether the leader may differ from `reported`.
    is_new: bool,
}

impl Client {
    /// Observes the election `name`.
    ///
    /// The HTTP API does not report creation revisions. If an etcd client leads and has rewritten its key before this
    /// call, the first waiting candidate is therefore reported as the leader until the candidates change.
    ///
    /// # Errors
    /// If no member responds within 30 s, or a member rejects the request.
    pub async fn leaders(&self, name: &str) -> Result<Leaders, Error> {
        Ok(Leaders {
            queue: LockQueue::open(self, name).await?,
            reported: None,
            is_new: true,
        })
    }
}

impl Leaders {
    /// Waits until the leader or its value changes, and returns the leader's key and value, or `None` if there is no
    /// longer a leader. Cancel safe.
    ///
    /// # Errors
    /// If no member responds within 30 s (the next call retries), or a member rejects the request.
    pub async fn next(&mut self) -> Result<Option<Row>, Error> {
        loop {
            if self.is_new {
                let first = self.queue.contenders.first().map(str::to_owned);
                let leader = match first {
                    Some(key) => self.leader(key).await?,
                    None => None,
                };
                self.is_new = false;
                let current = leader.as_ref().and_then(|row| row.key.clone().zip(row.revision));
                // If the first key was not found, it has just been deleted, and the next event will report that.
                let is_known = leader.is_some() || self.queue.contenders.first().is_none();
                if is_known && current != self.reported {
                    self.reported = current;
                    return Ok(leader);
                }
            }
            let change = match self.queue.next().await {
                Err(Error::Compacted { .. }) => {
                    self.queue.reopen().await?;
                    self.is_new = true;
                    continue;
                }
                change => change?,
            };
            let first = self.queue.contenders.first();
            let reported = self.reported.as_ref().map(|(key, _)| key.as_str());
            self.is_new = first != reported || first == Some(&change.key);
        }
    }

    /// Reads the leader's key and value; `None` if the key has already been deleted.
    async fn leader(&self, key: String) -> Result<Option<Row>, Error> {
        let found = self.queue.client.get(&key, QUORUM_WAIT).await?.settled()?;
        Ok(found.valid.then_some(Row {
            key: Some(key),
            value: found.value,
            encoding: found.encoding,
            revision: found.revision,
            ..Row::default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Contenders that were listed at a revision and then saw `changes`. Each change is a revision and a key; a leading
    /// `-` marks a delete.
    fn contenders(listed_at: u64, keys: &[(&str, u64)], changes: &[(u64, &str)]) -> Contenders {
        let mut contenders = Contenders {
            created: keys
                .iter()
                .map(|(key, created)| ((*key).to_owned(), *created))
                .collect(),
            listed_at,
            seen: listed_at,
        };
        for (revision, key) in changes {
            let change = serde_json::json!({
                "key": key.trim_start_matches('-'),
                "revision": revision,
                "removed": key.starts_with('-'),
            });
            contenders.apply(&serde_json::from_value(change).unwrap());
        }
        contenders
    }

    #[test]
    fn contender_is_first_once_all_earlier_keys_are_deleted() {
        let keys = [("a", 3), ("b", 8)];
        for (changes, expected) in [
            // The contender's own key has not been seen yet.
            (&[][..], ContenderState::Waiting),
            (&[(10, "c")], ContenderState::Waiting),
            (&[(10, "c"), (11, "-a"), (12, "d")], ContenderState::Waiting),
            (&[(10, "c"), (11, "-a"), (12, "-b")], ContenderState::First),
            // The leader has rewritten its key.
            (&[(10, "c"), (11, "-b"), (12, "a")], ContenderState::Waiting),
            // The leader left and rejoined at the end.
            (
                &[(10, "c"), (11, "-b"), (12, "-a"), (13, "a")],
                ContenderState::First,
            ),
            (&[(10, "c"), (11, "-c")], ContenderState::Lost),
            (&[(10, "c"), (11, "-c"), (12, "c")], ContenderState::Lost),
        ] {
            assert_eq!(
                contenders(9, &keys, changes).state_of("c", 10),
                expected,
                "{changes:?}"
            );
        }
    }

    #[test]
    fn changes_from_before_the_listing_are_skipped() {
        let contenders = contenders(9, &[("b", 8)], &[(7, "a"), (8, "b"), (9, "-b"), (10, "c")]);
        assert_eq!(contenders.first(), Some("b"));
        assert_eq!(contenders.created["c"], 10);
    }

    #[test]
    fn order_is_in_doubt_when_an_earlier_key_was_written_while_changes_were_missed() {
        let before = contenders(9, &[("a", 3)], &[(10, "c")]);
        let after = |keys: &[(&str, u64)]| contenders(50, keys, &[]);
        assert!(after(&[("a", 3), ("c", 10), ("d", 40)]).continues(&before, 10));
        assert!(after(&[("c", 10)]).continues(&before, 10));
        assert!(!after(&[("a", 40), ("c", 10)]).continues(&before, 10));
        // The earlier listing had not yet seen the contender's own key, so the keys ahead of it are unknown.
        assert!(!after(&[("c", 10)]).continues(&contenders(9, &[], &[]), 10));
    }
}
