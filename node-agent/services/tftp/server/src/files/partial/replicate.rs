//! Replication of partial uploads: the leader copies them to the other voters, and a new leader recovers them.
//!
//! ```text
//! request  | version u8 = 3 | postcard UploadRequest | for Append: the data |
//! response | postcard UploadResponse |, then for Send the data, in messages of any size
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use replication::{AskError, NodeId, ReplyStream};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{Extent, FilesOf, Group, PartialUpload, PeerCopy, UploadId, UploadSpec};
use crate::files::peer;

/// The first byte of a request, which distinguishes it from the other peer protocols.
pub(in crate::files) const REQUEST_VERSION: u8 = 3;
/// How often the leader refreshes an idle upload on the other members, so that they keep it. It checks for new voters
/// at the same interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before a failed request to a member is retried.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// After this many consecutive refusals, the upload continues without that member's copy. A single refusal may be just
/// a broken connection.
const REFUSALS_MAX: u32 = 2;

/// A request about partial uploads. Members of different versions exchange it, so only append variants.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum UploadRequest {
    /// Append the data that follows this header to the partial upload.
    Append {
        id: UploadId,
        spec: UploadSpec,
        offset: u64,
        is_whole: bool,
    },
    /// List the member's partial uploads.
    List,
    /// Send the data of a partial upload from `offset` on.
    Send { id: UploadId, offset: u64 },
    /// Discard the partial upload.
    Forget { id: UploadId },
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum UploadResponse {
    /// How much of the upload the member has.
    Here(Extent),
    /// The member's uncommitted partial uploads.
    Uploads(Vec<(UploadId, UploadSpec, Extent)>),
    /// The member cannot store a copy of this upload.
    Unable { reason: String },
}

/// Why a request to a member failed.
enum PeerFailure {
    /// The member could not be reached.
    Unreachable,
    /// The member does not support the request, or its response was cut short.
    Refused(String),
}

fn encode(message: &UploadRequest, bytes: &[u8]) -> Bytes {
    let mut request = Vec::with_capacity(bytes.len() + 256);
    request.push(REQUEST_VERSION);
    let mut request = postcard::to_extend(message, request).expect("serializing into a Vec cannot fail");
    request.extend_from_slice(bytes);
    request.into()
}

impl<G: Group> FilesOf<G> {
    /// Replicates a partial upload to all other voters until the future is dropped.
    pub(super) async fn replicate_upload(&self, partial: &PartialUpload) -> Infallible {
        let mut asked = BTreeSet::new();
        let mut copying = FuturesUnordered::new();
        loop {
            partial.refreshed.notify_one();
            if !partial.spec.leader_only {
                let voters = self.inner.group.peers().into_iter().filter(|peer| peer.voter);
                for peer in voters.filter(|peer| asked.insert(peer.id)) {
                    copying.push(self.copy_to(peer.id, partial));
                }
            }
            tokio::select! {
                Some(never) = copying.next() => match never {},
                () = sleep(KEEPALIVE_INTERVAL) => {}
            }
        }
    }

