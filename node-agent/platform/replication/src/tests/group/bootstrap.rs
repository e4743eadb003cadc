//! Bootstrapping from seeds, with members that start late, stop midway, or have lost their disks.

use futures::future::select_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::{AbortHandle, JoinSet};

use super::*;
use crate::Seeds;

/// Members that look for their group by themselves.
struct Machines {
    group: Group,
    seeds: Seeds,
    options: Vec<NodeOptions>,
    looking: JoinSet<()>,
    /// Cancels a member's background task.
    ends: BTreeMap<usize, AbortHandle>,
}

impl Machines {
    /// Machines of which the first `seeds` are seeds. None runs yet.
    fn new(machines: usize, seeds: usize) -> Self {
        Self::of(Group::new(), machines, seeds)
    }

    fn of(group: Group, machines: usize, seeds: usize) -> Self {
        let options: Vec<_> = (0..machines).map(|number| group.options(number)).collect();
        let addresses = options[..seeds]
            .iter()
            .map(|options| options.peer_advertise.clone());
        Self {
            seeds: Seeds::try_new(addresses.collect()).unwrap(),
            group,
            options,
            looking: JoinSet::new(),
            ends: BTreeMap::new(),
        }
    }

    async fn start(&mut self, number: usize) {
        self.group.start_with(number, self.options[number].clone()).await;
        let (node, seeds) = (self.group.members[&number].node.clone(), self.seeds.clone());
        let end = self.looking.spawn(async move {
            node.find_group(seeds).await;
            // Initial members are voters already; later ones request promotion.
            while node.request_promotion().await.is_err() {
                tokio::task::yield_now().await;
            }
        });
        self.ends.insert(number, end);
    }

    async fn stop(&mut self, number: usize) {
        if let Some(end) = self.ends.remove(&number) {
            end.abort();
            self.group.stop(number).await;
        }
    }

