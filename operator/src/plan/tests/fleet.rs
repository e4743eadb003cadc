//! Which groups wait in a fleet upgrade, and when they free their slot.

use super::*;
use crate::plan::fleet::{Mark, Slot, needs_slot, next_slot, refusal};

#[test]
fn only_a_serving_group_with_an_unchanged_resource_waits() {
    let waits = |change: fn(&mut World)| {
        let mut world = World::new(3);
        world.observed.stateful_set.as_mut().unwrap().fleet.templates = Some("old".to_owned());
        change(&mut world);
        let plan = plan(&world.service, &world.observed);
        needs_slot(&world.service, &world.observed, &plan, "new")
    };
    fn set(world: &mut World) -> &mut StatefulSet {
        world.observed.stateful_set.as_mut().unwrap()
    }
    assert!(waits(|_| {}));
    assert!(waits(|world| set(world).fleet.templates = None));
    assert!(!waits(|world| set(world).fleet.templates = Some("new".to_owned())));
    assert!(!waits(|world| set(world).fleet.slot = Some(Slot::Failed)));
    assert!(!waits(|world| set(world).replicas = 2));
    assert!(!waits(|world| world.service.generation = Some(99)));
    assert!(!waits(|world| world
        .observed
        .pods
        .values_mut()
        .for_each(|pod| pod.ready_seconds = None)));
}

#[test]
fn failed_group_stops_the_fleet_even_if_slots_are_free() {
    let one = |slot| [("lab/boot".to_owned(), slot)];
    assert_eq!(refusal(&one(Slot::Running), 2), None);
    assert!(refusal(&one(Slot::Running), 1).unwrap().contains("1 at a time"));
    assert!(
        refusal(&one(Slot::Failed), 2)
            .unwrap()
            .contains("failed for lab/boot")
    );
}

#[test]
fn slot_stays_failed_until_the_upgrade_completes_or_the_templates_change() {
    let world = World::new(3);
    let complete = plan(&world.service, &world.observed);
    let moving = Plan {
        progress: Progress::updating_template(),
        ..complete.clone()
    };
    for (slot, plan, templates, is_stalled, expected) in [
        (Slot::Running, &moving, "new", false, Some(Slot::Running)),
        (Slot::Running, &moving, "new", true, Some(Slot::Failed)),
        (Slot::Failed, &moving, "new", false, Some(Slot::Failed)),
        (Slot::Failed, &complete, "new", true, None),
        (Slot::Failed, &complete, "old", true, Some(Slot::Running)),
    ] {
        let found = Mark {
            templates: Some("new".to_owned()),
            slot: Some(slot),
        };
        assert_eq!(
            next_slot(&world.service, &found, plan, templates, is_stalled),
            expected
        );
    }
}