    async fn copy_to(&self, peer: NodeId, partial: &PartialUpload) -> Infallible {
        let mut grown = partial.extent.subscribe();
        let mut refusals = 0;
        // The first request carries no data. It announces the upload, and the response says how much the member has.
        let mut there = *grown.borrow_and_update();
        loop {
            match self.append_at(peer, partial, there).await {
                Ok(extent) => {
                    refusals = 0;
                    there = extent;
                    partial.copied(peer, PeerCopy::Has(extent));
                    if extent >= partial.extent() {
                        drop(timeout(KEEPALIVE_INTERVAL, grown.wait_for(|here| *here > extent)).await);
                    }
                    continue;
                }
                Err(PeerFailure::Unreachable) => refusals = 0,
                Err(PeerFailure::Refused(reason)) => {
                    refusals += 1;
                    if refusals == REFUSALS_MAX {
                        tracing::warn!(
                            peer,
                            file = partial.spec.path.as_str(),
                            reason,
                            "a member refuses to store a copy of this upload"
                        );
                        partial.copied(peer, PeerCopy::Refuses);
                    }
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends `peer` the next part of the upload. `there` is how much the peer already has; the result is how much it
    /// has afterwards.
    async fn append_at(
        &self,
        peer: NodeId,
        partial: &PartialUpload,
        there: Extent,
    ) -> Result<Extent, PeerFailure> {
        let part = partial.part(there.bytes).await;
        let (bytes, is_whole) = part.map_err(|error| PeerFailure::Refused(error.to_string()))?;
        let append = UploadRequest::Append {
            id: partial.id,
            spec: partial.spec.clone(),
            offset: there.bytes,
            is_whole,
        };
        match self.request(peer, &append, &bytes).await? {
            (UploadResponse::Here(extent), _) => Ok(extent),
            (UploadResponse::Unable { reason }, _) => Err(PeerFailure::Refused(reason)),
            (other, _) => Err(PeerFailure::Refused(peer::unexpected(&other))),
        }
    }

    /// Waits until a majority has all data received so far. If so many members refuse to store a copy that no majority
    /// is possible, they are counted as having the data. Otherwise no upload could ever finish.
    pub(in crate::files) async fn wait_for_quorum(&self, partial: &PartialUpload) {
        if partial.spec.leader_only {
            return;
        }
        let here = partial.extent();
        let group = &self.inner.group;
        let is_enough = |copies: &BTreeMap<NodeId, PeerCopy>| {
            let mut holders = BTreeSet::from([group.id()]);
            let mut refusers = BTreeSet::new();
            for (id, copied) in copies {
                match copied {
                    PeerCopy::Has(extent) => holders.extend((*extent >= here).then_some(id)),
                    PeerCopy::Refuses => refusers.extend([*id]),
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
        let mut copies = partial.copies.subscribe();
        drop(copies.wait_for(is_enough).await);
    }

    pub(super) async fn forget_copies(&self, id: UploadId) {
        let forget = UploadRequest::Forget { id };
        let peers = self.inner.group.peers();
        let requests = peers.iter().map(|peer| self.request(peer.id, &forget, &[]));
        futures::future::join_all(requests).await;
    }

    /// Recovers the unfinished uploads of previous leaders, the newest for each client, so that this leader can resume
    /// them. Returns once it has everything that a majority had.
    pub async fn recover_uploads(&self) -> Vec<Arc<PartialUpload>> {
        let mut found = BTreeMap::new();
        for partial in self.partials() {
            found.insert(partial.id, (partial.spec.clone(), partial.extent(), None));
        }
        let mut responded = BTreeSet::from([self.inner.group.id()]);
        let voters = self.inner.group.peers().into_iter().filter(|peer| peer.voter);
        let mut requests: FuturesUnordered<_> = voters.map(|peer| self.uploads_of(peer.id)).collect();
        while !self.inner.group.is_quorum(&responded)
            && let Some((peer, partials)) = requests.next().await
        {
            responded.insert(peer);
            for (id, spec, extent) in partials {
                let best = found.entry(id).or_insert((spec, Extent::default(), Some(peer)));
                if extent > best.1 {
                    (best.1, best.2) = (extent, Some(peer));
                }
            }
        }
        drop(requests);
        let mut newest = BTreeMap::new();
        for (id, (spec, extent, peer)) in found {
            newest.insert(spec.key, (id, spec, extent, peer));
        }
        let fetches = newest.into_values().map(|(id, spec, extent, peer)| async move {
            let partial = self.partial_upload(id, &spec).ok()?;
            if let Some(peer) = peer
                && let Err(reason) = self.fetch_upload(&partial, extent, peer).await
            {
                tracing::warn!(
                    peer,
                    file = spec.path.as_str(),
                    reason,
                    "could not recover an upload from a peer; the client must upload the file again"
                );
                partial.over.request();
                return None;
            }
            Some(partial)
        });
        let fetched = futures::future::join_all(fetches).await;
        fetched.into_iter().flatten().collect()
    }

    /// Lists the partial uploads of `peer`, retrying while it is unreachable.
    async fn uploads_of(&self, peer: NodeId) -> (NodeId, Vec<(UploadId, UploadSpec, Extent)>) {
        loop {
            match self.request(peer, &UploadRequest::List, &[]).await {
                Ok((UploadResponse::Uploads(partials), _)) => return (peer, partials),
                Err(PeerFailure::Unreachable) => sleep(RETRY_AFTER).await,
                Ok(_) | Err(PeerFailure::Refused(_)) => return (peer, Vec::new()),
            }
        }
    }

    /// Fetches from `peer` the data of a partial upload that this member lacks.
    async fn fetch_upload(&self, partial: &PartialUpload, there: Extent, peer: NodeId) -> Result<(), String> {
        let offset = partial.extent().bytes;
        let send = UploadRequest::Send {
            id: partial.id,
            offset,
        };
        let mut chunks = match self.request(peer, &send, &[]).await {
            Ok((UploadResponse::Here(_), chunks)) => chunks,
            Ok((other, _)) => return Err(peer::unexpected(&other)),
            Err(PeerFailure::Refused(reason)) => return Err(reason),
            Err(PeerFailure::Unreachable) => return Err("the member is unreachable".to_owned()),
        };
        while partial.extent().bytes < there.bytes {
            partial.has_room().await;
            let chunk = peer::next_message(&mut chunks).await?;
            partial.add(partial.extent().bytes, &chunk, false);
        }
        if there.is_whole {
            partial.end();
        }
        Ok(())
    }

    async fn request(
        &self,
        peer: NodeId,
        message: &UploadRequest,
        bytes: &[u8],
    ) -> Result<(UploadResponse, ReplyStream), PeerFailure> {
        let asked = self.ask(peer, encode(message, bytes)).await;
        let mut responses = asked.map_err(|_| PeerFailure::Unreachable)?;
        let first = peer::next_message(&mut responses).await;
        let response = first.and_then(|first| peer::decode(&first));
        Ok((response.map_err(PeerFailure::Refused)?, responses))
    }

    /// Handles a peer's request about partial uploads. The caller has stripped the version byte.
    pub(in crate::files) fn handle_upload_request(&self, request: &[u8]) -> ReplyStream {
        let (message, bytes) = match postcard::take_from_bytes::<UploadRequest>(request) {
            Ok(asked) => asked,
            Err(error) => return peer::refused(&format!("request does not decode: {error}")),
        };
        let files = self.clone();
        match message {
            UploadRequest::Append {
                id,
                spec,
                offset,
                is_whole,
            } => {
                let bytes = Bytes::copy_from_slice(bytes);
                let kept = async move { files.append_part(id, &spec, (offset, &bytes, is_whole)).await };
                stream::once(kept)
                    .map(|response| Ok(peer::encode(&response)))
                    .boxed()
            }
            UploadRequest::List => {
                let partials = self.inner.partials.lock();
                let partials = partials
                    .values()
                    .filter(|partial| !partial.is_committed())
                    .map(|partial| (partial.id, partial.spec.clone(), partial.extent()));
                peer::respond(&UploadResponse::Uploads(partials.collect()))
            }
            UploadRequest::Send { id, offset } => match self.inner.partials.lock().get(&id).cloned() {
                Some(partial) => send(partial, offset),
                None => peer::refused("this member has no such upload"),
            },
            UploadRequest::Forget { id } => {
                let partial = self.inner.partials.lock().get(&id).cloned();
                if let Some(partial) = partial {
                    partial.over.request();
                }
                peer::respond(&UploadResponse::Here(Extent::default()))
            }
        }
    }

    async fn append_part(
        &self,
        id: UploadId,
        spec: &UploadSpec,
        (offset, bytes, is_whole): (u64, &[u8], bool),
    ) -> UploadResponse {
        let partial = match self.partial_upload(id, spec) {
            Ok(partial) => partial,
            Err(reason) => return UploadResponse::Unable { reason },
        };
        partial.has_room().await;
        if let Some(Err(error)) = &*partial.stored.borrow() {
            let reason = error_chain(error);
            return UploadResponse::Unable { reason };
        }
        partial.add(offset, bytes, is_whole);
        UploadResponse::Here(partial.extent())
    }

    /// Waits until all complete uploads of this size are stored on disk. One of them may be the requested content,
    /// which saves a fetch.
    pub(in crate::files) async fn wait_for_uploads(&self, size: u64) {
        let whole = Extent {
            bytes: size,
            is_whole: true,
        };
        for partial in self.partials().iter().filter(|partial| partial.extent() == whole) {
            drop(partial.stored().await);
        }
    }
}

impl PartialUpload {
    fn copied(&self, peer: NodeId, copied: PeerCopy) {
        self.copies
            .send_if_modified(|copies| copies.insert(peer, copied) != Some(copied));
    }

    #[cfg(test)]
    pub(in crate::files) fn is_refused_by(&self, peer: NodeId) -> bool {
        self.copies.borrow().get(&peer) == Some(&PeerCopy::Refuses)
    }
}

/// Builds the response to a `Send` request: the extent of the upload, then its data from `offset` on.
fn send(partial: Arc<PartialUpload>, offset: u64) -> ReplyStream {
    let extent = partial.extent();
    let head = peer::respond(&UploadResponse::Here(extent));
    let chunks = stream::try_unfold((partial, offset), move |(partial, offset)| async move {
        if offset >= extent.bytes {
            return Ok(None);
        }
        let part = partial.part(offset).await;
        let (chunk, _) = part.map_err(|error| AskError(error.to_string()))?;
        let next = offset + chunk.len() as u64;
        Ok(Some((chunk, (partial, next))))
    });
    head.chain(chunks).boxed()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use tftp_core::path::FilePath;
    use tftp_core::state::SessionKey;

    #[test]
    fn messages_keep_their_bytes() {
        let id = UploadId { term: 300, number: 2 };
        let (client, server): (SocketAddr, SocketAddr) =
            (([192, 0, 2, 1], 7).into(), ([192, 0, 2, 9], 69).into());
        let spec = UploadSpec {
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
        let append = UploadRequest::Append {
            id,
            spec: spec.clone(),
            offset: 512,
            is_whole: true,
        };
        for (message, bytes, expected) in [
            (
                append,
                &b"hello"[..],
                format!("0300ac0202{opened}80040168656c6c6f"),
            ),
            (UploadRequest::List, b"", "0301".to_owned()),
            (
                UploadRequest::Send { id, offset: 1 },
                b"",
                "0302ac020201".to_owned(),
            ),
            (UploadRequest::Forget { id }, b"", "0303ac0202".to_owned()),
        ] {
            let request = encode(&message, bytes);
            assert_eq!(hex::encode(&request), expected);
            assert_eq!(postcard::take_from_bytes(&request[1..]), Ok((message, bytes)));
        }
        let extent = Extent {
            bytes: 300,
            is_whole: true,
        };
        for (response, expected) in [
            (UploadResponse::Here(extent), "00ac0201".to_owned()),
            (
                UploadResponse::Uploads(vec![(id, spec, extent)]),
                format!("0101ac0202{opened}ac0201"),
            ),
            (
                UploadResponse::Unable {
                    reason: "no".to_owned(),
                },
                "02026e6f".to_owned(),
            ),
        ] {
            assert_eq!(hex::encode(peer::encode(&response)), expected);
        }
    }
}
