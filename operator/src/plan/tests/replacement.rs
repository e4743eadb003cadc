//! A model of a group and its StatefulSet, in which nodes are lost and links are cut while the planner replaces members.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Sound groups of each size, which take long to validate.
static WORLDS: LazyLock<[World; 3]> = LazyLock::new(|| [1, 3, 5].map(World::new));

/// One pod with its volume.
#[derive(Debug, Clone, Default)]
struct Seat {
    /// The node id on its disk.
    id: Option<u64>,
    has_data: bool,
    is_outdated: bool,
    is_lost: bool,
    /// Whether the other members cannot reach it, although the operator can.
    is_cut_off: bool,
}

#[derive(Debug)]
struct Model {
    replicas: usize,
    seats: Vec<Seat>,
    /// The ordinal of each node id in the group, and whether it votes.
    members: BTreeMap<u64, (usize, bool)>,
    leader: u64,
    last_id: u64,
}

impl Model {
    fn new(replicas: usize, are_outdated: bool) -> Self {
        let seat = |id| Seat {
            id: Some(id),
            has_data: true,
            is_outdated: are_outdated,
            ..Seat::default()
        };
        Self {
            replicas,
            seats: (1..).take(replicas).map(seat).collect(),
            members: (1..).zip((0..replicas).map(|ordinal| (ordinal, true))).collect(),
            leader: 1,
            last_id: 10,
        }
    }

    /// The seat of a member whose disk still exists.
    fn seat(&self, id: u64) -> Option<&Seat> {
        self.seats
            .iter()
            .find(|seat| seat.id == Some(id) && !seat.is_lost)
    }

    fn is_connected(&self, id: u64) -> bool {
        self.seat(id)
            .is_some_and(|seat| !seat.is_cut_off || self.voters() == [id].into())
    }

    fn voters(&self) -> BTreeSet<u64> {
        self.members
            .iter()
            .filter(|(_, (_, votes))| *votes)
            .map(|(id, _)| *id)
            .collect()
    }

    fn has_quorum(&self) -> bool {
        2 * self
            .voters()
            .into_iter()
            .filter(|id| self.is_connected(*id))
            .count()
            > self.voters().len()
    }

    /// The voters whose disks exist and have the data.
    fn copies(&self) -> usize {
        self.voters()
            .into_iter()
            .filter(|id| self.seat(*id).is_some_and(|seat| seat.has_data))
            .count()
    }

    /// A leader that has lost its quorum still says that it leads, as it does for a moment.
    fn world(&mut self) -> World {
        if self.has_quorum() && !self.is_connected(self.leader) {
            self.leader = self
                .voters()
                .into_iter()
                .find(|id| self.is_connected(*id))
                .unwrap();
        }
        let mut world = WORLDS[self.replicas / 2].clone();
        let members = Vec::from_iter(self.members.iter().map(|(id, (ordinal, voter))| GroupMember {
            node_id: *id,
            name: name(*ordinal),
            peer_address: String::new(),
            admin_address: String::new(),
            voter: *voter,
            matched_index: Some(100),
            away: (*id != self.leader && !(self.is_connected(*id) && self.is_connected(self.leader))).then(
                || operator_api::admin::Away {
                    seconds: 1,
                    reason: String::new(),
                },
            ),
        }));
        for (ordinal, seat) in self.seats.iter().enumerate() {
            world.add(ordinal);
            let (status, leads) = (world.member(ordinal), seat.id == Some(self.leader));
            (status.node_id, status.role) = (seat.id, if leads { Role::Leader } else { Role::Follower });
            (status.applied_index, status.commit_index) = (100, 100);
            let detail = status.detail.as_mut().unwrap();
            (detail.serving, detail.ready, detail.members) = (leads, seat.has_data, members.clone());
            if seat.is_lost {
                world.silence(ordinal);
                world.pod(ordinal).is_lost = true;
            }
            let volume = Volume {
                is_outdated: seat.is_outdated,
                ..Volume::default()
            };
            world.observed.volumes.insert(name(ordinal), volume);
        }
        world.observed.stateful_set.as_mut().unwrap().replicas = self.seats.len().try_into().unwrap();
        world
    }

