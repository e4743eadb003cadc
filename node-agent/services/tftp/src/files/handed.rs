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

use super::peer::{Answer, Request, encode_request, next_answer};
use super::{FilesOf, Group, Promised, PutError, PutTerms};
use crate::content::ContentError;
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion};

/// How long a member looks for a leader that takes a file: several elections.
const LEADER_WAIT: Duration = Duration::from_secs(15);
/// The pause before a leader is asked again.
const LEADER_RETRY: Duration = Duration::from_millis(200);

/// A file whose bytes are on the disk of the member that a client has handed it to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Handed {
    path: FilePath,
    content: ContentHash,
    size: u64,
    /// Whether it may replace a file of the same name.
    overwrite: bool,
}

/// Why a file that was handed in is not one of the group's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Declined {
    pub(crate) why: Why,
    /// In words for the client.
    pub(crate) reason: String,
}

/// What a client can do about it. A wire format between members: variants are only appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Why {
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
    fn new(why: Why, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self { why, reason }
    }

    fn no_leader() -> Self {
        Self::new(Why::NoLeader, "the group has no leader now: try again later")
    }

    /// Whether the next leader may take it.
    fn waits(&self) -> bool {
        self.why == Why::NoLeader
    }
}

impl From<PutError> for Declined {
    fn from(error: PutError) -> Self {
        let why = match &error {
            PutError::Exists | PutError::OfAnother => Why::Exists,
            PutError::TooLarge { .. }
            | PutError::TooManyFiles { .. }
            | PutError::Store(ContentError::DiskFull { .. })
            | PutError::Propose(ProposeError::StorageFull) => Why::NoRoom,
            PutError::Receive(_) | PutError::SizeDiffers { .. } | PutError::HashDiffers { .. } => Why::Broken,
            PutError::Propose(ProposeError::NotLeader { .. }) => return Self::no_leader(),
            PutError::Store(_) | PutError::NoQuorum { .. } | PutError::Propose(_) => Why::Failed,
        };
        Self::new(why, error_chain(&error))
    }
}

impl<G: Group> FilesOf<G> {
    /// As [`FilesOf::put`], but on any member, and while the group has no leader for a moment. When it returns, this member
    /// knows the file, too.
    pub(crate) async fn hand_in<S, E>(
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
        let terms = PutTerms::unless_exists(overwrite);
        let kept = self.take(&path, bytes, Promised::size(declared), terms).await?;
        let (content, size) = kept.stored;
        let file = Handed {
            path,
            content,
            size,
            overwrite,
        };
        let mut leadership = self.inner.group.leadership();
        let mut wait = pin!(sleep(LEADER_WAIT));
        loop {
            let role = *leadership.borrow_and_update();
            let entered = match role {
                Leadership::Leader { .. } => self.enter_handed(&file).await,
                Leadership::Follower { leader: Some(leader) } => self.enter_at(leader, &file).await,
                Leadership::Follower { leader: None } => Err(Declined::no_leader()),
            };
            match entered {
                Err(declined) if declined.waits() => tokio::select! {
                    _ = leadership.changed() => {}
                    () = sleep(LEADER_RETRY) => {}
                    () = &mut wait => return Err(declined),
                },
                entered => return entered,
            }
        }
    }

    async fn enter_handed(&self, file: &Handed) -> Result<FileVersion, Declined> {
        let terms = PutTerms::unless_exists(file.overwrite);
        let stored = (file.content, file.size);
        Ok(self.enter_file(file.path.clone(), stored, terms).await?)
    }

    /// Has another member, which leads, enter a file, and waits until this one knows it.
    async fn enter_at(&self, leader: NodeId, file: &Handed) -> Result<FileVersion, Declined> {
        // The bytes first: that can be tried as often as it takes, so a leader that is lost meanwhile loses nothing.
        if let Err(reason) = self.ask_hold(leader, file.content, file.size).await {
            tracing::debug!(leader, reason, "the leader does not take a file yet");
            return Err(Declined::new(
                Why::NoLeader,
                format!("the leader does not take the file: {reason}"),
            ));
        }
        let unsettled = |reason: String| {
            let text = format!("the file may have been stored or not ({reason}): send it again");
            Declined::new(Why::Failed, text)
        };
        let request = encode_request(&Request::Enter(file.clone()));
        let mut replies = self.ask(leader, request).await.map_err(unsettled)?;
        loop {
            match next_answer(&mut replies).await.map_err(unsettled)? {
                Answer::Working => {}
                Answer::Entered(version) => {
                    let mut applied = self.inner.group.applied();
                    let here = applied.wait_for(|applied| *applied >= version.version);
                    // The group has it in any case.
                    timeout(LEADER_WAIT, here).await.ok();
                    return Ok(version);
                }
                Answer::Declined(declined) => return Err(declined),
                other => return Err(unsettled(format!("unexpected answer {other:?}"))),
            }
        }
    }

    /// What a leader answers to [`Request::Enter`].
    pub(super) async fn answer_enter(&self, file: &Handed) -> Answer {
        let _pin = self.pin(file.content);
        if let Err(error) = self.check_leads() {
            return Answer::Declined(error.into());
        }
        // The member that asks has sent the bytes before. They may have been lost on this disk since.
        if let Err(error) = self.obtain(file.content, Some(file.size), None).await {
            return Answer::Declined(Declined::new(Why::Failed, error_chain(&error)));
        }
        match self.enter_handed(file).await {
            Ok(version) => Answer::Entered(version),
            Err(declined) => Answer::Declined(declined),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::peer::encode_answer;

    /// Members of two versions talk to each other during an upgrade.
    #[test]
    fn messages_keep_their_bytes() {
        let (content, aa) = (ContentHash([0xaa; 32]), "aa".repeat(32));
        let request = Request::Enter(Handed {
            path: FilePath::try_new("a").unwrap(),
            content,
            size: 300,
            overwrite: true,
        });
        assert_eq!(
            hex::encode(encode_request(&request)),
            format!("01040161{aa}ac0201")
        );
        let entered = Answer::Entered(FileVersion {
            content,
            size: 300,
            version: 7,
            modified_unix_ms: 1,
        });
        assert_eq!(hex::encode(encode_answer(&entered)), format!("07{aa}ac020701"));
        let declined = Answer::Declined(Declined::new(Why::NoRoom, "no"));
        assert_eq!(hex::encode(encode_answer(&declined)), "0801026e6f");
    }
}
