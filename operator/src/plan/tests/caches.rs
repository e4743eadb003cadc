//! Caches that are taken out, and their volumes.

use super::*;
use crate::names::GROUP_ANNOTATION;
use crate::plan::caches::{are_current, left_over};
use crate::plan::claims::{Change, ClaimInputs};

/// A group with caches at the harbour, whose StatefulSet has 2 pods with volumes of 2Gi.
fn world(caches: serde_json::Value) -> World {
    let mut world = World::new(3);
    world.service = service(serde_json::json!({"tls": {"mode": "SelfIssued"}, "caches": caches}));
    let members = world.observed.stateful_set.as_mut().unwrap();
    members.config_hash = Some(world.service.config_hash.clone());
    let harbour = world.service.caches.first();
    let stateful_set = StatefulSet {
        config_hash: harbour.map(|harbour| harbour.config_hash.clone()),
        uid: "harbour".to_owned(),
        replicas: 2,
        volume_size: Some(Quantity("2Gi".to_owned())),
        ..StatefulSet::default()
    };
    let set = CacheSet {
        stateful_set,
        pods: 2,
        ready: 2,
        is_rolled_out: true,
    };
    world.observed.caches.insert("boot-cache-harbour".to_owned(), set);
    world
}

#[test]
fn only_caches_that_were_taken_out_are_left_over() {
    let names = |world: &World| {
        let left = left_over(&world.service, &world.observed);
        let named = left.iter().map(|left| left.names.stateful_set());
        named.collect::<Vec<_>>()
    };
    let harbour = serde_json::json!([{"name": "harbour", "replicas": 2}]);
    assert!(names(&world(harbour)).is_empty());
    let mut other = world(serde_json::json!([{"name": "pier"}]));
    assert_eq!(names(&other), ["boot-cache-harbour"]);
    let set = other.observed.caches.get_mut("boot-cache-harbour").unwrap();
    set.stateful_set.is_terminating = true;
    assert!(names(&other).is_empty());
}

#[test]
fn configurations_are_kept_until_all_caches_have_the_newest() {
    let mut world = world(serde_json::json!([{"name": "harbour", "replicas": 2}]));
    assert!(are_current(&world.service, &world.observed));
    world.service.caches[0].generation = Some(5);
    assert!(!are_current(&world.service, &world.observed));
}

#[test]
fn volumes_of_caches_grow_and_do_not_shrink() {
    let sized = |size: &str| {
        let storage = serde_json::json!({"size": size});
        let world = world(serde_json::json!([{"name": "harbour", "replicas": 2, "storage": storage}]));
        plan(&world.service, &world.observed)
    };
    let grows = Action::ChangeVolumes {
        stateful_set: "boot-cache-harbour".to_owned(),
    };
    assert_eq!(sized("3Gi").action, grows);
    assert_eq!(sized("2Gi").progress, Progress::Complete);
    let Progress::Halted("VolumesCannotShrink", why) = sized("1Gi").progress else {
        panic!("{:?}", sized("1Gi"));
    };
    assert!(why.starts_with("the caches boot-cache-harbour: "), "{why}");
}

#[test]
fn claims_of_caches_go_only_when_the_resource_asks_for_fewer() {
    let world = world(serde_json::json!([{"name": "harbour", "replicas": 2}]));
    let harbour = &world.service.caches[0];
    let claim = serde_json::json!({"annotations": {GROUP_ANNOTATION: "g"}});
    let claim = serde_json::from_value(claim).unwrap();
    // No pods while the group hibernates.
    for pods in [2, 0] {
        let wanted = ClaimInputs::of_caches(harbour, &world.observed, pods).unwrap();
        assert_eq!(wanted.change(harbour, 1, &claim), Change::Nothing);
        assert_eq!(wanted.change(harbour, 2, &claim), Change::Delete);
    }
}
