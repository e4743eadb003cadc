//! Moves files to the trash and back, expires them, and copies the trash's content to new members.

use std::collections::BTreeSet;
use std::time::Duration;

use replication::ProposeError;
use tftp_core::state::{Actor, Command, ContentHash, NewFile, Outcome};
use tokio::time::sleep;

use super::{FilesOf, Group, PutError};

/// How long a version stays in the trash, in milliseconds.
pub(super) const KEPT_MS: u64 = 7 * 24 * 3600 * 1000;

/// How often a member fetches the trash's content that it lacks.
const FETCH_EVERY: Duration = Duration::from_secs(30);

/// The number of those intervals between two expiries: one hour.
const FETCHES_PER_EXPIRY: u32 = 120;

/// A fetch must leave this many bytes beyond the disk's reserve, or the next put would delete its content again.
const FETCH_MARGIN_BYTES: u64 = 64 << 20;

impl<G: Group> FilesOf<G> {
    /// Proposes a change of files. What it removes or overwrites goes to the trash.
    pub(super) async fn propose_by(&self, actor: Actor, command: Command) -> Result<Outcome, ProposeError> {
        Box::pin(self.replicate_restored()).await?;
        let command = Box::new(command);
        self.inner.group.propose(Command::By { actor, command }).await
    }

    /// Makes these versions in the trash the current ones, in one step. Returns the IDs of those that were left out
    /// because they were purged, or no reachable member has their content. Leader only.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn undelete(&self, wanted: &[u64]) -> Result<Vec<u64>, PutError> {
        self.check_leads()?;
        let (mut ids, mut files, mut pins, mut lost) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for &id in wanted {
            let file = self.local(|state| state.trashed(id).map(NewFile::from));
            pins.extend(file.as_ref().map(|file| self.pin(file.content)));
            match file {
                Some(file) if self.obtain_intact(&file).await => {
                    ids.push(id);
                    files.push(file);
                }
                _ => lost.push(id),
            }
        }
        if ids.is_empty() {
            return Ok(lost);
        }
        self.replicate_all(&files).await?;
        let limits = self.limits();
        self.propose_put(Actor::Undelete, Command::Undelete { ids, limits })
            .await?;
        Ok(lost)
    }

    /// Returns whether this member has, or could fetch, an intact copy. The scrub does not read the trash.
    async fn obtain_intact(&self, file: &NewFile) -> bool {
        let store = &self.inner.store;
        let is_checked = !store.contains(&file.content) || store.verify(file.content).await.is_ok();
        is_checked && self.obtain(file.content, Some(file.size), None).await.is_ok()
    }

    /// Removes these versions from the trash. Garbage collection then deletes their content. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn purge(&self, ids: Vec<u64>) -> Result<(), ProposeError> {
        if ids.is_empty() {
            return Ok(());
        }
        self.inner.group.propose(Command::Purge { ids }).await.map(drop)
    }

    pub(super) async fn keep_trash(&self) {
        loop {
            let mut tried = BTreeSet::new();
            for _ in 0..FETCHES_PER_EXPIRY {
                sleep(FETCH_EVERY).await;
                self.fetch_trash(&mut tried).await;
            }
            self.expire_trash(self.inner.group.unix_ms()).await;
        }
    }

    pub(super) async fn expire_trash(&self, now_ms: u64) {
        let expired = self.local(|state| {
            let expired = state
                .trash_after(0)
                .take_while(|(_, old)| now_ms.saturating_sub(old.unix_ms) >= KEPT_MS);
            expired.map(|(id, _)| id).collect()
        });
        if self.check_leads().is_ok()
            && let Err(error) = self.purge(expired).await
        {
            tracing::info!(%error, "could not purge the expired files in the trash; retrying in an hour");
        }
    }

    /// Fetches the missing content that fits on the disk and is not in `tried`, the newest first.
    pub(super) async fn fetch_trash(&self, tried: &mut BTreeSet<ContentHash>) {
        let trash: Vec<_> = self.local(|state| state.trash_after(0).rev().map(|(_, old)| old.file).collect());
        for file in trash {
            if !self.inner.store.contains(&file.content)
                && tried.insert(file.content)
                && self.shortage(file.size.saturating_add(FETCH_MARGIN_BYTES)) == 0
                && let Err(error) = self.obtain(file.content, Some(file.size), None).await
            {
                tracing::debug!(%error, "could not fetch a file of the trash");
            }
        }
    }
}
