//! Decisions based on the order of an archive's backups: which group may write, which backup is restored, and which
//! ones retention removes. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use replication::{BackupHeader, same_lineage};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::archive::KeyId;
use super::names::BackupName;
use super::succession::Succession;

/// The group that wrote a backup, the backup's log index, and its encryption key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BackupOrigin {
    pub(super) service: String,
    pub(super) group_id: Uuid,
    /// The last log index that the backup holds.
    pub(super) index: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key: KeyId,
    /// The timestamp of the last command in the backup. Older versions leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unix_ms: Option<u64>,
}

/// Why a backup's origin is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("the backup cannot be read because it is encrypted with a key that was not given")]
    OtherKey,
    #[error("{0}")]
    Damaged(String),
    /// A storage error, so a retry may succeed.
    #[error("{0}")]
    Failed(String),
}

/// One backup of an archive.
#[derive(Debug, Clone)]
pub(super) struct ArchiveEntry {
    pub(super) name: BackupName,
    pub(super) origin: Result<BackupOrigin, Unreadable>,
}

/// All backups of an archive, oldest first, and the timelines that they belong to.
#[derive(Debug, Clone)]
pub(super) struct History {
    entries: Vec<ArchiveEntry>,
    pub(super) succession: Succession,
    /// The timelines that have a head, and so have had a log.
    pub(super) logged: BTreeSet<Uuid>,
}

/// The retention policy. The new backup, named backups, and those of other schedules and groups are always kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Retention {
    /// Keep at most this many backups of this --schedule, and remove the oldest. Named backups are always kept.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) keep_last: Option<u32>,
    /// Remove backups of this --schedule that are older than this many days. The newest one and named ones are always kept.
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=36500))]
    pub(super) keep_days: Option<u32>,
}

impl BackupOrigin {
    pub(super) fn new(header: &BackupHeader, key: KeyId) -> Self {
        Self {
            service: header.service.clone(),
            group_id: header.group_id,
            index: header.index,
            key,
            unix_ms: Some(header.unix_ms),
        }
    }

    /// Whether the group was restored from a backup. The log index of such a group starts at the Unix time in
    /// microseconds.
    pub(super) const fn is_restored(&self) -> bool {
        self.index >= replication::RESTORED_INDEX_MIN
    }
}

impl ArchiveEntry {
    /// Whether the backup is known to come from `group`, or from a group that is related to it through restores (its
    /// lineage).
    pub(super) fn is_of(&self, group: Uuid) -> bool {
        self.origin
            .as_ref()
            .is_ok_and(|origin| same_lineage(origin.group_id, group))
    }
}

impl History {
    /// Sorts backups by their turns, and those of one timeline by their log indexes.
    ///
    /// An archive without a succession has backups of several groups in one turn. The times in their names
    /// then decide. A backup dated after `now` still comes before those of the groups that were restored from its group.
    pub(super) fn new(
        mut entries: Vec<ArchiveEntry>,
        (logged, succession): (BTreeSet<Uuid>, Succession),
        now: Timestamp,
    ) -> Self {
        let index = |entry: &ArchiveEntry| entry.origin.as_ref().map_or(0, |origin| origin.index);
        entries.sort_by_cached_key(|entry| Reverse((index(entry), entry.name.clone())));
        // For each turn and group, the earliest time among its backups with a higher index.
        let mut earliest = BTreeMap::<(usize, Uuid), Timestamp>::new();
        let mut places = BTreeMap::new();
        for ArchiveEntry { name, origin } in &entries {
            let (turn, mut time) = (succession.turn_of(name), name.taken());
            if let Ok(BackupOrigin { group_id, .. }) = *origin {
                let bounds = earliest.range((turn, Uuid::nil())..=(turn, Uuid::max()));
                let bounds = bounds.filter(|((_, other), _)| {
                    *other == group_id || (name.taken() > now && same_lineage(*other, group_id))
                });
                time = bounds.map(|(_, bound)| *bound).fold(time, Timestamp::min);
                earliest.insert((turn, group_id), time);
            }
            places.insert(name.clone(), (turn, time));
        }
        entries.sort_by_cached_key(|entry| (places[&entry.name], index(entry), entry.name.clone()));
        Self {
            entries,
            succession,
            logged,
        }
    }

