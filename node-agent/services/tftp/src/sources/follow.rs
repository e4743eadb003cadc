//! The task of one source: syncs it while this member is responsible, and compares it with the group otherwise.

use std::time::Duration;

use tokio::time::sleep;

use super::Sources;
use super::source::{Copies, Source};
use super::sync::{SourceSync, SyncOutcome};

/// After this many scans, a source that keeps changing or failing no longer delays the member's readiness.
const INITIAL_SCANS_MAX: u32 = 10;
/// A file is imported once it has been unchanged for this long, which suggests that its writer has finished.
const SETTLE: Duration = Duration::from_secs(1);
/// Delay before the next scan when the group could not store any file.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How often a member checks whether a tied source has become its responsibility.
const DUTY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What this member does with a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    Sync,
    /// Compare the own copy with the group's files.
    Compare,
    /// Raise an alarm, because the source is tied to a name that no member has.
    ReportMissingMember,
    Nothing,
}

/// Does this member's duty for one source. Never returns.
pub(super) async fn follow(mut source: Source, sources: Sources) {
    let (member, copies) = (source.member.clone(), source.copies.clone());
    let duty = || duty(&sources, member.as_deref(), &copies);
    let (mut leadership, mut scans) = (sources.replica.leadership(), 0);
    let mut sync = SourceSync::new(&source, &sources);
    sync.track(&copies).await;
    loop {
        let current = duty();
        let changed = async {
            while duty() == current {
                tokio::select! {
                    Ok(()) = leadership.changed() => {}
                    () = sleep(DUTY_CHECK_INTERVAL) => {}
                }
            }
        };
        let work = async {
            match current {
                Duty::Sync => keep_syncing(&mut source, &mut sync, &sources, &mut scans).await,
                Duty::Compare => keep_comparing(&mut source, &mut sync).await,
                Duty::ReportMissingMember => sync.report_missing(member.as_deref().unwrap_or_default()),
                Duty::Nothing => {}
            }
            std::future::pending().await
        };
        tokio::select! {
            // A former leader must not continue, or it would send its change to the new one.
            biased;
            () = changed => {}
            () = work => {}
        }
        sync.reset();
    }
}

fn duty(sources: &Sources, member: Option<&str>, copies: &Copies) -> Duty {
    let (replica, is_leader) = (&sources.replica, sources.leads());
    let Some(member) = member else {
        return match copies {
            _ if is_leader => Duty::Sync,
            Copies::Same => Duty::Nothing,
            Copies::Lagging | Copies::Independent(_) => Duty::Compare,
        };
    };
    let members = replica.members();
    let mut named = members.iter().filter(|peer| peer.name == member).peekable();
    if named.peek().is_none() && is_leader {
        Duty::ReportMissingMember
    } else if named.any(|peer| peer.id == replica.id()) && replica.is_caught_up() {
        Duty::Sync
    } else {
        Duty::Nothing
    }
}

async fn keep_syncing(source: &mut Source, sync: &mut SourceSync, sources: &Sources, scans: &mut u32) {
    loop {
        let outcome = sync.scan(source).await;
        *scans = scans.saturating_add(1);
        if matches!(outcome, SyncOutcome::Done) || *scans >= INITIAL_SCANS_MAX {
            sources.configured.lock().pending.remove(&sync.name);
        }
        match outcome {
            SyncOutcome::Done => tokio::select! {
                () = source.changed() => {}
                () = sync.wait_for_work() => {}
            },
            SyncOutcome::Unsettled => sleep(SETTLE).await,
            SyncOutcome::Unavailable => sleep(RETRY_AFTER).await,
        }
    }
}

async fn keep_comparing(source: &mut Source, sync: &mut SourceSync) {
    loop {
        let listing = source.scan(super::held::Hashes::new()).await;
        let rescan = async {
            match listing.files.values().all(Option::is_some) {
                true => source.changed().await,
                false => sleep(SETTLE).await,
            }
        };
        tokio::select! {
            biased;
            never = sync.keep_comparing(&listing) => match never {},
            () = rescan => {}
        }
    }
}
