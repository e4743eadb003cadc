//! A seeded campaign that crosses features: pairs of mishaps befall a group with protected data, continuous backup, a
//! witness and an edge cache, while [oracles](Oracle) watch from outside.
//! It must run in its own namespaces.

mod archive;
mod clients;
mod installations;
mod oracles;
mod site;
mod steps;

use std::collections::BTreeSet;

use anyhow::Context as _;
use operator_api::ServiceKind;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use installations::Installations;
pub use oracles::Oracle;
use oracles::Oracles;
use site::Site;
pub use steps::Step;

/// All pairs of different steps.
#[must_use]
pub fn pairs() -> Vec<[Step; 2]> {
    let all = Step::ALL
        .into_iter()
        .flat_map(|one| Step::ALL.map(|other| [one, other]));
    all.filter(|[one, other]| one < other).collect()
}

/// Plays up to `rounds` of the [`pairs`], and returns those. `report` gets a line for each.
///
/// # Errors
/// When an oracle fails, or the group does not recover. The message ends with the seed and the round.
pub fn campaign(
    service: ServiceKind,
    rounds: usize,
    seed: u64,
    report: impl Fn(&str),
) -> anyhow::Result<BTreeSet<[Step; 2]>> {
    let place = tempfile::tempdir()?;
    let mut site = Site::start(service, place.path())?;
    let (oracles, mut random, mut drawn) = (Oracles::start(service), StdRng::seed_from_u64(seed), pairs());
    drawn.shuffle(&mut random);
    drawn.truncate(rounds);
    for (round, mut steps) in drawn.iter().copied().enumerate() {
        steps.shuffle(&mut random);
        // Both steps hit one machine. Two lost disks would need an administrator's decision.
        let victim = random.random_range(site::VOTERS);
        let what = format!("{service}, seed {seed}, round {round}: {steps:?} on machine {victim}");
        let played = play(&mut site, &oracles, (round, steps), victim);
        oracles
            .check()
            .and(played)
            .with_context(|| format!("{}\n{what}", site.machines.logs()))?;
        report(&what);
    }
    Ok(drawn.into_iter().collect())
}

fn play(
    site: &mut Site,
    oracles: &Oracles,
    (round, steps): (usize, [Step; 2]),
    victim: usize,
) -> anyhow::Result<()> {
    let boots = site.service == ServiceKind::Tftp;
    let mut installations = boots.then(|| Installations::assign(site, round)).transpose()?;
    site.take_image(victim)?;
    installations
        .iter()
        .try_for_each(|installations| installations.cancel(site))?;
    site.write()?;
    for step in steps {
        step.cause(site, victim)?;
        installations.iter_mut().try_for_each(Installations::boot)?;
        oracles.await_agreement()?;
    }
    oracles.check()?;
    site.repair()?;
    site.check_data()?;
    site.check_archive()
        .with_context(|| format!("failed oracles: {:?}", Oracle::Archive))?;
    installations.map_or(Ok(()), |installations| {
        installations.finish(steps.contains(&Step::Restore) || steps.contains(&Step::Replay))
    })
}
