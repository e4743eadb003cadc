//! Commits a source's new, changed and removed files in one log entry, so that clients see all or none of them.
//!
//! A change that does not fit into one entry takes several. New files then come first and removals last,
//! so that no file names one that is missing.

use std::collections::BTreeMap;
use std::error::Error;

use base::error_chain;
use bytes::Bytes;
use futures::Stream;
use replication::{Leadership, NodeId};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{Command, ContentHash, NewFile, Outcome};
use tokio::time::timeout;

use super::forward::{DeclineKind, Declined, LEADER_WAIT};
use super::peer::{ContentResponse, Request, encode_request, next_response};
use super::{ExpectedContent, FileLimits, FilesOf, Group, Pin, PutError, PutMode};

/// Maximum number of files in one log entry. With the longest names, it then has a third of the largest allowed size.
pub const FILES_PER_ENTRY_MAX: usize = 10_000;

/// The files of a change whose content is on this member's disk, but which are not in the log yet.
pub struct StagedChange<'a, G: Group> {
    files: &'a FilesOf<G>,
    source: String,
    added: Vec<NewFile>,
    replaced: Vec<NewFile>,
    pins: BTreeMap<ContentHash, Pin<G>>,
    /// The content of the last [`StagedChange::preload`].
    preloaded: Vec<Pin<G>>,
    /// Bytes of the staged content that the group does not have yet.
    new_bytes: u64,
}

/// The part of a change that goes into one log entry. Members exchange it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) source: String,
    /// The member that has the content of `put`.
    pub(super) holder: NodeId,
    pub(super) put: Vec<NewFile>,
    pub(super) remove: Vec<FilePath>,
}

impl<'a, G: Group> StagedChange<'a, G> {
    /// Starts an empty change on behalf of `source`.
    pub fn new(files: &'a FilesOf<G>, source: &str) -> Self {
        Self {
            files,
            source: source.to_owned(),
            added: Vec::new(),
            replaced: Vec::new(),
            pins: BTreeMap::new(),
            preloaded: Vec::new(),
            new_bytes: 0,
        }
    }

    /// Whether this member's disk lacks the content.
    #[must_use]
    pub fn lacks(&self, content: &ContentHash) -> bool {
        !self.files.inner.store.contains(content)
    }

    /// Writes a few MiB of small contents to the members' disks in one batch, so that [`StagedChange::add_known`] and the
    /// commit find them there. Returns whether a quorum has them; if not, [`StagedChange::add`] or the commit tells why.
    pub async fn preload(&mut self, contents: Vec<Bytes>) -> bool {
        if self
            .check_bytes(contents.iter().map(|bytes| bytes.len() as u64).sum())
            .is_err()
        {
            return false;
        }
        let (pins, is_replicated) = tokio::join!(
            self.files.store_all(contents.clone()),
            self.files.send_all(contents)
        );
        pins.map(|pins| self.preloaded = pins).is_ok() && is_replicated
    }

    /// Adds a file if its content is on this member's disk already, as after a rename. Returns whether it is.
    ///
    /// # Errors
    /// When the group has no room for the change with this file.
    pub fn add_known(&mut self, path: &FilePath, content: ContentHash) -> Result<bool, PutError> {
        let _pin = self.files.pin(content);
        let size = self.files.inner.store.size(&content);
        let recorded = self.files.inner.group.local(|state| state.content_size(&content));
        match size.filter(|size| recorded.is_none_or(|recorded| recorded == *size)) {
            Some(size) => self.push(path, (content, size)).map(|()| true),
            None => Ok(false),
        }
    }

