//! The rules of a restore, as a model. Seeded runs draw writes, changes of access, backups with wrong clocks, reverted disks,
//! drills, damaged files and restores of restored groups. After each step, one selector is drawn, and these must hold:
//!
//! - A check fails exactly when the restore does.
//! - A restore gives the data that one timeline had at the selected moment, or fails.
//! - The latest state is that of the timeline that took over last, whatever the clocks said.
//! - It fails only if no intact backup and intact segments lead there, or if two timelines are alive.
//! - A moment that is left in a manifest undoes no group that was restored since.
//! - The credentials are the latest, or with the flag those of the moment.
//! - A boot server has the rules of the moment, and beside them those that come with its credentials.
//! - A restore leaves the archive, which a living group may be writing, as it was.
//!
//! The model plays the leader. `e2e/tests/members/continuous_backup` tests the real one, and that a restored group takes
//! no living group's virtual IP or archive.
#![expect(clippy::disallowed_methods, reason = "the archives lose files on purpose")]

mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use operator_api::ServiceKind;
use rand::prelude::*;
use replication::{Backup, Replay, successor_id};

use super::*;
use crate::Purpose;
use crate::contents::ContentDigest;
use services::{Facts, Write};

const SEEDS: u64 = 4;
const STEPS: usize = 40;

/// One log entry, and what is true after it.
#[derive(Clone)]
struct Step {
    entry: ArchivedEntry,
    hash: LogHash,
    facts: Facts,
}

/// A running group.
struct Group {
    /// The backup that it began with, and its configuration.
    origin: (Backup, Vec<ConfigVersion>),
    /// The first step stands for that backup.
    log: Vec<Step>,
    timeline: Uuid,
    archived: u64,
}

/// A backup, or a segment with the entries after the index `after`.
struct File {
    path: PathBuf,
    timeline: Uuid,
    name: Option<BackupName>,
    after: u64,
    last: u64,
    is_intact: bool,
}

struct World {
    service: ServiceKind,
    site: Site,
    random: StdRng,
    now_ms: u64,
    /// In the order in which they were written.
    files: Vec<File>,
    /// What each timeline has archived.
    truth: BTreeMap<(Uuid, u64), Step>,
}

impl Group {
    fn last(&self) -> &Step {
        self.log.last().unwrap()
    }

    fn state(&self) -> Replay {
        let mut replay = crate::replay_of(&self.origin.0).unwrap();
        replay.set_config(self.origin.1.clone());
        for step in &self.log[1..] {
            replay.apply(&step.entry).unwrap();
        }
        replay.set_log_hash(self.last().hash);
        replay
    }
}

impl World {
    fn tick(&mut self) -> u64 {
        self.now_ms += 1000;
        self.now_ms
    }

