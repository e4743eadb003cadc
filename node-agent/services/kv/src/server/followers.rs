//! Answers caches: what the group holds, as it changes, and what they hand on. This goes on in the service's own runtime:
//! that of the peers' connections must not be busy.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream;
use replication::{AskError, ReplyStream, Shutdown};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Context;
use super::budget::{Cutoff, Taken};
use super::deadline::now;
use crate::peer::{self, Follow, Next, Question, Reply, TokensCopy, Told};

/// Questions of caches that are answered at a time. Each client that watches through a cache is one.
pub(super) const VISITS_MAX: usize = 4096;
/// Parts of an answer that wait until the line takes them.
const PARTS_MAX: usize = 1;
/// How long a cache is told news at most before it has to ask again. Then the members list it anew.
const TOLD_FOR: Duration = Duration::from_secs(50);
/// The pause after which news are told: changes come in bursts.
const BURST: Duration = Duration::from_millis(50);
/// How often a member looks whether it still hears its leader while a cache waits for news.
const LEADER_LOOK: Duration = Duration::from_secs(5);

/// Why a member that is new, behind or cut off tells a cache nothing.
const OUTDATED: &str = "the member is not up to date with a leader";
/// Members that read this log format also take digests for tokens, and check the owners of offline writes.
const DIGESTS_FORMAT: u32 = 3;

/// The way for the parts of an answer.
pub(super) type Parts = mpsc::Sender<Result<Bytes, AskError>>;

impl Context {
    /// Answers the questions of other members, and of caches, as long as the service runs.
    pub(super) fn answer_peers(self: &Arc<Self>, until: Shutdown) {
        let parts = move |context: &Arc<Self>, question: &Bytes| context.answer_in_parts(question, &until);
        let answer = async |context: Arc<Self>, question: Bytes| {
            context.leader.answer(&question, &context.access).await
        };
        self.leader.peers.answer_in_parts_for(self, parts, answer);
    }

    /// The answer to a question that is answered in parts; none for others.
    fn answer_in_parts(self: &Arc<Self>, question: &Bytes, until: &Shutdown) -> Option<ReplyStream> {
        if self.cache.is_some() {
            return Some(front::refused(
                "this is a cache itself: a cache follows members of the group",
            ));
        }
        if !peer::is_answered_in_parts(question) {
            return None;
        }
        Some(match peer::decode(question) {
            Ok(Question::Follow(question)) => {
                self.visited(|context, parts| async move { context.tell(question, &parts).await })
            }
            Ok(Question::Perform(request)) => {
                let until = until.clone();
                self.visited(
                    |context, parts| async move { context.perform_handed(request, until, &parts).await },
                )
            }
            Ok(Question::Tokens { group, known, wait }) => self.visited(|context, parts| async move {
                let told = context.tell_tokens(group, known, wait).await;
                parts.send(told.map(|told| peer::encode(&told))).await.ok();
            }),
            Ok(Question::About) => {
                let about = peer::encode(&self.about());
                stream::once(async { Ok(about) }).boxed()
            }
            Ok(_) => front::refused("no question: it is not answered in parts"),
            Err(error) => front::refused(&format!("no question: {error}")),
        })
    }

    /// What other members may want to know of this one.
    pub(super) fn about(&self) -> Reply {
        Reply::About {
            port: self.member_port,
            tls: self.access.tls().is_some(),
        }
    }

