//! Faults that are caused in a group under load.

use std::fs;

use anyhow::{Context, ensure};
use operator_api::{MemberStatus, Role};
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;

use super::load::Load;
use crate::Group;
use crate::clock::{DEADLINE, eventually};
use crate::group::pid;
use crate::process::signal;

/// A fault to inject into a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9` of the leader.
    KillLeader,
    /// `kill -9` of a follower.
    KillFollower,
    /// `kill -9` of every member at once.
    KillAll,
    /// SIGSTOP of the leader, and SIGCONT once the others have served requests without it.
    PauseLeader,
    /// SIGSTOP of a follower, and SIGCONT once the others have served requests without it.
    PauseFollower,
    /// SIGTERM of the leader, which transfers leadership first.
    TerminateLeader,
    /// A requested leadership transfer.
    Transfer,
    /// All members but one are killed, and restart once the survivor has served requests alone.
    OneAlone,
    /// The leader killed, and its disk emptied before it is started again.
    EmptyDisk,
}

impl Fault {
    /// The faults to draw from; the more interesting ones are listed more often.
    const DRAWN: [Self; 14] = [
        Self::KillLeader,
        Self::KillLeader,
        Self::KillLeader,
        Self::KillFollower,
        Self::KillAll,
        Self::KillAll,
        Self::PauseLeader,
        Self::PauseLeader,
        Self::PauseFollower,
        Self::TerminateLeader,
        Self::Transfer,
        Self::OneAlone,
        Self::OneAlone,
        Self::EmptyDisk,
    ];

    /// Draws a random fault.
    pub fn draw(rng: &mut StdRng) -> Self {
        Self::DRAWN[rng.random_range(0..Self::DRAWN.len())]
    }

    /// Injects the fault into a group whose members are all ready. While a member is paused or alone, waits until the
    /// load has made progress.
    pub fn happen(self, group: &Group, load: &Load, rng: &mut StdRng) -> anyhow::Result<()> {
        let leader = group.leader()?;
        let members: Vec<MemberStatus> = group.statuses().into_iter().flatten().collect();
        let followers: Vec<&MemberStatus> = members
            .iter()
            .filter(|member| member.role != Role::Leader)
            .collect();
        ensure!(!followers.is_empty(), "a leader without followers");
        let follower = followers[rng.random_range(0..followers.len())];
        match self {
            Self::KillLeader => kill(group, load, &[&leader]),
            Self::KillFollower => kill(group, load, &[follower]),
            Self::KillAll => kill(group, load, &members.iter().collect::<Vec<_>>()),
            Self::PauseLeader => pause(load, &leader),
            Self::PauseFollower => pause(load, follower),
            Self::TerminateLeader => {
                new_lives(group, load, &[&leader])?;
                let stopping = pid(&leader)?;
                signal(stopping, Signal::TERM)?;
                // It reports itself ready for a moment longer, which must not count as its return.
                eventually("the leader has ended", DEADLINE, || {
                    let statuses = group.statuses();
                    ensure!(
                        statuses
                            .iter()
                            .flatten()
                            .all(|status| status.pid != Some(stopping))
                    );
                    Ok(())
                })
            }
            Self::Transfer => group.transfer(),
            Self::OneAlone => leave_alone(group, load, &members, rng),
            Self::EmptyDisk => empty_disk(group, load, &leader),
        }
    }
}

/// The index of a member in the group's lists.
fn index(group: &Group, member: &MemberStatus) -> anyhow::Result<usize> {
    let place = group
        .statuses()
        .iter()
        .position(|status| status.as_ref().is_some_and(|status| status.name == member.name));
    // A member that is down has no status: its index is the number in its name.
    let number = || {
        member
            .name
            .rsplit('-')
            .next()
            .and_then(|number| number.parse().ok())
    };
    place
        .or_else(number)
        .with_context(|| format!("{} is not a member", member.name))
}