    pub(super) fn entries(&self) -> &[ArchiveEntry] {
        &self.entries
    }

    /// The timeline that a backup belongs to; `None` if it cannot be read.
    pub(super) fn timeline_of(&self, entry: &ArchiveEntry) -> Option<Uuid> {
        let (group, turn) = (
            entry.origin.as_ref().ok()?.group_id,
            self.succession.turn_of(&entry.name),
        );
        Some(self.succession.timeline_of(group, Some(turn)))
    }

    /// The last log index that `timeline` had when the turn of this backup began, if that was recorded.
    pub(super) fn end_before(&self, name: &BackupName, timeline: Uuid) -> Option<u64> {
        self.succession
            .end_before(self.succession.turn_of(name), timeline)
    }

    /// Whether continuous backup took this backup.
    pub(super) fn is_base(&self, name: &BackupName) -> bool {
        name.is_base() && !self.succession.named_by_users.contains(name)
    }

    /// Checks that `group` may write to the archive, and fails if the archive belongs to another group. A group may
    /// write if it, or a group related to it through restores, already has a backup here. That group was then the first
    /// writer, adopted the archive, or wrote before this check existed.
    pub(super) fn admit(&self, group: Uuid, place: &str) -> anyhow::Result<()> {
        if self.entries.iter().any(|entry| entry.is_of(group)) {
            return Ok(());
        }
        for ArchiveEntry { name, origin } in self.entries.iter().rev() {
            match origin {
                Ok(BackupOrigin { group_id, .. }) => bail!(
                    "the archive {place} holds backups of another group ({group_id}; the newest is {name}), and this group \
                     ({group}) was not restored from one of them: restore one, use another archive, or add --adopt-archive \
                     (adoptArchive)"
                ),
                Err(Unreadable::OtherKey) => return Err(other_key(place, name)),
                Err(Unreadable::Failed(why)) => {
                    bail!("cannot find out which group wrote the backup {name}: {why}")
                }
                Err(Unreadable::Damaged(_)) => {}
            }
        }
        Ok(())
    }

    /// Fails unless a writer with these `keys` can read the newest backup. Its retention would otherwise remove the backups
    /// that the stored key opens, or it would write plain text.
    pub(super) fn expect_key(&self, keys: &[KeyId], place: &str) -> anyhow::Result<()> {
        let lacks_key = |newest: &&ArchiveEntry| match &newest.origin {
            Ok(origin) => origin.key.is_some() && !keys.contains(&origin.key),
            Err(why) => *why == Unreadable::OtherKey,
        };
        self.entries
            .last()
            .filter(lacks_key)
            .map_or(Ok(()), |newest| Err(other_key(place, &newest.name)))
    }

    /// The group of the newest backup, if that is of the lineage of `group` and reaches beyond the log `index`.
    pub(super) fn ahead_of(&self, group: Uuid, index: u64) -> Option<Uuid> {
        let newest = self.entries.iter().rfind(|entry| entry.is_of(group))?;
        let origin = newest.origin.as_ref().ok()?;
        (origin.index > index).then_some(origin.group_id)
    }

    /// Keeps the backups that match `name` and were taken at or before `before`. Fails if none is left.
    pub(super) fn matching(
        mut self,
        name: Option<&str>,
        before: Option<Timestamp>,
        place: &str,
    ) -> anyhow::Result<Self> {
        ensure!(!self.entries.is_empty(), "the archive {place} has no backup");
        self.entries.retain(|entry| {
            name.is_none_or(|name| entry.name.matches(name))
                && before.is_none_or(|before| entry.name.taken() <= before)
        });
        let of_name = name.map_or_else(String::new, |name| format!(" `{}`", name.escape_debug()));
        let of_time = before.map_or_else(String::new, |before| format!(" of {before} or before"));
        ensure!(
            !self.entries.is_empty(),
            "the archive {place} has no backup{of_name}{of_time}"
        );
        Ok(self)
    }

    pub(super) fn names_matching(&self, name: &str) -> Vec<String> {
        let matching = self.entries.iter().filter(|entry| entry.name.matches(name));
        matching.map(|entry| entry.name.to_string()).collect()
    }