    /// The parts that `work` sends. It ends when nobody wants them any more.
    fn visited<F>(self: &Arc<Self>, work: impl FnOnce(Arc<Self>, Parts) -> F) -> ReplyStream
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Ok(visit) = self.visits.clone().try_acquire_owned() else {
            return front::refused("this member answers as many caches as it can: ask another one");
        };
        let (parts, told) = mpsc::channel(PARTS_MAX);
        let working = work(self.clone(), parts.clone());
        let task = async move {
            tokio::select! {
                () = working => {}
                () = parts.closed() => {}
            }
            drop(visit);
        };
        self.tasks.spawn_on(task, &self.runtime);
        stream::unfold(told, |mut told| async move {
            told.recv().await.map(|part| (part, told))
        })
        .boxed()
    }

    /// The tokens for an edge cache; none if they have the fingerprint `known`. With `wait`, only after [`TOLD_FOR`].
    async fn tell_tokens(
        &self,
        group: u128,
        known: Option<[u8; 32]>,
        wait: bool,
    ) -> Result<Option<TokensCopy>, AskError> {
        let (mut changes, until) = (self.access.changes(), now() + TOLD_FOR);
        loop {
            changes.mark_unchanged();
            // A member that is cut off may not have been given the newest tokens file.
            if self.replica.group() == 0 || !self.replica.is_caught_up() {
                return Err(AskError(OUTDATED.to_owned()));
            }
            if group != 0 && group != self.replica.group() {
                // The edge cache learns of the other group when it asks for keys.
                return match wait {
                    true => Err(AskError("the member is in another group".to_owned())),
                    false => Ok(None),
                };
            }
            let copy = TokensCopy {
                tokens: self.access.for_caches(),
                is_upgraded: self.replica.group_format() >= DIGESTS_FORMAT,
            };
            if known != Some(copy.fingerprint()) {
                return Ok(Some(copy));
            }
            if !wait || now() >= until {
                return Ok(None);
            }
            tokio::time::timeout(LEADER_LOOK, changes.changed()).await.ok();
        }
    }

    /// Sends a part, once there is room for its encoded copy. `room` is that of the values in it. Returns false if the edge cache
    /// has gone, or was too slow while other requests waited for room.
    pub(super) async fn send_part<T: Serialize + Sync>(&self, part: &T, room: Taken, parts: &Parts) -> bool {
        let bytes = postcard::experimental::serialized_size(part).unwrap_or_default();
        let cutoff = Cutoff::default();
        let sending = async {
            let held = room.map(|room| cutoff.hold(room));
            let copy = self.responses.take(bytes).await.map(|room| cutoff.hold(room));
            let is_sent = parts.send(Ok(peer::encode(part))).await.is_ok();
            // The queue has one place, which is free again once the connection has taken the part.
            is_sent && (held.is_none() && copy.is_none() || parts.reserve().await.is_ok())
        };
        tokio::select! {
            biased;
            is_sent = sending => is_sent,
            () = cutoff.evicted() => false,
        }
    }

    /// Tells a cache what it wants to know, for [`TOLD_FOR`].
    async fn tell(&self, mut question: Follow, parts: &Parts) {
        let refuse = async |why: &str| parts.send(Err(AskError(why.to_owned()))).await.is_ok();
        match self.replica.group() {
            0 => {
                refuse("this member is in no group yet").await;
                return;
            }
            _ if !self.replica.is_caught_up() => {
                refuse(OUTDATED).await;
                return;
            }
            group if group != question.group => {
                self.send_part(&Told::Group(group), None, parts).await;
                return;
            }
            _ => {}
        }
        let mut applied = self.replica.applied();
        let mut over = pin!(sleep(TOLD_FOR));
        loop {
            applied.mark_unchanged();
            match self.replica.local(|state| question.next(state)) {
                Next::Tell(told) => {
                    if !self.send_part(&told, None, parts).await || told.is_last() {
                        return;
                    }
                    continue;
                }
                Next::Look => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Next::Wait => {}
            }
            // A member that is cut off would call what it has the newest.
            if !self.replica.is_caught_up() {
                refuse(OUTDATED).await;
                return;
            }
            tokio::select! {
                changed = applied.changed() => match changed {
                    Ok(()) => sleep(BURST).await,
                    Err(_) => return,
                },
                () = &mut over => {
                    self.send_part(&question.nothing_more(), None, parts).await;
                    return;
                }
                () = sleep(LEADER_LOOK) => {}
            }
        }
    }
}
