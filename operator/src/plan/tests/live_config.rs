//! Which changes of a resource reach the members through their log, and which replace pods.

use operator_api::admin::config::ConfigStatus;
use serde_json::{Value, json};

use super::*;
use crate::build::restart_hash;
use crate::plan::live_config::keep_config_maps;
use crate::validate::hash;

/// Whether a change to `spec` leaves the pods' ConfigMap as it is, if this many members can read a stored configuration.
fn keeps_pods(spec: Value, able_members: usize) -> bool {
    let mut world = World::new(3);
    let stamp = format!(
        "{} {}",
        restart_hash(&world.service),
        hash(&world.service.config_text)
    );
    world.observed.stateful_set.as_mut().unwrap().live_config = Some(stamp);
    for status in world.observed.answers.values_mut().flatten().take(able_members) {
        status.detail.as_mut().unwrap().config = Some(ConfigStatus::default());
    }
    let mut changed = service(spec);
    assert_ne!(changed.config_hash, world.service.config_hash);
    keep_config_maps(&mut changed, &world.observed, restart_hash);
    changed.config_hash == world.service.config_hash
}

#[test]
fn only_options_that_need_a_restart_replace_pods() {
    assert!(keeps_pods(json!({"limits": {"sessionsMax": 5000}}), 3));
    assert!(keeps_pods(
        json!({"names": [{"pattern": "^keys/", "refuse": true}]}),
        3
    ));
    assert!(!keeps_pods(json!({"timing": "Edge"}), 3));
    assert!(!keeps_pods(json!({"limits": {"cacheBytesMax": "1Mi"}}), 3));
}

#[test]
fn one_older_member_makes_every_change_replace_pods() {
    assert!(!keeps_pods(json!({"limits": {"sessionsMax": 5000}}), 2));
}