    /// Receives a file onto this member's disk, and adds it.
    ///
    /// # Errors
    /// See [`PutError`]. The change stays as it was.
    pub async fn add<S, E>(
        &mut self,
        path: &FilePath,
        bytes: S,
        expected: ExpectedContent,
    ) -> Result<(), PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let files = self.files;
        if let Some(size) = expected.size.filter(|_| self.new_bytes > 0) {
            self.check_bytes(size)?;
        }
        let staged = files
            .stage(path, bytes, expected, PutMode::Of(&self.source))
            .await?;
        self.push(path, staged.stored)
    }

    /// Checks the limits for each file, because the commit could only refuse all files together.
    fn push(&mut self, path: &FilePath, (content, size): (ContentHash, u64)) -> Result<(), PutError> {
        let (exists, count, is_referenced) = self.files.inner.group.local(|state| {
            let is_referenced = state.content_size(&content).is_some();
            (state.lookup(path).is_some(), state.files().len(), is_referenced)
        });
        let files_max = self.files.limits().files_max;
        if !exists && count + self.added.len() >= usize::try_from(files_max).unwrap_or(usize::MAX) {
            return Err(PutError::TooManyFiles { files_max });
        }
        if !is_referenced && !self.pins.contains_key(&content) {
            self.check_bytes(size)?;
            self.new_bytes += size;
        }
        self.pins
            .entry(content)
            .or_insert_with(|| self.files.pin(content));
        let files = if exists {
            &mut self.replaced
        } else {
            &mut self.added
        };
        files.push(NewFile {
            path: path.clone(),
            content,
            size,
        });
        Ok(())
    }

    fn check_bytes(&self, size: u64) -> Result<(), PutError> {
        let free = self.files.free().saturating_sub(self.new_bytes);
        if size <= free {
            return Ok(());
        }
        Err(PutError::TooLarge {
            content_bytes_max: self.files.limits().content_bytes_max,
            free,
        })
    }

    /// Leaves out the files that would replace existing ones.
    pub fn keep_only_additions(&mut self) {
        self.replaced.clear();
    }

    /// The staged files, new names first.
    pub fn files(&self) -> impl Iterator<Item = &NewFile> {
        self.added.iter().chain(&self.replaced)
    }

    /// Stores the staged files and removes those in `remove`. Works on any member.
    ///
    /// # Errors
    /// When the group has no leader, quorum or room. The change may have been committed nevertheless.
    pub async fn commit(&self, remove: &[FilePath]) -> Result<(), Declined> {
        let group = &self.files.inner.group;
        let (mut put, mut remove) = (self.files().cloned(), remove.iter().cloned());
        loop {
            let put: Vec<_> = put.by_ref().take(FILES_PER_ENTRY_MAX).collect();
            let remove: Vec<_> = remove.by_ref().take(FILES_PER_ENTRY_MAX - put.len()).collect();
            if put.is_empty() && remove.is_empty() {
                return Ok(());
            }
            let change = Change {
                source: self.source.clone(),
                holder: group.id(),
                put,
                remove,
            };
            match self.files.change_via_leader(change.clone()).await {
                // A full disk still has room for the small entries of single removals.
                Err(declined) if declined.kind == DeclineKind::NoRoom && change.put.is_empty() => {
                    for path in change.remove {
                        let removed = self.files.remove_anywhere(&change.source, path).await;
                        removed.map_err(failed)?;
                    }
                }
                committed => committed?,
            }
        }
    }
}

impl<G: Group> FilesOf<G> {
    /// Has the leader commit `change`, and waits until this member has applied the entry.
    async fn change_via_leader(&self, change: Change) -> Result<(), Declined> {
        let role = *self.inner.group.leadership().borrow();
        let Leadership::Follower { leader } = role else {
            return self.commit_change(change).await.map(drop);
        };
        self.request_change(leader, &Request::ChangeFrom(change)).await
    }

    /// Sends a request to the leader, and waits until this member has applied the resulting entry.
    pub(super) async fn request_change(
        &self,
        leader: Option<NodeId>,
        request: &Request,
    ) -> Result<(), Declined> {
        let (leader, request) = (leader.ok_or_else(Declined::no_leader)?, encode_request(request));
        let mut replies = self.ask(leader, request).await.map_err(failed)?;
        loop {
            match next_response(&mut replies).await.map_err(failed)? {
                ContentResponse::Working => {}
                ContentResponse::Changed { index } => {
                    let mut applied = self.inner.group.applied();
                    // The change is committed even if this wait times out.
                    timeout(LEADER_WAIT, applied.wait_for(|applied| *applied >= index))
                        .await
                        .ok();
                    return Ok(());
                }
                ContentResponse::Declined(declined) => return Err(declined),
                other => return Err(failed(format!("unexpected response {other:?}"))),
            }
        }
    }

    /// Handles [`Request::ChangeFrom`] on the leader.
    pub(super) async fn handle_change(&self, change: Change) -> ContentResponse {
        match self.commit_change(change).await {
            Ok(index) => ContentResponse::Changed { index },
            Err(declined) => ContentResponse::Declined(declined),
        }
    }

    /// Returns the log index of the change. Leader only.
    async fn commit_change(&self, change: Change) -> Result<u64, Declined> {
        let Change {
            source,
            holder,
            put,
            remove,
        } = change;
        self.check_leads()?;
        let _pins: Vec<_> = put.iter().map(|file| self.pin(file.content)).collect();
        for file in &put {
            let obtained = self.obtain(file.content, Some(file.size), Some(holder)).await;
            obtained.map_err(|error| failed(error_chain(&error)))?;
        }
        let _accepted = self.review(&put, &remove, PutMode::Of(&source)).await?;
        self.replicate_all(&put).await?;
        let FileLimits {
            files_max,
            content_bytes_max,
        } = self.limits();
        let actor = PutMode::Of(&source).actor(self.inner.group.format());
        let command = Command::ChangeFrom {
            source,
            put,
            remove,
            files_max,
            content_bytes_max,
        };
        match self.propose_by(actor, command).await.map_err(PutError::Propose)? {
            Outcome::Put { version, .. } => Ok(version),
            Outcome::TooManyFiles => Err(PutError::TooManyFiles { files_max }.into()),
            _ => Err(self.too_large().into()),
        }
    }
}

fn failed(reason: String) -> Declined {
    Declined::new(DeclineKind::Failed, reason)
}
