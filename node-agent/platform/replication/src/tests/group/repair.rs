//! Members that start on damaged disks.
#![expect(clippy::disallowed_methods, reason = "the tests destroy files")]

use std::fs;
use std::os::unix::fs::FileExt as _;

use super::quarantine::follower;
use super::*;
use crate::{Repaired, SET_ASIDE_DIR, replaces};

pub(super) const LINES: [&str; 4] = ["line-0", "line-1", "line-2", "line-3"];
pub(super) const SEGMENT: &str = "log/0000000000000001.wal";

/// Flips a bit where the file first has `text`.
pub(super) fn flip(options: &NodeOptions, file: &str, text: &str) {
    let path = options.data_dir.join(file);
    let at = fs::read(&path)
        .unwrap()
        .windows(text.len())
        .position(|bytes| bytes == text.as_bytes());
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[text.as_bytes()[0] ^ 1], at.unwrap() as u64)
        .unwrap();
}

fn lose_power(options: &NodeOptions) {
    let boot = r#"{"bootId":"other","durability":"relaxed","clean":false}"#;
    fs::write(options.data_dir.join("boot.json"), boot).unwrap();
}

impl Group {
    /// A group whose members all have [`LINES`].
    pub(super) async fn with_lines(size: usize) -> Self {
        let mut group = Self::new();
        group.start(0).await;
        group.members[&0].node.initialize(group.group_id).await.unwrap();
        group.await_format().await;
        for number in 1..size {
            group.start(number).await;
            group.admit(number).await;
        }
        for line in LINES {
            group.propose(line).await;
        }
        group.everyone_has(LINES[3]).await;
        group
    }

    /// Stops all members, and starts them again after `damage`.
    pub(super) async fn restart(&mut self, damage: impl Fn(usize, &NodeOptions)) {
        let mut stopped = Vec::new();
        for number in Vec::from_iter(self.members.keys().copied()) {
            stopped.push((number, self.close(number).await));
        }
        for (number, options) in stopped {
            damage(number, &options);
            self.start_with(number, options).await;
        }
    }

    pub(super) async fn lines(&self) -> Vec<String> {
        let mut lines = self.leader().await.replica.local(|ledger| ledger.lines.clone());
        lines.dedup();
        lines
    }

