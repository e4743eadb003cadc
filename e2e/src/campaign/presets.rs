//! The presets: which group a campaign starts, and which faults it draws.

use std::path::PathBuf;

use clap::ValueEnum as _;
use operator_api::ServiceKind;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::Deployment;
use super::Fault::{self, *};

/// Which member a round's first fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// The leader.
    Leader,
    /// A follower.
    Follower,
    /// The leader in half of the rounds, and any member in the others.
    Any,
}

/// Faults that are in force together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// The faults, in their order.
    pub faults: Vec<Fault>,
    /// The first victim.
    pub aim: Aim,
    /// Whether each fault has another victim.
    pub is_spread: bool,
    /// Whether the first fault stays during the next rounds, if it [may](Fault::may_last).
    pub lasts: bool,
}

impl Round {
    /// A round whose faults all hit one member.
    #[must_use]
    pub fn of(faults: &[Fault], aim: Aim) -> Self {
        Self {
            faults: faults.to_vec(),
            aim,
            is_spread: false,
            lasts: false,
        }
    }
}

/// A group with continuous backup and access rules, and the rounds that it must endure.
#[derive(Debug, Clone)]
pub struct Campaign {
    /// The group's service.
    pub service: ServiceKind,
    /// The number of voters, 3 to 5.
    pub members: usize,
    /// Whether the last voter is a witness, the group has an edge cache, and its timing is `edge`.
    pub is_edge_site: bool,
    /// For a key-value store: the number of clients that load it. With any, further ones use etcd's API and users, and
    /// read and write without a quorum. With none, two slow clients record the history.
    pub clients: u64,
    /// The binary of an earlier release, which [`OlderCache`] needs.
    pub older_agent: Option<PathBuf>,
    /// The seed of all random choices.
    pub seed: u64,
    /// The rounds.
    pub rounds: Vec<Round>,
}

impl Campaign {
    /// The faults of [`Self::mishaps`].
    pub const MISHAPS: [Fault; 12] = [
        PeerCable,
        ClientCable,
        PeerPortBlocked,
        LinkBlocked,
        ClientPortBlocked,
        FullDisk,
        OldDisk,
        LostDisk,
        Clone,
        EditedFile,
        Power,
        Blackout,
    ];

    /// The faults of [`Self::crossed`], which the gate draws from.
    pub const CROSSED: [Fault; 23] = [
        Power,
        RestartAll,
        MissingFile,
        OmittedOptions,
        WrongSecret,
        ApplyOneOption,
        ApplyAndRollBack,
        EditFiles,
        Reinstall,
        OldDisk,
        StalledDisk,
        StalledQuorum,
        Restore,
        Replay,
        ArchiveAway,
        WrongClock,
        SlowDisk,
        SlowLink,
        StarvedCpu,
        SmallMtu,
        Gone,
        RollbackAll,
        Drill,
    ];

    /// A campaign on full members without an edge cache.
    #[must_use]
    pub const fn new(service: ServiceKind, members: usize, seed: u64, rounds: Vec<Round>) -> Self {
        Self {
            service,
            members,
            is_edge_site: false,
            clients: 0,
            older_agent: None,
            seed,
            rounds,
        }
    }

    /// A boot server. The first rounds cause each of [`Self::MISHAPS`] once, and later ones may combine two.
    #[must_use]
    pub fn mishaps(members: usize, rounds: usize, seed: u64) -> Self {
        let (mut random, mut kinds) = (StdRng::seed_from_u64(seed), Self::MISHAPS);
        kinds.shuffle(&mut random);
        let rounds = (0..rounds).map(|number| match kinds.get(number) {
            Some(only) => Round::of(&[*only], Aim::Any),
            None => draw(&kinds, &mut random),
        });
        Self::new(ServiceKind::Tftp, members, seed, rounds.collect())
    }

