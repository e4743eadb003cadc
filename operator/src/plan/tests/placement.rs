use operator_api::admin::Away;

use super::*;
use crate::plan::placement::{crowded, may_move, transfer, unsound_members};

/// A group whose leader has no contact with `boot-1`, although that pod is ready.
fn with_cut_link() -> World {
    let mut world = World::new(3);
    world.member(0).detail.as_mut().unwrap().members[1].away = Some(Away {
        seconds: 9,
        reason: "timeout".to_owned(),
    });
    world
}

fn healthy() -> World {
    let mut world = World::new(3);
    world.member(0).detail.as_mut().unwrap().leader_id = Some(1);
    world
}

#[test]
fn ready_member_that_is_cut_off_uses_up_the_disruption_budget() {
    let unsound = |world: &World| unsound_members(&world.service, &world.observed);
    assert_eq!((unsound(&healthy()), unsound(&with_cut_link())), (0, 1));
    // Kubernetes counts an unready pod itself.
    let mut world = with_cut_link();
    world.silence(1);
    assert_eq!(unsound(&world), 0);
}

#[test]
fn only_a_follower_of_a_healthy_group_leaves_a_shared_node() {
    let mut world = healthy();
    world.pod(2).node = Some("other".to_owned());
    let names = Vec::from_iter(
        crowded(&world.observed)
            .into_iter()
            .map(|(pod, _)| pod.name.as_str()),
    );
    assert_eq!(names, ["boot-1"]);
    assert!(may_move(&world.service, &world.observed));
    assert!(!may_move(&world.service, &with_cut_link().observed));
}

#[test]
fn leadership_moves_into_the_preferred_zone_once() {
    let mut world = healthy();
    world.service.preferred_leader_zone = Some("b".to_owned());
    assert_eq!(transfer(&world.service, &world.observed), None);
    world.pod(2).zone = Some("b".to_owned());
    let expected = Step::Transfer {
        leader: name(0),
        to: 3,
    };
    assert_eq!(transfer(&world.service, &world.observed), Some(expected));
    world.pod(0).zone = Some("b".to_owned());
    assert_eq!(transfer(&world.service, &world.observed), None);
}
