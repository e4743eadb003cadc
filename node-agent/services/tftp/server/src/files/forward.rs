//! Lets any member accept a put: the member stores the content, then asks the leader to commit the file.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::Stream;
use replication::ProposeError;
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, NewFile};
use tokio::time::{sleep, timeout};

use super::peer::{ContentResponse, Handled, Request, encode_request, unexpected};
use super::{BodyError, ExpectedContent, FetchError, FilesOf, Group, PutError, PutMode, SENDERS_FORMAT};
use crate::content::ContentError;

/// How long a member waits for a leader to accept a file. It covers several elections.
const LEADER_WAIT: Duration = Duration::from_secs(15);
/// Delay before the request to the leader is retried.
const LEADER_RETRY: Duration = Duration::from_millis(200);

/// A put whose content is on the disk of the member that received it from the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ForwardedPut {
    path: FilePath,
    content: ContentHash,
    size: u64,
    /// Whether the put may overwrite an existing file.
    overwrite: bool,
}

impl ForwardedPut {
    pub(super) const fn mode(&self, sender: Option<IpAddr>) -> PutMode<'static> {
        PutMode::unless_exists(self.overwrite, sender)
    }
}

/// Why a forwarded put failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declined {
    /// The cause, which decides the client's error code.
    pub kind: DeclineKind,
    /// The error message for the client.
    pub reason: String,
}

/// The kind of a failed put, which determines the HTTP status. Members exchange it, so only append variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeclineKind {
    /// The file exists and may not be overwritten.
    Exists,
    /// A size limit is reached, or the disk is full.
    NoRoom,
    /// The data differs from what the client declared, the client disconnected, or a template or table is faulty.
    Broken,
    /// The member that received the request is not the leader.
    NoLeader,
    /// A retry may succeed. The file may already have been stored.
    Failed,
}

impl Declined {
    pub(super) fn new(kind: DeclineKind, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { kind, reason }
    }

    pub(super) fn no_leader() -> Self {
        Self::new(
            DeclineKind::NoLeader,
            "the group has no leader now: try again later",
        )
    }

    pub(super) fn failed(reason: String) -> Self {
        Self::new(DeclineKind::Failed, reason)
    }
}

impl From<FetchError> for Declined {
    fn from(error: FetchError) -> Self {
        Self::failed(error_chain(&error))
    }
}

impl From<PutError> for Declined {
    fn from(error: PutError) -> Self {
        let kind = match &error {
            PutError::Exists | PutError::OfAnother | PutError::OfSource(_) => DeclineKind::Exists,
            PutError::TooLarge { .. }
            | PutError::TooManyFiles { .. }
            | PutError::Store(ContentError::DiskFull { .. })
            | PutError::Propose(ProposeError::StorageFull) => DeclineKind::NoRoom,
            PutError::Receive(_)
            | PutError::Faulty(_)
            | PutError::SizeDiffers { .. }
            | PutError::HashDiffers { .. } => DeclineKind::Broken,
            PutError::Propose(ProposeError::NotLeader { .. }) => return Self::no_leader(),
            PutError::Store(_) | PutError::NoQuorum { .. } | PutError::Propose(_) => DeclineKind::Failed,
        };
        Self::new(kind, error_chain(&error))
    }
}

impl<G: Group> FilesOf<G> {
    /// Like [`FilesOf::put`], but works on any member and waits out an election. On success the file is also visible in
    /// this member's state.
    pub async fn put_via_leader(
        &self,
        path: FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        declared: Option<u64>,
        (overwrite, sender): (bool, IpAddr),
    ) -> Result<FileVersion, Declined> {
        let expected = ExpectedContent::size(declared);
        let mode = PutMode::unless_exists(overwrite, Some(sender));
        let (staged, _permit) = self.stage(&path, bytes, expected, mode).await?;
        let (content, size) = (staged.content, staged.size);
        let file = ForwardedPut {
            path,
            content,
            size,
            overwrite,
        };
        let mut leadership = self.inner.group.leadership();
        let mut wait = pin!(sleep(LEADER_WAIT));
        loop {
            leadership.mark_unchanged();
            match self.commit_at_leader(&file, sender).await {
                Err(declined) if declined.kind == DeclineKind::NoLeader => tokio::select! {
                    _ = leadership.changed() => {}
                    () = sleep(LEADER_RETRY) => {}
                    () = &mut wait => return Err(declined),
                },
                committed => return committed,
            }
        }
    }

