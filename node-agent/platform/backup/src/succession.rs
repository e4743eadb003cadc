//! The order of an archive's timelines, which no clock decides. No I/O.
//!
//! A *timeline* is one history of one group. A group's first timeline has the group's UUID. If its log stops continuing the
//! archived one, as after a revert of its disks, it gets a new timeline in the same lineage.
//!
//! One timeline at a time is the archive's current one. Another takes over by beginning a *turn*, under the archive's lock
//! and just before it writes a backup. A backup belongs to the turn in which it was written.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::history::Retention;
use super::names::BackupName;

/// The content of `timelines/succession*.json`. An archive needs none while all of it is empty. Unknown fields are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Succession {
    /// Oldest first. Turn number 0 is the time before the first of them.
    turns: Vec<Turn>,
    /// The backups that users named like a base backup, before the archive had a log.
    pub(super) named_by_users: BTreeSet<BackupName>,
    /// For each backup, the last stated retention that applied to it, if that may keep more than a default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    limits: BTreeMap<BackupName, Retention>,
    /// The backups that each schedule has taken. Its retention removes no others.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    schedules: BTreeMap<String, BTreeSet<BackupName>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Turn {
    group: Uuid,
    timeline: Uuid,
    /// The backups of the turn before.
    after: BTreeSet<BackupName>,
    /// The last log index that each other timeline had. One that grows beyond it is still alive.
    ends: BTreeMap<Uuid, u64>,
}

impl Succession {
    /// The number of the turn in which a backup was written.
    pub(super) fn turn_of(&self, name: &BackupName) -> usize {
        let next = self.turns.iter().position(|turn| turn.after.contains(name));
        next.unwrap_or(self.turns.len())
    }

    /// The timeline that `group` had in the turn with this number, or has now.
    pub(super) fn timeline_of(&self, group: Uuid, turn: Option<usize>) -> Uuid {
        let begun = &self.turns[..turn.unwrap_or(self.turns.len())];
        let own = begun.iter().rfind(|turn| turn.group == group);
        own.map_or(group, |turn| turn.timeline)
    }

    /// Whether a turn of `timeline` is recorded.
    pub(super) fn has_begun(&self, timeline: Uuid) -> bool {
        self.turns.iter().any(|turn| turn.timeline == timeline)
    }

    /// The last log index that `timeline` had when the turn with this number began, if that was recorded.
    pub(super) fn end_before(&self, turn: usize, timeline: Uuid) -> Option<u64> {
        self.turns[turn.checked_sub(1)?].ends.get(&timeline).copied()
    }

    /// Makes `timeline` of `group` the current one. `backups` are all that the archive has. Turns without any are
    /// forgotten, which bounds the list.
    pub(super) fn begin(
        &mut self,
        (group, timeline): (Uuid, Uuid),
        backups: &[BackupName],
        ends: BTreeMap<Uuid, u64>,
    ) {
        let mut by_turn = vec![BTreeSet::new(); self.turns.len() + 1];
        for name in backups {
            by_turn[self.turn_of(name)].insert(name.clone());
        }
        let mut by_turn = by_turn.into_iter();
        let mut after = by_turn.next().unwrap_or_default();
        for (turn, own) in std::mem::take(&mut self.turns).into_iter().zip(by_turn) {
            if !own.is_empty() {
                let after = std::mem::replace(&mut after, own);
                self.turns.push(Turn { after, ..turn });
            }
        }
        self.turns.push(Turn {
            group,
            timeline,
            after,
            ends,
        });
        self.named_by_users.retain(|name| backups.contains(name));
    }

