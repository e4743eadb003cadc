//! Injects faults under load, then checks the results: every key's history is linearizable, every value that was read
//! was written, and queued offline writes arrived exactly once and in order.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use linearizability::revisions::Checked;
use linearizability::{History, Outcome};
use operator_api::config::ServiceKind;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::faults::{Fault, await_answers, await_changes};
use super::load::{Load, LoadOptions, RunningLoad};
use super::request::{Kv, Request};
use crate::clock::{DEADLINE, eventually};
use crate::{Group, GroupOptions};

/// The parameters of a campaign.
#[derive(Debug, Clone)]
pub struct Campaign {
    /// Members of the group.
    pub replicas: u16,
    /// Number of faults.
    pub faults: u32,
    /// The faults to inject, cycling in this order. If empty, faults are chosen at random.
    pub only: Vec<Fault>,
    /// Seed of all random choices.
    pub seed: u64,
    /// Number of clients with consistent operations.
    pub clients: u64,
    /// Whether some clients read and write without a quorum.
    pub local: bool,
}

/// What a campaign did and checked.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// How often each fault happened.
    pub faults: BTreeMap<Fault, u32>,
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

/// Maximum number of completed operations between two faults.
const ANSWERS_BETWEEN_FAULTS: u64 = 60;
/// Minimum number of changes, and of historical reads, over etcd's API between two faults.
const CHANGES_BETWEEN_FAULTS: u64 = 20;

impl Campaign {
    /// Runs the campaign; an error carries the seed, and the part of the history that is wrong.
    pub fn run(&self, mut progress: impl FnMut(&str)) -> anyhow::Result<Summary> {
        let seed = self.seed;
        self.run_seeded(&mut progress)
            .with_context(|| format!("seed {seed}"))
    }

    fn run_seeded(&self, progress: &mut impl FnMut(&str)) -> anyhow::Result<Summary> {
        let mut group = Group::start_with(GroupOptions {
            replicas: self.replicas,
            service: ServiceKind::Kv,
            ..GroupOptions::default()
        })?;
        let mut rng = StdRng::seed_from_u64(self.seed);
        let mut summary = Summary::default();
        let running = RunningLoad::start(
            group.kv_member_ports(),
            LoadOptions {
                seed: self.seed,
                clients: self.clients,
                local: self.local,
                etcd: true,
                users: self.seed % 2 == 1,
            },
        )?;
        for (number, place) in (1..=self.faults).zip(0..) {
            group
                .all_ready()
                .with_context(|| format!("before fault {number}"))?;
            let broken = running.load.broken();
            ensure!(broken.is_empty(), "before fault {number}: {}", broken.join("; "));
            await_answers(&running.load, rng.random_range(20..ANSWERS_BETWEEN_FAULTS))?;
            await_changes(&running.load, CHANGES_BETWEEN_FAULTS)?;
            let fault = match self.only.as_slice() {
                [] => Fault::draw(&mut rng),
                only => only[place % only.len()],
            };
            fault
                .happen(&group, &running.load, &mut rng)
                .with_context(|| format!("fault {number}, {fault:?}"))?;
            *summary.faults.entry(fault).or_default() += 1;
            progress(&format!(
                "fault {number}: {fault:?}, {} answers",
                running.load.answered()
            ));
        }
        let checked = check(&mut group, running)?;
        Ok(Summary {
            faults: summary.faults,
            ..checked
        })
    }
}

/// Stops a load once all members are healthy again, and checks everything that it observed.
pub fn check(group: &mut Group, running: RunningLoad) -> anyhow::Result<Summary> {
    let mut summary = Summary::default();
    group.all_ready().context("after the last fault")?;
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
        check_offline_writes(group, &load, &runtime)?;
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
    group: &mut Group,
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
    group.kill_all_members()?;
    group.all_ready()?;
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