fn new_lives(group: &Group, load: &Load, members: &[&MemberStatus]) -> anyhow::Result<()> {
    for member in members {
        load.local_reads.new_life(index(group, member)?);
    }
    Ok(())
}

fn kill(group: &Group, load: &Load, members: &[&MemberStatus]) -> anyhow::Result<()> {
    new_lives(group, load, members)?;
    for member in members {
        group.kill(member)?;
    }
    // Local reads that were under way during the kill are not compared with later ones.
    new_lives(group, load, members)
}

/// Number of consistent operations that the others must complete before a paused member resumes.
const ANSWERS_DURING_A_PAUSE: u64 = 20;

fn pause(load: &Load, member: &MemberStatus) -> anyhow::Result<()> {
    let pid = pid(member)?;
    signal(pid, Signal::STOP)?;
    let gone_on = await_answers(load, ANSWERS_DURING_A_PAUSE);
    signal(pid, Signal::CONT)?;
    gone_on.with_context(|| format!("while {} was paused", member.name))
}

/// Waits until `more` further consistent operations have completed.
pub fn await_answers(load: &Load, more: u64) -> anyhow::Result<()> {
    let wanted = load.answered() + more;
    eventually("the load makes progress", DEADLINE, || {
        let answered = load.answered();
        ensure!(answered >= wanted, "{answered} responses, waiting for {wanted}");
        Ok(())
    })
}

/// Waits until the clients of etcd's API, if any, have made `more` further changes and as many reads of old revisions.
pub fn await_changes(load: &Load, more: u64) -> anyhow::Result<()> {
    let Some(clients) = &load.etcd else {
        return Ok(());
    };
    let wanted = clients.progress() + more;
    eventually("clients of etcd's API make progress", DEADLINE, || {
        let done = clients.progress();
        ensure!(
            done >= wanted,
            "{done} changes and old reads, waiting for {wanted}"
        );
        Ok(())
    })
}

/// Number of local reads and of queued offline writes that a lone member must serve.
const ANSWERS_ALONE: u64 = 5;

fn leave_alone(group: &Group, load: &Load, members: &[MemberStatus], rng: &mut StdRng) -> anyhow::Result<()> {
    let alone = &members[rng.random_range(0..members.len())];
    let place = index(group, alone)?;
    let others: Vec<&MemberStatus> = members
        .iter()
        .filter(|member| member.name != alone.name)
        .collect();
    // While the supervisor is paused, it does not start the killed members again.
    let supervisor = group.supervisor()?;
    supervisor.signal(Signal::STOP)?;
    let answered = kill(group, load, &others).and_then(|()| {
        let reads = load.local_reads.reads(place) + ANSWERS_ALONE;
        let writes = load.remembered.accepted_alone(place) + ANSWERS_ALONE;
        eventually(&format!("{} answers alone", alone.name), DEADLINE, || {
            let (read, written) = (
                load.local_reads.reads(place),
                load.remembered.accepted_alone(place),
            );
            ensure!(read >= reads, "{read} local reads, waiting for {reads}");
            ensure!(
                written >= writes,
                "{written} queued offline writes, waiting for {writes}"
            );
            Ok(())
        })
    });
    supervisor.signal(Signal::CONT)?;
    answered
}

fn empty_disk(group: &Group, load: &Load, member: &MemberStatus) -> anyhow::Result<()> {
    let place = index(group, member)?;
    let dir = group.member_dir(&member.name);
    ensure!(dir.is_dir(), "{} is not a directory", dir.display());
    let supervisor = group.supervisor()?;
    supervisor.signal(Signal::STOP)?;
    load.remembered.disk_lost(place);
    let emptied = kill(group, load, &[member])
        .and_then(|()| fs::remove_dir_all(&dir).with_context(|| format!("emptying {}", dir.display())));
    // Writes accepted between the first call and the kill are lost too.
    load.remembered.disk_lost(place);
    supervisor.signal(Signal::CONT)?;
    emptied
}
