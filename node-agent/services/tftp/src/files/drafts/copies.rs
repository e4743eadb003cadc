//! Drafts on the other members: the leader copies them there, and a new leader collects them.
//!
//! ```text
//! request | version u8 = 3 | postcard Ask | to Keep: the bytes |
//! answer  | postcard Answer |, then to Send the bytes, in messages of any size
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use replication::{AskError, NodeId, ReplyStream};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{Copied, Draft, DraftId, Extent, FilesOf, Group, Opening, lock};
use crate::files::peer;

/// The first byte of a request.
pub(in crate::files) const REQUEST_VERSION: u8 = 3;
/// How often a draft is mentioned to the others while nothing comes from its client, so that they keep it; and how often
/// the leader looks for new voters.
const MENTIONED_EVERY: Duration = Duration::from_secs(10);
/// The pause before a member that did not answer is asked again.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// After so many refusals in a row, uploads go on without this member's copy. A single one can be a connection that broke.
const REFUSALS_MAX: u32 = 2;

/// A wire format between members of different versions: variants are only appended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Ask {
    /// Add the bytes that follow to your draft.
    Keep {
        id: DraftId,
        opening: Opening,
        offset: u64,
        is_whole: bool,
    },
    /// Say which drafts you have.
    List,
    /// Send the bytes of a draft from `offset` on.
    Send { id: DraftId, offset: u64 },
    /// The upload was given up.
    Forget { id: DraftId },
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    /// So much of the draft is here.
    Here(Extent),
    /// The drafts that are here.
    Drafts(Vec<(DraftId, Opening, Extent)>),
    /// No copy of the draft is or will be here.
    Unable { reason: String },
}

/// Why a member did not answer.
enum Unanswered {
    /// It cannot be reached.
    Away,
    /// It does not know the question, or its answer broke off.
    Refused(String),
}

fn encode(ask: &Ask, bytes: &[u8]) -> Bytes {
    let mut request = Vec::with_capacity(bytes.len() + 256);
    request.push(REQUEST_VERSION);
    let mut request = postcard::to_extend(ask, request).expect("a vector takes any bytes");
    request.extend_from_slice(bytes);
    request.into()
}

fn answer_with(answer: &Answer) -> Result<Bytes, AskError> {
    let bytes = postcard::to_stdvec(answer).map_err(|error| AskError(error.to_string()))?;
    Ok(bytes.into())
}

impl<G: Group> FilesOf<G> {
    /// Copies a draft to all other voters, for as long as it is awaited.
    pub(super) async fn copy_draft(&self, draft: &Draft) -> Infallible {
        let mut asked = BTreeSet::new();
        let mut copying = FuturesUnordered::new();
        loop {
            draft.asked_for.notify_one();
            if !draft.opening.leader_only {
                let voters = self.inner.group.peers().into_iter().filter(|peer| peer.voter);
                for peer in voters.filter(|peer| asked.insert(peer.id)) {
                    copying.push(self.copy_to(peer.id, draft));
                }
            }
            let mentioned = timeout(MENTIONED_EVERY, async {
                match copying.next().await {
                    Some(never) => never,
                    None => std::future::pending().await,
                }
            });
            if let Ok(never) = mentioned.await {
                match never {}
            }
        }
    }

    async fn copy_to(&self, peer: NodeId, draft: &Draft) -> Infallible {
        let mut grown = draft.extent.subscribe();
        let mut refusals = 0;
        // The first message has no bytes: it tells the member of the upload, and learns how much is there.
        let mut there = *grown.borrow_and_update();
        loop {
            match self.keep_at(peer, draft, there).await {
                Ok(extent) => {
                    refusals = 0;
                    there = extent;
                    draft.copied(peer, Copied::Has(extent));
                    if extent >= draft.extent() {
                        drop(timeout(MENTIONED_EVERY, grown.wait_for(|here| *here > extent)).await);
                    }
                    continue;
                }
                Err(Unanswered::Away) => refusals = 0,
                Err(Unanswered::Refused(reason)) => {
                    refusals += 1;
                    if refusals == REFUSALS_MAX {
                        tracing::warn!(peer, file = %draft.opening.path, reason, "a member takes no copy of this upload");
                        draft.copied(peer, Copied::Refuses);
                    }
                }
            }
            sleep(AGAIN_AFTER).await;
        }
    }

