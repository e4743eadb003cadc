//! A cache: it follows the keys of a group from outside, over a line that may be slow, lose packets, and break.
//!
//! Its own group has one member, which always leads. What that group holds is a copy of the followed one's keys. So reads
//! with `consistent=false` and watches are answered from the cache's own disk, whatever the line does, and what a client
//! writes with `consistent=false` waits in the outbox. A member does the rest (`handed.rs`).

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use futures::StreamExt as _;
use kv_requests::deadline::now;
use kv_requests::peer::{self, Question, Reply, Told};
use kv_store::{Change, Command, KvState, Mirrored, OfflineWrite, Outcome, Owner, Request};
use replication::{AskError, Leadership, Line, NodeId, Replica, ReplyStream, same_lineage};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use uuid::Uuid;

use crate::copying::{Copying, Step, Taken};
use crate::tokens::CopiedTokens;

/// The connection on which the group tells what it holds, and the one for everything else, which must not wait behind it.
const FOLLOWING: usize = 0;
const ASKING: usize = 1;
/// The pause before a question is asked again that was not answered.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A line on which something has come so lately counts as working.
const HEARD_LATELY: Duration = Duration::from_secs(1);
/// Largest answer that is read as a whole: it says what became of remembered writes.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// What a cache holds, and what it may cost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CacheTerms {
    /// How the keys begin; all keys without any.
    pub prefixes: Vec<String>,
    /// Bytes of the keys together, counted as those of the quota.
    pub bytes_max: u64,
    /// Bytes of keys and values that are fetched in a second; none: as many as come.
    pub rate_max: Option<u64>,
}

/// The way from a cache to its group. Clones share everything.
#[derive(Clone)]
pub struct Cache(Arc<Inner>);

struct Inner {
    line: Line,
    terms: CacheTerms,
    heard: Mutex<Heard>,
}

#[derive(Default)]
struct Heard {
    /// When a member said something last.
    at: Option<Instant>,
    /// Since when there is no news of the group, and why.
    trouble: Option<(Instant, String)>,
    /// Whether the seeds lead to an unrelated group that the cache does not follow yet.
    doubts_group: bool,
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Cache").field(&self.0.terms).finish()
    }
}

impl Cache {
    /// A cache of the group at the other end of the line.
    #[must_use]
    pub fn new(line: Line, terms: CacheTerms) -> Self {
        line.expect_small_messages();
        Self(Arc::new(Inner {
            line,
            terms,
            heard: Mutex::default(),
        }))
    }

    /// For how long there has been no news of the group, and why; none while all is well.
    #[must_use]
    pub fn trouble(&self) -> Option<(Duration, String)> {
        let heard = self.heard();
        let trouble = heard.trouble.as_ref();
        trouble.map(|(since, why)| (since.elapsed(), why.clone()))
    }

    /// Why this cache is of no use yet: its first copy of the group is not complete.
    #[must_use]
    pub fn not_ready(&self, replica: &Replica<KvState>) -> Option<String> {
        let is_complete = |state: &KvState| {
            let extent = state.extent();
            extent.is_some_and(|extent| extent.walk.is_none() || state.revision() > 0)
        };
        if replica.local(is_complete) {
            return None;
        }
        let why = self.trouble().map(|(_, why)| format!(": {why}"));
        Some(format!(
            "copying the keys of its group for the first time{}",
            why.unwrap_or_default()
        ))
    }

    /// Whether all keys fit that this cache is to hold.
    #[must_use]
    pub fn has_room(&self, replica: &Replica<KvState>) -> bool {
        replica.local(|state| {
            let extent = state.extent();
            // While the cache walks through the keys, nobody knows yet.
            extent.is_none_or(|extent| extent.border.is_none() || extent.walk.is_some())
        })
    }

    /// The id under which the group knows what this cache has written.
    pub(crate) fn id(&self) -> NodeId {
        self.0.line.cache_id()
    }

