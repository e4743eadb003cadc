//! The leader's side of continuous backup.
//!
//! Two loops run side by side, so that a long base backup delays no segment: `stream` uploads the log, and `bases` takes
//! base backups and checks the archive. They have a thread of their own, because a stalled file server blocks it.

mod bases;
mod stream;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use operator_api::config::ContinuousBackup;
use operator_api::verdict::ContinuousStatus;
use replication::Shutdown;
use tokio::sync::watch;

use super::timeline::{Base, unix_ms};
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

/// What the two loops share.
struct Session {
    of: Archiver,
    /// Reopened at each check, so that changed keys and credentials take effect.
    archive: RefCell<Option<Rc<Archive>>>,
    /// The group's base backups, oldest first. Without one, the archive may belong to another group.
    bases: RefCell<Vec<Base>>,
    position: Cell<Option<Position>>,
    /// After a gap, the index that the next base backup must include.
    base_needed: Cell<u64>,
    /// The number and the bytes of the segments after the newest base backup.
    since_base: Cell<(u64, u64)>,
    is_survey_due: Cell<bool>,
    /// Why each of the two loops last failed.
    problems: RefCell<[Option<String>; 2]>,
}

/// See the indexes of the same names in [`ContinuousStatus`].
#[derive(Clone, Copy)]
struct Position {
    archived: u64,
    covered: u64,
}

#[derive(Clone, Copy)]
enum Loop {
    Bases,
    Stream,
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
            bases: RefCell::default(),
            position: Cell::default(),
            base_needed: Cell::default(),
            since_base: Cell::default(),
            is_survey_due: Cell::new(true),
            problems: RefCell::default(),
        };
        tokio::runtime::Handle::current().block_on(async {
            tokio::select! {
                never = session.keep_bases() => match never {},
                never = session.stream() => match never {},
                () = stop.requested() => {}
            }
            // The next leader repeats what fails here. After a shutdown or the loss of the quorum there is none.
            tokio::time::timeout(Self::FLUSH_TIMEOUT, session.flush())
                .await
                .ok();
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

    fn archive(&self) -> anyhow::Result<Rc<Archive>> {
        self.expect_directory()?;
        self.archive.borrow().clone().context("the archive is not open")
    }

    fn newest_base(&self) -> Option<u64> {
        self.bases.borrow().last().map(|base| base.index)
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
