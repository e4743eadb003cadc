//! The one loop of a member without Raft: ask the others, decide (`next.rs`), and bootstrap, join or repair.
//!
//! A request to join makes the leader remove the node id that a repair resumes. So one task does both, in turn.

mod next;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::membership::bootstrap::{self, two_phase};
use crate::membership::recovery::disk::failure;
use crate::membership::repair::Repair;
use next::{Next, Quarantine, next};

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause doubles up to this after each failed repair, which may have transferred a whole snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Runs until Raft has started, which the admin API can bring about too.
pub(crate) async fn run(member: Arc<Member>) {
    let mut failed_repairs = 0;
    while member.running().is_none() {
        let mut pause = PAUSE;
        if let Err(error) = round(&member, failed_repairs).await {
            member.set_alarm(format!("the repair has failed, and is retried: {error}"));
            failed_repairs += 1;
            pause = base::backoff(PAUSE, PAUSE_MAX, failed_repairs);
        }
        sleep(pause).await;
    }
}

/// Takes one step. Only a failed repair is an error.
async fn round(member: &Arc<Member>, failed_repairs: u32) -> std::io::Result<()> {
    // An edge cache is not repaired: it copies its group again.
    let remains = member
        .quarantined()
        .filter(|remains| !is_cache(remains.identity.group_id));
    let is_recovery_requested = remains
        .as_ref()
        .is_some_and(|remains| remains.is_recovery_requested.swap(false, Ordering::Relaxed));
    let repair = async { Some(Repair::survey(member, remains?, failed_repairs).await) };
    let (seeds, repair) = tokio::join!(bootstrap::survey(member), repair);
    let quarantine = repair.as_ref().map(|repair| Quarantine {
        identity: repair.remains.identity,
        survey: &repair.survey,
        is_recovery_requested,
    });
    let step = next(seeds.as_ref(), quarantine);
    let repair = || repair.expect("only a member in quarantine repairs");
    let waiting = match step {
        Next::Idle => Ok(()),
        Next::Wait(why) => Err(why),
        Next::Bootstrap(seeds) => bootstrap::bootstrap(member, seeds).await,
        Next::Begin { group } => two_phase::begin(member, group).await,
        Next::Join { own, at, group } => bootstrap::join(member, own, at, group).await,
        Next::Resume { log, term } => return repair().resume(&log, term).await,
        Next::Merge => return repair().merge().await,
        Next::Salvage => {
            if let Err(error) = repair().salvage().await {
                member.set_alarm(failure(&error));
            }
            Ok(())
        }
    };
    publish(member, waiting.err());
    Ok(())
}

/// Tells the administrator why a member with seeds is in no group.
fn publish(member: &Member, why: Option<String>) {
    if let Some(discovery) = member.bootstrap.get()
        && std::mem::replace(&mut *discovery.waiting_reason(), why.clone()) != why
    {
        if let Some(why) = why {
            info!(why, "this member has not joined a group yet");
        }
        member.changed.send_replace(());
    }
}
