//! Observes the group, and transfers its leadership. Unless the members have seeds, also acts as the operator:
//! bootstraps the group, adds members with an empty disk under new node IDs, and promotes them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{anyhow, bail};
use replication::simulation::transfer;
use replication::{Identity, KEEPS_NODE_ID, LOG_FORMAT, MembershipError, NodeStatus, Role};
use uuid::Uuid;

use crate::member::{Machine, MemberHandles};
use crate::world::{World, event, lock};

/// Interval for polling the group.
const LOOK_EVERY: Duration = Duration::from_millis(150);
/// How long a member may take to report its status, and to carry out a step.
const STATUS_WITHIN: Duration = Duration::from_millis(500);
const STEP_WITHIN: Duration = Duration::from_secs(30);

struct MemberSample {
    status: NodeStatus,
    remembered: usize,
    format: u32,
}

/// Keeps the group at full membership until the simulation ends.
pub(crate) async fn keep(world: Arc<World>) -> turmoil::Result {
    if !world.plan.has_seeds {
        found(&world).await;
    }
    while !world.stopped() {
        tokio::time::sleep(LOOK_EVERY).await;
        let mut seen = Vec::new();
        for (machine, id) in world.machines.iter().zip(&world.node_ids) {
            let look = look(machine).await;
            if let Some(look) = &look {
                id.store(look.status.node_id.unwrap_or(0), Ordering::Relaxed);
            }
            seen.push(look);
        }
        let snapshots = seen.iter().flatten().map(|seen| seen.status.snapshot_index).max();
        world
            .snapshots
            .fetch_max(snapshots.unwrap_or(0), Ordering::Relaxed);
        *lock(&world.statuses) = seen
            .iter()
            .map(|seen| Some(seen.as_ref()?.status.clone()))
            .collect();
        let is_whole = leader(&seen).is_some_and(|(_, led)| is_whole(&world, &seen, led));
        world.whole.store(is_whole, Ordering::Relaxed);
        world
            .machines
            .iter()
            .for_each(|machine| machine.note_poll(is_whole));
        let Some((leader, led)) = leader(&seen) else {
            world.leader.store(usize::MAX, Ordering::Relaxed);
            continue;
        };
        world.leader.store(leader, Ordering::Relaxed);
        let within = match world.leaves_ms.swap(0, Ordering::Relaxed) {
            0 => STEP_WITHIN,
            leaves => Duration::from_millis(leaves),
        };
        if let Err(error) = step(&world, leader, led, &seen, within).await {
            event(format!("membership: {error:#}"));
        }
    }
    Ok(())
}

async fn found(world: &World) {
    let group = Uuid::from_u128(u128::from(world.plan.seed));
    loop {
        let asked = world.machines[0].call(STEP_WITHIN, move |inside: MemberHandles| {
            Box::pin(async move { inside.node.initialize(group).await })
        });
        if let Ok(Ok(_)) = asked.await {
            return;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn look(machine: &Machine) -> Option<MemberSample> {
    let asked = machine.call(STATUS_WITHIN, |inside: MemberHandles| {
        Box::pin(async move {
            MemberSample {
                status: inside.node.status(),
                remembered: inside.front.remembered(),
                format: inside.replica.group_format(),
            }
        })
    });
    asked.await.ok()
}

fn leader(seen: &[Option<MemberSample>]) -> Option<(usize, &NodeStatus)> {
    let statuses = seen.iter().enumerate();
    let statuses = statuses.filter_map(|(number, seen)| Some((number, &seen.as_ref()?.status)));
    statuses
        .filter(|(_, status)| status.role == Role::Leader && status.serving)
        .max_by_key(|(_, status)| status.term)
}

fn is_whole(world: &World, seen: &[Option<MemberSample>], led: &NodeStatus) -> bool {
    // With delays, clients queue offline writes all the time.
    let may_be_slow = world.machines[0].is_throttled.load(Ordering::Relaxed);
    seen.iter().flatten().count() == world.machines.len()
        && led.members.len() == world.machines.len()
        && led.members.iter().all(|member| member.voter)
        && seen.iter().flatten().all(|seen| {
            let knows = led
                .members
                .iter()
                .any(|member| Some(member.id) == seen.status.node_id);
            knows
                && seen.status.ready
                && seen.format == LOG_FORMAT
                && (seen.remembered == 0 || may_be_slow)
                && seen.status.applied_index + 100 > led.commit_index
        })
}

/// Takes one step towards full membership.
async fn step(
    world: &World,
    leader: usize,
    led: &NodeStatus,
    seen: &[Option<MemberSample>],
    within: Duration,
) -> anyhow::Result<()> {
    let at_leader = &world.machines[leader];
    if world.wishes.swap(0, Ordering::Relaxed) > 0 {
        event(format!("{} hands over", at_leader.name));
        at_leader
            .call(within, |inside: MemberHandles| {
                Box::pin(async move { transfer(&inside.node).await })
            })
            .await
            .map_err(|no| anyhow!("{no:?}"))??;
        return Ok(());
    }
    if world.plan.has_seeds {
        return Ok(());
    }
    for (number, machine) in world.machines.iter().enumerate() {
        let Some(MemberSample { status, .. }) = &seen[number] else {
            continue;
        };
        let recorded = led.members.iter().find(|member| member.name == machine.name);
        match (status.node_id, recorded) {
            (None, Some(old)) if old.id == led.node_id.unwrap_or(0) => bail!("the leader has no identity"),
            (None, Some(_))
                if status
                    .alarm
                    .as_ref()
                    .is_some_and(|alarm| alarm.contains(KEEPS_NODE_ID)) => {}
            (None, Some(old)) => {
                event(format!("removes {} as node {}", machine.name, old.id));
                let id = old.id;
                return change(at_leader, within, move |inside| {
                    Box::pin(async move { inside.node.remove(id).await })
                })
                .await;
            }
            (None, None) => return admit(at_leader, machine, within).await,
            // A node id that was removed is never used again: the member must start with an empty disk.
            (Some(id), _) if led.members.iter().all(|member| member.id != id) => {
                lock(&world.resets).insert(number);
            }
            (Some(id), Some(member)) if member.id == id && !member.voter => {
                return change(at_leader, within, move |inside| {
                    Box::pin(async move { inside.node.promote(id).await })
                })
                .await;
            }
            _ => {}
        }
    }
    Ok(())
}

type Step = futures::future::LocalBoxFuture<'static, Result<(), MembershipError>>;

async fn change(
    at: &Machine,
    within: Duration,
    step: impl FnOnce(MemberHandles) -> Step + Send + 'static,
) -> anyhow::Result<()> {
    at.call(within, step)
        .await
        .map_err(|no| anyhow!("{no:?}"))?
        .map_err(Into::into)
}

async fn admit(leader: &Machine, machine: &Machine, within: Duration) -> anyhow::Result<()> {
    let name = machine.name.clone();
    let admitted = leader
        .call(within, move |inside: MemberHandles| {
            Box::pin(async move {
                let (peer, admin) = (format!("{name}:7000"), format!("{name}:1"));
                inside.node.add_learner(name, peer, admin).await
            })
        })
        .await
        .map_err(|no| anyhow!("{no:?}"))?;
    let identity: Identity = admitted?;
    event(format!("admits {} as node {}", machine.name, identity.node_id));
    change(machine, within, move |inside| {
        Box::pin(async move { inside.node.join(identity).await })
    })
    .await
}
