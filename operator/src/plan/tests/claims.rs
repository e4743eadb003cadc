//! Which volume claims are deleted, and who owns the others.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::*;
use crate::names::GROUP_ANNOTATION;
use crate::plan::claims::{Change, ClaimInputs};

/// A claim of a member of the group `g`.
fn marked() -> Value {
    json!({"annotations": {GROUP_ANNOTATION: "g"}})
}

fn wanted(world: &World) -> ClaimInputs {
    let plan = plan(&world.service, &world.observed);
    ClaimInputs::of_members(&world.service, &world.observed, &plan).unwrap()
}

fn change(world: &World, ordinal: i32, claim: Value) -> String {
    let claim: ObjectMeta = serde_json::from_value(claim).unwrap();
    match wanted(world).change(&world.service, ordinal, &claim) {
        Change::Nothing => "nothing".to_owned(),
        Change::Delete => "delete".to_owned(),
        Change::Update { owners, group_id } => {
            let kinds: Vec<_> = owners.into_iter().map(|owner| owner.kind).collect();
            format!(
                "owners [{}], group {}",
                kinds.join(" "),
                group_id.unwrap_or_default()
            )
        }
    }
}

#[test]
fn claim_is_deleted_only_after_its_member_has_left_the_group() {
    let mut world = World::new(5);
    world.service = service(json!({"replicas": 3}));
    assert_eq!(change(&world, 4, marked()), "nothing");
    // The StatefulSet was scaled by hand: the pods are gone, and their members still vote.
    world.observed.stateful_set.as_mut().unwrap().replicas = 3;
    for ordinal in [3, 4] {
        world.observed.pods.remove(&name(ordinal));
        world.observed.answers.remove(&name(ordinal));
    }
    assert_eq!(change(&world, 4, marked()), "nothing");
    world.lead(0);
    assert_eq!(change(&world, 4, marked()), "delete");
    assert_eq!(change(&world, 2, marked()), "nothing");
    world.silence(0);
    assert_eq!(change(&world, 4, marked()), "nothing");
}

#[test]
fn claim_of_another_group_is_never_deleted() {
    let mut world = World::new(1);
    world.service.created = serde_json::from_value(json!("2026-01-02T00:00:00Z")).unwrap();
    let labels = world.service.names.selector();
    let made = |time: &str| json!({"creationTimestamp": time, "labels": labels});
    for (claim, expected) in [
        (json!({"annotations": {GROUP_ANNOTATION: "other"}}), "nothing"),
        (made("2026-01-01T00:00:00Z"), "nothing"),
        (json!({"creationTimestamp": "2026-01-03T00:00:00Z"}), "nothing"),
        // The StatefulSet was scaled up by hand, and the pod never joined.
        (made("2026-01-03T00:00:00Z"), "delete"),
    ] {
        assert_eq!(change(&world, 1, claim.clone()), expected, "{claim}");
    }
}

#[test]
fn only_the_resource_owns_claims_and_only_if_they_go_with_it() {
    let owned = |kind: &str, name: &str, uid: &str| {
        let mut claim = marked();
        claim["ownerReferences"] = json!([{"apiVersion": "v", "kind": kind, "name": name, "uid": uid}]);
        claim
    };
    let kept = World::new(3);
    let mut deleted = World::new(3);
    deleted.service = service(json!({"storage": {"whenDeleted": "Delete"}}));
    for (world, claim, expected) in [
        (&kept, json!({}), "owners [], group g"),
        (&kept, owned("Pod", "boot-0", "p"), "owners [], group g"),
        (&kept, owned("QuorateRestore", "undo", "r"), "owners [], group g"),
        (&kept, owned("TftpCluster", "boot", "1"), "owners [], group g"),
        (&kept, owned("Application", "boot", "a"), "nothing"),
        (
            &deleted,
            owned("StatefulSet", "boot", "set"),
            "owners [TftpCluster], group g",
        ),
        (&deleted, owned("TftpCluster", "boot", "1"), "nothing"),
    ] {
        assert_eq!(change(world, 0, claim.clone()), expected, "{claim}");
    }
}

#[test]
fn claims_are_read_again_for_a_new_pod_but_not_for_an_election() {
    let mut world = World::new(3);
    let done = wanted(&world);
    world.silence(0);
    assert!(done.covers(&wanted(&world)));
    world.pod(0).uid = "new".to_owned();
    assert!(!done.covers(&wanted(&world)));
}

#[test]
fn voters_whose_pods_were_scaled_away_by_hand_come_back_to_leave() {
    let mut world = World::new(3);
    world.service = service(json!({"replicas": 1}));
    world.observed.stateful_set.as_mut().unwrap().replicas = 1;
    world.lead(2);
    for ordinal in [1, 2] {
        world.observed.pods.remove(&name(ordinal));
        world.observed.answers.remove(&name(ordinal));
    }
    assert_eq!(plan(&world.service, &world.observed).pods, 3);
}