    fn heard(&self) -> MutexGuard<'_, Heard> {
        self.0.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the copy the same as what the group holds. Never ends.
    pub(crate) async fn follow(&self, replica: &Replica<KvState>, tokens: &CopiedTokens) -> Infallible {
        let mut leadership = replica.leadership();
        // What the own group holds is known once this process leads it, a moment after its start.
        let leads = leadership.wait_for(|role| matches!(role, Leadership::Leader { .. }));
        if leads.await.is_err() {
            return std::future::pending().await;
        }
        let terms = &self.0.terms;
        let mut copying = Copying::new(self.id(), &terms.prefixes, terms.bytes_max);
        let mut failures = 0_u32;
        // The group whose tokens were fetched since the last failure.
        let mut tokens_of = None;
        loop {
            let group = copied_group(replica);
            let listened = async {
                // Tokens come before keys, so that a token withdrawn during an outage never reads what was written since.
                if tokens_of != Some(group) {
                    tokens.refresh(group).await.map_err(|error| {
                        self.0.line.turn();
                        in_words(&error)
                    })?;
                }
                self.listen(replica, &mut copying).await
            };
            let listened = listened.await;
            tokens_of = listened.is_ok().then_some(group);
            let Err(why) = listened else {
                failures = 0;
                continue;
            };
            failures = failures.saturating_add(1);
            // One broken answer is no trouble: the next question goes on.
            if failures > 1 {
                self.note_trouble(&why);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Asks what is new, and takes it in as it comes. An error says why nothing came.
    async fn listen(&self, replica: &Replica<KvState>, copying: &mut Copying) -> Result<(), String> {
        let question = match replica.local(|state| copying.step(state)) {
            Step::Enter(part) => return enter(replica, part).await,
            Step::Ask(question) => peer::encode(&Question::Follow(question)),
        };
        // How much is lacking is not known before all of it has come.
        let asked = self.0.line.ask(FOLLOWING, question, Some(0)).await;
        let mut replies = asked.map_err(|error| in_words(&error))?;
        let mut has_heard = false;
        while let Some(reply) = replies.next().await {
            let reply = reply.map_err(|error| {
                self.0.line.turn();
                in_words(&error)
            })?;
            let told: Told =
                peer::decode(&reply).map_err(|error| format!("an answer does not decode: {error}"))?;
            self.check_group(replica, copying, &told).await?;
            self.note_news();
            has_heard = true;
            let Taken { part, goes_on } = replica.local(|state| copying.take(state, told));
            match part {
                Some(part) => enter(replica, part).await?,
                // Perhaps only this member lags behind.
                None if !goes_on => self.0.line.turn(),
                None => {}
            }
            if !goes_on {
                return Ok(());
            }
            self.pause_after(reply.len()).await;
        }
        match has_heard {
            true => Ok(()),
            false => Err("the answer ended early".to_owned()),
        }
    }

    /// Fails if `told` would empty this cache for a group that has no keys for it and is no successor of the one it has copied.
    async fn check_group(
        &self,
        replica: &Replica<KvState>,
        copying: &Copying,
        told: &Told,
    ) -> Result<(), String> {
        let (known, has_keys) = replica.local(|state| {
            let known = state.extent().map_or(0, |extent| extent.group);
            (Uuid::from_u128(known), state.range_from(b"").next().is_some())
        });
        let group = match told {
            Told::Group(group) => Uuid::from_u128(*group),
            _ => known,
        };
        if has_keys && !same_lineage(known, group) {
            self.heard().doubts_group = true;
            let question = peer::encode(&Question::Follow(copying.first_keys(group.as_u128())));
            let asked = self.0.line.ask(FOLLOWING, question, None).await;
            let first = asked.map_err(|error| in_words(&error))?.next().await;
            let first = first
                .ok_or("the answer ended early")?
                .map_err(|error| in_words(&error))?;
            if !matches!(peer::decode(&first), Ok(Told::Keys { keys, .. }) if !keys.is_empty()) {
                return Err(self.0.line.refuse_empty_group());
            }
        }
        self.heard().doubts_group = false;
        self.0.line.accept_group(Some(group));
        Ok(())
    }

    /// Waits for as long as so many bytes may take. Meanwhile the member waits, too, once what may be under way is full.
    async fn pause_after(&self, bytes: usize) {
        if let Some(rate) = self.0.terms.rate_max {
            let micros = (bytes as u64).saturating_mul(1_000_000) / rate.max(1);
            sleep(Duration::from_micros(micros)).await;
        }
    }

    fn note_trouble(&self, why: &str) {
        let mut heard = self.heard();
        if heard.trouble.is_none() {
            warn!(why, "no news of the group: this cache answers with what it has");
            heard.trouble = Some((now(), why.to_owned()));
        }
    }

    fn note_news(&self) {
        let mut heard = self.heard();
        heard.at = Some(now());
        if let Some((since, _)) = heard.trouble.take() {
            info!(after = ?since.elapsed(), "there is news of the group again");
        }
    }

    /// Returns once the line works: a member has said something a moment ago, or does so now.
    pub(crate) async fn reach(&self) {
        loop {
            let heard_at = self.heard().at;
            if heard_at.is_some_and(|at| at.elapsed() < HEARD_LATELY) {
                return;
            }
            // Any answer will do.
            if self.ask_any(&Question::Confirm).await.is_some() {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Has the group merge writes that this cache remembers. Returns none if nobody said what became of them.
    pub(crate) async fn merge(
        &self,
        member: NodeId,
        remembered: Vec<(Owner, OfflineWrite)>,
    ) -> Option<Outcome> {
        // The queued writes would make an unrelated, empty group look like one that is in use.
        let doubts_group = self.heard().doubts_group;
        let reply = match doubts_group {
            true => None,
            false => self.ask_any(&Question::Merge { member, remembered }).await,
        };
        match reply {
            Some(Reply::Ordered(mut outcomes)) => outcomes.pop(),
            _ => {
                sleep(RETRY_AFTER).await;
                None
            }
        }
    }

    /// Asks a member that answers; for questions that may be asked twice.
    async fn ask_any(&self, question: &Question) -> Option<Reply> {
        let asked = self.0.line.ask(ASKING, peer::encode(question), None).await;
        let mut replies = asked.ok()?;
        let mut whole = BytesMut::new();
        while let Some(part) = replies.next().await {
            let Ok(part) = part else {
                self.note_silence();
                return None;
            };
            if whole.len() + part.len() > ANSWER_BYTES_MAX {
                return None;
            }
            whole.extend_from_slice(&part);
        }
        self.note_answer();
        peer::decode(&whole).ok()
    }

    /// Asks a member a question whose response has one part.
    pub(crate) async fn ask_for_one<T: DeserializeOwned>(&self, question: &Question) -> Result<T, AskError> {
        let part = self.ask(question, false).await?.next().await;
        let part = part.ok_or_else(|| AskError("the response ended early".to_owned()))??;
        peer::decode(&part).map_err(|error| AskError(format!("a response does not decode: {error}")))
    }

    /// Asks a member for an answer in parts. With `once`, only the one that has answered last.
    pub(crate) async fn ask(&self, question: &Question, once: bool) -> Result<ReplyStream, AskError> {
        let question = peer::encode(question);
        match once {
            true => self.0.line.ask_once(ASKING, question).await,
            false => self.0.line.ask(ASKING, question, None).await,
        }
    }

    /// Notes that the line has worked a moment ago.
    pub(crate) fn note_answer(&self) {
        self.heard().at = Some(now());
    }

    /// Asks another member from now on, once one has said that it is there.
    pub(crate) fn note_silence(&self) {
        self.heard().at = None;
        self.0.line.turn();
    }
}

/// UUID of the group whose keys an edge cache holds; 0 for none.
pub(crate) fn copied_group(replica: &Replica<KvState>) -> u128 {
    replica.local(|state| state.extent().map_or(0, |extent| extent.group))
}

/// Changes the cache's own state.
async fn enter(replica: &Replica<KvState>, part: Mirrored) -> Result<(), String> {
    let request = Request {
        session: 0,
        seq: 0,
        floor: 0,
        change: Change::Mirror(part),
    };
    let entered = replica.propose(Command::Batch(vec![request])).await;
    entered
        .map(drop)
        .map_err(|error| format!("this cache cannot store what has come: {error}"))
}

/// Why a member did not answer, for people.
fn in_words(error: &AskError) -> String {
    let AskError(why) = error;
    // What members say to a question that they cannot read.
    if why.contains("no question: ") {
        return format!("the members run a version that knows no caches of keys: upgrade them ({why})");
    }
    why.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_know_no_caches_are_to_be_upgraded() {
        // As members answer what they cannot read.
        let error = peer::decode::<Question>(b"\x7f").unwrap_err();
        let why = in_words(&AskError(format!("10.0.0.1:7411: no question: {error}")));
        assert!(
            why.starts_with("the members run a version that knows no caches of keys"),
            "{why}"
        );
        let other = AskError("no answer within 20 s".to_owned());
        assert_eq!(in_words(&other), other.0);
    }
}
