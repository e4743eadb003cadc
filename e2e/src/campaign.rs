//! The fault campaign: seeded rounds of [`Fault`]s hit a group with protected data, while all [`Oracle`]s watch.
//!
//! A round causes its faults, waits until the verdict and the client have settled, and then takes away as many members
//! as the verdict calls survivable. It ends with a repair. The [presets](Campaign) differ only in their group and in the
//! faults that they draw.

mod faults;
mod machines;
mod oracles;
mod pods;
mod presets;
mod quorum;

use std::collections::{BTreeMap, VecDeque};

use anyhow::Context as _;
use operator_api::ServiceKind;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::Site;
pub use faults::{Deployment, Fault};
pub use oracles::Oracle;
use oracles::{Oracles, Probes};
pub use pods::on_pods;
pub use presets::{Aim, Campaign, Round};
use quorum::{Hit, Outlook, Quorum};

/// The number of rounds for which a lasting fault stays.
const LASTING_ROUNDS: usize = 3;

/// What a campaign did and checked.
#[derive(Debug, Default)]
pub struct Summary {
    /// How often each fault was caused.
    pub faults: BTreeMap<Fault, u32>,
    /// The number of members that were taken away because the verdict called that survivable.
    pub survived: usize,
    /// The number of acknowledged writes that were read back.
    pub writes_kept: usize,
    /// What the clients of a key-value store did, with one entry for each history that was checked.
    pub histories: Vec<crate::kv::campaign::Summary>,
}

/// A deployment in which the campaign can cause faults.
trait Stage {
    fn site(&self) -> &dyn Site;

    /// Prepares what these faults need, such as an image of a disk.
    fn begin(&mut self, hits: &[Hit], may_lose_writes: bool) -> anyhow::Result<()>;

    fn cause(&mut self, hit: Hit, random: &mut StdRng) -> anyhow::Result<()>;

