//! The test restore's proof that a replay is exact: it must arrive at the state of a later full backup.

use std::time::Duration;

use anyhow::{bail, ensure};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::recovery::Recovery;
use super::replay::{End, Replayed};
use super::timeline::RecoveryTarget;
use crate::services::state_hash;

impl Recovery<'_> {
    /// Replays the log up to the newest full backup of `group`, and fails if their states differ. Says what it compared.
    pub(crate) async fn verify(self, group: Uuid) -> anyhow::Result<String> {
        let (newest, bases) = (self.history.indexes(group).next_back(), self.history.bases(group));
        let base = newest.and_then(|(name, _)| bases.iter().rfind(|base| base.name != *name));
        let Some(((name, index), base)) = newest.zip(base) else {
            return Ok(
                "the state's hash was not compared, because no full backup follows the base backup"
                    .to_owned(),
            );
        };
        let (expected, clock) = {
            let backup = Replayed::open(self.archive, name, self.scratch).await?.replay;
            (state_hash(&backup)?, backup.header().unix_ms)
        };
        let mut state = Replayed::open(self.archive, &base.name, self.scratch).await?;
        loop {
            let end = state.play_to(self.archive, RecoveryTarget::Index(index)).await?;
            let is_reached = matches!(end, End::Stopped) || state.index >= index;
            // The backup of an idle group is ahead of the archive by entries that change nothing.
            let has_last_command = is_reached || state.replay.header().unix_ms == clock;
            if has_last_command && state_hash(&state.replay)? == expected {
                return Ok(format!(
                    "replaying the log on {} gives the state of {name}, with the hash {expected}",
                    base.name
                ));
            }
            ensure!(
                !is_reached,
                "replaying the log on {} does not give the state of {name}: the hashes differ",
                base.name
            );
            match end {
                End::Unreadable(error) => return Err(error.context("replaying the log")),
                End::Gap if !name.is_base() => bail!("the archive lacks log entry {}", state.index + 1),
                End::Complete if Timestamp::now().duration_since(name.taken()).abs() < LOG_AWAITED_FOR => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                _ => {
                    return Ok(format!(
                        "the state's hash was not compared, because the archived log does not reach {name}"
                    ));
                }
            }
        }
    }
}

/// How long after a backup the leader may still be archiving the entries before it.
const LOG_AWAITED_FOR: SignedDuration = SignedDuration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
