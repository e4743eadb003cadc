//! Locks and elections: keys `NAME/LEASE` that wait for each other, as clients of etcd's API make them. Whose key was made
//! first has the lock, or leads.
//!
//! HTTP tells the revision that last wrote a key, not the one that made it. That is the same for locks, and for leaders that
//! stand here, whose keys are written once. But a client of etcd's API may write its key anew while it leads. So each place
//! in the [`Line`] is taken from the changes, which are followed from before the own key is made: what is there at that
//! moment came earlier, however often it is written afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::{Comparison, Condition, Operation, Step, Transaction, Value};

use crate::lease::KeptLease;
use crate::{Answer, Change, Client, Error, Row, Terms, Watch};

/// The most keys that a line may have. The store has as many leases.
const KEYS_MAX: usize = 1 << 16;
/// Keys that are read in one request: as many as a member answers.
const PAGE: u32 = 1000;
/// How long a request waits for a quorum. Leaders may come and go meanwhile.
const TERMS: Terms = Terms::DEFAULT.within(Duration::from_secs(30));

/// Who waits, in the order of coming.
#[derive(Debug, Default)]
struct Line {
    /// By key, the revision that made it; for keys that were there at the beginning, the one that wrote it last.
    made: BTreeMap<String, u64>,
    /// The revision at which these keys were read.
    begun: u64,
    /// The revision of the last change that is in here.
    seen: u64,
}

/// How a key stands in its line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// Other keys were made before, or its own is not seen yet.
    Waits,
    /// Its turn has come.
    Come,
    /// The key was removed.
    Lost,
}

impl Line {
    /// Takes in a change. Returns false if the line had it from the beginning.
    fn take(&mut self, change: &Change) -> bool {
        if change.revision <= self.begun {
            return false;
        }
        self.seen = change.revision;
        if change.removed {
            self.made.remove(&change.key);
        } else if !self.made.contains_key(&change.key) {
            self.made.insert(change.key.clone(), change.revision);
        }
        true
    }

    fn first(&self) -> Option<&str> {
        let first = self.made.iter().min_by_key(|(_, made)| **made);
        first.map(|(key, _)| key.as_str())
    }

    /// How the key stands that was made at this revision, after the line was begun.
    fn turn(&self, key: &str, revision: u64) -> Turn {
        if self.seen < revision {
            Turn::Waits
        } else if self.made.get(key) != Some(&revision) {
            Turn::Lost
        } else if self.made.values().any(|made| *made < revision) {
            Turn::Waits
        } else {
            Turn::Come
        }
    }

    /// Whether this line, which was read after changes were missed, has the order of the one before. Otherwise a key that
    /// came before this revision was written since: it may have gone, and come again at the end.
    fn continues(&self, before: &Self, revision: u64) -> bool {
        let came_before = |key| before.made.get(key).is_some_and(|made| *made < revision);
        before.seen >= revision
            && !self
                .made
                .iter()
                .any(|(key, written)| *written > revision && came_before(key))
    }
}

/// A line, and the changes that it goes on with.
#[derive(Debug)]
struct Queue {
    client: Client,
    /// `NAME/`
    prefix: String,
    line: Line,
    watch: Watch,
}

impl Queue {
    async fn open(client: &Client, name: &str) -> Result<Self, Error> {
        let prefix = format!("{name}/");
        // It comes first, so that no change is missed between the two.
        let watch = client.watch(&prefix, false, None).await?;
        Ok(Self {
            line: line(client, &prefix).await?,
            client: client.clone(),
            prefix,
            watch,
        })
    }

    /// Waits for the next change of the line. May be cancelled: nothing is lost.
    async fn next(&mut self) -> Result<Change, Error> {
        loop {
            let change = self.watch.next().await?;
            if self.line.take(&change) {
                check_length(&self.line, &self.prefix)?;
                return Ok(change);
            }
        }
    }

    /// Reads the line anew, because changes are forgotten that it lacks. Returns the old one.
    async fn reopen(&mut self) -> Result<Line, Error> {
        let watch = self.client.watch(&self.prefix, false, None).await?;
        let line = line(&self.client, &self.prefix).await?;
        self.watch = watch;
        Ok(std::mem::replace(&mut self.line, line))
    }
}

/// Reads the keys with a prefix. Those of later pages may be newer than the revision of the line: their changes come again,
/// and change nothing.
async fn line(client: &Client, prefix: &str) -> Result<Line, Error> {
    let mut line = Line::default();
    let mut after: Option<String> = None;
    loop {
        let page = client.range(prefix, after.as_deref(), Some(PAGE), TERMS).await?;
        let page = page.settled()?;
        if after.is_none() {
            let begun = page.revision.unwrap_or_default();
            (line.begun, line.seen) = (begun, begun);
        }
        for row in page.items {
            let Some(key) = row.key else { continue };
            line.made.insert(key.clone(), row.revision.unwrap_or_default());
            after = Some(key);
        }
        check_length(&line, prefix)?;
        if !page.more {
            return Ok(line);
        }
    }
}