    /// A new group with this state, which takes over the archive.
    async fn bootstrap(&mut self, from: &Replay, facts: Facts) -> Group {
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            group_id: successor_id(from.header().group_id),
            // As large as the index of a restored group.
            index: self.tick() << 32,
            ..from.header().clone()
        };
        let entry = ArchivedEntry {
            index: header.index,
            unix_ms: 0,
            change: ArchivedChange::Reencrypted(Vec::new()),
        };
        let hash = LogHash(self.random.random());
        let mut group = Group {
            origin: (
                services::backup_of(&header, from.freeze()),
                from.config().versions().to_vec(),
            ),
            log: vec![Step { entry, hash, facts }],
            timeline: header.group_id,
            archived: header.index,
        };
        self.back_up(&mut group, true).await;
        group
    }

    fn write(&mut self, group: &mut Group) {
        let (unix_ms, mut facts) = (self.tick(), group.last().facts.clone());
        let user = format!("user{}", self.random.random_range(0..3));
        let write = match self.random.random_bool(0.6) {
            true => Write::Data(format!("data{unix_ms}")),
            false if facts.users.contains(&user) => Write::Revoke(user),
            false => Write::Grant(user),
        };
        let change = facts.after(self.service, write, unix_ms);
        let (index, hash) = (group.last().entry.index + 1, LogHash(self.random.random()));
        let entry = ArchivedEntry {
            index,
            unix_ms,
            change,
        };
        group.log.push(Step { entry, hash, facts });
    }

    /// Takes a full backup. Only a base backup is named by a correct clock.
    async fn back_up(&mut self, group: &mut Group, is_base: bool) {
        let (state, timeline) = (group.state(), group.timeline);
        let error_ms = [0, -9_000_500, 9_000_500]
            .choose(&mut self.random)
            .filter(|_| !is_base)
            .copied();
        let time = Timestamp::from_millisecond(self.tick().cast_signed() + error_ms.unwrap_or(0)).unwrap();
        let (name, archive) = (
            BackupName::new(time, is_base.then(|| BASE.into())),
            &self.site.archive,
        );
        let write = async |lock: &_| {
            let (mut catalog, id) = (Catalog::read(archive).await?, state.header().group_id);
            archive
                .take_turn(lock, &mut catalog, (id, is_base.then_some(timeline)), is_base)
                .await?;
            for (hash, bytes) in services::contents(self.service, &group.last().facts.data) {
                archive
                    .put_content(ContentDigest(hash), from_bytes(bytes.into()))
                    .await?;
            }
            archive.put_backup(&name, stream_of(state.to_backup()?)).await
        };
        archive.locked(write).await.unwrap();
        let last = group.last().entry.index;
        if is_base {
            archive.put_head(timeline, last).await.unwrap();
            group.archived = last;
        }
        self.truth.insert((timeline, last), group.last().clone());
        self.add(format!("{name}.backup"), timeline, Some(name), (last, last));
    }

    async fn flush(&mut self, group: &mut Group) {
        let (timeline, after, last) = (group.timeline, group.archived, group.last().entry.index);
        let (old, new) = group
            .log
            .split_at(group.log.partition_point(|step| step.entry.index <= after));
        let (Some(before), false) = (old.last(), new.is_empty()) else {
            return;
        };
        let added = services::contents(self.service, &(&group.last().facts.data - &before.facts.data));
        let segment = Segment {
            timeline,
            first: after + 1,
            last,
            secret: None,
            entries: new.iter().map(|step| step.entry.clone()).collect(),
            contents: added
                .iter()
                .map(|(hash, bytes)| (*hash, bytes.len() as u64))
                .collect(),
            chain: Chain {
                follows: before.hash,
                hashes: new.iter().map(|step| (step.entry.index, step.hash)).collect(),
            },
        };
        let bytes = from_bytes(String::from_iter(added.into_iter().map(|(_, bytes)| bytes)).into());
        let name = self.site.archive.put_segment(&segment, bytes).await.unwrap();
        self.site.archive.put_head(timeline, last).await.unwrap();
        self.truth.extend(
            new.iter()
                .map(|step| ((timeline, step.entry.index), step.clone())),
        );
        self.add(format!("log/{timeline}/{name}"), timeline, None, (after, last));
        group.archived = last;
    }

    fn add(&mut self, path: String, timeline: Uuid, name: Option<BackupName>, (after, last): (u64, u64)) {
        self.files.push(File {
            path: self.site.dir.path().join(path),
            timeline,
            name,
            after,
            last,
            is_intact: true,
        });
    }

    /// Reverts the group's disks. Its log may overtake the archived one before the leader notices.
    async fn revert(&mut self, group: &mut Group) {
        group.log.truncate(self.random.random_range(1..=group.log.len()));
        if group.last().entry.index < self.end(group.timeline) {
            for _ in 0..self.random.random_range(0..6) {
                self.write(group);
            }
            group.timeline = successor_id(group.timeline);
            self.back_up(group, true).await;
        }
    }

    /// A copy takes over the archive while the original works on, until the original is backed up.
    async fn drill(&mut self, group: &mut Group) {
        self.bootstrap(&group.state(), group.last().facts.clone()).await;
        self.write(group);
        self.flush(group).await;
        let refusal = self.restore(&self.selection(None, None)).await.err().unwrap();
        has(&format!("{refusal:#}"), "several groups wrote");
        self.back_up(group, false).await;
    }

    fn damage(&mut self) {
        let file = self.files.choose_mut(&mut self.random).unwrap();
        if std::mem::take(&mut file.is_intact) {
            let bytes = fs::read(&file.path).unwrap();
            match file.name {
                Some(_) => fs::write(&file.path, &bytes[..bytes.len() - 1]),
                None if self.random.random() => fs::write(&file.path, &bytes[..20]),
                None => fs::remove_file(&file.path),
            }
            .unwrap();
        }
    }

    fn of(&self, timeline: Uuid) -> impl DoubleEndedIterator<Item = &File> {
        self.files.iter().filter(move |file| file.timeline == timeline)
    }

    fn end(&self, timeline: Uuid) -> u64 {
        self.of(timeline).map(|file| file.last).max().unwrap()
    }

    /// Whether an intact backup and intact segments lead to this index.
    fn reaches(&self, timeline: Uuid, index: u64) -> bool {
        let intact = || self.of(timeline).filter(|file| file.is_intact);
        let replays = |name: &BackupName| name.is_base() || self.service != ServiceKind::Adc;
        let starts = intact().filter(|file| file.name.as_ref().is_some_and(replays) && file.last <= index);
        starts.map(|file| file.last).max().is_some_and(|start| {
            (start + 1..=index).all(|entry| intact().any(|file| file.after < entry && entry <= file.last))
        })
    }

    fn selection(&self, name: Option<&BackupName>, to: Option<RecoveryTarget>) -> Selection {
        let mut selection = Selection {
            to,
            ..Selection::default()
        };
        selection.from.archive.place = self.site.archive.place().into();
        selection.from.name = name.map(BackupName::to_string);
        selection
    }

    async fn restore(&self, selection: &Selection) -> anyhow::Result<Replay> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("backup");
        let before = files_in(self.site.dir.path());
        let checked = selection.fetch(&file, Purpose::Check).await;
        let restored = selection.fetch(&file, Purpose::Restore).await;
        assert_eq!(checked.is_ok(), restored.is_ok(), "{checked:?}, {restored:?}");
        assert_eq!(files_in(self.site.dir.path()), before);
        restored.and_then(|_| crate::replay_of(&Backup::read(&file)?))
    }

    /// A selection, the moment that it means, and whether the intact files are known to suffice for it.
    fn draw(&mut self, current: Uuid) -> (Selection, (Uuid, u64), bool) {
        let backups = Vec::from_iter(
            self.files
                .iter()
                .filter_map(|file| Some((file.name.as_ref()?, file))),
        );
        let (name, backup) = *backups.choose(&mut self.random).unwrap();
        let (timeline, kind) = (backup.timeline, self.random.random_range(0..7));
        let logged = self
            .files
            .iter()
            .filter(|file| file.timeline == timeline && file.name.is_none());
        let index = logged
            .flat_map(|file| file.after + 1..=file.last)
            .choose(&mut self.random);
        let is_whole = self.files.iter().all(|file| file.is_intact);
        let end = |timeline| {
            (
                (timeline, self.end(timeline)),
                self.reaches(timeline, self.end(timeline)),
            )
        };
        let (selection, (moment, suffice)) = match (kind, index) {
            (0, _) => (
                self.selection(Some(name), None),
                ((timeline, backup.last), backup.is_intact),
            ),
            (1, _) => {
                let mut selection = self.selection(None, None);
                selection.from.before = Some(name.taken().to_string());
                let (_, found) = backups
                    .iter()
                    .rfind(|(other, _)| other.taken() <= name.taken())
                    .unwrap();
                (selection, ((found.timeline, found.last), is_whole))
            }
            (2, _) => (self.selection(Some(name), Some(Latest)), end(timeline)),
            (3, Some(index)) => {
                let is_backup = backups
                    .iter()
                    .any(|(_, file)| (file.timeline, file.last) == (timeline, index));
                let suffice = is_whole || !is_backup && self.reaches(timeline, index);
                (
                    self.selection(Some(name), Some(Index(index))),
                    ((timeline, index), suffice),
                )
            }
            (4, Some(index)) => {
                let time = Time(self.truth[&(timeline, index)].entry.unix_ms);
                (self.selection(None, Some(time)), ((timeline, index), is_whole))
            }
            (5, Some(index)) if self.service == ServiceKind::Kv => {
                // Each key is written once.
                let revision = Revision(self.truth[&(timeline, index)].facts.data.len() as u64);
                (
                    self.selection(Some(name), Some(revision)),
                    ((timeline, index), is_whole),
                )
            }
            _ => (self.selection(None, None), end(current)),
        };
        (selection, moment, suffice)
    }

    /// Restores a drawn selection, and compares the result with the model.
    async fn examine(&mut self, current: Uuid) -> Option<(Replay, Facts)> {
        let (mut selection, moment, suffice) = self.draw(current);
        // A revision stands for several indexes, which may have different users.
        let of_moment = !matches!(selection.to, Some(Revision(_))) && self.random.random_bool(0.2);
        selection.exceptions.credentials_of_moment = of_moment;
        let latest = (current, self.end(current));
        selection.replaces_group = self.truth.len().is_multiple_of(2);
        // The indexes of one group share their upper half; see `World::bootstrap`.
        let is_left_over =
            selection.replaces_group && selection.name().is_none() && moment.1 >> 32 != latest.1 >> 32;
        let knows_users = of_moment || self.reaches(latest.0, latest.1);
        let restored = match self.restore(&selection).await {
            Ok(restored) => restored,
            Err(error) => {
                assert!(
                    is_left_over || !(suffice && knows_users),
                    "{selection:?} is refused: {error:#}"
                );
                return None;
            }
        };
        assert!(
            !(is_left_over && self.reaches(latest.0, latest.1)),
            "{selection:?} undoes a later group"
        );
        let (found, wanted) = (Facts::of(&restored), &self.truth[&moment].facts);
        assert_eq!(found.data, wanted.data, "{selection:?}");
        assert!(found.rules.is_superset(&wanted.rules), "{selection:?}");
        if knows_users {
            let access = &self.truth[&if of_moment { moment } else { latest }].facts;
            assert_eq!(found.users, access.users, "{selection:?}");
            assert!(found.rules.is_superset(&access.rules), "{selection:?}");
        }
        Some((restored, found))
    }
}