    async fn await_alarm(&self, number: usize, text: &str) {
        let node = &self.members[&number].node;
        until(text, || {
            let mut alarms = node.status().alarm.into_iter().chain(node.health().alarm());
            alarms.any(|alarm| alarm.contains(text))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_one_intact_copy_of_each_entry_repair_each_other() {
    let mut group = Group::with_lines(3).await;
    let damage = |number, options: &NodeOptions| {
        for (_, line) in LINES.iter().enumerate().filter(|(nth, _)| nth % 3 != number) {
            flip(options, SEGMENT, line);
        }
    };
    group.restart(damage).await;
    assert_eq!(group.lines().await, LINES);
    let leader = group.leader().await;
    assert_eq!(leader.node.status().group_id, Some(group.group_id));
    assert_eq!(leader.node.repairs().count(Repaired::Log), 1);
    let dir = &leader.options.data_dir;
    assert!(
        leader
            .node
            .health()
            .alarm()
            .unwrap()
            .contains(dir.to_str().unwrap())
    );
    until("the deletion of the damaged files", || {
        !dir.join("quarantined").exists()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_member_is_repaired_by_the_only_other_one_that_runs() {
    let mut group = Group::with_lines(3).await;
    group.stop(2).await;
    group
        .restart(|number, options| flip(options, SEGMENT, LINES[number]))
        .await;
    assert_eq!(group.lines().await, LINES);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_member_with_a_damaged_entry_stays_down_and_recovery_salvages_the_rest() {
    let mut group = Group::with_lines(1).await;
    group.restart(|_, options| flip(options, SEGMENT, LINES[1])).await;
    group.await_alarm(0, "would lose log entry 4, and salvage").await;
    let Member { node, options, .. } = &group.members[&0];
    let damaged = fs::read(options.data_dir.join(SEGMENT)).unwrap();
    node.initialize(Uuid::new_v4()).await.unwrap_err();
    node.recover(group.group_id).unwrap();
    assert_eq!(group.lines().await, ["line-0", "line-2", "line-3"]);
    group.await_alarm(0, "has lost log entry 4").await;
    let kept = options
        .data_dir
        .join(SET_ASIDE_DIR)
        .join(group.group_id.to_string());
    assert!(fs::read(kept.join(SEGMENT)).unwrap() == damaged);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_restores_one_lost_copy_of_its_identity_and_keeps_its_data_without_both() {
    let mut group = Group::with_lines(1).await;
    let remove = |options: &NodeOptions, file| fs::remove_file(options.data_dir.join(file)).unwrap();
    group.restart(|_, options| remove(options, "identity.json")).await;
    assert_eq!(group.lines().await, LINES);
    let both = ["identity.json", "member.json"];
    group
        .restart(|_, options| both.into_iter().for_each(|file| remove(options, file)))
        .await;
    let node = &group.members[&0].node;
    node.initialize(Uuid::new_v4()).await.unwrap_err();
    node.recover(Uuid::nil()).unwrap();
    assert_eq!(group.lines().await, LINES);
}

#[tokio::test(flavor = "multi_thread")]
async fn relaxed_group_that_lost_power_resumes_as_a_successor() {
    for size in [1, 3] {
        let mut group = Group::with_lines(size).await;
        group.restart(|_, options| lose_power(options)).await;
        assert_eq!(group.lines().await, LINES);
        let successor = group.leader().await.node.status().group_id.unwrap();
        assert!(replaces(
            successor,
            Identity {
                group_id: group.group_id,
                node_id: 1
            }
        ));
        for number in 1..size {
            group.admit(number).await;
        }
        for dir in group.members.values().map(|member| &member.options.data_dir) {
            until("the deletion of the former files", || {
                !dir.join("quarantined").exists()
            })
            .await;
            assert!(!dir.join(SET_ASIDE_DIR).exists());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn readmitted_member_keeps_its_former_data_until_it_has_caught_up() {
    let mut group = Group::with_lines(3).await;
    group.settle().await;
    let (number, id) = follower(&group).await;
    let options = group.stop(number).await;
    flip(&options, SEGMENT, LINES[0]);
    group.step(async |leader| leader.remove(id).await).await;
    group.settle().await;
    group.start_with(number, options.clone()).await;
    group.await_alarm(number, "until the leader admits it").await;
    // The leader cannot reach the member at this address.
    let (name, nowhere) = (|| options.name.clone(), free_port().to_string());
    let identity = group
        .step(async |leader| leader.add_learner(name(), nowhere.clone(), name()).await)
        .await;
    group.members[&number].node.join(identity).await.unwrap();
    group.stop(number).await;
    group.start_with(number, options.clone()).await;
    group.propose("later").await;
    let kept = options
        .data_dir
        .join("quarantined")
        .join(group.group_id.to_string());
    assert!(kept.join(SEGMENT).exists());
    let address = || options.peer_advertise.clone();
    group
        .step(async |leader| leader.record(identity.node_id, name(), address(), name()).await)
        .await;
    until("the deletion", || !kept.exists()).await;
    assert!(
        group.members[&number]
            .replica
            .local(|ledger| ledger.lines.contains(&"later".to_owned()))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_unsynced_log_of_a_killed_member_is_not_taken_for_a_torn_write() {
    let mut group = Group::new();
    group.durability = Durability::Relaxed;
    group.start(0).await;
    group.members[&0].node.initialize(group.group_id).await.unwrap();
    for line in LINES {
        group.propose(line).await;
    }
    let killed = group.options(1);
    let running = &group.members[&0];
    until("member.json", || {
        running.options.data_dir.join("member.json").exists()
    })
    .await;
    for line in ["unsynced", "last"] {
        group.propose(line).await;
    }
    fs::create_dir_all(killed.data_dir.join("log")).unwrap();
    for file in ["identity.json", "boot.json", SEGMENT] {
        fs::copy(running.options.data_dir.join(file), killed.data_dir.join(file)).unwrap();
    }
    group.stop(0).await;
    flip(&killed, SEGMENT, "unsynced");
    group.start_with(1, killed).await;
    assert_eq!(group.members[&1].node.status().node_id, None);
}
