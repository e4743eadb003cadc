//! A temporary loss of quorum: the responses that clients get during it, and the state after it.

use crate::support::{Group, eventually, within};

/// Stops all members but one, which is left without a quorum. Returns the numbers of those that were stopped.
async fn stop_all_but(group: &mut Group, number: usize) -> Vec<usize> {
    let others: Vec<_> = group
        .running()
        .into_iter()
        .filter(|other| *other != number)
        .collect();
    for other in &others {
        group.stop(*other).await;
    }
    others
}

#[tokio::test(flavor = "multi_thread")]
async fn write_at_the_leaders_address_is_answered_without_a_leader_and_never_takes_place() {
    let mut group = Group::of_three().await;
    assert!(group.ask_leader("PUT", "/v1/kv/k", "old").await.valid());
    let others = stop_all_but(&mut group, 1).await;
    let given_up = group.ask_leader("PUT", "/v1/kv/k?timeoutMs=100", "ghost").await;
    assert!(given_up.timeout(), "{given_up:?}");
    for other in others {
        group.start(other).await;
    }
    let got = group.ask(1, "GET", "/v1/kv/k", "").await;
    assert_eq!(got.value(), "old", "{got:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlast_an_outage_that_is_longer() {
    let mut group = Group::of_three().await;
    let lease = group.ask(1, "POST", "/v1/leases?ttlSeconds=5", "").await;
    let held = format!("/v1/kv/held?lease={}", lease.json["lease"]);
    assert!(group.ask(1, "PUT", &held, "v").await.valid());
    assert!(group.ask(1, "PUT", "/v1/kv/own?ttlSeconds=7", "v").await.valid());
    // This read waits until the member has applied both keys.
    assert!(group.ask(1, "GET", "/v1/kv/own", "").await.valid());
    let others = stop_all_but(&mut group, 1).await;
    eventually("so much time passes", async || {
        !group
            .ask(1, "GET", "/v1/kv/own?consistent=false", "")
            .await
            .valid()
    })
    .await;
    let listed = group.ask(1, "GET", "/v1/kv?prefix=&consistent=false", "").await;
    assert_eq!(listed.json["items"].as_array().unwrap().len(), 2, "{listed:?}");
    let everything = r#"{"key":"AA==","range_end":"AA==","serializable":true}"#;
    let ranged = group.ask(1, "POST", "/v3/kv/range", everything).await;
    assert_eq!(ranged.json["count"], "2", "{ranged:?}");
    assert!(
        group
            .ask(1, "GET", "/v1/kv/held?consistent=false", "")
            .await
            .valid()
    );
    for other in others {
        group.start(other).await;
    }
    // The leader is still renewing the leases when this request arrives.
    let own = group.ask(1, "GET", "/v1/kv/own", "").await;
    assert_eq!((own.valid(), own.timeout()), (false, false), "{own:?}");
    let got = group.ask(1, "GET", "/v1/kv/held", "").await;
    assert!(got.valid(), "no client could renew it: {got:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_without_an_election_does_not_restart_a_lease() {
    let mut group = Group::of_three().await;
    let lease = group.ask(0, "POST", "/v1/leases?ttlSeconds=1000", "").await;
    let path = format!("/v1/leases/{}", lease.json["lease"]);
    let left_ms = async |group: &Group| {
        group.ask(0, "GET", &path, "").await.json["ttlMs"]
            .as_u64()
            .unwrap()
    };
    within("a pause that the leader survives", async {
        loop {
            let leader = group.leader().await;
            let term = group.term(leader);
            eventually("the lease ages", async || left_ms(&group).await < 998_000).await;
            let others = stop_all_but(&mut group, leader).await;
            assert!(
                group
                    .ask(leader, "GET", "/v1/kv/k?timeoutMs=500", "")
                    .await
                    .timeout()
            );
            for other in others {
                group.start(other).await;
            }
            let left_ms = left_ms(&group).await;
            if group.term(group.leader().await) == term {
                return assert!(left_ms < 999_000, "{left_ms} ms are left");
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_of_a_lost_store_is_unknown_in_the_one_that_replaces_it() {
    let (lost, rebuilt) = tokio::join!(Group::of_three(), Group::of_three());
    let grant = "/v1/leases?ttlSeconds=1000";
    let (old, new) = tokio::join!(
        lost.ask_leader("POST", grant, ""),
        rebuilt.ask_leader("POST", grant, "")
    );
    for (granted, is_known) in [(old, false), (new, true)] {
        let path = format!("/v1/leases/{}", granted.json["lease"]);
        assert_eq!(rebuilt.ask_leader("GET", &path, "").await.valid(), is_known);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_of_two_stores_have_ids_far_apart() {
    let (lost, rebuilt) = tokio::join!(Group::of_three(), Group::of_three());
    let open = async |group: &Group| {
        group.ask_leader("POST", "/v1/sessions", "").await.json["session"]
            .as_u64()
            .unwrap()
    };
    assert!(open(&lost).await.abs_diff(open(&rebuilt).await) > 1000);
}
