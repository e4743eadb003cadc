//! Volumes, and pods without their StatefulSet.

use super::*;

/// What the plan says of volumes, with a `storage.size`.
fn sized(size: &str, change: impl FnOnce(&mut World)) -> Plan {
    let mut world = World::new(3);
    world.service = service(serde_json::json!({"storage": {"size": size}}));
    change(&mut world);
    plan(&world.service, &world.observed)
}

#[test]
fn template_changes_with_the_size() {
    let changes = Action::ChangeVolumes {
        stateful_set: "boot".to_owned(),
    };
    assert_eq!(
        ["3Gi", "1Gi"].map(|size| sized(size, |_| {}).action),
        [changes.clone(), changes]
    );
    // The same size in another unit.
    assert_eq!(sized("2048Mi", |_| {}).progress, Progress::Complete);
}

#[test]
fn return_to_the_default_class_replaces_only_the_claims_that_have_left_it() {
    use crate::plan::volumes::{Fate, fate};
    let mut found = World::new(3).observed.stateful_set.unwrap();
    found.volume_class = Some("fast".to_owned());
    let fates = [("fast", false), ("usual", true)].map(|(class, is_outdated)| {
        let volume = Volume {
            class: Some(class.to_owned()),
            is_outdated,
            ..Volume::default()
        };
        fate(&service(serde_json::json!({})), &found, 0, &volume)
    });
    assert_eq!(fates, [Fate::Outdated, Fate::Stays]);
}

#[test]
fn claim_is_outdated_only_by_a_change_of_the_resource() {
    use crate::plan::volumes::Fate::{Grows, Outdated, Stays};
    let found = World::new(3).observed.stateful_set.unwrap();
    for (storage, ordinal, gibibytes, is_outdated, expected) in [
        (serde_json::json!({"size": "3Gi"}), 0, 2, false, Grows),
        (serde_json::json!({"size": "3Gi"}), 0, 9, false, Stays),
        (serde_json::json!({"size": "3Gi"}), 3, 2, false, Outdated),
        (serde_json::json!({"size": "3Gi"}), 0, 3, true, Stays),
        (serde_json::json!({"size": "1Gi"}), 0, 2, false, Outdated),
        (
            serde_json::json!({"storageClassName": "fast"}),
            0,
            2,
            false,
            Outdated,
        ),
        (
            serde_json::json!({"storageClassName": "usual"}),
            0,
            2,
            true,
            Stays,
        ),
    ] {
        let volume = Volume {
            class: Some("usual".to_owned()),
            requested: Some(gibibytes << 30),
            is_outdated,
            ..Volume::default()
        };
        let group = service(serde_json::json!({"storage": storage}));
        let fate = crate::plan::volumes::fate(&group, &found, ordinal, &volume);
        assert_eq!(fate, expected, "{storage} {ordinal} {volume:?}");
    }
}

#[test]
fn expansion_is_complete_once_the_claims_have_the_capacity() {
    let progress = [1, 2].map(|gibibytes| {
        let volume = Volume {
            requested: Some(2 << 30),
            capacity: Some(gibibytes << 30),
            ..Volume::default()
        };
        sized("2Gi", |world| world.observed.volumes = [(name(1), volume)].into()).progress
    });
    assert!(
        matches!(
            progress,
            [Progress::Moving("GrowingVolumes", _), Progress::Complete]
        ),
        "{progress:?}"
    );
}

#[test]
fn restored_group_starts_only_once_the_former_one_is_gone_and_a_majority_runs() {
    let mut world = World::new(3);
    world.observed.is_switching = true;
    world.observed.initialization = Initialization::Asked {
        group_id: "new".to_owned(),
        member: name(0),
    };
    world.observed.leaving_pods = std::mem::take(&mut world.observed.pods).into_values().collect();
    world.observed.answers.clear();
    world.check("vacate, 3 pods, moving Restoring");
    world.observed.leaving_pods.clear();
    world.add_empty(0);
    world.check("nothing, 3 pods, moving Waiting");
    world.add_empty(2);
    world.check("initialize boot-0, 3 pods, moving Initializing");
}

#[test]
fn volumes_wait_for_an_upgrade_and_for_the_old_stateful_set() {
    let upgrade = sized("3Gi", |world| {
        world.observed.stateful_set.as_mut().unwrap().update_revision = Some("b".to_owned());
    });
    assert!(
        !matches!(upgrade.action, Action::ChangeVolumes { .. }),
        "{upgrade:?}"
    );
    let waiting = sized("3Gi", |world| {
        world.observed.stateful_set.as_mut().unwrap().is_terminating = true;
    });
    assert_eq!(waiting.action, Action::Nothing);
    assert!(
        matches!(waiting.progress, Progress::Moving("ChangingVolumes", _)),
        "{waiting:?}"
    );
}

#[test]
fn pods_of_a_deleted_stateful_set_stay_until_their_members_have_left() {
    let mut world = World::new(5);
    world.service = service(serde_json::json!({"replicas": 3}));
    world.observed.stateful_set = None;
    assert_eq!(plan(&world.service, &world.observed).pods, 5);
}
