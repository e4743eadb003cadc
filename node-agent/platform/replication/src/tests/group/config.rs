//! The group's configuration survives restarts, snapshots and backups.

use super::backup::{backup, restored};
use super::*;

async fn change(group: &Group, follows: u64, text: &'static str) {
    within("a change of the configuration", async {
        while group.leader().await.node.config().borrow().version() == follows {
            group
                .leader()
                .await
                .node
                .change_config(follows, text.into())
                .await
                .ok();
        }
    })
    .await;
}

async fn everyone_has(group: &Group, texts: &[&str]) {
    for member in group.members.values() {
        let mut config = member.node.config();
        let is_complete = |history: &crate::ConfigHistory| {
            history.versions().iter().map(|version| &version.bytes).eq(texts)
        };
        within("the configuration", config.wait_for(is_complete))
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_group_has_the_configuration_and_passes_it_on_in_its_snapshot() {
    let group = Group::new().of_three().await;
    change(&group, 0, "first").await;
    change(&group, 1, "second").await;
    everyone_has(&group, &["first", "second"]).await;
    let node = &group.leader().await.node;
    let bytes = backup(node, "ledger", node.status().applied_index).await;

    let mut new = restored(&bytes).of_three().await;
    change(&new, 2, "third").await;
    for number in 0..3 {
        let options = new.stop(number).await;
        new.start_with(number, options).await;
    }
    everyone_has(&new, &["first", "second", "third"]).await;
}
