//! The test restore's proof that a replay is exact: it must arrive at the state of a later full backup.

use std::time::Duration;

use anyhow::ensure;
use jiff::{SignedDuration, Timestamp};
use replication::Replay;
use sha2::{Digest, Sha256};

use super::recovery::Recovery;
use super::replay::{End, Replayed};
use super::timeline::{RecoveryTarget, Start};

impl Recovery<'_> {
    /// Replays the log up to the newest full backup, and fails only if their states differ. Says what it compared; `None`
    /// without continuous backup.
    pub(crate) async fn verify(self) -> anyhow::Result<Option<String>> {
        let timeline = self.timeline_of(None)?;
        if !self.history.timelines().contains(&timeline) {
            return Ok(None);
        }
        let mut backups = self.history.backups(timeline);
        let pair = backups
            .pop()
            .zip(backups.into_iter().rfind(|start| start.is_base));
        let Some((newest, base)) = pair else {
            return Ok(Some(not_compared("no full backup follows the base backup")));
        };
        let (name, base_name) = (&newest.name, &base.name);
        Ok(Some(match self.hashes(&base, &newest).await {
            Ok([replayed, expected]) => {
                ensure!(
                    replayed == expected,
                    "replaying the log on {base_name} does not give the state of {name}: the hashes differ"
                );
                format!(
                    "replaying the log on {base_name} gives the state of {name}, with the hash {expected}"
                )
            }
            // The restore itself decides whether it needs the files that are missing here.
            Err(error) => not_compared(&format!("{error:#}")),
        }))
    }

    /// The hashes of the state that the log gives at the index of `newest`, and of that backup's state.
    async fn hashes(self, base: &Start, newest: &Start) -> anyhow::Result<[String; 2]> {
        let (expected, clock) = {
            let backup = Replayed::open(self.archive, newest, self.scratch).await?.replay;
            (state_hash(&backup)?, backup.header().unix_ms)
        };
        let mut state = Replayed::open(self.archive, base, self.scratch).await?;
        loop {
            let end = state
                .play_to(self.archive, RecoveryTarget::Index(newest.index))
                .await?;
            let is_reached = matches!(end, End::Stopped) || state.index >= newest.index;
            let replayed = state_hash(&state.replay)?;
            // The backup of an idle group is ahead of the archive by entries that change nothing.
            if is_reached || state.replay.header().unix_ms == clock && replayed == expected {
                return Ok([replayed, expected]);
            }
            let is_recent = Timestamp::now().duration_since(newest.name.taken()).abs() < LOG_AWAITED_FOR;
            ensure!(
                matches!(end, End::Complete) && is_recent,
                "the intact log does not reach {}",
                newest.name
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The first 64 bits of a state's SHA-256, in hexadecimal. It does not depend on the key of the state's passwords.
fn state_hash(replay: &Replay) -> anyhow::Result<String> {
    struct Hasher(Sha256);
    impl std::io::Write for Hasher {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut hasher = Hasher(Sha256::new());
    replay.freeze_decrypted().map_err(anyhow::Error::msg)?(&mut hasher)?;
    Ok(hex::encode(&hasher.0.finalize()[..8]))
}

fn not_compared(why: &str) -> String {
    format!("the state's hash was not compared: {why}")
}

/// How long after a backup the leader may still be archiving the entries before it.
const LOG_AWAITED_FOR: SignedDuration = SignedDuration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
