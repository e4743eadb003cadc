//! Recovery from archives that are written here entry by entry, with the traps that other systems have reported.

mod access;
mod clocks;
mod model;

use std::ops::RangeInclusive;

use jiff::Timestamp;
use kv_core::{Change, Command, KvState, Lifetime, Request, Span};
use operator_api::config::ArchiveConfig;
use replication::{
    ArchivedChange, ArchivedEntry, BackupHeader, ConfigVersion, LogHash, LogTime, State, TakenBackup,
};
use uuid::Uuid;

use super::recovery::Recovery;
use super::segment::{Chain, Segment};
use super::timeline::RecoveryTarget::{self, Index, Latest, Revision, Time};
use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::chunks::{from_bytes, stream_of};
use crate::history::History;
use crate::names::{BASE, BackupName};
use crate::selection::Selection;

/// The rules of recovery are tested on the real states of all services.
pub(crate) fn decoders() -> [crate::Decoder; 3] {
    use operator_api::ServiceKind::{Adc, Kv, Tftp};
    [
        crate::Decoder::of::<tftp_core::state::TftpState>(Tftp),
        crate::Decoder::of::<KvState>(Kv),
        crate::Decoder::of::<adc_core::state::AdcState>(Adc),
    ]
}

/// An archive, and a log whose entry `N` has the time `N` seconds.
struct Site {
    dir: tempfile::TempDir,
    archive: Archive,
    group: Uuid,
    log: Vec<ArchivedEntry>,
}

fn set(key: &str, lifetime: Lifetime) -> Change {
    Change::SetFor {
        key: key.into(),
        value: "secret".into(),
        lifetime,
    }
}

impl Site {
    /// Each word is an entry, which sets a key for each of its letters.
    fn of(words: &str) -> Self {
        Self::with(words.split(' ').map(|word| {
            word.chars()
                .map(|key| set(&key.to_string(), Lifetime::Forever))
                .collect()
        }))
    }

    fn with(entries: impl IntoIterator<Item = Vec<Change>>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = (1..).zip(entries).map(|(index, changes)| {
            let requests = changes.into_iter().map(|change| Request {
                session: 0,
                seq: 0,
                floor: 0,
                change,
            });
            let command = postcard::to_allocvec(&Command::Batch(requests.collect())).unwrap();
            ArchivedEntry {
                index,
                unix_ms: index * 1000,
                change: ArchivedChange::Command(command.into()),
            }
        });
        let config = ArchiveConfig {
            place: dir.path().display().to_string(),
            ..ArchiveConfig::default()
        };
        Self {
            archive: futures::FutureExt::now_or_never(Archive::open(&config))
                .unwrap()
                .unwrap(),
            dir,
            group: Uuid::from_u128(7),
            log: log.collect(),
        }
    }

    /// Writes the state after the entry `index`, under the time `second`.
    async fn base(&self, index: u64, second: i64) -> BackupName {
        let mut state = KvState::default();
        for entry in self.log.iter().filter(|entry| entry.index <= index) {
            state.apply(
                LogTime {
                    unix_ms: entry.unix_ms,
                    index: entry.index,
                },
                entry.command::<KvState>().unwrap().unwrap(),
            );
        }
        let header = BackupHeader {
            format: 1,
            service: "kv".into(),
            group_id: self.group,
            member: "m".into(),
            index,
            unix_ms: index * 1000,
            secret: None,
        };
        let name = BackupName::new(Timestamp::from_second(second).unwrap(), Some(BASE.into()));
        self.archive
            .put_backup(
                &name,
                stream_of(TakenBackup::new(&header, state.freeze()).unwrap()),
            )
            .await
            .unwrap();
        name
    }

    async fn segment(&self, range: RangeInclusive<u64>) -> std::path::PathBuf {
        self.chained(range, Chain::default()).await
    }

    async fn chained(&self, range: RangeInclusive<u64>, chain: Chain) -> std::path::PathBuf {
        let entries = self
            .log
            .iter()
            .filter(|entry| range.contains(&entry.index))
            .cloned()
            .collect();
        let segment = Segment {
            timeline: self.group,
            chain,
            first: *range.start(),
            last: *range.end(),
            secret: None,
            entries,
            contents: Vec::new(),
        };
        let name = self
            .archive
            .put_segment(&segment, from_bytes("".into()))
            .await
            .unwrap();
        self.dir.path().join(format!("log/{}/{name}", self.group))
    }