    /// Sends a member what follows `there`, and returns how much it has.
    async fn keep_at(&self, peer: NodeId, draft: &Draft, there: Extent) -> Result<Extent, Unanswered> {
        let (bytes, is_whole) = match draft.part(there.bytes).await {
            Ok(part) => part,
            Err(error) => return Err(Unanswered::Refused(error.to_string())),
        };
        let keep = Ask::Keep {
            id: draft.id,
            opening: draft.opening.clone(),
            offset: there.bytes,
            is_whole,
        };
        match self.ask_about(peer, &keep, &bytes).await? {
            (Answer::Here(extent), _) => Ok(extent),
            (Answer::Unable { reason }, _) => Err(Unanswered::Refused(reason)),
            (other, _) => Err(Unanswered::Refused(format!("unexpected answer {other:?}"))),
        }
    }

    /// Returns once a majority has as much of the draft as is here now. Members that refuse copies count only where the
    /// others are no majority: then no upload could end otherwise.
    pub(in crate::files) async fn is_copied(&self, draft: &Draft) {
        if draft.opening.leader_only {
            return;
        }
        let here = draft.extent();
        let group = &self.inner.group;
        let is_enough = |copies: &BTreeMap<NodeId, Copied>| {
            let mut holders = BTreeSet::from([group.id()]);
            let mut refusers = BTreeSet::new();
            for (id, copied) in copies {
                match copied {
                    Copied::Has(extent) => holders.extend((*extent >= here).then_some(id)),
                    Copied::Refuses => refusers.extend([*id]),
                }
            }
            if !refusers.is_empty() {
                let others = group.peers().into_iter().map(|peer| peer.id);
                let willing = others.filter(|id| !refusers.contains(id));
                if !group.is_quorum(&willing.chain([group.id()]).collect()) {
                    holders.extend(refusers);
                }
            }
            group.is_quorum(&holders)
        };
        let mut copies = draft.copies.subscribe();
        drop(copies.wait_for(is_enough).await);
    }

    pub(super) async fn forget_copies(&self, id: DraftId) {
        let forget = Ask::Forget { id };
        let asks = self.inner.group.peers().into_iter().map(|peer| {
            let forget = &forget;
            async move { drop(self.ask_about(peer.id, forget, &[]).await) }
        });
        futures::future::join_all(asks).await;
    }

    /// Collects the unfinished uploads of former leaders, so that a new leader can go on with them; for each client the
    /// newest. Returns once it knows all that a majority had.
    pub(crate) async fn collect_drafts(&self) -> Vec<Arc<Draft>> {
        let here: Vec<_> = lock(&self.inner.drafts).values().cloned().collect();
        let mut found: BTreeMap<DraftId, (Opening, Extent, Option<NodeId>)> = here
            .into_iter()
            .map(|draft| (draft.id, (draft.opening.clone(), draft.extent(), None)))
            .collect();
        let mut answered = BTreeSet::from([self.inner.group.id()]);
        let voters = self.inner.group.peers().into_iter().filter(|peer| peer.voter);
        let mut asks: FuturesUnordered<_> = voters.map(|peer| self.drafts_of(peer.id)).collect();
        while !self.inner.group.is_quorum(&answered)
            && let Some((peer, drafts)) = asks.next().await
        {
            answered.insert(peer);
            for (id, opening, extent) in drafts {
                let best = found
                    .entry(id)
                    .or_insert((opening, Extent::default(), Some(peer)));
                if extent > best.1 {
                    (best.1, best.2) = (extent, Some(peer));
                }
            }
        }
        drop(asks);
        let mut newest = BTreeMap::new();
        for (id, (opening, extent, peer)) in found {
            newest.insert(opening.key, (id, opening, extent, peer));
        }
        let fetches = newest.into_values().map(|(id, opening, extent, peer)| async move {
            let draft = self.draft(id, &opening).ok()?;
            if let Some(peer) = peer
                && let Err(reason) = self.fetch_draft(&draft, extent, peer).await
            {
                tracing::warn!(peer, file = %opening.path, reason, "an upload cannot go on: its client has to send it again");
                draft.over.request();
                return None;
            }
            Some(draft)
        });
        let fetched = futures::future::join_all(fetches).await;
        fetched.into_iter().flatten().collect()
    }

