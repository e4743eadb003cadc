//! Starts Raft under a member's stored identity, together with its background tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::info;

use crate::contract::errors::{StartError, start_error};
use crate::contract::group::{Identity, NodeId};
use crate::contract::observer::Observation;
use crate::member::Member;
use crate::member::caught_up::release_former_data;
use crate::member::clocks::follow_clocks;
use crate::member::clones::watch_for_original;
use crate::member::disk_checks::Checked;
use crate::member::facts::keep_facts;
use crate::member::scrub::{keep_recording, keep_scrubbing};
use crate::membership::handover;
use crate::membership::joint::finish_changes;
use crate::membership::newest_log;
use crate::raft::capabilities::Capabilities;
use crate::raft::delays::Delays;
use crate::raft::detector::FailureDetector;
use crate::raft::elections;
use crate::raft::leadership;
use crate::raft::log_floor::LogFloor;
use crate::raft::network::Network;
use crate::raft::pipeline::FirstKept;
use crate::raft::promise::Promise;
use crate::raft::running::Running;
use crate::raft::state_machine::StateMachine;
use crate::raft::timers::{config, timers};
use crate::storage::compaction::Compaction;
use crate::storage::data_dir::StoredIdentity;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::{SnapshotData, SnapshotFile};
use crate::storage::space::DiskSpace;
use crate::storage::types::TypeConfig;
use crate::transport::peers::Peers;

/// Starts Raft on the files that a replacement has just put in place.
pub(crate) async fn start_replaced(member: &Arc<Member>, stored: StoredIdentity) -> Result<(), StartError> {
    let wal = member
        .open_log(wal::Options::default())
        .await?
        .map_err(StartError)?;
    start_raft(member, stored, (wal, None)).await?;
    *member.faults.alarm.lock() = None;
    Ok(())
}

/// Starts Raft under a stored identity.
///
/// A future is compiled in the crate that polls or boxes it. The box keeps Raft here, where code is optimised for speed.
#[inline(never)]
pub(crate) fn start_raft(
    member: &Arc<Member>,
    stored: StoredIdentity,
    checked: Checked,
) -> BoxFuture<'_, Result<(), StartError>> {
    Box::pin(start(member, stored, checked))
}

async fn start(
    member: &Arc<Member>,
    stored: StoredIdentity,
    (wal, verified): Checked,
) -> Result<(), StartError> {
    // The open log is locked, so the former run has ended by now. Its promise passes while the state loads.
    let (identity, began) = (stored.identity, Instant::now());
    let committed_at_start = wal.committed().map_or(0, |position| position.index);
    let (runtime, tasks, stop) = (member.runtime.clone(), member.tasks.clone(), member.stop.clone());
    let peers = Peers::new(identity, member.certificates.clone(), runtime, tasks, stop);
    let timers = timers(member.options.timing);
    let eligibility = member.eligibility.clone();
    let capabilities = Arc::new(Capabilities::new(identity.node_id, &timers, eligibility));
    let (node_id, observer) = (identity.node_id, member.hooks.observer.clone());
    let first_kept = FirstKept::default();
    let delays = Arc::new(Delays::new(timers, member.faults.progress.clone()));
    let network = Network {
        peers: peers.clone(),
        capabilities: capabilities.clone(),
        delays: delays.clone(),
        from: node_id,
        first_kept: first_kept.clone(),
        observer: observer.clone(),
        wal: wal.clone(),
    };
    wal.observe_syncs(Box::new(move |took| observer.record(Observation::Synced(took))));
    let mut log_store = LogStore::new(wal.clone());
    log_store.progress = member.faults.progress.clone();
    let (snapshots, damage) = (open_snapshots(member, verified)?, log_store.damage.clone());
    let platform = member.platform.clone();
    let space = DiskSpace::new(platform, member.data.path(), wal.clone(), snapshots.clone());
    let (observer, repairs) = (member.hooks.observer.clone(), member.faults.repairs.clone());
    let files = (snapshots.clone(), wal.clone());
    let state_machine = StateMachine::new(member.applied.clone(), files, observer, repairs);
    let config = Arc::new(config(member.options.timing, &identity.group_id)?);
    let failed = |error: &dyn std::fmt::Display| StartError(format!("Raft did not start: {error}"));

    let start = Raft::new(node_id, config, network, log_store, state_machine);
    let raft = member
        .runtime
        .spawn(start)
        .await
        .map_err(|error| failed(&error))?
        .map_err(|error| member.unreadable(&error))?;
    snapshots.assume_intact(None);
    member.note_service();
    let promise = former_promise(member, node_id, &raft, began).await;
    refuse_copy(member, identity, &raft).await?;
    let running = Running {
        applied: member.applied.clone(),
        identity,
        raft,
        peers,
        capabilities,
        caches_format: member.hooks.caches_format.subscribe(),
        wal,
        snapshots,
        damage,
        first_kept,
        committed_at_start,
        catch_up: member.catch_up.clone(),
        freshness: Arc::default(),
        is_log_confirmed: watch::Sender::new(false),
        floor: LogFloor::default(),
        heard_leader: Arc::new(Mutex::new(Instant::now())),
        detector: FailureDetector::new(&timers),
        promise,
        lease: member.leader.lease.clone(),
        delays,
        space,
    };
    publish(member, running, stored).await
}

