//! The volatile table across failovers and restarts.

use super::*;

/// Lets the leader take the table over. Returns its number, its term and the value of row 1.
async fn take_over(group: &Group) -> (usize, u64, Option<Bytes>) {
    let leader = &group.leader().await.replica;
    let (number, _) = group
        .members
        .iter()
        .find(|(_, member)| member.replica.id() == leader.id())
        .unwrap();
    (
        *number,
        leader.term(),
        leader.volatile().take_over(leader.term()).await.remove(&1),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn row_survives_a_failover_but_not_without_a_quorum_of_copies() {
    let mut group = Group::new().of_three().await;
    group.settle().await;
    let (first, term, _) = take_over(&group).await;
    assert!(
        group.members[&first]
            .replica
            .volatile()
            .put(term, 1, "row".into())
            .await
    );
    until("all have the row", || {
        group
            .members
            .values()
            .all(|member| member.replica.volatile().rows().len() == 1)
    })
    .await;
    let options = group.stop(first).await;
    let (second, _, row) = take_over(&group).await;
    assert_eq!(row, Some("row".into()));
    assert!(
        !group.members[&second]
            .replica
            .volatile()
            .put(term, 1, "of a former term".into())
            .await
    );

    // The last copy may be outdated: the two others could have changed the row.
    group.stop(second).await;
    group.start_with(first, options).await;
    assert_eq!(take_over(&group).await.2, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_is_not_trusted_while_a_voter_is_down_or_lacks_its_copy() {
    let mut group = Group::new().of_three().await;
    group.settle().await;
    let table = group.leader().await.replica.volatile();
    until("the table is awaited", || table.awaits_copy()).await;
    let (leader, ..) = take_over(&group).await;
    assert!(!table.awaits_copy());
    let follower = *group.members.keys().find(|number| **number != leader).unwrap();
    let options = group.stop(follower).await;
    until("the leader misses the voter", || table.is_degraded()).await;
    group.start_with(follower, options).await;
    until("the voter is back", || !table.is_degraded()).await;
}