/// Each file below `dir`, with the time of its last change.
fn files_in(dir: &std::path::Path) -> BTreeMap<PathBuf, std::time::SystemTime> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| match path.is_dir() {
        true => files_in(&path),
        false => [(path.clone(), fs::metadata(path).unwrap().modified().unwrap())].into(),
    });
    files.collect()
}

/// Returns how many restores succeeded.
async fn run(service: ServiceKind, seed: u64) -> usize {
    let mut world = World {
        service,
        site: Site::with([]),
        random: StdRng::seed_from_u64(seed),
        now_ms: 1_000_000_000,
        files: Vec::new(),
        truth: BTreeMap::new(),
    };
    let (mut group, mut restores) = (
        world.bootstrap(&services::empty(service), Facts::default()).await,
        0,
    );
    for _ in 0..STEPS {
        world.write(&mut group);
        let step = world.random.random_range(0..20);
        match step {
            0..=8 => world.flush(&mut group).await,
            9..=11 => world.back_up(&mut group, false).await,
            12 | 13 => world.revert(&mut group).await,
            14 => world.drill(&mut group).await,
            // Half of the runs have no damage, and so must never be refused.
            15 | 16 if seed % 2 == 1 => world.damage(),
            _ => {}
        }
        if let Some((restored, facts)) = world.examine(group.timeline).await {
            restores += 1;
            if step == 19 {
                group = world.bootstrap(&restored, facts).await;
            }
        }
    }
    restores
}

