//! Files that clients hand to any member: it keeps the bytes, and the leader enters them into the log.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::Stream;
use replication::{Leadership, NodeId, ProposeError};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::peer::{ContentResponse, Request, encode_request, next_response};
use super::{ExpectedContent, FilesOf, Group, PutError, PutMode};
use crate::content::ContentError;
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion};

/// How long a member looks for a leader that takes a file: several elections.
const LEADER_WAIT: Duration = Duration::from_secs(15);
/// The pause before a leader is asked again.
const LEADER_RETRY: Duration = Duration::from_millis(200);

/// A file whose bytes are on the disk of the member that a client has handed it to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ForwardedPut {
    path: FilePath,
    content: ContentHash,
    size: u64,
    /// Whether it may replace a file of the same name.
    overwrite: bool,
}

/// Why a file that was handed in is not one of the group's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Declined {
    pub(crate) kind: DeclineKind,
    /// In words for the client.
    pub(crate) reason: String,
}

/// What a client can do about it. A wire format between members: variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DeclineKind {
    /// There is a file of that name, which may not be replaced.
    Exists,
    /// There is no room for it.
    NoRoom,
    /// What came is not what was announced, or the sender has gone.
    Broken,
    /// The member that was asked does not lead.
    NoLeader,
    /// Another attempt may succeed. The file may have been stored.
    Failed,
}

impl Declined {
    fn new(kind: DeclineKind, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { kind, reason }
    }

    fn no_leader() -> Self {
        Self::new(
            DeclineKind::NoLeader,
            "the group has no leader now: try again later",
        )
    }

    /// Whether the next leader may take it.
    fn is_retryable(&self) -> bool {
        self.kind == DeclineKind::NoLeader
    }
}

impl From<PutError> for Declined {
    fn from(error: PutError) -> Self {
        let kind = match &error {
            PutError::Exists | PutError::OfAnother => DeclineKind::Exists,
            PutError::TooLarge { .. }
            | PutError::TooManyFiles { .. }
            | PutError::Store(ContentError::DiskFull { .. })
            | PutError::Propose(ProposeError::StorageFull) => DeclineKind::NoRoom,
            PutError::Receive(_) | PutError::SizeDiffers { .. } | PutError::HashDiffers { .. } => {
                DeclineKind::Broken
            }
            PutError::Propose(ProposeError::NotLeader { .. }) => return Self::no_leader(),
            PutError::Store(_) | PutError::NoQuorum { .. } | PutError::Propose(_) => DeclineKind::Failed,
        };
        Self::new(kind, error_chain(&error))
    }
}

impl<G: Group> FilesOf<G> {
    /// As [`FilesOf::put`], but on any member, and while the group has no leader for a moment. When it returns, this member
    /// knows the file, too.
    pub(crate) async fn put_via_leader<S, E>(
        &self,
        path: FilePath,
        bytes: S,
        declared: Option<u64>,
        overwrite: bool,
    ) -> Result<FileVersion, Declined>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let mode = PutMode::unless_exists(overwrite);
        let kept = self
            .stage(&path, bytes, ExpectedContent::size(declared), mode)
            .await?;
        let (content, size) = kept.stored;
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
                Leadership::Leader { .. } => self.commit_forwarded(&file).await,
                Leadership::Follower { leader: Some(leader) } => self.commit_at(leader, &file).await,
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

    async fn commit_forwarded(&self, file: &ForwardedPut) -> Result<FileVersion, Declined> {
        let mode = PutMode::unless_exists(file.overwrite);
        let stored = (file.content, file.size);
        Ok(self.commit_file(file.path.clone(), stored, mode).await?)
    }

    /// Has another member, which leads, enter a file, and waits until this one knows it.
    async fn commit_at(&self, leader: NodeId, file: &ForwardedPut) -> Result<FileVersion, Declined> {
        // The bytes first: that can be tried as often as it takes, so a leader that is lost meanwhile loses nothing.
        if let Err(reason) = self.request_hold(leader, file.content, file.size).await {
            tracing::debug!(leader, reason, "the leader does not take a file yet");
            return Err(Declined::new(
                DeclineKind::NoLeader,
                format!("the leader does not take the file: {reason}"),
            ));
        }
        let outcome_unknown = |reason: String| {
            let text = format!("the file may have been stored or not ({reason}): send it again");
            Declined::new(DeclineKind::Failed, text)
        };
        let request = encode_request(&Request::Commit(file.clone()));
        let mut replies = self.ask(leader, request).await.map_err(outcome_unknown)?;
        loop {
            match next_response(&mut replies).await.map_err(outcome_unknown)? {
                ContentResponse::Working => {}
                ContentResponse::Committed(version) => {
                    let mut applied = self.inner.group.applied();
                    let here = applied.wait_for(|applied| *applied >= version.version);
                    // The group has it in any case.
                    timeout(LEADER_WAIT, here).await.ok();
                    return Ok(version);
                }
                ContentResponse::Declined(declined) => return Err(declined),
                other => return Err(outcome_unknown(format!("unexpected answer {other:?}"))),
            }
        }
    }

    /// What a leader answers to [`Request::Enter`].
    pub(super) async fn handle_commit(&self, file: &ForwardedPut) -> ContentResponse {
        let _pin = self.pin(file.content);
        if let Err(error) = self.check_leads() {
            return ContentResponse::Declined(error.into());
        }
        // The member that asks has sent the bytes before. They may have been lost on this disk since.
        if let Err(error) = self.obtain(file.content, Some(file.size), None).await {
            return ContentResponse::Declined(Declined::new(DeclineKind::Failed, error_chain(&error)));
        }
        match self.commit_forwarded(file).await {
            Ok(version) => ContentResponse::Committed(version),
            Err(declined) => ContentResponse::Declined(declined),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::peer::encode_response;

    /// Members of two versions talk to each other during an upgrade.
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
        let declined = ContentResponse::Declined(Declined::new(DeclineKind::NoRoom, "no"));
        assert_eq!(hex::encode(encode_response(&declined)), "0801026e6f");
    }
}