/// Makes the member use a Raft that has started.
async fn publish(member: &Arc<Member>, running: Running, stored: StoredIdentity) -> Result<(), StartError> {
    spawn_elections(member, &running);
    if stored.is_bootstrapping {
        write_first_entry(member, &running).await?;
    }
    info!(node = stored.identity.node_id, group = %stored.identity.group_id, "joined");
    announce(member, &running);
    member.trust_disk();
    member
        .running
        .set(running.clone())
        .map_err(|_| StartError("the member is already running".to_owned()))?;
    // Only now may the service learn that it leads: its first calls need `running`.
    spawn_watchers(member, &running);
    member.changed.send_replace(());
    member.roles_changed.send_replace(());
    Ok(())
}

fn open_snapshots(member: &Member, verified: Option<SnapshotData>) -> Result<SnapshotFile, StartError> {
    let snapshots = SnapshotFile::new(member.data.path());
    snapshots
        .clear()
        .map_err(start_error("cannot clear the data directory"))?;
    snapshots.assume_intact(verified);
    Ok(snapshots)
}

/// If the data directory is a clone, shuts Raft down before it can campaign or respond to a peer.
async fn refuse_copy(
    member: &Member,
    identity: Identity,
    raft: &Raft<TypeConfig, StateMachine>,
) -> Result<(), StartError> {
    let recorded = raft.with_raft_state(move |state| {
        let own = state.membership_state.effective().get_node(&identity.node_id);
        own.map(|node| node.peer_address.clone())
    });
    if let Ok(Some(recorded)) = recorded.await
        && let Some(reason) = member.yield_to_original(identity, &recorded).await
    {
        raft.shutdown().await.ok();
        return Err(StartError(reason));
    }
    Ok(())
}

async fn former_promise(
    member: &Member,
    me: NodeId,
    raft: &Raft<TypeConfig, StateMachine>,
    ended: Instant,
) -> Promise {
    let has_others =
        raft.with_raft_state(move |state| state.membership_state.effective().voter_ids().any(|id| id != me));
    Promise::of_former_run(&member.data, ended, has_others.await.unwrap_or(true))
}

/// The tasks' errors are ignored, because Raft's metrics report fatal errors.
fn spawn_elections(member: &Arc<Member>, running: &Running) {
    spawn(member, running, |_, running| {
        running
            .floor
            .follow(running.raft, running.peers, running.is_log_confirmed.subscribe())
    });
    spawn(member, running, |member, running| {
        running.promise.store_limits(member.data.clone())
    });
    spawn(member, running, |_, running| async move {
        running.delays.pauses.watch().await
    });
    spawn(member, running, Member::watch_progress);
    spawn(member, running, |_, running| elections::campaign(running));
    spawn(member, running, |_, running| {
        elections::replace_dead_leader(running)
    });
    spawn(member, running, |member, running| {
        elections::lead(running, member.applied.rests_when_idle())
    });
}

