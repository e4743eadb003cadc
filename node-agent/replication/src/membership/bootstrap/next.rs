//! Decides from the seeds' responses what a member without a group does next. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::transport::proto::Introduction;

/// The next step of a member that is in no group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    /// Retry shortly; the string says what the member is waiting for.
    Wait(String),
    /// Join the group through the member at this address.
    Join { at: String, group: Uuid },
    /// The group from this member's stored plan now exists: start as one of its initial members.
    Begin { group: Uuid },
    /// All seeds respond, none is in a group, and this member is the first seed: bootstrap the group.
    Bootstrap,
}

/// Decides the next step. `stored` is the group in this member's stored bootstrap plan. `answers` has the response or
/// the error of each other seed.
pub(super) fn next(
    own: &Introduction,
    stored: Option<Uuid>,
    answers: &BTreeMap<String, Result<Introduction, String>>,
) -> Next {
    let answered = || {
        answers
            .iter()
            .filter_map(|(seed, answer)| Some((seed, answer.as_ref().ok()?)))
    };
    if let Some(why) = answered().find_map(|(seed, other)| incompatibility(own, seed, other)) {
        return Next::Wait(why);
    }
    let groups: BTreeSet<&str> = answered()
        .map(|(_, other)| other.group.as_str())
        .filter(|group| !group.is_empty())
        .collect();
    if let [one, another, ..] = *groups.iter().collect::<Vec<_>>() {
        return Next::Wait(format!(
            "the seeds are in different groups, {one} and {another}: empty the data directory of those that do not \
             belong here"
        ));
    }
    if let Some((seed, other)) = answered().find(|(_, other)| !other.group.is_empty()) {
        return match Uuid::parse_str(&other.group) {
            Ok(group) if stored == Some(group) => Next::Begin { group },
            Ok(group) => Next::Join {
                at: seed.clone(),
                group,
            },
            Err(_) => Next::Wait(format!(
                "{seed} reported an invalid group UUID: `{}`",
                other.group.escape_debug()
            )),
        };
    }
    if let Some((seed, why)) = answers
        .iter()
        .find_map(|(seed, answer)| Some((seed, answer.as_ref().err()?)))
    {
        return Next::Wait(format!("waiting for {seed}: {why}"));
    }
    if !own.seeds.contains(&own.peer_address) {
        return Next::Wait("waiting for the seeds to bootstrap the group".to_owned());
    }
    if let Some((seed, other)) = answered().find(|(_, other)| other.seeds != own.seeds) {
        return Next::Wait(format!(
            "{seed} was started with other seeds, {}: all need the same ones",
            other.seeds.join(", ")
        ));
    }
    match own.seeds.first() {
        Some(first) if *first == own.peer_address => Next::Bootstrap,
        first => Next::Wait(format!(
            "waiting for {} to bootstrap the group",
            first.map_or("a seed", String::as_str)
        )),
    }
}

/// Why this member and the one at `seed` cannot be in one group; none if they can.
fn incompatibility(own: &Introduction, seed: &str, other: &Introduction) -> Option<String> {
    if other.service != own.service {
        return Some(format!(
            "{seed} runs the service {}, but this member runs {}: check the port",
            other.service, own.service
        ));
    }
    if other.peer_address == own.peer_address {
        return Some(format!(
            "{seed} is this machine, which advertises itself as {}: use the same spelling for both",
            own.peer_address
        ));
    }
    if other.name == own.name {
        return Some(format!(
            "{seed} is called {}, too: each member needs a unique name",
            own.name
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: Uuid = Uuid::from_u128(7);

    fn member(number: usize, group: &str) -> Introduction {
        Introduction {
            service: "tftp".to_owned(),
            name: format!("m{number}"),
            peer_address: format!("m{number}:1"),
            admin_address: String::new(),
            seeds: (1..=3).map(|seed| format!("m{seed}:1")).collect(),
            group: group.to_owned(),
        }
    }

    fn decide(own: usize, stored: Option<Uuid>, others: [Result<Introduction, String>; 2]) -> Next {
        let seeds = (1..=3)
            .filter(|seed| *seed != own)
            .map(|seed| format!("m{seed}:1"));
        next(&member(own, ""), stored, &seeds.zip(others).collect())
    }

    fn waits(next: &Next, part: &str) {
        assert!(matches!(next, Next::Wait(why) if why.contains(part)), "{next:?}");
    }

    #[test]
    fn only_the_first_seed_bootstraps_and_only_when_all_respond() {
        assert_eq!(
            decide(1, None, [Ok(member(2, "")), Ok(member(3, ""))]),
            Next::Bootstrap
        );
        waits(
            &decide(2, None, [Ok(member(1, "")), Ok(member(3, ""))]),
            "m1:1 to bootstrap",
        );
        waits(
            &decide(1, None, [Ok(member(2, "")), Err("refused".to_owned())]),
            "m3:1: refused",
        );
    }

    #[test]
    fn an_existing_group_prevents_a_second_bootstrap() {
        let group = GROUP.to_string();
        let join = Next::Join {
            at: "m3:1".to_owned(),
            group: GROUP,
        };
        // The first seed has lost its disk, and the second one is off.
        assert_eq!(
            decide(1, None, [Err("refused".to_owned()), Ok(member(3, &group))]),
            join
        );
        let other = Some(Uuid::from_u128(8));
        assert_eq!(decide(1, other, [Ok(member(2, "")), Ok(member(3, &group))]), join);
        let begin = Next::Begin { group: GROUP };
        assert_eq!(
            decide(2, Some(GROUP), [Ok(member(1, &group)), Ok(member(3, ""))]),
            begin
        );
        let two = [
            Ok(member(2, &group)),
            Ok(member(3, &Uuid::from_u128(8).to_string())),
        ];
        waits(&decide(1, None, two), "different groups");
    }

    #[test]
    fn what_does_not_fit_is_named() {
        let changed = |change: fn(&mut Introduction)| {
            let mut other = member(3, "");
            change(&mut other);
            decide(1, None, [Ok(member(2, "")), Ok(other)])
        };
        waits(
            &changed(|other| other.service = "kv".to_owned()),
            "m3:1 runs the service kv",
        );
        waits(
            &changed(|other| other.name = "m1".to_owned()),
            "m3:1 is called m1, too",
        );
        waits(
            &changed(|other| other.peer_address = "m1:1".to_owned()),
            "m3:1 is this machine",
        );
        waits(
            &changed(|other| drop(other.seeds.pop())),
            "other seeds, m1:1, m2:1",
        );
    }
}