    async fn history(&self) -> History {
        Catalog::read(&self.archive).await.unwrap().history()
    }

    async fn outcome(&self, run: impl AsyncFnOnce(Recovery<'_>) -> anyhow::Result<String>) -> String {
        let (history, scratch) = (&self.history().await, &self.dir.path().join("scratch"));
        run(Recovery {
            archive: &self.archive,
            history,
            scratch,
        })
        .await
        .unwrap_or_else(|error| format!("{error:#}"))
    }

    /// The keys and the revision at `to`, or the error.
    async fn at(&self, to: RecoveryTarget) -> String {
        self.outcome(async |recovery| {
            let selection = Selection {
                to: Some(to),
                ..Selection::default()
            };
            let replay = recovery.state(&selection).await?.replay;
            let state: &KvState = replay.state().unwrap();
            let keys = state
                .scan(&Span::of_prefix(b""))
                .map(|pair| pair.key().text().unwrap());
            Ok(format!("{}@{}", String::from_iter(keys), state.revision()))
        })
        .await
    }
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[tokio::test]
async fn overlapping_segments_of_two_leaders_apply_each_entry_once() {
    let site = Site::of("a b c d e");
    site.base(0, 0).await;
    for range in [1..=3, 2..=2, 2..=4, 4..=5] {
        site.segment(range).await;
    }
    assert_eq!(site.at(Latest).await, "abcde@5");
    assert_eq!(site.at(Index(4)).await, "abcd@4");
}

#[tokio::test]
async fn base_that_is_newer_than_its_name_serves_only_later_moments() {
    let site = Site::of("a b c d e");
    site.base(4, 1).await;
    site.segment(1..=2).await;
    site.segment(3..=5).await;
    assert_eq!(site.at(Latest).await, "abcde@5");
    has(
        &site.at(Time(2500)).await,
        "nearest possible moment is 1970-01-01T00:00:04.000Z",
    );
    site.base(0, 0).await;
    assert_eq!(site.at(Time(2500)).await, "ab@2");
}

#[tokio::test]
async fn lease_that_has_long_expired_ends_in_a_replay_where_it_did_in_the_group() {
    let site = Site::with(
        [
            Change::GrantAs {
                lease: 9,
                ttl_ms: 2500,
            },
            set("a", Lifetime::Lease(9)),
            set("b", Lifetime::Lease(9)),
            set("c", Lifetime::Forever),
        ]
        .map(|change| vec![change]),
    );
    site.base(1, 1).await;
    site.segment(2..=4).await;
    assert_eq!(site.at(Time(3000)).await, "ab@2");
    assert_eq!(site.at(Latest).await, "c@5");
}

#[tokio::test]
async fn revision_within_an_entry_is_restored_exactly() {
    let site = Site::of("a bcd e");
    site.base(1, 1).await;
    site.base(2, 2).await;
    site.segment(2..=3).await;
    assert_eq!(site.at(Revision(3)).await, "abc@3");
    has(&site.at(Revision(0)).await, "moment is revision:1");
    has(&site.at(Revision(6)).await, "moment is revision:5");
}

#[tokio::test]
async fn moments_past_a_damaged_segment_are_refused_unless_another_has_its_entries() {
    let site = Site::of("a b c");
    site.base(0, 0).await;
    site.segment(1..=1).await;
    let file = site.segment(2..=3).await;
    let intact = std::fs::read(&file).unwrap();
    for place in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[place] ^= 1;
        for (bytes, to) in [(&bytes[..], Latest), (&intact[..place], Time(2000))] {
            std::fs::write(&file, bytes).unwrap();
            has(
                &site.at(to).await,
                "nearest possible moment is 1970-01-01T00:00:01.000Z (index:1)",
            );
        }
    }
    assert_eq!(site.at(Time(1000)).await, "a@1");
    site.segment(2..=2).await;
    site.segment(3..=3).await;
    assert_eq!(site.at(Latest).await, "abc@3");
}

#[tokio::test]
async fn moments_in_a_gap_or_after_the_end_are_refused_with_the_nearest_one() {
    let site = Site::of("a b c d e");
    site.base(0, 0).await;
    site.segment(1..=1).await;
    site.segment(5..=5).await;
    has(&site.at(Latest).await, "lacks log entry 2");
    site.base(4, 4).await;
    assert_eq!(site.at(Latest).await, "abcde@5");
    for (to, nearest) in [
        (Time(1001), Time(1000)),
        (Index(3), Index(4)),
        (Time(5001), Time(5000)),
    ] {
        has(
            &site.at(to).await,
            &format!("nearest possible moment is {nearest}"),
        );
    }
}

#[tokio::test]
async fn configuration_with_a_wrong_timestamp_does_not_end_the_replay() {
    let mut site = Site::of("a b c d");
    (site.log[1].unix_ms, site.log[1].change) = (9000, ArchivedChange::Config(ConfigVersion::default()));
    site.base(0, 0).await;
    site.segment(1..=4).await;
    assert_eq!(site.at(Time(3000)).await, "ac@2");
}

#[tokio::test]
async fn moment_of_two_timelines_is_not_guessed() {
    let mut site = Site::of("a b c");
    site.base(0, 0).await;
    site.segment(1..=3).await;
    site.group = replication::successor_id(site.group);
    site.base(1, 2).await;
    assert_eq!(site.at(Time(3000)).await, "abc@3");
    for to in [Time(2000), Latest] {
        has(&site.at(to).await, "several groups");
    }
    site.base(1, 4).await;
    assert_eq!(site.at(Latest).await, "a@1");
}

#[tokio::test]
async fn timeline_whose_marker_has_expired_is_restored_to_its_end() {
    let site = Site::of("a b c");
    site.base(0, 0).await;
    site.segment(1..=3).await;
    site.archive.put_head(site.group, 3).await.unwrap();
    site.archive
        .storage
        .remove(&super::heads::path(site.group))
        .await
        .unwrap();
    assert_eq!(site.archive.timelines().await.unwrap().0, [site.group].into());
    assert_eq!(site.at(Latest).await, "abc@3");
}

#[tokio::test]
async fn test_restore_fails_if_the_replay_differs_from_the_next_backup() {
    let mut site = Site::of("a b");
    site.base(0, 0).await;
    site.base(2, 2).await;
    for (words, outcome) in [("a b", "gives the state"), ("a c", "the hashes differ")] {
        site.log = Site::of(words).log;
        site.segment(1..=2).await;
        has(
            &site
                .outcome(async |recovery| Ok(recovery.verify().await?.unwrap()))
                .await,
            outcome,
        );
    }
}

#[tokio::test]
async fn retention_keeps_the_base_and_the_segments_that_its_first_day_needs() {
    let (site, mut names) = (Site::of("a b c d e f"), Vec::new());
    for day in 1..=6_u8 {
        names.push(site.base(day.into(), i64::from(day) * 86_400).await);
        site.segment(day.into()..=day.into()).await;
    }
    let expired = site.history().await.expired_bases(2, site.group, &names[5]);
    assert_eq!(expired, names[..2]);
    for name in expired {
        crate::remove(&site.archive, &name.to_string()).await.unwrap();
    }
    let left = site.archive.segments(site.group, 0).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|name| name.last)), [4, 5, 6]);
}