    /// Asks a member for its list of drafts until it answers.
    async fn drafts_of(&self, peer: NodeId) -> (NodeId, Vec<(DraftId, Opening, Extent)>) {
        loop {
            match self.ask_about(peer, &Ask::List, &[]).await {
                Ok((Answer::Drafts(drafts), _)) => return (peer, drafts),
                Err(Unanswered::Away) => sleep(AGAIN_AFTER).await,
                // Its version knows no drafts.
                Ok(_) | Err(Unanswered::Refused(_)) => return (peer, Vec::new()),
            }
        }
    }

    /// Adds what another member has more of a draft.
    async fn fetch_draft(&self, draft: &Draft, there: Extent, peer: NodeId) -> Result<(), String> {
        let offset = draft.extent().bytes;
        let send = Ask::Send { id: draft.id, offset };
        let mut pieces = match self.ask_about(peer, &send, &[]).await {
            Ok((Answer::Here(_), pieces)) => pieces,
            Ok((other, _)) => return Err(format!("unexpected answer {other:?}")),
            Err(Unanswered::Refused(reason)) => return Err(reason),
            Err(Unanswered::Away) => return Err("cannot be reached".to_owned()),
        };
        while draft.extent().bytes < there.bytes {
            draft.has_room().await;
            let piece = peer::next_message(&mut pieces).await?;
            draft.add(draft.extent().bytes, &piece, false);
        }
        if there.is_whole {
            draft.end();
        }
        Ok(())
    }

    async fn ask_about(
        &self,
        peer: NodeId,
        ask: &Ask,
        bytes: &[u8],
    ) -> Result<(Answer, ReplyStream), Unanswered> {
        let asked = self.ask(peer, encode(ask, bytes)).await;
        let mut answers = asked.map_err(|_| Unanswered::Away)?;
        let first = peer::next_message(&mut answers)
            .await
            .map_err(Unanswered::Refused)?;
        let answer = postcard::from_bytes(&first);
        let answer =
            answer.map_err(|error| Unanswered::Refused(format!("answer does not decode: {error}")))?;
        Ok((answer, answers))
    }

    /// Answers a request about drafts, without its first byte.
    pub(in crate::files) fn answer_about_drafts(&self, request: &[u8]) -> ReplyStream {
        let (ask, bytes) = match postcard::take_from_bytes::<Ask>(request) {
            Ok(asked) => asked,
            Err(error) => return peer::refused(&format!("request does not decode: {error}")),
        };
        let files = self.clone();
        match ask {
            Ask::Keep {
                id,
                opening,
                offset,
                is_whole,
            } => {
                let bytes = Bytes::copy_from_slice(bytes);
                let kept = async move {
                    answer_with(&files.keep_part(id, &opening, (offset, &bytes, is_whole)).await)
                };
                stream::once(kept).boxed()
            }
            Ask::List => {
                let drafts = lock(&self.inner.drafts);
                let drafts = drafts
                    .values()
                    .filter(|draft| !draft.is_entered())
                    .map(|draft| (draft.id, draft.opening.clone(), draft.extent()));
                stream::iter([answer_with(&Answer::Drafts(drafts.collect()))]).boxed()
            }
            Ask::Send { id, offset } => match lock(&self.inner.drafts).get(&id).cloned() {
                Some(draft) => send(draft, offset),
                None => peer::refused("the upload is not known here"),
            },
            Ask::Forget { id } => {
                let draft = lock(&self.inner.drafts).get(&id).cloned();
                if let Some(draft) = draft {
                    draft.over.request();
                }
                stream::iter([answer_with(&Answer::Here(Extent::default()))]).boxed()
            }
        }
    }

