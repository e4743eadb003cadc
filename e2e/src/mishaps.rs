//! A seeded campaign of an administrator's mishaps on a TFTP group, which checks the group's verdict against a client.
//!
//! It fails if the verdict is healthy while the client is not served, or if the group does not survive as many failures
//! as the verdict promises. It must run in its own namespaces ([`crate::namespace::isolated`]).

pub mod crossed;
mod observer;
mod site;

use std::time::Duration;

use anyhow::{Context, ensure};
use operator_api::verdict::{GroupHealth, Verdict};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::clock::{DEADLINE, eventually_slowly};
use observer::Observer;
pub use site::Mishap;
use site::Site;

/// What a campaign has seen.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of downloads that the client tried.
    pub probes: usize,
    /// The number of members that were killed because the verdict called that survivable.
    pub survived: usize,
    /// The longest time for which the verdict was healthy while the client was not served.
    pub longest_blind: Duration,
}

/// Runs `rounds` rounds on 3 to 5 machines. The first rounds cause each kind of mishap once, and later ones may combine
/// two. `report` gets a line for each round.
pub fn campaign(machines: usize, rounds: usize, seed: u64, report: impl Fn(&str)) -> anyhow::Result<Summary> {
    let place = tempfile::tempdir().context("creating a directory")?;
    let mut site = Site::start(machines, place.path())?;
    let mut observer = Observer::start(machines);
    let (mut random, mut survived) = (StdRng::seed_from_u64(seed), 0);
    let mut kinds = Mishap::ALL;
    kinds.shuffle(&mut random);
    for round in 0..rounds {
        let leader = await_repaired(&mut site, &observer).with_context(|| site.machines.logs())?;
        let mishaps = choose(kinds.get(round).copied(), leader, machines, &mut random);
        let what = format!("round {round}, in which {leader} led: {mishaps:?}");
        let played = play(&mut site, &mut observer, &mishaps, &mut random);
        let verdict = played.with_context(|| format!("{}\nseed {seed}, {what}", site.machines.logs()))?;
        let reasons = Vec::from_iter(verdict.findings.iter().map(|finding| &finding.reason));
        report(&format!("{what}: {} {reasons:?}", verdict.summary()));
        survived += verdict.failures_tolerated;
    }
    await_repaired(&mut site, &observer).with_context(|| site.machines.logs())?;
    Ok(Summary {
        survived,
        ..observer.check()?
    })
}

/// Chooses the mishaps of a round, each on another machine.
fn choose(only: Option<Mishap>, leader: usize, machines: usize, random: &mut StdRng) -> Vec<(Mishap, usize)> {
    let mut victims = Vec::from_iter(1..=machines);
    victims.shuffle(random);
    if random.random() {
        victims.sort_by_key(|number| *number != leader);
    }
    let count = random.random_range(1..=2);
    let kinds = only.map_or_else(
        || Mishap::ALL.sample(random, count).copied().collect(),
        |only| vec![only],
    );
    let mut mishaps = Vec::from_iter(kinds.into_iter().zip(victims));
    // Members cannot probe a follower's client port, so the verdict counts on a member whose port is blocked.
    let is_alone = mishaps.len() == 1;
    mishaps.retain(|(kind, _)| is_alone || *kind != Mishap::ClientPortBlocked);
    mishaps
}

/// Causes the mishaps, holds the group to its verdict, and repairs everything. Returns that verdict.
fn play(
    site: &mut Site,
    observer: &mut Observer,
    mishaps: &[(Mishap, usize)],
    random: &mut StdRng,
) -> anyhow::Result<Verdict> {
    let mut blocks_leader = false;
    if let [(Mishap::ClientPortBlocked, number)] = mishaps {
        // A leader hands over only for followers that have reached the virtual IP before.
        let before = observer.await_stable(|| site.restart_exited())?;
        blocks_leader = site.leader(&before) == Some(*number);
    }
    site.prepare(mishaps)?;
    for (mishap, number) in mishaps {
        site.cause(*mishap, *number, random)?;
    }
    let verdict = observer.await_stable(|| site.restart_exited())?;
    ensure!(
        !blocks_leader || verdict.health != GroupHealth::Healthy,
        "the verdict hides the former leader's firewall"
    );
    if verdict.health != GroupHealth::Down {
        await_served(site, observer).with_context(|| format!("the verdict was {verdict:?}"))?;
    }
    // Losing the leader hurts most, and a member that is already useless hurts least.
    let mut victims = site.running();
    victims.shuffle(random);
    victims.sort_by_key(|number| {
        let leads = verdict.leader.as_deref() == Some(site.machines.address(*number));
        (!leads, mishaps.iter().any(|(_, victim)| victim == number))
    });
    victims.truncate(verdict.failures_tolerated);
    if !victims.is_empty() {
        victims.iter().for_each(|number| site.machines.kill(*number));
        await_served(site, observer)
            .with_context(|| format!("{victims:?} were killed after the verdict {verdict:?}"))?;
    }
    observer.check()?;
    for (mishap, number) in mishaps {
        site.repair(*mishap, *number)?;
    }
    site.start_all()?;
    Ok(verdict)
}

/// Waits until the group has stored a new file, and the client has downloaded it from the virtual IP.
fn await_served(site: &mut Site, observer: &Observer) -> anyhow::Result<()> {
    eventually_slowly("a new file is stored and served", DEADLINE, || {
        site.restart_exited()?;
        let verdict = observer.verdict()?;
        let leader = site.leader(&verdict).with_context(|| format!("{verdict:?}"))?;
        let content = site.store_new(leader)?;
        ensure!(
            observer::download(site::NEW_FILE)? == content,
            "the client got an older file"
        );
        Ok(())
    })
}

/// Waits until the verdict has no complaint and all machines vote. Returns the leader.
fn await_repaired(site: &mut Site, observer: &Observer) -> anyhow::Result<usize> {
    eventually_slowly("the group is repaired", DEADLINE, || {
        site.restart_exited()?;
        let (verdict, running) = (observer.verdict()?, site.running());
        let is_whole = verdict.failures_tolerated == (running.len() - 1) / 2;
        ensure!(
            is_whole
                && verdict
                    .findings
                    .iter()
                    .all(|finding| finding.reason == "EvenVoters"),
            "{verdict:?}"
        );
        site.machines.leader(&running, running.len())
    })
}
