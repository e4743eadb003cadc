//! A hibernating group has no pods, and resumes with the same members.

use super::*;

fn hibernating(replicas: usize, wanted: usize) -> World {
    let mut world = World::new(replicas);
    world.service = service(serde_json::json!({"replicas": wanted, "hibernate": true}));
    world
}

#[test]
fn group_that_hibernates_ends_all_pods_and_wakes_up_with_as_many() {
    let mut world = hibernating(3, 3);
    world.check("nothing, 0 pods, moving Hibernating");
    world.observed.stateful_set.as_mut().unwrap().replicas = 0;
    world.check("nothing, 0 pods, moving Hibernating");
    world.observed.pods.clear();
    world.observed.answers = (0..3).map(|ordinal| (name(ordinal), None)).collect();
    world.check("nothing, 0 pods, complete");
    let mut asleep = plan(&world.service, &world.observed);
    asleep.wait_for_certificates(Some("waiting for boot-0".to_owned()));
    assert_eq!(asleep.progress, Progress::Complete);

    let awake = service(serde_json::json!({"replicas": 3}));
    world.observed.stateful_set.as_mut().unwrap().config_hash = Some(awake.config_hash.clone());
    world.service = awake;
    world.check("nothing, 3 pods, moving Waiting");
}

#[test]
fn group_with_or_without_a_leader_keeps_its_pods_until_its_installations_are_withdrawn() {
    let mut world = hibernating(3, 3);
    world.observed.may_install = true;
    world.check("nothing, 3 pods, moving Hibernating");
    (0..3).for_each(|ordinal| world.silence(ordinal));
    world.check("nothing, 3 pods, moving Hibernating");
}

#[test]
fn new_group_can_start_hibernated() {
    let mut world = hibernating(3, 3);
    world.observed.stateful_set = None;
    world.observed.pods.clear();
    world.observed.initialization = Initialization::Never;
    world.check("nothing, 0 pods, moving Hibernating");
}

#[test]
fn members_that_are_to_go_leave_before_the_others_hibernate() {
    let mut world = hibernating(5, 3);
    world.check("remove 4 at boot-0, 5 pods, moving RemovingMember");
    // The pods remain members while the StatefulSet is recreated.
    let set = world.observed.stateful_set.take();
    world.check("remove 4 at boot-0, 5 pods, moving RemovingMember");
    world.observed.stateful_set = set;
    world.observed.stateful_set.as_mut().unwrap().replicas = 3;
    // The volumes of removed members are deleted only while a leader confirms the removal.
    for ordinal in [3, 4] {
        assert_eq!(plan(&world.service, &world.observed).pods, 3);
        world.observed.pods.remove(&name(ordinal));
        world.observed.answers.remove(&name(ordinal));
    }
    world.check("nothing, 0 pods, moving Hibernating");
}

#[test]
fn caches_hibernate_with_their_group() {
    let mut world = hibernating(3, 3);
    world.observed.pods.clear();
    world.observed.stateful_set.as_mut().unwrap().replicas = 0;
    let caches = |replicas, pods| CacheSet {
        stateful_set: StatefulSet {
            replicas,
            ..StatefulSet::default()
        },
        pods,
        ..CacheSet::default()
    };
    for (replicas, pods, expected) in [
        (1, 1, "moving Hibernating"),
        (0, 1, "moving Hibernating"),
        (0, 0, "complete"),
    ] {
        let harbour = ("boot-cache-harbour".to_owned(), caches(replicas, pods));
        world.observed.caches = BTreeMap::from([harbour]);
        world.check(&format!("nothing, 0 pods, {expected}"));
    }
}
