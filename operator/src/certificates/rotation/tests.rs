use super::super::{CA_SECONDS, MEMBERS_SECONDS};
use super::*;
use crate::certificates;

const NAME: &str = "boot-members.default.svc";
const GROUP: (&str, &str) = ("boot", NAME);
/// A Unix time in 2026.
const START: i64 = 1_795_000_000;
const DAY: i64 = 24 * 3600;

type Damage = fn(&mut World);

/// Two Secrets, and three members that reload them on demand.
struct World {
    ca: Option<Ca>,
    members: Option<PeerCertificates>,
    /// What each member has read.
    read: [Option<PeerCertificates>; 3],
    now: i64,
}

impl World {
    /// A group that was made at `START`.
    fn new() -> Self {
        let mut world = Self {
            ca: None,
            members: None,
            read: [None, None, None],
            now: START,
        };
        assert_eq!(world.steps(), ["ca Missing", "members Missing"]);
        world.everyone_reads();
        assert_eq!(world.steps(), ["nothing"]);
        world
    }

    fn readers(&self) -> StaleMembers {
        let mut readers = StaleMembers::default();
        let mark = |files: &PeerCertificates| digest(&files.ca_bundle, &files.certificate);
        let wanted = self.members.as_ref().map(mark);
        for (member, read) in self.read.iter().enumerate() {
            match read {
                None => readers.silent.push(format!("boot-{member}")),
                Some(read) if Some(mark(read)) != wanted => readers.behind.push(format!("boot-{member}")),
                Some(_) => {}
            }
        }
        readers
    }

    fn next(&self) -> RotationStep {
        let (ca, members) = (self.ca.as_ref(), self.members.as_ref());
        next(ca, members, GROUP, &self.readers(), self.now)
    }

    /// Executes rotation steps until none is left, and checks that members can always authenticate each other.
    fn steps(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        loop {
            assert!(steps.len() < 10, "{steps:?}");
            match self.next() {
                RotationStep::Nothing => {
                    if steps.is_empty() {
                        steps.push("nothing".to_owned());
                    }
                    return steps;
                }
                RotationStep::Wait(_) => {
                    if !self.read.iter().all(Option::is_none) {
                        steps.push("wait".to_owned());
                    }
                    return steps;
                }
                RotationStep::Ca { previous, why } => {
                    steps.push(format!("ca {}", word(&why)));
                    self.ca = Some(certificates::ca("boot", previous, self.now).unwrap());
                }
                RotationStep::Members(why) => {
                    steps.push(format!("members {}", word(&why)));
                    let ca = self.ca.as_ref().unwrap();
                    self.members = Some(certificates::members(ca, GROUP, self.now).unwrap());
                }
                RotationStep::Trust => {
                    steps.push("trust".to_owned());
                    let trusted = trusted(self.ca.as_ref().unwrap(), self.now);
                    self.members.as_mut().unwrap().ca_bundle = trusted;
                }
                RotationStep::Forget => {
                    steps.push("forget".to_owned());
                    self.ca.as_mut().unwrap().previous.clear();
                }
            }
        }
    }

    fn reads(&mut self, member: usize) {
        self.read[member] = self.members.clone();
        self.all_understand_each_other();
    }

    fn everyone_reads(&mut self) {
        for member in 0..3 {
            self.reads(member);
        }
    }

    /// Checks that members accept each other's certificates in both directions.
    fn all_understand_each_other(&self) {
        for shown in self.read.iter().flatten() {
            for judge in self.read.iter().flatten() {
                members_validity(shown, &judge.ca_bundle, NAME, self.now).unwrap();
            }
        }
    }

    fn is_shown_by(&self, ca: &Ca) -> bool {
        members_validity(self.members.as_ref().unwrap(), &ca.certificate, NAME, self.now).is_ok()
    }
}

fn word(why: &RenewalReason) -> &str {
    match why {
        RenewalReason::Due => "Due",
        RenewalReason::Succession => "Succession",
        RenewalReason::Missing => "Missing",
        RenewalReason::Unusable(_) => "Unusable",
    }
}

#[test]
fn nothing_is_due_in_the_first_two_thirds() {
    let mut world = World::new();
    for day in 1..58 {
        world.now = START + day * DAY;
        assert_eq!(world.next(), RotationStep::Nothing, "day {day}");
    }
    // The certificate is backdated by a day.
    world.now = START + 60 * DAY;
    assert_eq!(world.steps(), ["members Due", "wait"]);
    assert_eq!(
        end(&world.members.as_ref().unwrap().certificate),
        Some(world.now + MEMBERS_SECONDS)
    );
    world.reads(0);
    assert_eq!(world.steps(), ["wait"]);
    world.everyone_reads();
    assert_eq!(world.steps(), ["nothing"]);
}

#[test]
fn ten_years_pass_and_members_always_understand_each_other() {
    let mut world = World::new();
    let mut ca_rotations = 0;
    for check in 1..730 {
        world.now = START + check * 5 * DAY;
        let steps = world.steps();
        ca_rotations += steps.iter().filter(|step| step.starts_with("ca")).count();
        // Kubelets deliver a changed Secret to one node after the other.
        world.all_understand_each_other();
        let slow = usize::try_from(check % 3).unwrap();
        world.reads(slow);
    }
    assert_eq!(ca_rotations, 2);
}

