//! Which changes of a resource reach the members through their log, and which replace pods.

use serde_json::{Value, json};

use super::*;
use crate::build::restart_hash;
use crate::plan::live_config::{keep_config_maps, withhold_unmounted};
use crate::validate::hash;

/// Whether a change to `spec` leaves the pods' ConfigMap as it is.
fn keeps_pods(spec: Value) -> bool {
    let mut world = World::new(3);
    let stamp = format!(
        "{} {}",
        restart_hash(&world.service),
        hash(&world.service.config_text)
    );
    world.observed.stateful_set.as_mut().unwrap().live_config = Some(stamp);
    let mut changed = service(spec);
    assert_ne!(changed.config_hash, world.service.config_hash);
    keep_config_maps(&mut changed, &world.observed, restart_hash);
    changed.config_hash == world.service.config_hash
}

#[test]
fn only_options_that_need_a_restart_replace_pods() {
    assert!(keeps_pods(json!({"limits": {"sessionsMax": 5000}})));
    assert!(keeps_pods(
        json!({"names": [{"pattern": "^keys/", "refuse": true}]})
    ));
    assert!(!keeps_pods(json!({"timing": "Edge"})));
    assert!(!keeps_pods(json!({"limits": {"cacheBytesMax": "1Mi"}})));
}

#[test]
fn tls_of_a_hub_is_withheld_until_all_pods_mount_the_certificate() {
    let mut world = World::new(3);
    world.service.names.kind = ServiceKind::Adc;
    for ordinal in 0..3 {
        world.pod(ordinal).has_client_tls = true;
        let mut config = operator_api::config::group::GroupConfig::default();
        config.options.insert("service.tls".to_owned(), json!({}));
        withhold_unmounted(&mut config, &world.service, &world.observed);
        assert_eq!(config.options.is_empty(), ordinal < 2);
    }
}