#[tokio::test]
async fn default_days_remove_no_base_that_stated_ones_have_kept() {
    let (site, mut names) = (Site::of("a b c d e f g h i j k l"), Vec::new());
    for day in 1..=12_u8 {
        names.push(site.base(day.into(), i64::from(day) * 86_400).await);
    }
    let mut history = site.history().await;
    for (keep_days, removed) in [(7, 3), (9, 1), (7, 1), (6, 4), (7, 3)] {
        let mut options = operator_api::config::ContinuousBackup::new(ArchiveConfig::default());
        options.keep_days = keep_days;
        let base = crate::CreateArgs::of_base(&options);
        assert_eq!(
            base.expired(&history, site.group, &names[11]),
            names[..removed],
            "{keep_days}"
        );
        history.succession = base.succession(&history, (site.group, None));
    }
}

#[tokio::test]
async fn changes_are_counted_by_folder_and_show_no_values() {
    use clap::{Args, FromArgMatches};
    let keys = || (0..3112).map(|number| format!("/app/{number}"));
    let site = Site::with([
        keys()
            .chain(["/line\nbreak".to_owned()])
            .map(|key| set(&key, Lifetime::Forever))
            .collect(),
        keys()
            .chain(["/absent".to_owned()])
            .map(|key| Change::Delete { key: key.into() })
            .collect(),
    ]);
    site.base(0, 0).await;
    site.segment(1..=2).await;
    let line = crate::ChangesArgs::augment_args(clap::Command::new("")).get_matches_from([
        "",
        "--archive",
        site.archive.place(),
    ]);
    let mut text = Vec::new();
    crate::ChangesArgs::from_arg_matches(&line)
        .unwrap()
        .print(
            operator_api::config::GroupKeys::default(),
            site.dir.path(),
            &mut text,
        )
        .await
        .unwrap();
    assert_eq!(
        String::from_utf8(text).unwrap(),
        "1970-01-01T00:00:01.000Z  index:0  stored 3,112 keys under /app/\n\
         1970-01-01T00:00:01.000Z  index:0  stored the key /line\\nbreak\n\
         1970-01-01T00:00:02.000Z  index:1  deleted 3,112 keys under /app/\n"
    );
}