    pub(super) fn newest(&self) -> anyhow::Result<&BackupName> {
        Ok(&self.entries.last().context("there is no backup")?.name)
    }

    /// Fails if the newest backup may not be the one that the user wants: its group was bootstrapped empty, and the
    /// archive also has backups of another group. This happens when a lost group is bootstrapped again by mistake.
    pub(super) fn expect_one_choice(&self) -> anyhow::Result<()> {
        let Some(ArchiveEntry {
            name: newest,
            origin: Ok(origin),
        }) = self.entries.last()
        else {
            return Ok(());
        };
        if origin.is_restored() {
            return Ok(());
        }
        let others = self
            .entries
            .iter()
            .rev()
            .filter(|entry| !entry.is_of(origin.group_id));
        for ArchiveEntry { name, origin: other } in others {
            match other {
                Ok(other) => bail!(
                    "the newest backup, {newest}, belongs to the group {}, which was bootstrapped empty; {name} is the newest of the earlier \
                     group {}: name the backup to restore",
                    origin.group_id,
                    other.group_id
                ),
                Err(Unreadable::Failed(why)) => {
                    bail!(
                        "the backup {name} may belong to another group ({why}): retry, or name the backup to restore"
                    )
                }
                Err(Unreadable::OtherKey | Unreadable::Damaged(_)) => {}
            }
        }
        Ok(())
    }

    /// The backups without a user-given name, oldest first, from `group` or a group related to it through restores.
    pub(super) fn unnamed(&self, group: Uuid) -> impl DoubleEndedIterator<Item = &BackupName> {
        let own = self.entries.iter().filter(move |entry| entry.is_of(group));
        own.map(|entry| &entry.name).filter(|name| !name.is_given())
    }

    /// The base backups of `group` and of the groups related to it through restores, oldest first.
    pub(super) fn bases_of(&self, group: Uuid) -> impl DoubleEndedIterator<Item = &BackupName> {
        let own = self.entries.iter().filter(move |entry| entry.is_of(group));
        own.map(|entry| &entry.name).filter(|name| self.is_base(name))
    }

    /// The base backups that no moment of the `days` before the base backup `new` needs, oldest first.
    pub(super) fn expired_bases(&self, days: u32, group: Uuid, new: &BackupName) -> Vec<BackupName> {
        let newest_first = Vec::from_iter(self.bases_of(group).rev());
        let old = older_than(
            SignedDuration::from_hours(i64::from(days) * 24),
            new,
            &newest_first,
        );
        let mut expired = Vec::from_iter(
            newest_first
                .into_iter()
                .rev()
                .filter(|name| old.contains(name))
                .cloned(),
        );
        // The first moments of the window are replayed from the last backup before it.
        expired.pop();
        expired
    }

    /// The backups that retention removes after `group` took the backup `new`, oldest first. It applies only to those that
    /// its schedule has `taken`.
    pub(super) fn expired(
        &self,
        (keep, taken): (Retention, &BTreeSet<BackupName>),
        group: Uuid,
        new: &BackupName,
    ) -> Vec<BackupName> {
        let mut newest_first = Vec::from_iter(self.unnamed(group).rev().filter(|name| taken.contains(name)));
        // The new backup counts as the newest, even if the clock is wrong.
        newest_first.sort_by_key(|name| *name != new);
        let last = keep.keep_last.map_or(usize::MAX, |last| last as usize);
        let window = keep
            .keep_days
            .map(|days| SignedDuration::from_hours(i64::from(days) * 24));
        let old = window.map_or_else(BTreeSet::new, |window| older_than(window, new, &newest_first));
        // Without a leader, the new backup may come from a lagging member. It must not displace backups with a higher
        // log index.
        let timeline = self.succession.timeline_of(group, None);
        let own = self
            .entries
            .iter()
            .filter(|entry| self.timeline_of(entry) == Some(timeline));
        let indexes = BTreeMap::from_iter(
            own.filter_map(|entry| Some((&entry.name, entry.origin.as_ref().ok()?.index))),
        );
        let holds_more =
            |name: &BackupName| indexes.contains_key(new) && indexes.get(name) > indexes.get(new);
        let gone = newest_first.into_iter().enumerate().skip(1).rev();
        gone.filter(|(newer, name)| (*newer >= last || old.contains(name)) && !holds_more(name))
            .map(|(_, name)| name.clone())
            .collect()
    }
}