    async fn keep_part(
        &self,
        id: DraftId,
        opening: &Opening,
        (offset, bytes, is_whole): (u64, &[u8], bool),
    ) -> Answer {
        let draft = match self.draft(id, opening) {
            Ok(draft) => draft,
            Err(reason) => return Answer::Unable { reason },
        };
        draft.has_room().await;
        if let Some(Err(error)) = &*draft.stored.borrow() {
            let reason = error_chain(error);
            return Answer::Unable { reason };
        }
        draft.add(offset, bytes, is_whole);
        Answer::Here(draft.extent())
    }

    /// Waits for uploads of this size that are whole but not yet stored here: one of them may be what is asked for.
    pub(in crate::files) async fn settle_drafts(&self, size: u64) {
        let whole = Extent {
            bytes: size,
            is_whole: true,
        };
        let drafts: Vec<_> = lock(&self.inner.drafts).values().cloned().collect();
        for draft in drafts.iter().filter(|draft| draft.extent() == whole) {
            drop(draft.stored().await);
        }
    }
}

impl Draft {
    fn copied(&self, peer: NodeId, copied: Copied) {
        self.copies
            .send_if_modified(|copies| copies.insert(peer, copied) != Some(copied));
    }

    #[cfg(test)]
    pub(in crate::files) fn is_refused_by(&self, peer: NodeId) -> bool {
        self.copies.borrow().get(&peer) == Some(&Copied::Refuses)
    }
}

/// The draft's extent, and its bytes from `offset` on.
fn send(draft: Arc<Draft>, offset: u64) -> ReplyStream {
    let extent = draft.extent();
    let head = stream::iter([answer_with(&Answer::Here(extent))]);
    let pieces = stream::try_unfold((draft, offset), move |(draft, offset)| async move {
        if offset >= extent.bytes {
            return Ok(None);
        }
        let (piece, _) = draft
            .part(offset)
            .await
            .map_err(|error| AskError(error.to_string()))?;
        let next = offset + piece.len() as u64;
        Ok(Some((piece, (draft, next))))
    });
    head.chain(pieces).boxed()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::path::FilePath;
    use crate::state::SessionKey;

    #[test]
    fn messages_keep_their_bytes() {
        let id = DraftId { term: 300, number: 2 };
        let (client, server): (SocketAddr, SocketAddr) =
            (([192, 0, 2, 1], 7).into(), ([192, 0, 2, 9], 69).into());
        let opening = Opening {
            key: SessionKey::new(client, server),
            path: FilePath::try_new("a").unwrap(),
            overwrite: true,
            netascii: false,
            declared: Some(5),
            block_size: 512,
            window_size: 1,
            timeout_ms: 0,
            oack: vec![0, 6],
            leader_only: true,
        };
        let opened = "00c0000201070000c000020945000161010001058004010002000601";
        let keep = Ask::Keep {
            id,
            opening: opening.clone(),
            offset: 512,
            is_whole: true,
        };
        for (ask, bytes, expected) in [
            (keep, &b"hello"[..], format!("0300ac0202{opened}80040168656c6c6f")),
            (Ask::List, b"", "0301".to_owned()),
            (Ask::Send { id, offset: 1 }, b"", "0302ac020201".to_owned()),
            (Ask::Forget { id }, b"", "0303ac0202".to_owned()),
        ] {
            let request = encode(&ask, bytes);
            assert_eq!(hex::encode(&request), expected);
            assert_eq!(postcard::take_from_bytes(&request[1..]), Ok((ask, bytes)));
        }
        let extent = Extent {
            bytes: 300,
            is_whole: true,
        };
        for (answer, expected) in [
            (Answer::Here(extent), "00ac0201".to_owned()),
            (
                Answer::Drafts(vec![(id, opening, extent)]),
                format!("0101ac0202{opened}ac0201"),
            ),
            (
                Answer::Unable {
                    reason: "no".to_owned(),
                },
                "02026e6f".to_owned(),
            ),
        ] {
            assert_eq!(hex::encode(answer_with(&answer).unwrap()), expected);
        }
    }
}