#[tokio::test]
async fn stored_segment_keeps_its_name_and_bytes_and_reads_the_same_without_a_chain() {
    let mut site = Site::of("a b c");
    let version = ConfigVersion {
        version: 4,
        unix_ms: 5,
        bytes: "c".into(),
    };
    site.log[0].change = ArchivedChange::Command("a".into());
    site.log[1].change = ArchivedChange::Config(version.clone());
    site.log[2].change = ArchivedChange::Reencrypted(vec![version]);
    let file = site.segment(1..=3).await;
    assert_eq!(file.file_name().unwrap(), "00000000000000000003-1-3000-47.log");
    let body = hex::decode(
        "10000000000000000000000000000000070103000301e80700016102d00f010405016303b81702010405016300",
    )
    .unwrap();
    let stored = |mark: &[u8], body: &[u8]| {
        let length = u32::try_from(body.len()).unwrap();
        [
            mark,
            &crc32c::crc32c(body).to_le_bytes(),
            &length.to_le_bytes(),
            body,
        ]
        .concat()
    };
    assert_eq!(
        std::fs::read(&file).unwrap(),
        stored(b"QRLOGS02", &[&body[..], &[0, 0]].concat())
    );
    std::fs::write(
        file.with_file_name("00000000000000000003-1-3000-45.log"),
        stored(b"QRLOGS01", &body),
    )
    .unwrap();
    let names = site.archive.segments(site.group, 0).await.unwrap();
    let read = async |at: usize| site.archive.segment(site.group, names[at]).await.unwrap().0;
    assert_eq!(read(0).await, read(1).await);
}

#[tokio::test]
async fn growing_timeline_changes_no_file_that_a_copy_may_have_listed() {
    let site = Site::of("a b");
    site.base(0, 0).await;
    site.segment(1..=1).await;
    site.archive.put_head(site.group, 1).await.unwrap();
    let marker = || std::fs::read(site.dir.path().join(super::heads::path(site.group))).unwrap();
    let before = marker();
    site.archive.put_head(site.group, 2).await.unwrap();
    assert_eq!(marker(), before);
    assert_eq!(
        site.archive.storage.list("heads").await.unwrap(),
        [format!("{}-2", site.group)]
    );
    has(&site.at(Latest).await, "lacks log entry 2");
}

#[tokio::test]
async fn timeline_that_has_lost_its_end_or_its_backups_is_not_taken_for_complete() {
    let site = Site::of("a b");
    site.archive.put_head(site.group, 2).await.unwrap();
    let archive = ArchiveConfig {
        place: site.archive.place().into(),
        ..ArchiveConfig::default()
    };
    let optional = operator_api::config::ArchivedBackup {
        archive,
        optional: true,
        ..Default::default()
    };
    let file = site.dir.path().join("fetched");
    let refusal = async || {
        format!(
            "{:#}",
            Selection::from(optional.clone())
                .fetch(&file, crate::Purpose::Restore)
                .await
                .unwrap_err()
        )
    };
    has(&refusal().await, "has lost the backups");
    site.base(0, 0).await;
    has(&refusal().await, "lacks log entry 1");
    site.segment(1..=2).await;
    assert_eq!(site.at(Latest).await, "ab@2");
    site.archive
        .put_head(replication::successor_id(site.group), 9)
        .await
        .unwrap();
    has(&site.at(Latest).await, "has lost the backups");
    assert_eq!(site.at(Index(2)).await, "ab@2");
}

fn chain(follows: u64, index: u64, hash: u64) -> Chain {
    Chain {
        follows: LogHash(follows),
        hashes: vec![(index, LogHash(hash))],
    }
}

