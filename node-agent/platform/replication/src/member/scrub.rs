//! The scrub: a running member reads its files at a limited rate, and rewrites damaged ones from its state. If the
//! damage has hit a blob of that state, the process ends, and its next start repairs the file from the peers.

use std::fs::File;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use openraft::async_runtime::watch::WatchReceiver as _;
use rustix::fs::{Advice, fadvise};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use wal::{Wal, is_damage};

use crate::contract::repairs::Repaired;
use crate::member::Member;
use crate::raft::running::Running;
use crate::storage::compaction::CompactionStep;
use crate::storage::data_dir::MemberRecord;
use crate::storage::envelope::ChecksumVerifier;
use crate::storage::log_store::stored;
use crate::storage::snapshot::{SnapshotData, describe_damage};

/// The mean read rate during a scrub: a fraction of what any disk can sustain.
const BYTES_PER_SECOND: u64 = 16 << 20;
/// How much of the snapshot is read between two pauses.
const STEP_BYTES: u64 = 1 << 20;
/// The shortest pause between two scrubs.
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// The pause after a scrub is this many times as long as the scrub took, so that a large state costs no more.
const PAUSE_PER_SCRUB: u32 = 200;
/// The longest pause between two scrubs.
const PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// How long a damaged segment may take to become obsolete. That needs a leader, and a snapshot.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const HEALTH_PART: &str = "scrub";

/// Scrubs periodically, and whenever a read has found damage.
pub(crate) async fn keep_scrubbing(member: Arc<Member>, running: Running) {
    let mut due = Instant::now() + PAUSE_MIN;
    loop {
        let is_urgent = timeout(PAUSE_MIN, running.damage.notified()).await.is_ok();
        member.faults.repairs.expire();
        let began = Instant::now();
        if (is_urgent || began >= due) && scrub(&member, &running).await.is_ok() {
            due = Instant::now() + PAUSE_MAX.min(began.elapsed() * PAUSE_PER_SCRUB);
        }
    }
}

/// Verifies and repairs the identity, the snapshot and the log. A member that cannot do so avoids leadership.
pub(crate) async fn scrub(member: &Arc<Member>, running: &Running) -> io::Result<()> {
    let scrubbed = async {
        scrub_snapshot(member, running).await?;
        scrub_log(member, running).await?;
        update_record(member, running).await;
        let member = member.clone();
        blocking(move || member.stored_identity())
            .await?
            .map(drop)
            .map_err(io::Error::other)
    };
    let scrubbed = scrubbed.await;
    match &scrubbed {
        Ok(()) => member.health.well(HEALTH_PART),
        Err(error) => {
            let path = member.data.path().display();
            member.health.trouble(
                HEALTH_PART,
                format!("the data in {path} cannot be verified or repaired ({error}): check that disk"),
            );
        }
    }
    member.eligibility.set_disk_damaged(scrubbed.is_err());
    scrubbed
}

/// Keeps the membership in `member.json` current.
pub(crate) async fn keep_recording(member: Arc<Member>, running: Running) {
    let (mut metrics, mut recorded) = (running.raft.server_metrics(), None);
    loop {
        let current = Some(*metrics.borrow_and_update().membership_config.log_id());
        if std::mem::replace(&mut recorded, current) != current {
            update_record(&member, &running).await;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Writes `member.json` if it is outdated or damaged. A member works without it, so a failure is only logged.
pub(crate) async fn update_record(member: &Member, running: &Running) {
    let turn = member.recording.clone().lock_owned().await;
    let index = |position: Option<wal::Position>| position.map(|position| position.index);
    let record = MemberRecord {
        identity: running.identity,
        service: member.service.to_owned(),
        roster: running.roster(),
        log_reaches: index(running.wal.committed()).min(index(running.wal.last())),
    };
    let (data, repairs) = (member.data.clone(), member.faults.repairs.clone());
    let written = async {
        stored(&running.wal, Wal::flush_then).await?;
        blocking(move || {
            let _turn = turn;
            let found = data.record();
            let is_damaged = found.is_none() && data.has_mark("member.json");
            if found.as_ref() != Some(&record) {
                data.set_record(&record)?;
            }
            if is_damaged {
                repairs.record(Repaired::Identity, "member.json was damaged");
            }
            io::Result::Ok(())
        })
        .await?
    };
    if let Err(error) = written.await {
        warn!(%error, "cannot write member.json, the second copy of this member's identity");
    }
}

async fn pace(bytes: u64) {
    sleep(Duration::from_millis(bytes * 1000 / BYTES_PER_SECOND)).await;
}

async fn scrub_snapshot(member: &Member, running: &Running) -> io::Result<()> {
    let damage = match verify_snapshot(running).await {
        // This process has read or written the file, so an unsupported format is damage too.
        Err(error) if is_damage(&error) || error.kind() == io::ErrorKind::Unsupported => error,
        verified => return verified,
    };
    let (file, applied) = (running.snapshots.clone(), member.applied.clone());
    blocking(move || file.write(&applied.view())).await??;
    member
        .faults
        .repairs
        .record(Repaired::Snapshot, &describe_damage(&damage));
    Ok(())
}

async fn verify_snapshot(running: &Running) -> io::Result<()> {
    let snapshots = running.snapshots.clone();
    let opened = blocking(move || {
        // The page cache would hide damage on the disk.
        let uncache = |file: &File| fadvise(file, 0, None, Advice::DontNeed).unwrap_or(());
        snapshots.open_unchecked().map(|file| file.inspect(uncache))
    });
    let Some(mut file) = opened.await?? else {
        return Ok(());
    };
    let mut check = ChecksumVerifier::default();
    loop {
        let before = check.length();
        (file, check) = blocking(move || {
            let mut part = Vec::new();
            (&file).take(STEP_BYTES).read_to_end(&mut part)?;
            check.take(&part);
            io::Result::Ok((file, check))
        })
        .await??;
        if check.length() == before {
            return blocking(move || SnapshotData::new(file, &check, None).map(drop)).await?;
        }
        pace(check.length() - before).await;
    }
}

async fn scrub_log(member: &Member, running: &Running) -> io::Result<()> {
    for sequence in running.wal.segments() {
        let wal = running.wal.clone();
        match blocking(move || wal.verify(sequence)).await? {
            Ok(bytes) => pace(bytes).await,
            Err(error) if is_damage(&error) => {
                let damage = format!("log segment {sequence:016x}.wal: {error}");
                warn!(damage, "the log is damaged; replacing its entries by a snapshot");
                let compacted = timeout(COMPACTION_TIMEOUT, compact_away(member, running, sequence)).await;
                compacted.map_err(|_| io::Error::other(damage.clone()))??;
                member.faults.repairs.record(Repaired::Log, &damage);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Makes a segment obsolete: takes a snapshot that covers its entries, and purges them.
async fn compact_away(member: &Member, running: &Running, sequence: u64) -> io::Result<()> {
    let leave = |wal: &Wal, done| {
        wal.leave(sequence, done);
        Ok(())
    };
    stored(&running.wal, leave).await?;
    let last = running.wal.last().map_or(0, |last| last.index);
    while running.wal.segments().contains(&sequence) {
        let seen = running.seen(&running.raft.metrics().borrow_watched(), member.applied.weight());
        let purged = running.wal.purged().map_or(0, |purged| purged.index);
        if seen.snapshot > purged {
            running
                .compact(CompactionStep::Purge {
                    upto: seen.snapshot,
                    keep: 0,
                })
                .await;
        } else if seen.applied >= last && seen.applied > seen.snapshot {
            running.compact(CompactionStep::Snapshot).await;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
