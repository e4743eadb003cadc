//! Stores many small files at once: one request to each member, and one log entry.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::blocking;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tftp_core::path::FilePath;
use tftp_core::state::{Actor, Command, ContentHash, NewFile};
use tokio::time::{Instant, timeout_at};

use super::peer::{Request, encode_request};
use super::{FilesOf, Group, Pin, PutError, PutMode};
use crate::content::ContentError;

/// Maximum number of batches that a member writes at once.
pub(super) const WRITES_MAX: usize = 2;
/// How long the members may take to store a batch. It is well within the grace period of unreferenced content.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);

impl<G: Group> FilesOf<G> {
    /// Creates or replaces all of these files, or none, and returns the warnings of the review. Leader only.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put_all(&self, files: Vec<(FilePath, Bytes)>) -> Result<Vec<String>, PutError> {
        self.check_leads()?;
        if files.is_empty() {
            return Ok(Vec::new());
        }
        files
            .iter()
            .try_for_each(|(path, _)| self.check_owner(path, PutMode::Replace))?;
        let contents = Vec::from_iter(files.iter().map(|(_, bytes)| bytes.clone()));
        if contents.iter().map(|bytes| bytes.len() as u64).sum::<u64>() > self.free() {
            return Err(self.too_large());
        }
        self.inner.group.expect_commit();
        let began = Instant::now();
        let (pins, is_replicated) = tokio::join!(self.store_all(contents.clone()), self.send_all(contents));
        let pins = pins.map_err(|error| self.not_stored(error))?;
        let files = Vec::from_iter(files.into_iter().zip(&pins).map(|((path, bytes), pin)| NewFile {
            path,
            content: pin.hash,
            size: bytes.len() as u64,
        }));
        let accepted = self.review(&files, &[], PutMode::Replace).await?;
        if !is_replicated || began.elapsed() > STORE_TIMEOUT {
            self.replicate_all(&files).await?;
        }
        let limits = self.limits();
        self.propose_put(Actor::Admin, Command::Put { files, limits })
            .await?;
        Ok(accepted.warnings)
    }

    /// Returns whether the peers that have stored the contents form a quorum with this member.
    pub(super) async fn send_all(&self, contents: Vec<Bytes>) -> bool {
        let (group, began) = (&self.inner.group, Instant::now());
        let request = &encode_request(&Request::Store(contents));
        let send = |peer| async move { self.await_held(peer, request.clone()).await.ok().map(|()| peer) };
        let mut sent = FuturesUnordered::from_iter(group.peers().into_iter().map(|peer| send(peer.id)));
        let (mut holders, mut deadline) = (BTreeSet::from([group.id()]), began + STORE_TIMEOUT);
        while let Ok(Some(holder)) = timeout_at(deadline, sent.next()).await {
            holders.extend(holder);
            if group.is_quorum(&holders) {
                // The others get as long again, because they would otherwise fetch the files one by one.
                deadline = deadline.min(began + 2 * began.elapsed());
            }
        }
        group.is_quorum(&holders)
    }

    /// Writes the contents to this member's disk, and returns their pins in the same order.
    pub(super) async fn store_all(&self, contents: Vec<Bytes>) -> Result<Vec<Pin<G>>, ContentError> {
        let (files, permit) = (self.clone(), self.inner.batches.clone().acquire_owned().await);
        self.make_room(contents.iter().map(|bytes| bytes.len() as u64).sum())
            .await;
        let stored = blocking(move || {
            let (_permit, pins) = (
                permit,
                Vec::from_iter(contents.iter().map(|bytes| files.pin(ContentHash::of(bytes)))),
            );
            files.inner.store.write_all(&BTreeMap::from_iter(
                pins.iter().map(|pin| pin.hash).zip(contents),
            ))?;
            Ok(pins)
        });
        stored.await.unwrap_or(Err(ContentError::Stopping))
    }
}
