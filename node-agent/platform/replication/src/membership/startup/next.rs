//! Decides what a member without Raft does next: bootstrap, join, repair or wait. Does no I/O.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::contract::group::Identity;
use crate::contract::lineage::replaces;
use crate::membership::bootstrap::seed_survey::SeedSurvey;
use crate::membership::repair::assembly::Assembly;
use crate::membership::repair::plan::{Decision, Survey};
use crate::transport::proto::Introduction;

/// What a member knows that distrusts its disk.
#[derive(Clone, Copy)]
pub(super) struct Quarantine<'a> {
    pub(super) identity: Identity,
    pub(super) survey: &'a Survey,
    /// Whether the administrator accepts the loss of what has no intact copy.
    pub(super) is_recovery_requested: bool,
}

/// The next step of a member without Raft.
#[derive(Debug, PartialEq)]
pub(super) enum Next<'a> {
    /// Wait for the admin API, or for what the quarantine's alarm names.
    Idle,
    /// Wait for the seeds, for this reason.
    Wait(String),
    /// All seeds respond, none is in a group, and this member holds the backup, or else is the first seed: bootstrap the group.
    Bootstrap(&'a SeedSurvey),
    /// The group from this member's stored plan now exists: start as one of its initial members.
    Begin { group: Uuid },
    /// Join the group under a new node id, through the member at this address.
    Join {
        own: &'a Introduction,
        at: &'a str,
        group: Uuid,
    },
    /// Rebuild the log, and resume under the same node id, with a vote in `term`.
    Resume { log: Assembly, term: u64 },
    /// Create a new group from all entries, after a majority has lost power with relaxed durability.
    Merge,
    /// Create a new group from the entries that are left.
    Salvage,
}

/// Decides the next step. `seeds` is `None` if the admin API manages the member.
pub(super) fn next<'a>(seeds: Option<&'a SeedSurvey>, quarantine: Option<Quarantine<'_>>) -> Next<'a> {
    let as_new_member = seeds.map_or(Next::Idle, as_new_member);
    let Some(Quarantine {
        identity,
        survey,
        is_recovery_requested,
    }) = quarantine
    else {
        return as_new_member;
    };
    match (survey.decide(), &as_new_member) {
        _ if is_recovery_requested => Next::Salvage,
        (_, Next::Join { group, .. }) if *group != identity.group_id && replaces(*group, identity) => {
            as_new_member
        }
        (Decision::Resume { log, term }, _) => Next::Resume { log, term },
        (Decision::Merge(_), _) => Next::Merge,
        (_, Next::Join { group, .. }) if *group == identity.group_id && survey.keeps_node_id() => Next::Idle,
        (Decision::Rejoin | Decision::Wait(_), _) => as_new_member,
    }
}

/// The step of a member that has no node id to resume.
fn as_new_member(seeds: &SeedSurvey) -> Next<'_> {
    let (own, answers) = (&seeds.own, &seeds.responses);
    let stored = match &seeds.planned {
        Ok(planned) => *planned,
        Err(why) => return Next::Wait(why.clone()),
    };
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
            _ if own.has_backup => Next::Wait(format!(
                "this member holds a backup to restore, but {seed} is in a group: empty the data directory of that \
                 group's members, or this one to join them"
            )),
            Ok(group) if stored == Some(group) => Next::Begin { group },
            Ok(group) => Next::Join { own, at: seed, group },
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
    without_group(seeds)
}

/// The step once all seeds have responded, and none is in a group.
fn without_group(seeds: &SeedSurvey) -> Next<'_> {
    let own = &seeds.own;
    let answered = || {
        seeds
            .responses
            .iter()
            .filter_map(|(seed, answer)| Some((seed, answer.as_ref().ok()?)))
    };
    if let Err(why) = &seeds.disk_allows_bootstrap {
        return Next::Wait(why.clone());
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
    let holder = answered()
        .find(|(_, other)| other.has_backup)
        .map(|(seed, _)| seed);
    let first = match (own.has_backup, holder) {
        (true, Some(seed)) => {
            return Next::Wait(format!(
                "{seed} holds a backup to restore too: empty the data directory of all but one"
            ));
        }
        (true, None) => Some(&own.peer_address),
        (false, holder) => holder.or(own.seeds.first()),
    };
    match first {
        Some(first) if *first == own.peer_address => seeds
            .sightings_allow_bootstrap
            .clone()
            .map_or_else(Next::Wait, |()| Next::Bootstrap(seeds)),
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
mod model;
#[cfg(test)]
mod restore_model;
#[cfg(test)]
mod search;

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: Uuid = Uuid::from_u128(7);

    pub(super) fn member(number: usize, group: &str) -> Introduction {
        Introduction {
            service: "tftp".to_owned(),
            name: format!("m{number}"),
            peer_address: format!("m{number}:1"),
            admin_address: String::new(),
            seeds: (1..=3).map(|seed| format!("m{seed}:1")).collect(),
            group: group.to_owned(),
            has_backup: false,
        }
    }

    pub(super) fn seed_survey(
        own: usize,
        planned: Option<Uuid>,
        others: impl IntoIterator<Item = Result<Introduction, String>>,
    ) -> SeedSurvey {
        let seeds = (1..=3)
            .filter(|seed| *seed != own)
            .map(|seed| format!("m{seed}:1"));
        SeedSurvey {
            own: member(own, ""),
            responses: seeds.zip(others).collect(),
            planned: Ok(planned),
            disk_allows_bootstrap: Ok(()),
            sightings_allow_bootstrap: Ok(()),
        }
    }

    fn decide(own: usize, stored: Option<Uuid>, others: [Result<Introduction, String>; 2]) -> Next<'static> {
        next(Some(Box::leak(seed_survey(own, stored, others).into())), None)
    }

    fn waits(next: &Next<'_>, part: &str) {
        assert!(matches!(next, Next::Wait(why) if why.contains(part)), "{next:?}");
    }

    #[test]
    fn only_the_first_seed_bootstraps_and_only_when_all_respond() {
        assert!(matches!(
            decide(1, None, [Ok(member(2, "")), Ok(member(3, ""))]),
            Next::Bootstrap(_)
        ));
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
            own: &member(1, ""),
            at: "m3:1",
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