    /// Does what a supervisor does while the campaign waits.
    fn supervise(&mut self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Checks what only this deployment promises once its faults have taken effect.
    fn check_settled(&mut self, hits: &[Hit], oracles: &Oracles<'_>) -> anyhow::Result<()>;

    /// Undoes all faults but the lasting one, as an administrator would, and waits until the group has recovered.
    fn repair(&mut self, lasting: Option<Hit>) -> anyhow::Result<()>;

    /// Checks what only this deployment promises after a round.
    fn check_repaired(&mut self, hits: &[Hit], oracles: &Oracles<'_>) -> anyhow::Result<()>;
}

impl Campaign {
    /// Runs the campaign on emulated machines. The caller must be in [namespaces of its own](crate::namespace::isolate).
    /// `report` gets a line for each round.
    ///
    /// # Errors
    /// When an oracle fails, or the group does not recover. The message names the seed and the round.
    pub fn on_machines(&self, report: impl Fn(&str)) -> anyhow::Result<Summary> {
        let (service, seed) = (self.service, self.seed);
        let rack = machines::Rack::start(self);
        let mut rack = rack.with_context(|| format!("{service}, seed {seed}: starting the group"))?;
        let played = self.play(rack.probes()?, &mut rack, report);
        let summary = played.and_then(|summary| {
            let histories = rack.finish().with_context(|| format!("{service}, seed {seed}"))?;
            Ok(Summary { histories, ..summary })
        });
        summary.inspect_err(|_| eprintln!("{}", rack.logs()))
    }

    fn play(
        &self,
        probes: Probes<'_>,
        stage: &mut impl Stage,
        report: impl Fn(&str),
    ) -> anyhow::Result<Summary> {
        let (oracles, mut random) = (Oracles::new(probes), StdRng::seed_from_u64(self.seed));
        let (mut summary, mut lasting) = (Summary::default(), VecDeque::new());
        oracles.watch_during(|| {
            for (number, round) in self.rounds.iter().enumerate() {
                let (leader, earlier) = (stage.site().await_leader()?, lasting.pop_front());
                let hits = self.aim(round, leader, earlier, &mut random);
                if let Some(hit) = hits
                    .first()
                    .filter(|hit| round.lasts && earlier.is_none() && hit.fault.may_last())
                {
                    lasting.extend([*hit; LASTING_ROUNDS - 1]);
                }
                lasting.truncate(self.rounds.len() - number - 1);
                let (service, seed) = (self.service, self.seed);
                let beside = earlier.map(|hit| format!(" beside {hit:?}")).unwrap_or_default();
                let mut what =
                    format!("{service}, seed {seed}, round {number}: {hits:?}{beside}, while {leader} led");
                if hits.len() < round.faults.len() {
                    what += &format!(" (all of {:?} would need an administrator)", round.faults);
                }
                let played = self.play_round(
                    stage,
                    &oracles,
                    (earlier, &hits, lasting.front().copied()),
                    &mut random,
                );
                let (verdict, survived) = oracles.check().and(played).context(what.clone())?;
                report(&format!("{what}: {verdict}"));
                summary.survived += survived;
                hits.iter()
                    .for_each(|hit| *summary.faults.entry(hit.fault).or_default() += 1);
            }
            summary.writes_kept = oracles.read_back(0)?;
            oracles.check()
        })?;
        Ok(summary)
    }

    /// Gives each fault of a round its victim. It leaves out those after which only an administrator could decide.
    fn aim(&self, round: &Round, leader: usize, lasting: Option<Hit>, random: &mut StdRng) -> Vec<Hit> {
        let mut victims = Vec::from_iter(1..=self.members);
        victims.shuffle(random);
        match round.aim {
            Aim::Follower => victims.sort_by_key(|member| *member == leader),
            Aim::Any if random.random() => {}
            Aim::Leader | Aim::Any => victims.sort_by_key(|member| *member != leader),
        }
        victims.retain(|member| lasting.is_none_or(|hit| hit.victim != *member));
        let mut hits = Vec::from_iter(lasting);
        for (place, &fault) in round.faults.iter().enumerate() {
            let victim = victims[if round.is_spread { place % victims.len() } else { 0 }];
            hits.push(Hit { fault, victim });
            if !self.quorum(&hits).recovers(lasting) {
                hits.pop();
            }
        }
        hits.split_off(usize::from(lasting.is_some()))
    }

    fn quorum<'a>(&self, hits: &'a [Hit]) -> Quorum<'a> {
        Quorum {
            members: self.members,
            hits,
        }
    }

    /// Plays `hits` beside a fault from `earlier` rounds, and repairs all but the one that stays. Returns the verdict
    /// under the faults, and the number of members that the group survived without.
    fn play_round(
        &self,
        stage: &mut impl Stage,
        oracles: &Oracles<'_>,
        (earlier, hits, stays): (Option<Hit>, &[Hit], Option<Hit>),
        random: &mut StdRng,
    ) -> anyhow::Result<(String, usize)> {
        let mut active = Vec::from_iter(earlier);
        let may_lose_writes = self.quorum(&[&active, hits].concat()).may_lose_writes();
        // The stage takes the disk images, and a rollback to them undoes every later write.
        let first_write = oracles.begin_round(may_lose_writes);
        stage.begin(hits, may_lose_writes)?;
        // A leader whose port is blocked hands over only to followers that have reached the virtual IP before.
        if hits.iter().all(|hit| hit.fault == Fault::ClientPortBlocked) {
            oracles.await_settled(Outlook::Serves, || stage.supervise())?;
        }
        let mut settled = oracles.latest();
        for hit in hits {
            stage.cause(*hit, random)?;
            active.push(*hit);
            settled = oracles.await_settled(self.quorum(&active).outlook(), || stage.supervise())?;
            stage.check_settled(&active, oracles)?;
        }
        if settled.is_served && !may_lose_writes && self.quorum(&active).outlook() == Outlook::Serves {
            oracles.read_back_last()?;
        }
        // Losing the leader hurts most, and a member that is already useless hurts least.
        let (leader, sound) = (
            settled.is_served.then(|| stage.site().await_leader()),
            self.quorum(&active).sound(),
        );
        let (leader, mut victims) = (leader.transpose()?, Vec::from_iter(1..=self.members));
        victims.shuffle(random);
        victims.sort_by_key(|member| (Some(*member) != leader, !sound.contains(member)));
        victims.truncate(settled.failures_tolerated);
        for &victim in &victims {
            let fault = Fault::Power;
            stage.cause(Hit { fault, victim }, random)?;
            active.push(Hit { fault, victim });
        }
        if !victims.is_empty() {
            let is_sound = self.quorum(&active).outlook() == Outlook::Serves;
            let oracle = if is_sound { Oracle::Quorum } else { Oracle::Verdict };
            let served = oracles.await_served(|| stage.supervise());
            served.context(oracle.failed(format!(
                "{victims:?} failed after the verdict `{}`",
                settled.verdict
            )))?;
        }
        oracles.check()?;
        stage.repair(stays)?;
        let served = oracles.await_served(|| stage.supervise());
        served.context(Oracle::Quorum.failed("the repaired group does not serve"))?;
        oracles.begin_round(false);
        oracles.read_back(first_write)?;
        stage.check_repaired(hits, oracles)?;
        Ok((settled.verdict, victims.len()))
    }
}

/// The name of a file, key or account that the campaign's clients may write.
fn item(service: ServiceKind, name: impl std::fmt::Display) -> String {
    let prefix = if service == ServiceKind::Adc {
        "user-"
    } else {
        "data/"
    };
    format!("{prefix}{name}")
}