    /// Two members, a witness and an edge cache. Each round has another pair of [`Self::CROSSED`], on one machine.
    #[must_use]
    pub fn crossed(service: ServiceKind, rounds: usize, seed: u64) -> Self {
        let (mut random, mut pairs) = (StdRng::seed_from_u64(seed), Vec::new());
        for (place, one) in Self::CROSSED.into_iter().enumerate() {
            pairs.extend(Self::CROSSED[place + 1..].iter().map(|other| [one, *other]));
        }
        pairs.shuffle(&mut random);
        let rounds = pairs.into_iter().take(rounds).map(|mut pair| {
            pair.shuffle(&mut random);
            Round::of(&pair, Aim::Any)
        });
        Self {
            is_edge_site: true,
            ..Self::new(service, 3, seed, rounds.collect())
        }
    }

    /// A key-value store under load, whose processes fail. The more revealing faults are drawn more often.
    #[must_use]
    pub fn kv(members: usize, rounds: usize, clients: u64, seed: u64) -> Self {
        let (mut random, mut drawn) = (StdRng::seed_from_u64(seed), Vec::new());
        for (fault, aim, weight) in [
            (Power, Aim::Leader, 3),
            (Power, Aim::Follower, 1),
            (RestartAll, Aim::Any, 2),
            (Pause, Aim::Leader, 2),
            (Pause, Aim::Follower, 1),
            (Stop, Aim::Leader, 1),
            (Transfer, Aim::Leader, 1),
            (Alone, Aim::Any, 2),
            (LostDisk, Aim::Leader, 1),
        ] {
            drawn.extend(vec![Round::of(&[fault], aim); weight]);
        }
        let rounds = (0..rounds).map(|_| drawn[random.random_range(0..drawn.len())].clone());
        Self {
            clients,
            ..Self::new(ServiceKind::Kv, members, seed, rounds.collect())
        }
    }

    /// A store on Kubernetes. Each of its faults begins a round in turn, and a second one that is no outage follows.
    #[must_use]
    pub fn pods(rounds: usize, seed: u64) -> Self {
        let (mut random, mut firsts) = (
            StdRng::seed_from_u64(seed),
            Self::faults(Deployment::Pods, ServiceKind::Kv),
        );
        firsts.retain(|fault| *fault != Power);
        firsts.shuffle(&mut random);
        let rounds = firsts.iter().cycle().take(rounds).map(|first| {
            let seconds = Vec::from_iter(
                firsts
                    .iter()
                    .filter(|other| ![*first, LostQuorum, NoPods].contains(other)),
            );
            let mut pair = [*first, *seconds[random.random_range(0..seconds.len())]];
            // Those that leave no pod to cut off come last.
            pair.sort_by_key(|fault| (*fault == NoPods, *fault == Drain));
            Round::of(&pair, Aim::Any)
        });
        Self::new(ServiceKind::Kv, 3, seed, rounds.collect())
    }

    /// The group of [`Self::crossed`]. Each round has one or two of `faults`, which may last. In every fourth,
    /// both hit one machine.
    #[must_use]
    pub fn any(service: ServiceKind, faults: &[Fault], rounds: usize, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let rounds = (1..=rounds).map(|number| Round {
            is_spread: number % 4 != 0,
            ..draw(faults, &mut random)
        });
        Self {
            is_edge_site: true,
            ..Self::new(service, 3, seed, rounds.collect())
        }
    }

    /// All faults that apply.
    #[must_use]
    pub fn faults(deployment: Deployment, service: ServiceKind) -> Vec<Fault> {
        let all = Fault::value_variants().iter().copied();
        all.filter(|fault| fault.applies(deployment, service)).collect()
    }

    pub(super) fn causes(&self, fault: Fault) -> bool {
        self.rounds.iter().any(|round| round.faults.contains(&fault))
    }
}

/// Draws one or two faults, each for another machine.
fn draw(faults: &[Fault], random: &mut StdRng) -> Round {
    let count = random.random_range(1..=2);
    let mut faults = Vec::from_iter(faults.sample(random, count).copied());
    // Members cannot probe a follower's client port, so the verdict counts on a member whose port is blocked.
    if faults.len() > 1 {
        faults.retain(|fault| *fault != ClientPortBlocked);
    }
    Round {
        is_spread: true,
        lasts: faults.first() == Some(&Gone) || random.random(),
        ..Round::of(&faults, Aim::Any)
    }
}