/// Writes the first entry of a new group, of which this member is the only voter.
async fn write_first_entry(member: &Member, running: &Running) -> Result<(), StartError> {
    let fail = |error: String| StartError(format!("cannot bootstrap the group: {error}"));
    if !running
        .raft
        .is_initialized()
        .await
        .map_err(|error| fail(error.to_string()))?
    {
        let members = std::collections::BTreeMap::from([(running.identity.node_id, member.own_node())]);
        running
            .raft
            .initialize(members)
            .await
            .map_err(|error| fail(error.to_string()))?;
    }
    let stored = StoredIdentity {
        identity: running.identity,
        is_bootstrapping: false,
    };
    member
        .data
        .set_identity(&stored)
        .map_err(start_error("cannot store the member's identity"))
}

fn spawn_watchers(member: &Arc<Member>, running: &Running) {
    spawn(member, running, |member, running| {
        let views = [member.leader.office.clone(), member.leader.leadership.clone()];
        leadership::follow(
            running.raft.metrics(),
            (running.capabilities, running.delays),
            running.applied,
            running.lease,
            views,
        )
    });
    spawn(member, running, newest_log::follow);
    spawn(member, running, watch_for_original);
    spawn(member, running, handover::follow);
    spawn(member, running, follow_clocks);
    spawn(member, running, keep_facts);
    spawn(member, running, finish_changes);
    spawn(member, running, release_former_data);
    spawn(member, running, keep_recording);
    spawn(member, running, keep_scrubbing);
    member
        .tasks
        .spawn_on(watch_metrics(member.clone(), running.clone()), &member.runtime);
}

/// Runs a task on Raft's runtime until the member stops.
fn spawn<F: Future<Output: Send> + Send + 'static>(
    member: &Arc<Member>,
    running: &Running,
    task: fn(Arc<Member>, Running) -> F,
) {
    let task = member
        .stop
        .clone()
        .run_until_cancelled_owned(task(member.clone(), running.clone()));
    member.tasks.spawn_on(task, &member.runtime);
}

/// Reacts to each change of Raft's metrics: reports a fatal error, forgets removed members, and compacts the log.
async fn watch_metrics(member: Arc<Member>, running: Running) {
    let mut metrics = running.raft.metrics();
    let snapshot = &running.snapshots;
    let mut membership = None;
    let (mut compaction, mut roles) = (None, None);
    loop {
        let seen = {
            let metrics = metrics.borrow_and_update();
            if let Err(error) = &metrics.running_state
                && !member.stop.is_cancelled()
            {
                member.faults.failure.send_replace(Some(error.to_string()));
            }
            if membership != Some(*metrics.membership_config.log_id()) {
                membership = Some(*metrics.membership_config.log_id());
                let nodes = metrics.membership_config.membership().nodes();
                let members: BTreeSet<NodeId> = nodes.map(|(id, _)| *id).collect();
                running.peers.retain(|id| members.contains(&id));
                running.delays.retain(|id| members.contains(&id));
                running.capabilities.retain(|id| members.contains(&id));
            }
            if let Some(leader) = metrics.current_leader.filter(|leader| *leader != metrics.id) {
                member.leader_history().led_by(leader);
            }
            let current = (
                metrics.state,
                metrics.current_term,
                metrics.current_leader,
                membership,
            );
            if roles.replace(current) != Some(current) {
                member.roles_changed.send_replace(());
            }
            running.seen(&metrics, member.applied.weight())
        };
        let compaction = compaction.get_or_insert_with(|| {
            let found = running.wal.bytes_after(seen.snapshot);
            Compaction::new(seen.snapshot, snapshot.bytes(), found).with_limits(member.platform.log_limits())
        });
        if let Some(step) = compaction.step(seen, || snapshot.bytes()) {
            running.compact(member.spare_unarchived(step, &running.wal)).await;
        }
        member.changed.send_replace(());
        tokio::select! {
            () = member.stop.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

/// Calls all peers in the background, so that they learn this member's IP address. Its DNS name may still resolve to
/// the old one.
fn announce(member: &Member, running: &Running) {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    for (id, node) in metrics.membership_config.membership().nodes() {
        if *id == running.identity.node_id {
            continue;
        }
        let (id, address, peers) = (*id, node.peer_address.clone(), running.peers.clone());
        let announce = async move { peers.announce(id, &address).await };
        member.tasks.spawn_on(announce, &member.runtime);
    }
}
