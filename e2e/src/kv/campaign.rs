//! Checks what a load saw under faults: every key's history is linearizable, every value that was read was written,
//! and queued offline writes arrived exactly once and in order.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use linearizability::revisions::Checked;
use linearizability::{History, Outcome};

use super::faults::{await_answers, await_changes};
use super::load::{Load, RunningLoad};
use super::request::{Kv, Request};
use crate::Group;
use crate::clock::{DEADLINE, eventually};

/// What a load did, and what was checked.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// Keys whose histories were checked.
    pub keys: usize,
    /// Number of operations in these histories.
    pub operations: usize,
    /// How many of the operations have an unknown outcome.
    pub unknown: usize,
    /// Number of operations that timed out or were rejected.
    pub never: usize,
    /// Writes that a member accepted without a quorum.
    pub accepted_alone: u64,
    /// What clients of etcd's API did.
    pub etcd: Checked,
    /// Permissions that a user exercised and was denied after their revocation.
    pub revoked: u64,
    /// Why requests were refused, and how often.
    pub refusals: BTreeMap<String, u64>,
}

/// How long the checker may take.
const CHECK_WITHIN: Duration = Duration::from_secs(120);

/// Minimum number of changes, and of historical reads, over etcd's API between two faults.
pub(crate) const CHANGES_BETWEEN_FAULTS: u64 = 20;

/// Stops a load once all members are healthy again, and checks everything that it observed.
pub fn check(group: &mut Group, running: RunningLoad) -> anyhow::Result<Summary> {
    group.all_ready().context("after the last fault")?;
    check_with(running, || {
        group.kill_all_members()?;
        group.all_ready().map(drop)
    })
}

/// Like [`check`], for any healthy group. `restart_all` kills all members, and waits until they are ready again.
pub fn check_with(
    running: RunningLoad,
    restart_all: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Summary> {
    let mut summary = Summary::default();
    await_answers(&running.load, 20).context("after the last fault")?;
    await_changes(&running.load, CHANGES_BETWEEN_FAULTS).context("after the last fault")?;
    let load = running.finish()?;
    let broken = load.broken();
    ensure!(broken.is_empty(), "{}", broken.join("; "));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting a runtime")?;
    runtime.block_on(read_everything(&load))?;
    check_history(&load, &mut summary)?;
    if let Some(clients) = &load.etcd {
        summary.etcd = runtime.block_on(clients.check())?;
        summary.revoked = clients.revoked();
    }
    if load.is_local() {
        check_offline_writes(restart_all, &load, &runtime)?;
        summary.accepted_alone = (0..load.kv.members())
            .map(|member| load.remembered.accepted_alone(member))
            .sum();
    }
    summary.refusals = load.refusals();
    Ok(summary)
}

/// Reads every key once more at every member, consistently: these reads end all histories.
async fn read_everything(load: &Load) -> anyhow::Result<()> {
    let keys: std::collections::BTreeSet<String> = load
        .history()
        .into_iter()
        .map(|operation| operation.key)
        .collect();
    for key in keys {
        for member in 0..load.kv.members() {
            let request = Request::get(&key).within(DEADLINE);
            let answer = load.operate("end", member, &request).await.answer();
            let answer = answer.with_context(|| format!("reading {key} at member {member} at the end"))?;
            ensure!(
                !answer.timeout && !answer.unknown,
                "{key} cannot be read at the end: {answer:?}"
            );
        }
    }
    Ok(())
}

fn check_history(load: &Load, summary: &mut Summary) -> anyhow::Result<()> {
    let history = History {
        operations: load.history(),
    };
    let checked = linearizability::check(&history, CHECK_WITHIN)?;
    let contradictions = load.local_reads.contradictions();
    ensure!(contradictions.is_empty(), "{}", contradictions.join("\n"));
    let nowhere = load.local_reads.values_from_nowhere(&history.operations);
    ensure!(
        nowhere.is_empty(),
        "no client stored these values: {}",
        nowhere.join("\n")
    );
    let never = history
        .operations
        .iter()
        .filter(|operation| operation.outcome == Outcome::Never);
    summary.never = never.count();
    (summary.keys, summary.operations, summary.unknown) = (checked.keys, checked.operations, checked.unknown);
    Ok(())
}

/// Checks that queued offline writes are committed once a quorum is back, and that replaying them after a restart of
/// all members does not overwrite later writes.
fn check_offline_writes(
    restart_all: impl FnOnce() -> anyhow::Result<()>,
    load: &Load,
    runtime: &tokio::runtime::Runtime,
) -> anyhow::Result<()> {
    let kv = &load.patient;
    let promises = load.remembered.promises();
    ensure!(!promises.is_empty(), "no client wrote without a quorum");
    for (key, promise) in &promises {
        eventually(&format!("{key} holds what was accepted"), DEADLINE, || {
            let value = read_number(kv, runtime, key)?;
            ensure!(
                (promise.accepted..=promise.asked).contains(&value),
                "it is {value}; {promise:?}"
            );
            Ok(())
        })?;
    }
    let after = |key: &str| (promises[key].asked + 1).to_string();
    for key in promises.keys() {
        let request = Request::set(key, after(key)).within(DEADLINE);
        let answer = runtime.block_on(kv.ask(0, &request)).answer()?;
        ensure!(
            answer.valid && !answer.timeout,
            "{key} cannot be set at the end: {answer:?}"
        );
    }
    restart_all()?;
    // A member replays its queued writes when it regains a quorum, before it serves a consistent read.
    for key in promises.keys() {
        for member in 0..kv.members() {
            let request = Request::get(key).within(DEADLINE);
            let answer = runtime.block_on(kv.ask(member, &request)).answer()?;
            if answer.value != after(key) {
                bail!(
                    "{key} was {} and fell to {:?} after a restart of all",
                    after(key),
                    answer.value
                );
            }
        }
    }
    Ok(())
}

fn read_number(kv: &Kv, runtime: &tokio::runtime::Runtime, key: &str) -> anyhow::Result<u64> {
    let answer = runtime
        .block_on(kv.ask(0, &Request::get(key).within(DEADLINE)))
        .answer()?;
    ensure!(!answer.timeout, "the read timed out");
    if !answer.valid {
        return Ok(0);
    }
    answer
        .value
        .parse()
        .with_context(|| format!("{key} holds {:?}", answer.value))
}
