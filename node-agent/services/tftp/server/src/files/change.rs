//! Commits a source's new, changed and removed files in one log entry, so that clients see all or none of them.
//!
//! A change that does not fit into one entry takes several. New files then come first and removals last,
//! so that no file names one that is missing.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::Stream;
use replication::{NodeId, ProposeError};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{Actor, Command, ContentHash, NewFile, Outcome, SourceChange};

use super::forward::{DeclineKind, Declined};
use super::peer::{ContentResponse, Handled, Request};
use super::{BodyError, ExpectedContent, FilesOf, Group, Pin, PutError, PutMode};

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
        let recorded = self.files.local(|state| state.content_size(&content));
        match size.filter(|size| recorded.is_none_or(|recorded| recorded == *size)) {
            Some(size) => self.push(path, (content, size)).map(|()| true),
            None => Ok(false),
        }
    }

    /// Receives a file onto this member's disk, and adds it.
    ///
    /// # Errors
    /// See [`PutError`]. The change stays as it was.
    pub async fn add(
        &mut self,
        path: &FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        expected: ExpectedContent,
    ) -> Result<(), PutError> {
        let files = self.files;
        if let Some(size) = expected.size.filter(|_| self.new_bytes > 0) {
            self.check_bytes(size)?;
        }
        let (staged, _permit) = files
            .stage(path, bytes, expected, PutMode::Of(&self.source))
            .await?;
        self.push(path, (staged.content, staged.size))
    }

    /// Checks the limits for each file, because the commit could only refuse all files together.
    fn push(&mut self, path: &FilePath, (content, size): (ContentHash, u64)) -> Result<(), PutError> {
        let (exists, count, is_referenced) = self.files.local(|state| {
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
            let removals = Vec::from_iter(remove.iter().filter(|_| put.is_empty()).cloned());
            let change = Change {
                source: self.source.clone(),
                holder: group.id(),
                put,
                remove,
            };
            match self.files.via_leader(&Request::ChangeFrom(change)).await {
                // A full disk still has room for the small entries of single removals.
                Err(declined) if declined.kind == DeclineKind::NoRoom && !removals.is_empty() => {
                    for path in removals {
                        self.files
                            .via_leader(&Request::RemoveFrom(self.source.clone(), path))
                            .await?;
                    }
                }
                committed => committed?,
            }
        }
    }
}

impl<G: Group> FilesOf<G> {
    /// Changes what the group knows about a source. Works on any member.
    pub async fn record(&self, source: &str, change: SourceChange) -> Result<(), Declined> {
        self.via_leader(&Request::Record(source.to_owned(), change)).await
    }

    /// Handles [`Request::Record`] on the leader.
    pub(super) async fn handle_record(self, source: String, change: SourceChange) -> Handled {
        let proposed = self.inner.group.propose(Command::Source { source, change }).await;
        match proposed.map_err(PutError::Propose)? {
            Outcome::Put { version, .. } => Ok(ContentResponse::Changed { index: version }),
            _ => Err(PutError::Propose(ProposeError::OutcomeUnknown).into()),
        }
    }

    /// Handles [`Request::RemoveFrom`] on the leader. A file that is already gone is no error.
    pub(super) async fn handle_remove(self, source: String, path: FilePath) -> Handled {
        Ok(match self.remove(path, Actor::Source(source)).await {
            Ok(_) => ContentResponse::Removed,
            Err(error) => ContentResponse::Failed {
                reason: format!("could not commit the removal to the Raft log: {error}"),
            },
        })
    }

    /// Handles [`Request::ChangeFrom`] on the leader.
    pub(super) async fn handle_change(self, change: Change) -> Handled {
        let Change {
            source,
            holder,
            put,
            remove,
        } = change;
        self.check_leads()?;
        let _pins: Vec<_> = put.iter().map(|file| self.pin(file.content)).collect();
        for file in &put {
            self.obtain(file.content, Some(file.size), Some(holder)).await?;
        }
        let _accepted = self.review(&put, &remove, PutMode::Of(&source)).await?;
        self.replicate_all(&put).await?;
        let (actor, limits) = (Actor::Source(source.clone()), self.limits());
        let command = Command::ChangeFrom {
            source,
            put,
            remove,
            limits,
        };
        let (index, _) = self.propose_put(actor, command).await?;
        Ok(ContentResponse::Changed { index })
    }
}
