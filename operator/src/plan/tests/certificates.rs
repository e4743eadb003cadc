//! A running group enables mTLS without downtime.

use super::*;
use crate::plan::certificates::are_optional;

#[test]
fn certificates_are_optional_while_a_pod_has_none() {
    let mut world = World::new(3);
    world.service = service(serde_json::json!({"replicas": 3, "tls": {"mode": "Disabled"}}));
    assert!(!are_optional(&world.service, &world.observed), "TLS is disabled");
    world.service = service(serde_json::json!({"replicas": 3, "tls": {"mode": "SelfIssued"}}));
    for ordinal in 0..3 {
        assert!(are_optional(&world.service, &world.observed));
        let pod = world.observed.pods.get_mut(&name(ordinal)).unwrap();
        pod.has_certificates = true;
    }
    assert!(!are_optional(&world.service, &world.observed));
}

#[test]
fn what_members_say_makes_no_certificate_optional() {
    let mut world = World::new(3);
    world.service = service(serde_json::json!({"replicas": 3, "tls": {"mode": "SelfIssued"}}));
    for pod in world.observed.pods.values_mut() {
        pod.has_certificates = true;
    }
    for answer in world.observed.answers.values_mut().flatten() {
        answer.detail.as_mut().unwrap().peer_certificates = None;
    }
    assert!(!are_optional(&world.service, &world.observed));
}