    /// Runs one reconcile, and checks the rule. Returns whether the group matches its spec.
    fn reconcile(&mut self) -> bool {
        let world = self.world();
        let (plan, copies) = (plan(&world.service, &world.observed), self.copies());
        let ordinal = |pod: &str| usize::try_from(world.service.names.ordinal(pod).unwrap()).unwrap();
        let pods = usize::try_from(plan.pods).unwrap();
        let acts =
            matches!(plan.progress, Progress::Moving("ReplacingMember", _)) && plan.action != Action::Nothing;
        assert!(
            self.has_quorum() || !acts && pods <= self.seats.len(),
            "{plan:?} without a quorum: {self:#?}"
        );
        assert!(pods <= self.replicas + 1);
        match &plan.action {
            Action::Reset { pod, .. } => self.seats[ordinal(pod)] = Seat::default(),
            Action::Membership(_) if !self.has_quorum() => {}
            Action::Membership(Step::AddLearner { member, .. }) => {
                self.last_id += 1;
                self.members.insert(self.last_id, (ordinal(&member.name), false));
                self.seats[ordinal(&member.name)].id = Some(self.last_id);
            }
            Action::Membership(Step::Promote { node_id, .. }) => {
                self.members.get_mut(node_id).unwrap().1 = true
            }
            Action::Membership(Step::Transfer { to, .. }) => self.leader = *to,
            Action::Membership(Step::Remove { node_id, .. }) => {
                let (seat, _) = self.members.remove(node_id).unwrap();
                let successor = self
                    .seats
                    .get(self.replicas)
                    .filter(|successor| successor.has_data && !successor.is_lost);
                assert!(
                    seat == self.replicas || successor.is_some(),
                    "{plan:?} without a successor: {self:#?}"
                );
                assert!(!acts || self.has_quorum(), "{plan:?} costs the quorum: {self:#?}");
            }
            _ => {}
        }
        self.seats.resize(pods, Seat::default());
        assert!(
            !acts || self.copies() >= copies.min(self.replicas),
            "{plan:?} costs a copy: {self:#?}"
        );
        assert!(
            self.copies() > 0 || copies == 0,
            "{plan:?} removes the last copy: {self:#?}"
        );
        plan.progress == Progress::Complete
    }

    fn catch_up(&mut self, ordinal: usize) {
        let is_member = self.seats[ordinal]
            .id
            .is_some_and(|id| self.members.contains_key(&id) && self.is_connected(id));
        self.seats[ordinal].has_data |= is_member && self.has_quorum();
    }
}

#[test]
fn replacement_needs_a_quorum_keeps_every_copy_and_finishes() {
    let mut finished = 0;
    for seed in 0..150 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut model = Model::new([1, 3, 3, 5][random.random_range(0..4)], random.random_bool(0.6));
        for _ in 0..80 {
            let ordinal = random.random_range(0..model.seats.len());
            match random.random_range(0..100) {
                0..2 => model.seats[ordinal].is_lost = true,
                2..8 => model.seats[ordinal].is_cut_off = true,
                8..24 => model.seats[ordinal].is_cut_off = false,
                24..50 => model.catch_up(ordinal),
                _ => drop(model.reconcile()),
            }
        }
        model.seats.iter_mut().for_each(|seat| seat.is_cut_off = false);
        let is_complete = (0..100).any(|_| {
            (0..model.seats.len()).for_each(|ordinal| model.catch_up(ordinal));
            model.reconcile()
        });
        assert_eq!(is_complete, model.has_quorum(), "seed {seed}: {model:#?}");
        assert!(!is_complete || model.seats.iter().all(|seat| !seat.is_outdated && !seat.is_lost));
        finished += usize::from(is_complete);
    }
    assert!(finished > 75, "only {finished} groups kept their quorum");
}

#[test]
fn lost_volume_of_a_former_group_is_not_touched() {
    let mut model = Model::new(3, false);
    model.seats[2].is_lost = true;
    let mut world = model.world();
    world.check("nothing, 4 pods, moving ReplacingMember");
    world.observed.volumes.get_mut(&name(2)).unwrap().group_id = Some("former".to_owned());
    world.check("nothing, 3 pods, moving Waiting");
}
