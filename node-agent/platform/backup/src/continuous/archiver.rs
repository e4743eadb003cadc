//! The leader's side of continuous backup.
//!
//! Three loops run side by side, so that a long base backup delays no segment: `stream` uploads the log, `bases` takes base
//! backups and lists the archive, and `scrub` reads it back. `continuity` decides which timeline they write. They have a thread of their own, because a stalled file server blocks it.

mod bases;
mod continuity;
mod scrub;
mod stream;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use operator_api::config::ContinuousBackup;
use operator_api::verdict::ContinuousStatus;
use replication::{LogPoint, Shutdown};
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::timeline::{Start, unix_ms};
use crate::archive::Archive;
use crate::members::LocalMember;

/// Archives a group's log for as long as this member leads and the options stay the same.
pub struct Archiver {
    /// The member whose log is archived.
    pub member: LocalMember,
    /// The options in force.
    pub options: ContinuousBackup,
    /// Whether a missing directory is an error, because its file system may not be mounted.
    pub must_exist: bool,
    /// Whether the member restores from a file or another archive. A drill must not become this archive's latest state.
    pub is_restored_elsewhere: bool,
    /// Has what the former leader reported, and receives the progress.
    pub status: watch::Sender<Option<ContinuousStatus>>,
}

/// What the loops share.
struct Session {
    of: Archiver,
    /// Reopened at each check, so that changed keys and credentials take effect.
    archive: RefCell<Option<Rc<Archive>>>,
    /// `None` until the archive has been read. After that, only [`Session::start_timeline`] changes it.
    timeline: Cell<Option<Uuid>>,
    /// The timeline's full backups, oldest first. Without a base backup, the archive may belong to another group.
    backups: RefCell<Vec<Start>>,
    position: Cell<Option<Position>>,
    /// The index up to which no other writer's segment has been found.
    compared: Cell<u64>,
    /// The timeline and the index that this leader last wrote as a head, and when.
    head: Cell<Option<((Uuid, u64), Instant)>>,
    /// Whether a file that the latest state needs is damaged.
    is_damaged: Cell<bool>,
    /// After a gap, the index that the next base backup must include.
    base_needed: Cell<u64>,
    /// The number and the bytes of the segments after the newest base backup.
    since_base: Cell<(u64, u64)>,
    is_survey_due: Cell<bool>,
    /// Why each of the loops last failed.
    problems: RefCell<[Option<String>; 3]>,
}

/// See the indexes of the same names in [`ContinuousStatus`].
#[derive(Clone, Copy)]
struct Position {
    archived: u64,
    covered: LogPoint,
}

#[derive(Clone, Copy)]
enum Loop {
    Bases,
    Stream,
    Scrub,
}

impl Archiver {
    /// How long the last segment may take after a stop.
    pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

    /// Runs until `stop`, and then uploads the remaining entries. Retries after every error. Blocks, so call it on a
    /// blocking thread of the runtime.
    pub fn run(self, stop: &Shutdown) {
        let session = Session {
            of: self,
            archive: RefCell::default(),
            timeline: Cell::default(),
            backups: RefCell::default(),
            position: Cell::default(),
            compared: Cell::default(),
            head: Cell::default(),
            is_damaged: Cell::default(),
            base_needed: Cell::default(),
            since_base: Cell::default(),
            is_survey_due: Cell::new(true),
            problems: RefCell::default(),
        };
        tokio::runtime::Handle::current().block_on(async {
            tokio::select! {
                never = session.keep_bases() => match never {},
                never = session.stream() => match never {},
                never = session.scrub() => match never {},
                () = stop.requested() => {}
            }
            // The next leader repeats what fails here. After a shutdown or the loss of the quorum there is none.
            let last = async { session.flush().await.and(session.write_head().await) };
            tokio::time::timeout(Self::FLUSH_TIMEOUT, last).await.ok();
        });
    }
}

impl Session {
    fn expect_directory(&self) -> anyhow::Result<()> {
        match self.of.must_exist {
            true => crate::expect_directory(&self.of.options.archive.place),
            false => Ok(()),
        }
    }

    /// Fails while the key file lacks the key of the newest base backup, because no replay could then use a new segment.
    fn archive(&self) -> anyhow::Result<Rc<Archive>> {
        self.expect_directory()?;
        let archive = self.archive.borrow().clone().context("the archive is not open")?;
        let key = self.newest_base().and_then(|base| base.key);
        anyhow::ensure!(
            key.is_none_or(|key| archive.keys().any(|own| own == key)),
            "the key file lacks the key of the newest base backup: add that key as a line"
        );
        Ok(archive)
    }

    fn timeline(&self) -> Uuid {
        self.timeline.get().unwrap_or(self.of.member.group)
    }

    fn newest_base(&self) -> Option<Start> {
        self.backups.borrow().iter().rfind(|start| start.is_base).cloned()
    }

    fn status(&self) -> ContinuousStatus {
        self.of.status.borrow().clone().unwrap_or_default()
    }

    fn report(&self, change: impl FnOnce(&mut ContinuousStatus)) {
        self.of
            .status
            .send_modify(|status| status.as_mut().map_or((), change));
    }

    fn report_outcome<T>(&self, of: Loop, outcome: &anyhow::Result<T>) {
        let (problem, mut problems) = (
            outcome.as_ref().err().map(|error| format!("{error:#}")),
            self.problems.borrow_mut(),
        );
        if let (Some(error), None) = (&problem, &problems[of as usize]) {
            tracing::warn!(error, "continuous backup fails, and keeps retrying");
        }
        // An archive that returns may have lost files.
        self.is_survey_due.update(|is_due| is_due || problem.is_some());
        problems[of as usize] = problem;
        self.report(|status| status.problem = problems.iter().flatten().next().cloned());
    }

    /// Reports a gap, and asks for a base backup that includes the log entry `index`.
    fn report_gap(&self, index: u64, why: &str) {
        tracing::warn!(why, "continuous backup has a gap; a full backup follows");
        self.base_needed.update(|needed| needed.max(index));
        self.is_survey_due.set(true);
        self.report(|status| status.gap_unix_ms = Some(unix_ms(Timestamp::now())));
    }
}

/// How often the loops look for work. It costs no request.
const TICK: Duration = Duration::from_millis(250);
