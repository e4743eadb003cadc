//! Repairs a member in quarantine while its group has no leader that could admit it again.
//!
//! The member asks the others what their disks hold (`source.rs`), decides (`plan.rs`), and builds new files from all
//! intact copies (`assembly.rs`, `rebuild.rs`). Raft starts only afterwards, and so sees only intact logs.

mod assembly;
mod plan;
mod rebuild;
pub(crate) mod source;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use base::blocking;
use futures::future::join_all;
use tokio::time::sleep;
use tracing::warn;

use crate::contract::group::Identity;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::remains::{Prospect, Remains};
use crate::membership::recovery::disk::failure;
use crate::membership::start::start_replaced;
use crate::storage::data_dir::StoredIdentity;
use crate::storage::replacement::{Keep, Replacement};
use plan::{Decision, Survey};
use rebuild::Rebuild;
use source::Source;

/// The pause between two surveys.
const PAUSE: Duration = Duration::from_millis(300);
/// The pause doubles up to this after each failed rebuild, which may have transferred a whole snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of addresses that one survey asks: twice the size of the largest group.
const ASKED_MAX: usize = 128;

/// Runs until the member has left quarantine.
pub(crate) async fn repair(member: Arc<Member>) {
    let mut pause = PAUSE;
    while let Some(remains) = member
        .quarantined()
        .filter(|remains| !is_cache(remains.identity.group_id))
    {
        let is_requested = remains.is_recovery_requested.swap(false, Ordering::Relaxed);
        match attempt(&member, &remains, is_requested).await {
            Ok(()) => pause = PAUSE,
            Err(error) if is_requested => member.set_alarm(failure(&error)),
            Err(error) => {
                member.set_alarm(format!("the repair has failed, and is retried: {error}"));
                pause = PAUSE_MAX.min(pause * 2);
            }
        }
        sleep(pause).await;
    }
}

/// Surveys the members, and acts if that is safe. With `is_requested`, the administrator accepts the loss.
async fn attempt(member: &Arc<Member>, remains: &Arc<Remains>, is_requested: bool) -> io::Result<()> {
    let (mut survey, mut sources) = ask(member, remains, false).await;
    let mut decision = survey.decide();
    publish(member, remains, &survey, &decision);
    if !is_requested && matches!(decision, Decision::Rejoin | Decision::Wait(_)) {
        return Ok(());
    }
    let _no_join = member.repair_or_join.lock().await;
    let _turn = member.step.lock().await;
    // A failed join may have stored another identity already.
    let has_joined = member
        .data
        .identity()
        .ok()
        .flatten()
        .is_some_and(|stored| stored.identity != remains.identity);
    if member.running().is_some() || has_joined {
        return Ok(());
    }
    if matches!(decision, Decision::Merge(_)) {
        // A member that holds its turn refuses surveys. So of two that want to create a group, at least one waits.
        (survey, sources) = ask(member, remains, true).await;
        decision = survey.decide();
    }
    let (data, old) = (member.data.clone(), remains.identity);
    let replacement = blocking(move || Replacement::begin(&data)).await??;
    let rebuild = Rebuild {
        member,
        identity: old,
        survey: &survey,
        sources: &sources,
        new: replacement.new.clone(),
    };
    let identity = match decision {
        Decision::Rejoin if is_requested => return Err(io::Error::other("the group has a leader")),
        _ if is_requested => {
            let log = survey.salvage();
            if log.pieces.is_empty() && !matches!(log.base, assembly::Base::Snapshot(..)) {
                return Err(io::Error::other("no intact data is left: restore a backup"));
            }
            warn!(lost = survey.loss(), "disaster recovery salvages the intact data");
            let identity = rebuild.new_group(&log).await?;
            resume(member, replacement, identity, Keep::SetAside(old.group_id)).await?;
            // A member may have stopped since the administrator read the expected loss.
            member.faults.repairs.report_loss(&survey.loss());
            return Ok(());
        }
        Decision::Resume { log, term } => rebuild.same_member(&log, term).await?,
        Decision::Merge(log) => rebuild.new_group(&log).await?,
        Decision::Rejoin | Decision::Wait(_) => return Ok(()),
    };
    resume(
        member,
        replacement,
        identity,
        Keep::UntilCaughtUpWith(identity.group_id),
    )
    .await
}

/// Starts Raft on the new files. A failure ends the member, because its next start must see which files are in place.
async fn resume(
    member: &Arc<Member>,
    replacement: Replacement,
    identity: Identity,
    keep: Keep,
) -> io::Result<()> {
    let resumed = async {
        blocking(move || replacement.commit(keep)).await??;
        let stored = StoredIdentity {
            identity,
            is_bootstrapping: false,
        };
        Box::pin(start_replaced(member, stored))
            .await
            .map_err(io::Error::other)
    };
    if let Err(error) = resumed.await {
        member
            .faults
            .failure
            .send_replace(Some(format!("cannot start on the repaired files: {error}")));
        member.stop.cancelled().await;
    }
    Ok(())
}

/// Asks the seeds, and all members that any inventory names.
async fn ask(member: &Member, remains: &Arc<Remains>, is_merging: bool) -> (Survey, Vec<Source>) {
    let own = remains.inventory(&member.options.name);
    let mut survey = Survey {
        roster: own.roster.clone(),
        inventories: vec![own],
    };
    let mut sources = vec![Source::Quarantined(remains.clone())];
    let mut asked = BTreeSet::from([member.options.peer_advertise.clone()]);
    let seeds = member
        .bootstrap
        .get()
        .map_or(&[][..], |bootstrap| bootstrap.seeds.addresses());
    loop {
        let mut calls = Vec::new();
        for address in survey
            .roster
            .nodes
            .iter()
            .map(|(_, node)| &node.peer_address)
            .chain(seeds)
        {
            if asked.len() < ASKED_MAX && asked.insert(address.clone()) {
                calls.push(Source::survey(
                    member,
                    address.clone(),
                    remains.identity.group_id,
                    is_merging,
                ));
            }
        }
        if calls.is_empty() {
            return (survey, sources);
        }
        for (source, inventory) in join_all(calls).await.into_iter().flatten() {
            survey.roster.update(&inventory.roster);
            survey.inventories.push(inventory);
            sources.push(source);
        }
    }
}

/// Tells the administrator what the member waits for.
fn publish(member: &Member, remains: &Remains, survey: &Survey, decision: &Decision) {
    let advice = match decision {
        Decision::Rejoin => "The member waits until the leader admits it as a new member".to_owned(),
        Decision::Resume { .. } | Decision::Merge(_) => "The member is rebuilding its files".to_owned(),
        Decision::Wait(why) => format!(
            "It cannot be repaired now, because {why}. `recover --force` would lose {}, and salvage the rest",
            survey.loss()
        ),
    };
    let next = Prospect {
        advice,
        last: survey.salvage().last,
    };
    let mut prospect = remains.prospect.lock().unwrap_or_else(PoisonError::into_inner);
    if *prospect != next {
        if prospect.advice != next.advice {
            warn!(advice = next.advice, "this member's data is in quarantine");
        }
        *prospect = next;
        member.changed.send_replace(());
    }
}