    /// Waits until this many members vote in one group.
    async fn vote(&self, count: usize) {
        within("the votes of all", async {
            loop {
                let statuses: Vec<_> = self
                    .group
                    .members
                    .values()
                    .map(|member| member.node.status())
                    .collect();
                let votes = |status: &crate::NodeStatus| {
                    status.ready && status.members.iter().filter(|member| member.voter).count() == count
                };
                if statuses.iter().all(votes) {
                    let first = statuses[0].group_id;
                    assert!(statuses.iter().all(|status| status.group_id == first));
                    return;
                }
                let changes = self.group.members.values().map(|member| member.node.watch());
                let changes = changes.map(|mut change| Box::pin(async move { change.changed().await }));
                let _ = select_all(changes).await;
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seeds_bootstrap_one_group_and_further_members_join() {
    let mut machines = Machines::new(4, 3);
    for number in [3, 1, 2] {
        machines.start(number).await;
    }
    let waiting = machines.group.members[&1].node.status();
    assert_eq!(waiting.node_id, None);
    machines.start(0).await;
    machines.vote(4).await;
    machines.group.propose("kept").await;
    machines.group.everyone_has("kept").await;
    let later = machines.group.members[&3].node.status().node_id;
    assert!(
        later > Some(Seeds::MAX as u64),
        "{later:?} is the id of an initial member"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn group_is_restored_once_only_one_seed_has_a_backup() {
    let mut old = Group::new();
    old.start(0).await;
    old.members[&0].node.initialize(old.group_id).await.unwrap();
    old.propose("kept").await;
    let bytes = backup::backup(&old.members[&0].node, "ledger", 1).await;
    let mut machines = Machines::of(backup::restored(&bytes), 3, 3);
    let first = machines.seeds.addresses()[0].clone();
    let is_first = |options: &NodeOptions| options.peer_advertise == first;
    let first = machines.options.iter().position(is_first).unwrap();
    let (holder, second) = ((first + 1) % 3, (first + 2) % 3);
    machines.options[first].restore = None;

    for number in 0..3 {
        machines.start(number).await;
    }
    let node = machines.group.members[&holder].node.clone();
    within("an explanation", async {
        let is_told =
            |why: Option<String>| why.is_some_and(|why| why.contains("holds a backup to restore too"));
        let mut change = node.watch();
        while !is_told(node.status().alarm) {
            change.changed().await.unwrap();
        }
    })
    .await;
    machines.stop(second).await;
    machines.options[second].restore = None;
    machines.start(second).await;
    machines.vote(3).await;
    machines.group.everyone_has("kept").await;
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
async fn member_that_lost_its_disk_gets_a_new_node_id() {
    let mut machines = Machines::new(3, 3);
    for number in 0..3 {
        machines.start(number).await;
    }
    machines.vote(3).await;
    machines.group.propose("kept").await;
    // This is the first seed, which would bootstrap a group if none existed.
    let first = machines.seeds.addresses()[0].clone();
    let lost = machines
        .options
        .iter()
        .position(|options| options.peer_advertise == first)
        .unwrap();
    let former = machines.group.members[&lost].node.status().node_id;
    machines.stop(lost).await;
    std::fs::remove_dir_all(&machines.options[lost].data_dir).unwrap();
    machines.start(lost).await;
    machines.vote(3).await;
    machines.group.everyone_has("kept").await;
    let members = machines.group.leader().await.node.status().members;
    assert!(
        members.iter().all(|member| Some(member.id) != former),
        "{former:?} is still there"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
async fn reinstalled_seed_that_is_no_member_any_more_joins_its_group() {
    let mut machines = Machines::new(2, 1);
    machines.start(0).await;
    machines.start(1).await;
    machines.vote(2).await;
    machines.group.propose("kept").await;
    let [seed, heir] = [0, 1].map(|number| machines.group.members[&number].replica.id());
    let group = &machines.group;
    group.step(async |leader| leader.transfer(Some(heir)).await).await;
    group.step(async |leader| leader.remove(seed).await).await;
    machines.stop(0).await;
    std::fs::remove_dir_all(&machines.options[0].data_dir).unwrap();
    machines.start(0).await;
    machines.vote(2).await;
    machines.group.everyone_has("kept").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_was_removed_while_it_was_off_comes_back_as_a_new_one() {
    let mut machines = Machines::new(3, 3);
    for number in 0..3 {
        machines.start(number).await;
    }
    machines.vote(3).await;
    let removed = machines.group.members[&1].node.status().node_id.unwrap();
    machines.stop(1).await;
    machines
        .group
        .step(async |leader| leader.remove(removed).await)
        .await;
    machines.start(1).await;
    let node = machines.group.members[&1].node.clone();
    let why = within("the news", async {
        tokio::select! {
            why = node.failed() => why,
            () = async { node.end_when_removed().await; std::future::pending().await } => unreachable!(),
        }
    });
    assert!(why.await.contains("was removed from its group"));
    drop(node);
    machines.stop(1).await;
    machines.start(1).await;
    machines.vote(3).await;
    assert!(machines.group.members[&1].node.status().node_id > Some(removed));
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_with_a_damaged_entry_keeps_its_vote_and_the_group_survives_the_leader() {
    let mut machines = Machines::new(3, 3);
    for number in 0..3 {
        machines.start(number).await;
    }
    machines.vote(3).await;
    for line in repair::LINES {
        machines.group.propose(line).await;
        machines.group.everyone_has(line).await;
    }
    let leader = machines.group.leader().await.options.name.clone();
    let leader = machines
        .options
        .iter()
        .position(|options| options.name == leader)
        .unwrap();
    let damaged = (leader + 1) % 3;
    let id = machines.group.members[&damaged].replica.id();
    machines.stop(damaged).await;
    repair::flip(&machines.options[damaged], repair::SEGMENT, repair::LINES[0]);
    machines.start(damaged).await;
    let node = machines.group.members[&damaged].node.clone();
    until("the end of the quarantine", || node.status().node_id.is_some()).await;
    assert_eq!(node.status().node_id, Some(id));
    assert_eq!(node.repairs().count(crate::Repaired::Log), 1);
    machines.stop(leader).await;
    machines.group.propose("later").await;
    machines.group.everyone_has(repair::LINES[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn name_of_a_living_member_is_refused() {
    let mut machines = Machines::new(4, 3);
    for number in 0..3 {
        machines.start(number).await;
    }
    machines.vote(3).await;
    machines.options[3].name = machines.options[1].name.clone();
    machines.start(3).await;
    let newcomer = &machines.group.members[&3].node;
    within("a refusal", async {
        let mut changed = newcomer.watch();
        while !newcomer
            .status()
            .alarm
            .is_some_and(|why| why.contains("is called m-1, too"))
        {
            changed.changed().await.unwrap();
        }
    })
    .await;
}

/// Members start at random moments, and stop at random moments until the group exists.
#[tokio::test(flavor = "multi_thread")]
async fn every_bootstrap_yields_exactly_one_group() {
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut machines = Machines::new(3, 3);
        for _ in 0..6 {
            let number = random.random_range(0..3);
            machines.stop(number).await;
            machines.start(number).await;
            // A round of introductions lasts several of these steps.
            for _ in 0..random.random_range(0..2000) {
                tokio::task::yield_now().await;
            }
        }
        for number in 0..3 {
            if !machines.group.members.contains_key(&number) {
                machines.start(number).await;
            }
        }
        machines.vote(3).await;
        machines.group.propose("kept").await;
        machines.group.everyone_has("kept").await;
    }
}
