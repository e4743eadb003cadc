//! A member that is started again alone after a power cut still shows what it has accepted. That includes
//! writes that a quorum stored, and that its log marks as committed only later.

use crate::support::{Group, eventually};

const LOCAL: &str = "/v1/kv/k?consistent=false";

/// Cuts the power of a member and starts it again, alone.
async fn alone_after_power_cut(group: &mut Group, number: usize) {
    group.cut_power(number).await;
    for other in group.running() {
        group.stop(other).await;
    }
    group.start(number).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_write_that_a_quorum_took_survives_a_power_cut_of_a_member_that_is_left_alone() {
    let mut group = Group::of_three().await;
    let number = (group.leader().await + 1) % 3;
    for (method, value) in [("PUT", "first"), ("PUT", "second"), ("DELETE", "")] {
        let done = group.ask(number, method, LOCAL, value).await;
        assert!(done.valid(), "{done:?}");
        alone_after_power_cut(&mut group, number).await;
        let got = group.ask(number, "GET", LOCAL, "").await;
        assert_eq!((got.timeout(), got.value()), (false, value), "{done:?} {got:?}");
        for other in 0..3 {
            if other != number {
                group.start(other).await;
            }
        }
        group.leader().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_never_shows_an_older_value_than_before_a_power_cut() {
    let mut group = Group::of_three().await;
    let number = (group.leader().await + 1) % 3;
    for value in ["1", "2", "3", "4", "5"] {
        assert!(group.ask_leader("PUT", "/v1/kv/k", value).await.valid());
    }
    eventually("it shows the last value", async || {
        group.ask(number, "GET", LOCAL, "").await.value() == "5"
    })
    .await;
    alone_after_power_cut(&mut group, number).await;
    assert_eq!(group.ask(number, "GET", LOCAL, "").await.value(), "5");
}