    /// Has the leader commit a file, whose content the caller keeps pinned. Waits until this member has applied the entry.
    async fn commit_at_leader(&self, file: &ForwardedPut, sender: IpAddr) -> Result<FileVersion, Declined> {
        let leader = self.leader().ok_or_else(Declined::no_leader)?;
        // Send the content first. That step is idempotent, so it can be retried safely if the leader fails.
        if leader != self.inner.group.id()
            && let Err(reason) = self.request_hold(leader, file.content, file.size).await
        {
            tracing::debug!(
                leader,
                reason,
                "could not send an uploaded file to the leader; retrying"
            );
            let reason = format!("could not send the file to the leader: {reason}");
            return Err(Declined::new(DeclineKind::NoLeader, reason));
        }
        let request = match self.inner.group.format() >= SENDERS_FORMAT {
            true => Request::CommitUpload(file.clone(), sender),
            false => Request::Commit(file.clone()),
        };
        let reason = match self.call(leader, encode_request(&request)).await {
            Ok(ContentResponse::Committed(version)) => {
                self.await_applied(version.version).await;
                return Ok(version);
            }
            Ok(ContentResponse::Declined(declined)) => return Err(declined),
            Ok(other) => unexpected(&other),
            Err(reason) => reason,
        };
        let text = format!("it is unknown whether the file was stored ({reason}): upload it again");
        Err(Declined::failed(text))
    }

    /// Has the leader, which may be this member, make a change. Waits until this member has applied the entry.
    pub(super) async fn via_leader(&self, request: &Request) -> Result<(), Declined> {
        let leader = self.leader().ok_or_else(Declined::no_leader)?;
        let response = self.call(leader, encode_request(request)).await;
        match response.map_err(Declined::failed)? {
            ContentResponse::Changed { index } => self.await_applied(index).await,
            ContentResponse::Removed => {}
            ContentResponse::Declined(declined) => return Err(declined),
            other => return Err(Declined::failed(unexpected(&other))),
        }
        Ok(())
    }

    /// The entry is committed even if this wait times out.
    async fn await_applied(&self, index: u64) {
        let mut applied = self.inner.group.applied();
        drop(timeout(LEADER_WAIT, applied.wait_for(|applied| *applied >= index)).await);
    }

    /// Handles [`Request::Commit`] on the leader.
    pub(super) async fn handle_commit(&self, file: &ForwardedPut, mode: PutMode<'_>) -> Handled {
        let (path, content, size) = (file.path.clone(), file.content, file.size);
        let _pin = self.pin(content);
        self.check_leads()?;
        // The requesting member has already sent the content. Fetch it again if it has disappeared from this disk
        // since.
        self.obtain(content, Some(size), None).await?;
        let (version, _) = self.commit_file(NewFile { path, content, size }, mode).await?;
        Ok(ContentResponse::Committed(version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::change::Change;
    use crate::files::peer::encode;

    /// Members of different versions exchange these messages during a rolling upgrade.
    #[test]
    fn messages_keep_their_bytes() {
        let (content, aa) = (ContentHash([0xaa; 32]), "aa".repeat(32));
        let request = Request::Commit(ForwardedPut {
            path: FilePath::try_new("a").unwrap(),
            content,
            size: 300,
            overwrite: true,
        });
        assert_eq!(
            hex::encode(encode_request(&request)),
            format!("01040161{aa}ac0201")
        );
        let committed = ContentResponse::Committed(FileVersion {
            content,
            size: 300,
            version: 7,
            modified_unix_ms: 1,
        });
        assert_eq!(hex::encode(encode(&committed)), format!("07{aa}ac020701"));
        let change = Request::ChangeFrom(Change {
            source: "s".to_owned(),
            holder: 2,
            put: vec![NewFile {
                path: FilePath::try_new("a").unwrap(),
                content,
                size: 300,
            }],
            remove: vec![FilePath::try_new("b").unwrap()],
        });
        assert_eq!(
            hex::encode(encode_request(&change)),
            format!("0107017302010161{aa}ac02010162")
        );
        assert_eq!(
            hex::encode(encode(&ContentResponse::Changed { index: 7 })),
            "0a07"
        );
        let declined = ContentResponse::Declined(Declined::new(DeclineKind::NoRoom, "no"));
        assert_eq!(hex::encode(encode(&declined)), "0801026e6f");
    }
}
