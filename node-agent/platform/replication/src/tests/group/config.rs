//! The group's configuration survives restarts, snapshots and backups, and waits for members of older versions.

use super::backup::{backup, restored};
use super::*;
use crate::ConfigError;
use crate::storage::data_dir::{DataDir, StoredIdentity};
use crate::storage::snapshot::{SnapshotFile, StateView};
use crate::storage::types::MemberNode;

async fn change(group: &Group, follows: u64, text: &'static str) {
    within("a change of the configuration", async {
        while group.leader().await.node.config().borrow().version() == follows {
            // The leader learns the members' formats from their responses.
            group.propose("passes the time").await;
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

#[tokio::test(flavor = "multi_thread")]
async fn no_configuration_is_stored_while_a_member_may_be_unable_to_read_it() {
    // Three seeds have bootstrapped, and two have not responded since, so the log has no format yet.
    let mut group = Group::new();
    let seeds = [0, 1, 2].map(|number| group.options(number));
    let voters = seeds.iter().map(|seed| MemberNode {
        name: seed.name.clone(),
        peer_address: seed.peer_advertise.clone(),
        admin_address: seed.admin_advertise.clone(),
    });
    let state = (
        crate::ConfigHistory::default(),
        crate::State::freeze(&Ledger::default()),
    );
    let view = StateView::of_new_group(3, 0, state, (1..).zip(voters).collect()).unwrap();
    let data = DataDir::open(&seeds[0].data_dir).unwrap();
    SnapshotFile::new(data.path()).write(&view).unwrap();
    let identity = Identity {
        group_id: group.group_id,
        node_id: 1,
    };
    data.set_identity(&StoredIdentity {
        identity,
        is_bootstrapping: true,
    })
    .unwrap();
    drop(data);
    group.start_with(0, seeds[0].clone()).await;
    let Member { node, replica, .. } = &group.members[&0];
    until("the membership", || replica.members().len() == 3).await;
    let refused = node.change_config(0, "first".into()).await;
    assert_eq!(refused, Err(ConfigError::Unsupported));
}
