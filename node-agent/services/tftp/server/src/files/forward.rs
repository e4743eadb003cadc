//! Lets any member accept a put: the member stores the content, then asks the leader to commit the file.

use std::error::Error;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::Stream;
use replication::{Leadership, NodeId, ProposeError};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, NewFile};
use tokio::time::{sleep, timeout};

use super::peer::{ContentResponse, Request, encode_request, next_response};
use super::{ExpectedContent, FilesOf, Group, PutError, PutMode, RemoveError, SENDERS_FORMAT};
use crate::content::ContentError;

/// How long a member waits for a leader to accept a file. It covers several elections.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(15);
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

    /// Whether to retry once a leader is available.
    fn is_retryable(&self) -> bool {
        self.kind == DeclineKind::NoLeader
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
    pub async fn put_via_leader<S, E>(
        &self,
        path: FilePath,
        bytes: S,
        declared: Option<u64>,
        (overwrite, sender): (bool, IpAddr),
    ) -> Result<FileVersion, Declined>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let expected = ExpectedContent::size(declared);
        let kept = self
            .stage(
                &path,
                bytes,
                expected,
                PutMode::unless_exists(overwrite, Some(sender)),
            )
            .await?;
        let (content, size) = kept.stored;
        self.commit_via_leader(NewFile { path, content, size }, (overwrite, sender))
            .await
    }

    /// Has the leader commit a file, whose content the caller keeps pinned on this member.
    async fn commit_via_leader(
        &self,
        NewFile { path, content, size }: NewFile,
        (overwrite, sender): (bool, IpAddr),
    ) -> Result<FileVersion, Declined> {
        let file = ForwardedPut {
            path,
            content,
            size,
            overwrite,
        };
        let mut leadership = self.inner.group.leadership();
        let mut wait = pin!(sleep(LEADER_WAIT));
        loop {
            let role = *leadership.borrow_and_update();
            let committed = match role {
                Leadership::Leader { .. } => self.commit_forwarded(&file, file.mode(Some(sender))).await,
                Leadership::Follower { leader: Some(leader) } => self.commit_at(leader, &file, sender).await,
                Leadership::Follower { leader: None } => Err(Declined::no_leader()),
            };
            match committed {
                Err(declined) if declined.is_retryable() => tokio::select! {
                    _ = leadership.changed() => {}
                    () = sleep(LEADER_RETRY) => {}
                    () = &mut wait => return Err(declined),
                },
                committed => return committed,
            }
        }
    }

    async fn commit_forwarded(
        &self,
        file: &ForwardedPut,
        mode: PutMode<'_>,
    ) -> Result<FileVersion, Declined> {
        let stored = (file.content, file.size);
        Ok(self.commit_file(file.path.clone(), stored, mode).await?.0)
    }

    /// Requests that `leader` commit the file, and waits until this member has applied the entry.
    async fn commit_at(
        &self,
        leader: NodeId,
        file: &ForwardedPut,
        sender: IpAddr,
    ) -> Result<FileVersion, Declined> {
        // Send the content first. That step is idempotent, so it can be retried safely if the leader fails.
        if let Err(reason) = self.request_hold(leader, file.content, file.size).await {
            tracing::debug!(
                leader,
                reason,
                "could not send an uploaded file to the leader; retrying"
            );
            return Err(Declined::new(
                DeclineKind::NoLeader,
                format!("could not send the file to the leader: {reason}"),
            ));
        }
        let outcome_unknown = |reason: String| {
            let text = format!("it is unknown whether the file was stored ({reason}): upload it again");
            Declined::new(DeclineKind::Failed, text)
        };
        let request = encode_request(&match self.inner.group.format() >= SENDERS_FORMAT {
            true => Request::CommitUpload(file.clone(), sender),
            false => Request::Commit(file.clone()),
        });
        let mut replies = self.ask(leader, request).await.map_err(outcome_unknown)?;
        loop {
            match next_response(&mut replies).await.map_err(outcome_unknown)? {
                ContentResponse::Working => {}
                ContentResponse::Committed(version) => {
                    let mut applied = self.inner.group.applied();
                    let here = applied.wait_for(|applied| *applied >= version.version);
                    // The file is committed even if this wait times out.
                    timeout(LEADER_WAIT, here).await.ok();
                    return Ok(version);
                }
                ContentResponse::Declined(declined) => return Err(declined),
                other => return Err(outcome_unknown(format!("unexpected response {other:?}"))),
            }
        }
    }

    /// Handles [`Request::Commit`] on the leader.
    pub(super) async fn handle_commit(&self, file: &ForwardedPut, mode: PutMode<'_>) -> ContentResponse {
        let _pin = self.pin(file.content);
        if let Err(error) = self.check_leads() {
            return ContentResponse::Declined(error.into());
        }
        // The requesting member has already sent the content. Fetch it again if it has disappeared from this disk
        // since.
        if let Err(error) = self.obtain(file.content, Some(file.size), None).await {
            return ContentResponse::Declined(Declined::new(DeclineKind::Failed, error_chain(&error)));
        }
        match self.commit_forwarded(file, mode).await {
            Ok(version) => ContentResponse::Committed(version),
            Err(declined) => ContentResponse::Declined(declined),
        }
    }

    /// Like [`FilesOf::remove_from`], on any member. A file that is already gone is no error.
    pub(super) async fn remove_anywhere(&self, source: &str, path: FilePath) -> Result<(), String> {
        let role = *self.inner.group.leadership().borrow();
        let mut response = ContentResponse::Working;
        if let Leadership::Follower { leader: Some(leader) } = role {
            let request = encode_request(&Request::RemoveFrom(source.to_owned(), path));
            let mut replies = self.ask(leader, request).await?;
            while response == ContentResponse::Working {
                response = next_response(&mut replies).await?;
            }
        } else {
            response = self.handle_remove(source, path).await;
        }
        match response {
            ContentResponse::Removed => Ok(()),
            ContentResponse::Failed { reason } => Err(reason),
            other => Err(format!("unexpected response {other:?}")),
        }
    }

    /// Handles [`Request::RemoveFrom`] on the leader.
    pub(super) async fn handle_remove(&self, source: &str, path: FilePath) -> ContentResponse {
        match self.remove_from(source, path).await {
            Ok(()) | Err(RemoveError::NotFound(_)) => ContentResponse::Removed,
            Err(error) => ContentResponse::Failed {
                reason: error_chain(&error),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::change::Change;
    use crate::files::peer::encode_response;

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
        assert_eq!(
            hex::encode(encode_response(&committed)),
            format!("07{aa}ac020701")
        );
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
            hex::encode(encode_response(&ContentResponse::Changed { index: 7 })),
            "0a07"
        );
        let declined = ContentResponse::Declined(Declined::new(DeclineKind::NoRoom, "no"));
        assert_eq!(hex::encode(encode_response(&declined)), "0801026e6f");
    }
}