fn check_length(line: &Line, prefix: &str) -> Result<(), Error> {
    match line.made.len() > KEYS_MAX {
        true => Err(Error::Options(format!(
            "more than {KEYS_MAX} keys begin with `{}`: choose another name",
            prefix.escape_debug()
        ))),
        false => Ok(()),
    }
}

/// A lock that is held, or the leadership of an election. It ends with its lease.
#[derive(Debug)]
pub struct Place<'a> {
    lease: &'a KeptLease,
    queue: Queue,
    key: String,
    revision: u64,
}

impl KeptLease {
    /// Waits until nobody else has the lock `name`, and takes it. Clients of etcd's API that lock the same name wait in the
    /// same line, in which everybody's turn comes in the order of coming.
    ///
    /// A lease has one place in a line. If this is cancelled, the place stays there until the lease ends.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// use std::time::Duration;
    ///
    /// let lease = client.keep_lease(Duration::from_secs(10), kv_client::Terms::DEFAULT).await?;
    /// let mut lock = lease.lock("backup").await?;
    /// tokio::select! {
    ///     () = async { /* what only one may do at a time */ } => {}
    ///     error = lock.lost() => return Err(error),
    /// }
    /// lease.end().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Lost`] when the lease ends before, or the key is removed; when no member answers within 30 s, or one refuses.
    pub async fn lock(&self, name: &str) -> Result<Place<'_>, Error> {
        self.campaign(name, "").await
    }

    /// Waits until this client leads in the election `name`. Others see `value` meanwhile. Otherwise as
    /// [`KeptLease::lock`].
    ///
    /// # Errors
    /// Those of [`KeptLease::lock`].
    pub async fn campaign(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Place<'_>, Error> {
        let value = Value::from(value.as_ref());
        tokio::select! {
            () = self.ended() => Err(lease_ended()),
            place = self.wait_for_turn(name, &value) => place,
        }
    }

    async fn wait_for_turn(&self, name: &str, value: &Value) -> Result<Place<'_>, Error> {
        let mut queue = Queue::open(&self.client, name).await?;
        let key = format!("{}{:x}", queue.prefix, self.id());
        let mut revision = self.enter(&key, value).await?;
        loop {
            match queue.line.turn(&key, revision) {
                Turn::Waits => {}
                Turn::Lost => return Err(key_removed()),
                Turn::Come => {
                    // The revision that removed the keys before this one may remove it too, in an event that is still to come.
                    if !self.client.get(&key, TERMS).await?.settled()?.valid {
                        return Err(key_removed());
                    }
                    return Ok(Place {
                        lease: self,
                        queue,
                        key,
                        revision,
                    });
                }
            }
            match queue.next().await {
                // Whether this lasts too long is for the lease to say.
                Ok(_) | Err(Error::Unreachable(_)) => {}
                Err(Error::Compacted { .. }) => {
                    let before = queue.reopen().await?;
                    if !queue.line.continues(&before, revision) {
                        self.leave(&key).await?;
                        revision = self.enter(&key, value).await?;
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Makes the key of a place. Returns the revision that made it.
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
        let made = self.client.perform(Operation::Transact(transaction), TERMS);
        match made.await?.settled()? {
            Answer {
                valid: true,
                revision: Some(revision),
                ..
            } => Ok(revision),
            _ => Err(Error::Options(format!(
                "the key `{}` is there already: a lease has one place in a line",
                key.escape_debug()
            ))),
        }
    }

    /// Removes the key of a place. It has the lease's number in its name, so nobody else has it.
    async fn leave(&self, key: &str) -> Result<(), Error> {
        self.client.delete(key, TERMS).await?.settled().map(drop)
    }
}

impl Place<'_> {
    /// The key that holds the place.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The revision that made the key. It is greater than that of each holder before. So a service that remembers the
    /// greatest one can refuse a former holder who does not know yet that the lock is lost.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns when the place is lost, and why: its lease has ended or may have, or somebody removed the key. May be
    /// cancelled.
    pub async fn lost(&mut self) -> Error {
        let lease = self.lease;
        tokio::select! {
            () = lease.ended() => lease_ended(),
            () = self.removed() => key_removed(),
        }
    }

    /// Gives the place up. The lease stays.
    ///
    /// # Errors
    /// When no quorum does so within 30 s, or a member refuses.
    pub async fn leave(self) -> Result<(), Error> {
        self.lease.leave(&self.key).await
    }

    async fn removed(&mut self) {
        while self.queue.line.turn(&self.key, self.revision) != Turn::Lost {
            let looked = match self.queue.next().await {
                Err(Error::Compacted { .. }) => self.queue.reopen().await.map(drop),
                looked => looked.map(drop),
            };
            match looked {
                Ok(()) | Err(Error::Unreachable(_)) => {}
                // No member tells it any more. The lease still says when it ends.
                Err(_) => std::future::pending().await,
            }
        }
    }
}

fn lease_ended() -> Error {
    Error::Lost("the lease ended, or no quorum renewed it in time".to_owned())
}

fn key_removed() -> Error {
    Error::Lost("somebody removed its key".to_owned())
}

/// Who leads in an election, and each change.
#[derive(Debug)]
pub struct Leaders {
    queue: Queue,
    /// Key and revision of the leader that was told last.
    told: Option<(String, u64)>,
    /// Whether there may be something else to tell than `told`.
    is_new: bool,
}

impl Client {
    /// Follows who leads in the election `name`.
    ///
    /// If a client of etcd's API leads, has announced another value before this, and others wait, the first of these is
    /// taken for the leader until the line changes: HTTP does not tell who came first.
    ///
    /// # Errors
    /// When no member answers within 30 s, or one refuses.
    pub async fn leaders(&self, name: &str) -> Result<Leaders, Error> {
        Ok(Leaders {
            queue: Queue::open(self, name).await?,
            told: None,
            is_new: true,
        })
    }
}

impl Leaders {
    /// The key and the value of whoever leads, as soon as that is another one than before, or has another value; none when
    /// nobody leads any more. May be cancelled: nothing is lost.
    ///
    /// # Errors
    /// When no member answers within 30 s (the next call tries again), or one refuses.
    pub async fn next(&mut self) -> Result<Option<Row>, Error> {
        loop {
            if self.is_new {
                let first = self.queue.line.first().map(str::to_owned);
                let leader = match first {
                    Some(key) => self.leader(key).await?,
                    None => None,
                };
                self.is_new = false;
                let tells = leader.as_ref().and_then(|row| row.key.clone().zip(row.revision));
                // A first key that was not found is gone already: that is the next change.
                let is_known = leader.is_some() || self.queue.line.first().is_none();
                if is_known && tells != self.told {
                    self.told = tells;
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
            let first = self.queue.line.first();
            let told = self.told.as_ref().map(|(key, _)| key.as_str());
            self.is_new = first != told || first == Some(&change.key);
        }
    }

    /// The leader with its value; none if its key is gone already.
    async fn leader(&self, key: String) -> Result<Option<Row>, Error> {
        let found = self.queue.client.get(&key, TERMS).await?.settled()?;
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

    /// A line that was read at a revision, and has seen these changes since: a revision, and the key that it put, or removed
    /// behind a minus.
    fn line(begun: u64, keys: &[(&str, u64)], changes: &[(u64, &str)]) -> Line {
        let mut line = Line {
            made: keys
                .iter()
                .map(|(key, made)| ((*key).to_owned(), *made))
                .collect(),
            begun,
            seen: begun,
        };
        for (revision, key) in changes {
            let change = serde_json::json!({
                "key": key.trim_start_matches('-'),
                "revision": revision,
                "removed": key.starts_with('-'),
            });
            line.take(&serde_json::from_value(change).unwrap());
        }
        line
    }

    #[test]
    fn turn_comes_when_all_have_gone_that_were_there_before() {
        let keys = [("a", 3), ("b", 8)];
        for (changes, expected) in [
            // Its own key is not seen yet.
            (&[][..], Turn::Waits),
            (&[(10, "c")], Turn::Waits),
            (&[(10, "c"), (11, "-a"), (12, "d")], Turn::Waits),
            (&[(10, "c"), (11, "-a"), (12, "-b")], Turn::Come),
            // The leader has written its key anew.
            (&[(10, "c"), (11, "-b"), (12, "a")], Turn::Waits),
            // It went, and came again behind.
            (&[(10, "c"), (11, "-b"), (12, "-a"), (13, "a")], Turn::Come),
            (&[(10, "c"), (11, "-c")], Turn::Lost),
            (&[(10, "c"), (11, "-c"), (12, "c")], Turn::Lost),
        ] {
            assert_eq!(line(9, &keys, changes).turn("c", 10), expected, "{changes:?}");
        }
    }

    #[test]
    fn changes_from_before_the_line_was_read_are_skipped() {
        let line = line(9, &[("b", 8)], &[(7, "a"), (8, "b"), (9, "-b"), (10, "c")]);
        assert_eq!(line.first(), Some("b"));
        assert_eq!(line.made["c"], 10);
    }

    #[test]
    fn order_is_in_doubt_when_an_earlier_key_was_written_while_changes_were_missed() {
        let before = line(9, &[("a", 3)], &[(10, "c")]);
        let after = |keys: &[(&str, u64)]| line(50, keys, &[]);
        assert!(after(&[("a", 3), ("c", 10), ("d", 40)]).continues(&before, 10));
        assert!(after(&[("c", 10)]).continues(&before, 10));
        assert!(!after(&[("a", 40), ("c", 10)]).continues(&before, 10));
        // Who had come before was not known yet.
        assert!(!after(&[("c", 10)]).continues(&line(9, &[], &[]), 10));
    }
}
