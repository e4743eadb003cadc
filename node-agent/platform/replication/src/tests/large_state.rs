//! A member never holds a large state and that of a new snapshot at once.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use openraft::storage::RaftStateMachine as _;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use wal::Wal;

use crate::raft::state_machine::{Applied, Machine, StateMachine, VIEWS_END_MAX};
use crate::storage::snapshot::{SnapshotData, SnapshotFile};
use crate::{LogTime, Repairs, RestoreError, State};

static HAS_DROPPED: AtomicBool = AtomicBool::new(false);
/// Gets a permit when a snapshot begins to load, which then takes until [`LOAD_ENDS`] is closed.
static LOAD_BEGUN: Semaphore = Semaphore::const_new(0);
static LOAD_ENDS: Semaphore = Semaphore::const_new(0);

/// Only a state that `IS_OBSERVED` uses the statics, so that tests can run side by side.
#[derive(Default)]
struct Large<const IS_OBSERVED: bool> {
    is_loaded: bool,
}

impl<const IS_OBSERVED: bool> Drop for Large<IS_OBSERVED> {
    fn drop(&mut self) {
        HAS_DROPPED.fetch_or(IS_OBSERVED, Ordering::Relaxed);
    }
}

impl<const IS_OBSERVED: bool> State for Large<IS_OBSERVED> {
    type Command = ();
    type Outcome = ();

    fn apply(&mut self, _: LogTime, (): ()) {}

    fn is_large(&self) -> bool {
        true
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, RestoreError> {
        if IS_OBSERVED {
            LOAD_BEGUN.add_permits(1);
            futures::executor::block_on(LOAD_ENDS.acquire()).unwrap_err();
        }
        Ok(Self { is_loaded: true })
    }
}

fn machine_and_snapshot(directory: &Path, applied: Arc<dyn Machine>) -> (StateMachine, SnapshotData) {
    let (wal, _) = Wal::open(&directory.join("log"), wal::Options::default()).unwrap();
    let file = SnapshotFile::new(directory);
    let snapshot = file.write(&applied.view()).unwrap();
    let repairs = Repairs::new(Default::default(), directory);
    (
        StateMachine::new(applied, (file, wal), Default::default(), repairs),
        snapshot,
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn large_state_is_dropped_before_a_snapshot_loads_and_a_glance_does_not_wait_for_that() {
    let (directory, applied) = (tempfile::tempdir().unwrap(), Applied::<Large<true>>::new());
    let (mut machine, snapshot) = machine_and_snapshot(directory.path(), applied.clone());
    let mut installing = JoinSet::new();
    installing.spawn(async move { machine.install_snapshot(&snapshot.meta.clone(), snapshot).await });
    LOAD_BEGUN.acquire().await.unwrap().forget();
    let meanwhile = (
        HAS_DROPPED.load(Ordering::Relaxed),
        applied.glance(|state| state.is_loaded),
    );
    LOAD_ENDS.close();
    installing.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(meanwhile, (true, None));
    assert_eq!(applied.glance(|state| state.is_loaded), Some(true));
}

#[tokio::test(start_paused = true)]
async fn snapshot_loads_when_the_views_of_a_large_state_have_ended_or_take_too_long() {
    for (view_ends, waited) in [(true, Duration::ZERO), (false, VIEWS_END_MAX)] {
        let (directory, applied) = (tempfile::tempdir().unwrap(), Applied::<Large<false>>::new());
        let (mut machine, snapshot) = machine_and_snapshot(directory.path(), applied.clone());
        let (mut view, meta, began) = (Some(applied.view()), snapshot.meta.clone(), Instant::now());
        let mut installing = Box::pin(machine.install_snapshot(&meta, snapshot));
        assert!(installing.as_mut().now_or_never().is_none());
        assert!(!*applied.is_busy().borrow(), "the load has begun beside a view");
        view.take_if(|_| view_ends);
        installing.await.unwrap();
        assert_eq!(began.elapsed(), waited);
    }
}