#[tokio::test]
async fn segment_of_another_history_is_not_replayed() {
    let site = Site::of("a b");
    site.base(0, 0).await;
    site.chained(1..=1, chain(0, 1, 7)).await;
    site.chained(2..=2, chain(7, 2, 8)).await;
    assert_eq!(site.at(Latest).await, "ab@2");
    site.chained(2..=2, chain(6, 2, 8)).await;
    has(&site.at(Latest).await, "belongs to another history");
    assert_eq!(site.at(Index(1)).await, "a@1");
}

#[tokio::test]
async fn stored_segment_with_hashes_keeps_its_bytes() {
    let mut site = Site::of("a");
    site.log[0].change = ArchivedChange::Command("a".into());
    let file = site.chained(1..=1, chain(7, 1, 8)).await;
    let body = hex::decode("10000000000000000000000000000000070101000101e8070001610007010108").unwrap();
    let crc = crc32c::crc32c(&body).to_le_bytes();
    assert_eq!(
        std::fs::read(file).unwrap(),
        [&b"QRLOGS02"[..], &crc, &[32, 0, 0, 0], &body].concat()
    );
}

#[tokio::test]
async fn damaged_marker_of_a_timeline_blocks_no_restore() {
    let site = Site::of("a b");
    site.base(0, 0).await;
    site.segment(1..=2).await;
    site.archive.put_head(site.group, 2).await.unwrap();
    for text in ["", "3"] {
        std::fs::write(site.dir.path().join(super::heads::path(site.group)), text).unwrap();
        assert_eq!(site.at(Latest).await, "ab@2");
    }
}

#[tokio::test]
async fn catalog_with_a_flipped_bit_is_rebuilt() {
    let site = Site::of("a b");
    site.base(2, 2).await;
    Catalog::read(&site.archive)
        .await
        .unwrap()
        .save(&site.archive)
        .await;
    let file = site.dir.path().join("meta/catalog.json");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, text.replace(r#""index":2"#, r#""index":3"#)).unwrap();
    assert_eq!(
        site.history().await.entries()[0].origin.as_ref().unwrap().index,
        2
    );
}

#[tokio::test]
async fn users_backup_with_the_name_of_base_backups_never_expires() {
    let site = Site::of("a b c d");
    site.base(0, 0).await;
    let mut catalog = Catalog::read(&site.archive).await.unwrap();
    let begin = async |lock: &_| {
        site.archive
            .take_turn(lock, &mut catalog, (site.group, None), true)
            .await
    };
    site.archive.locked(begin).await.unwrap();
    let mut names = Vec::new();
    for day in 1..=4_u8 {
        names.push(site.base(day.into(), i64::from(day) * 86_400).await);
    }
    let expired = site.history().await.expired_bases(1, site.group, &names[3]);
    assert_eq!(expired, names[..1]);
}

#[tokio::test]
async fn own_archive_wins_over_the_source_once_it_has_backups_of_that_lineage() {
    let (source, mut own) = (Site::of("a"), Site::of("a b"));
    source.base(1, 1).await;
    let mut selection = Selection::default();
    selection.from.archive.place = source.archive.place().into();
    selection.own_place = Some(own.archive.place().into());
    let file = source.dir.path().join("fetched");
    let index = async |selection: &Selection| {
        selection.fetch(&file, crate::Purpose::Restore).await?;
        anyhow::Ok(replication::Backup::read(&file)?.header.index)
    };
    assert_eq!(index(&selection).await.unwrap(), 1);
    own.group = Uuid::max();
    own.base(0, 0).await;
    assert_eq!(index(&selection).await.unwrap(), 1);
    own.group = replication::successor_id(source.group);
    own.base(2, 2).await;
    selection.to = Some(Index(1));
    has(
        &index(&selection).await.unwrap_err().to_string(),
        "has its own backups",
    );
    crate::remove(&own.archive, "19700101T000000.000Z_PITR-base")
        .await
        .unwrap();
    selection.to = None;
    assert_eq!(index(&selection).await.unwrap(), 2);
}

#[tokio::test]
async fn optional_restore_from_a_named_source_never_begins_empty() {
    let (source, own, mut selection) = (Site::with([]), Site::with([]), Selection::default());
    (selection.from.archive.place, selection.from.optional) = (source.archive.place().into(), true);
    let file = source.dir.path().join("fetched");
    assert_eq!(
        selection.fetch(&file, crate::Purpose::Restore).await.unwrap(),
        None
    );
    selection.own_place = Some(own.archive.place().into());
    let refusal = selection.fetch(&file, crate::Purpose::Restore).await.unwrap_err();
    has(&refusal.to_string(), "has no backup");
}