    /// Records the stated retention of these `backups`; `None` if it keeps no more than a default.
    pub(super) fn state<'a>(
        &mut self,
        keep: Option<Retention>,
        backups: impl Iterator<Item = &'a BackupName>,
    ) {
        for name in backups {
            match keep {
                Some(keep) => self.limits.insert(name.clone(), keep),
                None => self.limits.remove(name),
            };
        }
    }

    /// The backups that the retention `keep` removes. `expired` gives those that any one would remove, oldest first.
    ///
    /// A default removes nothing that the last stated retention keeps, because a restored group may simply lack the option.
    pub(super) fn expire(
        &self,
        keep: Retention,
        expired: impl Fn(Retention) -> Vec<BackupName>,
    ) -> Vec<BackupName> {
        let mut gone = expired(keep);
        let is_kept = |name| {
            let stated = self.limits.get(name).filter(|own| **own != keep);
            stated.is_some_and(|own| !expired(*own).contains(name))
        };
        // Newer backups stay too: a count never reaches a kept backup if they go first.
        gone.truncate(gone.iter().position(is_kept).unwrap_or(gone.len()));
        gone
    }

    /// Records that `schedule` has taken this backup.
    pub(super) fn add_to(&mut self, schedule: &str, name: &BackupName) {
        self.schedules
            .entry(schedule.to_owned())
            .or_default()
            .insert(name.clone());
    }

    /// The backups that `schedule` has taken.
    pub(super) fn taken_by(&self, schedule: Option<&str>) -> BTreeSet<BackupName> {
        schedule
            .and_then(|schedule| self.schedules.get(schedule))
            .cloned()
            .unwrap_or_default()
    }

    /// Forgets the limits and schedules of all but these `backups`, which bounds their number.
    pub(super) fn forget_all_except(&mut self, backups: &BTreeSet<&BackupName>) {
        self.limits.retain(|name, _| backups.contains(name));
        self.schedules.retain(|_, taken| {
            taken.retain(|name| backups.contains(name));
            !taken.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(day: u8) -> BackupName {
        format!("202612{day:02}T000000.000Z").parse().unwrap()
    }

    #[test]
    fn turn_without_a_backup_is_forgotten_and_the_others_keep_their_order() {
        let [group, first, second, third] = [1, 2, 3, 4].map(Uuid::from_u128);
        let (mut order, names) = (Succession::default(), [9, 8, 7, 6].map(name));
        order.begin((group, first), &names[..1], BTreeMap::new());
        order.begin((group, second), &names[..2], BTreeMap::new());
        // The only backup of `first` has been removed.
        let left = [name(9), name(7)];
        order.begin((group, third), &left, [(second, 5)].into());
        let place = |day| {
            let turn = order.turn_of(&name(day));
            (turn, order.timeline_of(group, Some(turn)))
        };
        assert_eq!([9, 7, 6].map(place), [(0, group), (1, second), (2, third)]);
        assert_eq!(order.end_before(2, second), Some(5));
    }

    /// Each run takes one backup, with a stated limit or with the default of 2.
    #[test]
    fn default_limit_removes_no_backup_that_the_last_stated_one_keeps() {
        const CHOICES: [Option<u32>; 4] = [None, Some(1), Some(3), Some(4)];
        const RUNS: u8 = 7;
        for mut draw in 0..CHOICES.len().pow(RUNS.into()) {
            let (mut order, mut backups) = (Succession::default(), Vec::new());
            // The day and the value of the last stated limit.
            let (mut stated_on, mut stated) = (0, 2);
            // Four further runs have the default.
            for day in 1..=RUNS + 4 {
                let choice = CHOICES[draw % CHOICES.len()];
                draw /= CHOICES.len();
                backups.push(name(day));
                let keep = |last| Retention {
                    keep_last: Some(last),
                    keep_days: None,
                };
                if let Some(last) = choice {
                    order.state((last > 2).then(|| keep(last)), backups.iter());
                }
                let beyond = |last: u32| backups[..backups.len().saturating_sub(last as usize)].to_vec();
                let gone = order.expire(keep(choice.unwrap_or(2)), |own| beyond(own.keep_last.unwrap()));
                if let Some(last) = choice {
                    (stated_on, stated) = (day, last);
                    assert_eq!(gone, beyond(last), "a stated limit applies at once");
                }
                let is_promised =
                    |one: &BackupName| *one <= name(stated_on.max(1)) && !beyond(stated).contains(one);
                assert!(
                    stated < 2 || !gone.iter().any(is_promised),
                    "{gone:?} of {backups:?}"
                );
                backups.retain(|one| !gone.contains(one));
                order.forget_all_except(&backups.iter().collect());
            }
            assert_eq!(backups.len(), 2, "the default applies in the end");
            assert_eq!(order, Succession::default());
        }
    }

    #[test]
    fn stored_text() {
        let text = r#"{"turns":[{"group":"00000000-0000-0000-0000-000000000001","timeline":"00000000-0000-0000-0000-000000000002","after":["20261209T000000.000Z"],"ends":{"00000000-0000-0000-0000-000000000001":5}}],"namedByUsers":[]}"#;
        let ([group, timeline], mut order) = ([1, 2].map(Uuid::from_u128), Succession::default());
        order.begin((group, timeline), &[name(9)], [(group, 5)].into());
        assert_eq!(serde_json::to_string(&order).unwrap(), text);
        order.limits.insert(
            name(9),
            Retention {
                keep_last: None,
                keep_days: Some(30),
            },
        );
        let text = text.replace(
            "[]}",
            r#"[],"limits":{"20261209T000000.000Z":{"keepLast":null,"keepDays":30}},"schedules":{"timer":["20261209T000000.000Z"]}}"#,
        );
        order.add_to("timer", &name(9));
        assert_eq!(serde_json::to_string(&order).unwrap(), text);
    }
}