#[test]
fn ca_rotation_waits_for_members_to_reload() {
    let mut world = World::new();
    let old = world.ca.clone().unwrap();
    // Shortly after a renewal, so that the members' certificate is not due.
    world.now = START + CA_SECONDS * 2 / 3 - 10 * DAY;
    world.steps();
    // Time jumped over several renewals, so the certificates that members had read have expired.
    world.read = [None, None, None];
    world.everyone_reads();
    world.now += 10 * DAY;
    assert_eq!(world.steps(), ["ca Due", "trust", "wait"]);
    assert!(world.is_shown_by(&old));
    world.reads(0);
    world.reads(1);
    assert_eq!(world.steps(), ["wait"]);
    world.reads(2);
    assert_eq!(world.steps(), ["members Succession", "wait"]);
    assert!(!world.is_shown_by(&old));
    world.reads(2);
    assert_eq!(world.steps(), ["wait"]);
    world.everyone_reads();
    assert_eq!(world.steps(), ["forget", "trust", "wait"]);
    world.everyone_reads();
    assert_eq!(world.steps(), ["nothing"]);
    assert_eq!(blocks(&world.members.unwrap().ca_bundle).len(), 1);
}

#[test]
fn one_member_that_never_reads_holds_a_succession_up_until_it_is_urgent() {
    let mut world = World::new();
    let old = world.ca.clone().unwrap();
    world.ca = None;
    assert_eq!(world.steps(), ["ca Missing", "trust", "wait"]);
    world.read[1] = None;
    world.now = START + 74 * DAY;
    world.reads(0);
    world.reads(2);
    assert_eq!(world.steps(), ["wait"]);
    assert!(world.is_shown_by(&old));
    world.now += DAY;
    assert_eq!(world.steps(), ["members Succession", "wait"]);
    // The old CA stays trusted, because the member that has not reloaded may still present the old certificate.
    assert_eq!(blocks(&world.members.unwrap().ca_bundle).len(), 2);
}

#[test]
fn deleted_secrets_are_recreated_without_breaking_trust() {
    let mut world = World::new();
    world.members = None;
    assert_eq!(world.steps(), ["members Missing", "wait"]);
    world.everyone_reads();
    world.ca = None;
    assert_eq!(world.steps(), ["ca Missing", "trust", "wait"]);
    world.everyone_reads();
    assert_eq!(world.steps(), ["members Succession", "wait"]);
    // The CA is lost again, in the middle of its rotation.
    world.ca = None;
    assert_eq!(world.steps(), ["ca Missing", "trust", "wait"]);
    world.members = None;
    assert_eq!(world.steps(), ["members Missing", "wait"]);
}

#[test]
fn damaged_certificates_are_replaced_with_a_reason() {
    let damages: [(&str, Damage); 6] = [
        ("is not a PEM certificate", |world| {
            world.members.as_mut().unwrap().certificate = "oops".to_owned();
        }),
        ("has no PEM key", |world| {
            world.members.as_mut().unwrap().key.clear()
        }),
        ("has a key that does not match", |world| {
            world.members.as_mut().unwrap().key = world.ca.as_ref().unwrap().key.clone();
        }),
        ("has expired, or is not valid yet", |world| {
            world.now = START + 91 * DAY
        }),
        ("is not accepted by members", |world| {
            let ca = world.ca.as_ref().unwrap();
            world.members = Some(certificates::members(ca, ("boot", "other.default.svc"), START).unwrap());
        }),
        ("is not accepted by members", |world| {
            let stranger = certificates::ca("boot", String::new(), START).unwrap();
            world.members = Some(certificates::members(&stranger, GROUP, START).unwrap());
        }),
    ];
    for (sentence, damage) in damages {
        let mut world = World::new();
        damage(&mut world);
        let RotationStep::Members(RenewalReason::Unusable(why)) = world.next() else {
            panic!("{sentence}: {:?}", world.next());
        };
        assert!(why.starts_with(sentence), "{why}");
        world.steps();
        world.read = [None, None, None];
        world.everyone_reads();
        assert_eq!(world.steps(), ["nothing"], "{sentence}");
    }
}

#[test]
fn damaged_ca_is_replaced_and_stays_trusted_if_possible() {
    let mut world = World::new();
    world.ca.as_mut().unwrap().key = "oops".to_owned();
    assert_eq!(world.steps(), ["ca Unusable", "trust", "wait"]);
    assert_eq!(blocks(&world.members.as_ref().unwrap().ca_bundle).len(), 2);
    let mut world = World::new();
    world.ca = Some(certificates::ca("other", String::new(), START).unwrap());
    assert_eq!(world.steps()[0], "ca Unusable");
    let mut world = World::new();
    world.members.as_mut().unwrap().ca_bundle = "oops".to_owned();
    assert_eq!(world.steps(), ["trust", "nothing"][..1]);
    // Every certificate has expired, so members cannot authenticate each other anyway.
    let mut world = World::new();
    world.now = START + CA_SECONDS + DAY;
    assert_eq!(world.steps(), ["ca Unusable", "members Unusable", "wait"]);
    assert_eq!(blocks(&world.members.unwrap().ca_bundle).len(), 1);
}

/// Members compute the same digest: `node-agent/platform/replication/src/transport/tls.rs`.
#[test]
fn the_digest_is_what_members_say() {
    assert_eq!(
        digest("authorities", "chain"),
        "fec079631574ff0b1e487ff4ac73c47c608ceddf89869e8273f09ad96008c6f5"
    );
}
