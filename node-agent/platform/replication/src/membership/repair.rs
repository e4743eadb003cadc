//! Repairs a member in quarantine, when `startup.rs` has decided so.
//!
//! The member asks the others what their disks hold (`source.rs`), decides (`plan.rs`), and builds new files from all
//! intact copies (`assembly.rs`, `rebuild.rs`). Raft starts only afterwards, and so sees only intact logs.

pub(crate) mod assembly;
pub(crate) mod plan;
mod rebuild;
pub(crate) mod source;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use base::blocking;
use futures::future::join_all;
use tokio::sync::MutexGuard;
use tracing::warn;

use crate::contract::group::Identity;
use crate::member::Member;
use crate::member::remains::{Prospect, Remains};
use crate::membership::start::start_replaced;
use crate::storage::data_dir::StoredIdentity;
use crate::storage::replacement::{Keep, Replacement};
use assembly::{Assembly, Base};
use plan::{Decision, Survey};
use rebuild::Rebuild;
use source::Source;

/// Maximum number of addresses that one survey asks: twice the size of the largest group.
const ASKED_MAX: usize = 128;

/// One survey of the disks, and the ways to act on it.
pub(crate) struct Repair<'a> {
    member: &'a Arc<Member>,
    pub(crate) remains: Arc<Remains>,
    pub(crate) survey: Survey,
    /// One for each of the survey's inventories.
    sources: Vec<Source>,
}

impl<'a> Repair<'a> {
    /// Asks the other members, and updates this member's alarm.
    pub(crate) async fn survey(member: &'a Arc<Member>, remains: Arc<Remains>, failed_repairs: u32) -> Self {
        let (mut survey, sources) = ask(member, &remains, false).await;
        survey.failed_repairs = failed_repairs;
        publish(member, &remains, &survey);
        Self {
            member,
            remains,
            survey,
            sources,
        }
    }

    /// Rebuilds the files of the same node id.
    pub(crate) async fn resume(self, log: &Assembly, term: u64) -> io::Result<()> {
        let Some(_turn) = self.turn().await else {
            return Ok(());
        };
        let (replacement, rebuild) = self.begin().await?;
        let identity = rebuild.same_member(log, term).await?;
        start(
            self.member,
            replacement,
            identity,
            Keep::UntilCaughtUpWith(identity.group_id),
        )
        .await
    }

    /// Creates a new group with all entries, if a second survey confirms the first.
    pub(crate) async fn merge(mut self) -> io::Result<()> {
        let Some(_turn) = self.turn().await else {
            return Ok(());
        };
        // A member that holds its turn refuses surveys. So of two that want to create a group, at least one waits.
        (self.survey, self.sources) = ask(self.member, &self.remains, true).await;
        let Decision::Merge(log) = self.survey.decide() else {
            return Ok(());
        };
        let (replacement, rebuild) = self.begin().await?;
        let identity = rebuild.new_group(&log).await?;
        start(
            self.member,
            replacement,
            identity,
            Keep::UntilCaughtUpWith(identity.group_id),
        )
        .await
    }

    /// Disaster recovery: creates a new group with the intact entries.
    pub(crate) async fn salvage(self) -> io::Result<()> {
        let Some(_turn) = self.turn().await else {
            return Ok(());
        };
        if self.survey.has_leader() {
            return Err(io::Error::other("the group has a leader"));
        }
        let (log, lost) = (self.survey.salvage(), self.survey.loss());
        if log.pieces.is_empty() && !matches!(log.base, Base::Snapshot(..)) {
            return Err(io::Error::other("no intact data is left: restore a backup"));
        }
        warn!(lost, "disaster recovery salvages the intact data");
        let (replacement, rebuild) = self.begin().await?;
        let identity = rebuild.new_group(&log).await?;
        start(
            self.member,
            replacement,
            identity,
            Keep::SetAside(self.remains.identity.group_id),
        )
        .await?;
        // A member may have stopped since the administrator read the expected loss.
        self.member.faults.repairs.report_loss(&lost);
        Ok(())
    }

    /// Locks the identity. `None` if the admin API has given the member another one since the survey.
    async fn turn(&self) -> Option<MutexGuard<'a, ()>> {
        let turn = self.member.step.lock().await;
        (self.member.running().is_none() && !has_joined(self.member, &self.remains)).then_some(turn)
    }

    async fn begin(&self) -> io::Result<(Replacement, Rebuild<'_>)> {
        let data = self.member.data.clone();
        let replacement = blocking(move || Replacement::begin(&data)).await??;
        let rebuild = Rebuild {
            member: self.member,
            identity: self.remains.identity,
            survey: &self.survey,
            sources: &self.sources,
            new: replacement.new.clone(),
        };
        Ok((replacement, rebuild))
    }
}

/// Whether a join has stored another identity, even if it then failed.
fn has_joined(member: &Member, remains: &Remains) -> bool {
    matches!(member.data.identity(), Ok(Some(stored)) if stored.identity != remains.identity)
}

/// Starts Raft on the new files. A failure ends the member, because its next start must see which files are in place.
async fn start(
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

/// Asks the seeds, sighted members, and all members that any inventory names.
async fn ask(member: &Member, remains: &Arc<Remains>, is_merging: bool) -> (Survey, Vec<Source>) {
    let mut own = remains.inventory(&member.options.name);
    own.node.take_if(|_| has_joined(member, remains));
    let mut survey = Survey::default();
    survey.add(own);
    let mut sources = vec![Source::Quarantined(remains.clone())];
    let mut asked = BTreeSet::from([member.options.peer_advertise.clone()]);
    let mut seeds = Vec::new();
    if let Some(discovery) = member.bootstrap.get() {
        seeds.extend_from_slice(discovery.seeds().addresses());
        seeds.extend(discovery.sightings.recent().into_keys());
    }
    loop {
        let mut calls = Vec::new();
        for address in survey
            .roster
            .nodes
            .iter()
            .map(|(_, node)| &node.peer_address)
            .chain(&seeds)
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
            survey.add(inventory);
            sources.push(source);
        }
    }
}

/// Tells the administrator what the member waits for.
fn publish(member: &Member, remains: &Remains, survey: &Survey) {
    let advice = match survey.decide() {
        Decision::Rejoin => "The member waits until the leader admits it as a new member".to_owned(),
        Decision::Resume { .. } | Decision::Merge(_) => "The member is rebuilding its files".to_owned(),
        Decision::Wait(why) => format!(
            "It cannot be repaired now, because {why}. `recover --force` would lose {}, and salvage the rest",
            survey.loss()
        ),
    };
    let next = Prospect {
        advice,
        keeps_node_id: survey.keeps_node_id(),
        last: survey.salvage().last,
    };
    let mut prospect = remains.prospect.lock();
    if *prospect != next {
        if prospect.advice != next.advice {
            warn!(advice = next.advice, "this member's data is in quarantine");
        }
        *prospect = next;
        member.changed.send_replace(());
    }
}