fn other_key(place: &str, newest: &BackupName) -> anyhow::Error {
    anyhow::anyhow!(
        "the archive {place} holds backups of another group, or of this one with another key (the newest is {newest}): add \
         that key or group's secret as a line of the key file, use another archive, or add --adopt-archive (adoptArchive)"
    )
}

/// The backups that were taken more than `window` before `new`. A pause between two backups that is far longer than
/// usual may be a jump of the clock, and counts only as a usual one.
fn older_than<'a>(
    window: SignedDuration,
    new: &BackupName,
    newest_first: &[&'a BackupName],
) -> BTreeSet<&'a BackupName> {
    let others = || newest_first.iter().copied().filter(|name| *name != new);
    let pairs = std::iter::once(new.taken())
        .chain(others().map(BackupName::taken))
        .zip(others());
    let pauses = Vec::from_iter(
        pairs.map(|(newer, older)| newer.duration_since(older.taken()).max(SignedDuration::ZERO)),
    );
    let mut sorted = pauses.clone();
    sorted.sort();
    // The lower median, but never the longest pause.
    let usual = sorted
        .len()
        .checked_sub(2)
        .map_or(SignedDuration::ZERO, |before| sorted[before / 2]);
    let mut age = SignedDuration::ZERO;
    let old = others().zip(pauses).filter(|(name, pause)| {
        let is_jump = *pause > usual * USUAL_PAUSES_MAX && *pause > window / 2;
        age += if is_jump { usual } else { *pause };
        age.min(new.taken().duration_since(name.taken())) > window
    });
    old.map(|(name, _)| name).collect()
}