async fn rules_hold(service: ServiceKind) {
    for seed in 0..SEEDS {
        let run = tokio::task::LocalSet::new()
            .run_until(async { tokio::task::spawn_local(run(service, seed)).await })
            .await;
        let restores = run.unwrap_or_else(|_| panic!("seed {seed}"));
        assert!(restores > STEPS / 8, "seed {seed} hardly restores anything");
    }
}

#[tokio::test]
async fn restores_of_a_store_follow_the_rules() {
    rules_hold(ServiceKind::Kv).await;
}

#[tokio::test]
async fn restores_of_a_boot_server_follow_the_rules() {
    rules_hold(ServiceKind::Tftp).await;
}

#[tokio::test]
async fn restores_of_a_hub_follow_the_rules() {
    rules_hold(ServiceKind::Adc).await;
}

#[test]
fn earlier_moment_knows_the_installers_of_the_latest_state() {
    use tftp_core::inventory::Change;
    use tftp_core::state::{Command, TftpState};

    use crate::continuous::access::{LatestAccess, carry_over};
    let [mut earlier, mut latest] = [ServiceKind::Tftp; 2].map(services::empty);
    let debian: tftp_core::inventory::ProfileName = "debian".parse().unwrap();
    for change in [Change::Adopt, Change::MarkInstaller(debian.clone())] {
        let command = postcard::to_allocvec(&Command::Boot(Box::new(change))).unwrap();
        latest.amend(command.into()).unwrap();
    }
    carry_over(&LatestAccess::of(&latest, 0).unwrap(), &mut earlier).unwrap();
    assert!(
        earlier
            .state::<TftpState>()
            .unwrap()
            .inventory()
            .installs(&debian)
    );
}