/// A pause between backups is believed up to this many usual ones, which covers a weekend without daily backups.
const USUAL_PAUSES_MAX: i32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: Uuid = Uuid::from_u128(1);
    const SUCCESSOR: Uuid = Uuid::from_u128(1 << 64 | 1);
    const OTHER: Uuid = Uuid::from_u128(2);
    const RESTORED: u64 = 1_800_000_000_000_000;

    /// Builds a backup name from `YYYYMMDD` or `YYYYMMDD_NAME`.
    fn name(day: &str) -> BackupName {
        format!("{}T000000.000Z{}", &day[..8], &day[8..]).parse().unwrap()
    }

    fn history(all: &[(&str, Uuid, u64)]) -> History {
        let entries = all.iter().map(|(day, group_id, index)| ArchiveEntry {
            name: name(day),
            origin: Ok(BackupOrigin {
                service: "kv".to_owned(),
                group_id: *group_id,
                index: *index,
                key: None,
                unix_ms: None,
            }),
        });
        History::new(entries.collect(), Default::default(), name("20261231").taken())
    }

    fn expired(history: &History, keep: (Option<u32>, Option<u32>), new: &str) -> Vec<String> {
        let keep = Retention {
            keep_last: keep.0,
            keep_days: keep.1,
        };
        let all = history.entries().iter().map(|entry| entry.name.clone()).collect();
        let gone = history.expired((keep, &all), LOST, &name(new));
        gone.iter().map(|name| name.to_string()[..8].to_owned()).collect()
    }

    #[test]
    fn oldest_ones_go_and_the_newest_named_and_foreign_ones_stay() {
        let all = history(&[
            ("20261130", OTHER, 1),
            ("20261201", LOST, 1),
            ("20261202_before", LOST, 2),
            ("20261219", LOST, 3),
            ("20261220", SUCCESSOR, RESTORED),
            ("20261221", SUCCESSOR, RESTORED),
        ]);
        let gone = |last, days| expired(&all, (last, days), "20261221");
        assert_eq!(gone(None, None), [""; 0]);
        assert_eq!(gone(Some(3), None), ["20261201"]);
        assert_eq!(gone(Some(1), None), ["20261201", "20261219", "20261220"]);
        assert_eq!(gone(None, Some(2)), ["20261201"]);
        assert_eq!(gone(Some(3), Some(1)), ["20261201", "20261219"]);
        // The newest unnamed backup stays, however old it is.
        assert_eq!(expired(&all, (None, Some(1)), "20280101_late").len(), 3);
    }

    #[test]
    fn clock_that_jumps_ahead_ages_the_other_backups_only_by_a_usual_pause() {
        let gone = |days: &str, keep| {
            let all = Vec::from_iter(days.split(' ').zip(1..).map(|(day, index)| (day, LOST, index)));
            expired(&history(&all), (None, Some(keep)), all[all.len() - 1].0).join(" ")
        };
        assert_eq!(gone("20261221 20990101", 30), "");
        assert_eq!(gone("20261219 20261220 20261221 20990101 20990102", 30), "");
        assert_eq!(gone("20261219 20990101 20261221 20990103", 30), "");
        assert_eq!(gone("20261219 20261220 20261221 20990101", 2), "20261219");
        assert_eq!(gone("20261207 20261214 20261221", 3), "20261207 20261214");
    }

    #[test]
    fn wrong_clock_neither_removes_the_new_backup_nor_makes_an_old_one_the_newest() {
        for (all, new, gone) in [
            (
                [("20990101", LOST, 5), ("20261221", LOST, 6)],
                "20261221",
                "20990101",
            ),
            (
                [("20261221", LOST, 5), ("19700101", LOST, 6)],
                "19700101",
                "20261221",
            ),
            (
                [("20990101", LOST, 5), ("20261221", SUCCESSOR, RESTORED)],
                "20261221",
                "20990101",
            ),
        ] {
            assert_eq!(expired(&history(&all), (Some(1), None), new), [gone]);
            assert_eq!(history(&all).newest().unwrap(), &name(new));
        }
        let idle = history(&[("20990101", LOST, 5), ("20261221", LOST, 5)]);
        assert_eq!(expired(&idle, (Some(1), None), "20261221"), ["20990101"]);
        // A restored copy has higher indexes than the original group, which keeps running.
        let copied = history(&[("20261220", SUCCESSOR, RESTORED), ("20261221", LOST, 6)]);
        assert_eq!(copied.newest().unwrap(), &name("20261221"));
    }

    #[test]
    fn backup_from_a_member_that_is_behind_replaces_none_that_holds_more() {
        let all = history(&[
            ("20261219", LOST, 4),
            ("20261220", LOST, 9),
            ("20261221", LOST, 5),
        ]);
        assert_eq!(expired(&all, (Some(1), None), "20261221"), ["20261219"]);
        assert_eq!(all.newest().unwrap(), &name("20261220"));
    }

    #[test]
    fn only_a_lineage_with_a_backup_here_may_write() {
        history(&[]).admit(OTHER, "a").unwrap();
        let mut all = history(&[("20261201", LOST, 5)]);
        all.admit(SUCCESSOR, "a").unwrap();
        let refused = |all: &History| all.admit(OTHER, "a").unwrap_err().to_string();
        assert!(refused(&all).contains("holds backups of another group"));
        all.entries[0].origin = Err(Unreadable::OtherKey);
        assert!(refused(&all).contains("holds backups of another group"));
        all.entries[0].origin = Err(Unreadable::Failed("timed out".to_owned()));
        assert!(refused(&all).contains("timed out"));
        let shared = history(&[("20261201", LOST, 5), ("20261202", OTHER, RESTORED)]);
        shared.admit(OTHER, "a").unwrap();
    }

    #[test]
    fn backup_of_a_group_bootstrapped_empty_beside_another_must_be_named() {
        let with = |index| history(&[("20261201", LOST, 5), ("20261202", OTHER, index)]);
        let error = with(7).expect_one_choice().unwrap_err().to_string();
        assert!(
            error.contains("20261201T000000.000Z is the newest of the earlier group"),
            "{error}"
        );
        // Earlier versions gave a restored group an unrelated UUID.
        with(RESTORED).expect_one_choice().unwrap();
        let named = with(7).matching(Some("20261202T000000.000Z"), None, "a");
        named.unwrap().expect_one_choice().unwrap();
        let earlier = with(7)
            .matching(None, Some(name("20261201").taken()), "a")
            .unwrap();
        earlier.expect_one_choice().unwrap();
        assert_eq!(earlier.newest().unwrap(), &name("20261201"));
    }
}
