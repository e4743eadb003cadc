//! Decides what the leader writes into an EndpointSlice, given its current content. Pure.
//!
//! The slice has one ready endpoint at any time: the newest leader that could write. kube-proxy therefore moves all new
//! flows after a single change, and never sees an empty slice.
//!
//! After a leadership transfer, the former leader stays in the slice for a while as a second endpoint that is `serving`
//! and `terminating`. It forwards the packets that still reach it. Without that endpoint, kube-proxy would delete its
//! conntrack entries at once, and a response in flight would reach the client from an unknown address.
//!
//! A failed leader leaves the slice at once. So does the former leader of a TCP service, because the nodes keep
//! established connections. A pod that is killed right after a transfer (`--grace-period=0`) forwards nothing, so its
//! running TFTP transfers wait for a timeout.

use std::net::IpAddr;

use operator_api::LeaderEpoch;
use operator_api::config::KubernetesConfig;
use operator_api::epoch::LEADER_EPOCH_ANNOTATION;
use replication::NodeId;
use serde_json::{Value, json};

/// The pod that this member runs in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pod {
    pub namespace: String,
    pub name: String,
    /// The pod's UID, which changes when a pod is recreated under the same name.
    pub uid: String,
    /// Name of the node that the pod runs on.
    pub node: String,
    /// The pod's IP addresses. The first of each IP family is written into the EndpointSlices.
    pub addresses: Vec<IpAddr>,
}

impl Pod {
    /// Describes the pod of a valid configuration. If `leads_to` has addresses, the EndpointSlices get those instead of
    /// the pod's own.
    pub(crate) fn new(config: &KubernetesConfig, leads_to: Vec<IpAddr>) -> Result<Self, String> {
        let own = config.addresses()?;
        Ok(Self {
            namespace: config.namespace.clone(),
            name: config.pod_name.clone(),
            uid: config.pod_uid.clone(),
            node: config.node_name.clone(),
            addresses: leads_to.into_iter().chain(own).collect(),
        })
    }
}

/// What the leader must do with an EndpointSlice.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Decision {
    /// Do nothing: the EndpointSlice already names this leader.
    Keep,
    /// Replace the EndpointSlice with this value. The API server rejects the write if the resource version has changed
    /// meanwhile.
    Write(Value),
    /// Do nothing: a newer leader, with this term and node ID, has already written the EndpointSlice.
    Deposed(LeaderEpoch),
    /// The EndpointSlice cannot be written, for this reason.
    Unable(String),
}

/// Decides whether and how the leader `pod` updates the `observed` EndpointSlice. `epoch` is the leader's term and node
/// ID. `drains` is the former leader that transferred leadership to `pod` and must stay listed.
pub(crate) fn decide(observed: &Value, pod: &Pod, epoch: LeaderEpoch, drains: Option<NodeId>) -> Decision {
    // A malformed leader annotation can only come from a manual edit. Treat it as naming no leader.
    let published = epoch_of(observed);
    if let Some(later) = published.filter(|published| *published > epoch) {
        return Decision::Deposed(later);
    }
    let family = observed["addressType"].as_str().unwrap_or_default();
    let Some(address) = pod.addresses.iter().find(|address| is_of(**address, family)) else {
        return Decision::Unable(format!(
            "the EndpointSlice needs an address of the type `{family}`, but the pod has only {:?}",
            pod.addresses
        ));
    };
    let endpoint = endpoint(pod, *address);
    let leaving = match (published, drains) {
        (Some(published), Some(by)) if is_connectionless(observed) => {
            leaving(observed, pod, published == epoch, published.node_id == by)
                // Drop the former leader's endpoint if this pod has inherited its IP address.
                .filter(|leaving| leaving["addresses"] != endpoint["addresses"])
        }
        _ => None,
    };
    let is_right = match endpoints(observed) {
        [first] => leaving.is_none() && contains(first, &endpoint),
        [first, second] => leaving.as_ref() == Some(second) && contains(first, &endpoint),
        _ => false,
    };
    if published == Some(epoch) && is_right {
        return Decision::Keep;
    }
    let mut wanted = observed.clone();
    wanted["endpoints"] = [endpoint].into_iter().chain(leaving).collect();
    let annotations = &mut wanted["metadata"]["annotations"];
    if !annotations.is_object() {
        *annotations = json!({});
    }
    annotations[LEADER_EPOCH_ANNOTATION] = epoch.to_string().into();
    Decision::Write(wanted)
}

/// Returns the EndpointSlice with an annotation that lists the unreachable members, separated by commas. Returns `None`
/// if the annotation is already up to date.
pub(crate) fn with_unreachable(observed: &Value, silent: &str) -> Option<Value> {
    let told = observed["metadata"]["annotations"][SILENT_MEMBERS_ANNOTATION].as_str();
    if told.unwrap_or_default() == silent {
        return None;
    }
    let mut wanted = observed.clone();
    let annotations = wanted["metadata"]["annotations"].as_object_mut()?;
    if silent.is_empty() {
        annotations.remove(SILENT_MEMBERS_ANNOTATION);
    } else {
        annotations.insert(SILENT_MEMBERS_ANNOTATION.to_owned(), silent.into());
    }
    Some(wanted)
}

/// Whether the EndpointSlice is for UDP. This matters when an endpoint is removed: the Kubernetes nodes drop its UDP
/// flows, but keep its TCP connections.
fn is_connectionless(slice: &Value) -> bool {
    let ports = slice["ports"].as_array().map_or(&[][..], Vec::as_slice);
    ports.iter().any(|port| port["protocol"] == "UDP")
}

/// Returns the former leader's endpoint, marked as terminating, if it must stay in the EndpointSlice. When `pod` is
/// just taking over from that leader (`is_from_it`), this is the first endpoint. Once `pod` has written the
/// EndpointSlice (`is_mine`), it is the second.
fn leaving(slice: &Value, pod: &Pod, is_mine: bool, is_from_it: bool) -> Option<Value> {
    let found = match endpoints(slice) {
        [_, second] if is_mine => second,
        [first, ..] if is_from_it && !is_mine => first,
        _ => return None,
    };
    let is_another = found["targetRef"]["uid"].is_string() && found["targetRef"]["uid"] != pod.uid.as_str();
    let mut leaving = found.clone();
    leaving["conditions"] = json!({ "ready": false, "serving": true, "terminating": true });
    is_another.then_some(leaving)
}

/// The term and node ID of the leader that last wrote the EndpointSlice, read from its annotation.
pub(crate) fn epoch_of(slice: &Value) -> Option<LeaderEpoch> {
    slice["metadata"]["annotations"][LEADER_EPOCH_ANNOTATION]
        .as_str()?
        .parse()
        .ok()
}

/// Which clients an EndpointSlice routes to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodRouting {
    /// All clients.
    Here,
    /// Only existing flows: the pod's member has transferred leadership.
    Leaving,
    /// No clients.
    Elsewhere,
}

/// Determines which clients an EndpointSlice routes to `pod`.
pub(crate) fn routing(slice: &Value, pod: &Pod) -> PodRouting {
    let mut endpoints = endpoints(slice).iter();
    match endpoints.find(|endpoint| endpoint["targetRef"]["uid"] == pod.uid.as_str()) {
        None => PodRouting::Elsewhere,
        Some(found) if found["conditions"]["ready"] == false => PodRouting::Leaving,
        Some(_) => PodRouting::Here,
    }
}

/// Whether `older` is an earlier version of the same object than `newer`. Both must come from the API server.
pub(crate) fn is_older(older: &Value, newer: &Value) -> bool {
    let version = |slice: &Value| slice["metadata"]["resourceVersion"].as_str()?.parse::<u64>().ok();
    let is_same_object = older["metadata"]["uid"] == newer["metadata"]["uid"];
    is_same_object && matches!((version(older), version(newer)), (Some(older), Some(newer)) if older < newer)
}

fn endpoint(pod: &Pod, address: IpAddr) -> Value {
    json!({
        "addresses": [address.to_string()],
        "conditions": { "ready": true, "serving": true, "terminating": false },
        "nodeName": pod.node,
        "targetRef": { "kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid },
    })
}

/// Whether `found` has all fields of `wanted`. It may have others, such as hints or a zone.
fn contains(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(found), Value::Object(wanted)) => wanted
            .iter()
            .all(|(key, value)| found.get(key).is_some_and(|found| contains(found, value))),
        _ => found == wanted,
    }
}

fn endpoints(slice: &Value) -> &[Value] {
    slice["endpoints"].as_array().map_or(&[], Vec::as_slice)
}

fn is_of(address: IpAddr, family: &str) -> bool {
    match address {
        IpAddr::V4(_) => family == "IPv4",
        IpAddr::V6(_) => family == "IPv6",
    }
}

const SILENT_MEMBERS_ANNOTATION: &str = "quorate.dev/silent-members";

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(ordinal: u8) -> Pod {
        Pod {
            namespace: "lab".to_owned(),
            name: format!("boot-{ordinal}"),
            uid: format!("uid-{ordinal}"),
            node: format!("n{ordinal}"),
            addresses: vec![
                [10, 88, 0, ordinal].into(),
                format!("fd00::{ordinal}").parse().unwrap(),
            ],
        }
    }

    fn slice(family: &str) -> Value {
        json!({
            "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1", "addressType": family,
            "metadata": { "name": "boot-leader", "uid": "s", "resourceVersion": "7", "labels": { "a": "b" } },
            "endpoints": null,
            "ports": [{ "name": "tftp", "protocol": "UDP", "port": 6969 }],
        })
    }

    fn epoch(text: &str) -> LeaderEpoch {
        text.parse().unwrap()
    }

    fn written(decision: Decision) -> Value {
        match decision {
            Decision::Write(slice) => slice,
            other => panic!("{other:?}"),
        }
    }

    /// The slice after the leader `ordinal` published itself.
    fn published(ordinal: u8, at: &str) -> Value {
        written(decide(&slice("IPv4"), &pod(ordinal), epoch(at), None))
    }

    #[test]
    fn leader_writes_itself_and_leaves_the_rest() {
        let found = published(1, "3.1");
        assert_eq!(
            found["endpoints"],
            json!([{
                "addresses": ["10.88.0.1"],
                "conditions": { "ready": true, "serving": true, "terminating": false },
                "nodeName": "n1",
                "targetRef": { "kind": "Pod", "namespace": "lab", "name": "boot-1", "uid": "uid-1" },
            }])
        );
        assert_eq!(
            found["metadata"]["annotations"],
            json!({ "quorate.dev/leader-epoch": "3.1" })
        );
        for kept in [
            "/metadata/labels/a",
            "/metadata/resourceVersion",
            "/ports",
            "/addressType",
        ] {
            assert_eq!(found.pointer(kept), slice("IPv4").pointer(kept), "{kept}");
        }
        assert_eq!(epoch_of(&found), Some(epoch("3.1")));
        assert_eq!(routing(&found, &pod(1)), PodRouting::Here);
        assert_eq!(routing(&found, &pod(2)), PodRouting::Elsewhere);
    }

    #[test]
    fn address_is_of_the_slice_s_family() {
        let found = written(decide(&slice("IPv6"), &pod(1), epoch("3.1"), None));
        assert_eq!(found["endpoints"][0]["addresses"], json!(["fd00::1"]));
        let mut only_v4 = pod(1);
        only_v4.addresses.truncate(1);
        for family in ["IPv6", "FQDN"] {
            let decision = decide(&slice(family), &only_v4, epoch("3.1"), None);
            assert!(
                matches!(&decision, Decision::Unable(why) if why.contains(family)),
                "{decision:?}"
            );
        }
    }

    #[derive(Debug, PartialEq)]
    enum Expected {
        Keeps,
        Writes,
        Yields,
    }

    /// Checks what the pod `ordinal`, which leads as `at`, does about a slice.
    fn check(what: &str, observed: &Value, ordinal: u8, at: &str, expected: Expected) {
        let found = match decide(observed, &pod(ordinal), epoch(at), None) {
            Decision::Keep => Expected::Keeps,
            Decision::Write(slice) => {
                let next = decide(&slice, &pod(ordinal), epoch(at), None);
                assert_eq!(next, Decision::Keep, "{what}: one write is enough");
                assert_eq!(endpoints(&slice).len(), 1, "{what}");
                Expected::Writes
            }
            Decision::Deposed(later) => {
                assert_eq!(Some(later), epoch_of(observed), "{what}");
                Expected::Yields
            }
            Decision::Unable(why) => panic!("{what}: {why}"),
        };
        assert_eq!(found, expected, "{what}");
    }

    #[test]
    fn epoch_never_falls() {
        let rows = [
            ("new", slice("IPv4"), 1, "1.1", Expected::Writes),
            ("same leader", published(1, "9.5"), 1, "9.5", Expected::Keeps),
            (
                "same leader, later",
                published(1, "9.5"),
                1,
                "11.5",
                Expected::Writes,
            ),
            ("later leader", published(1, "9.5"), 2, "10.3", Expected::Writes),
            ("later by its id", published(1, "9.5"), 2, "9.6", Expected::Writes),
            ("earlier leader", published(1, "10.3"), 2, "9.5", Expected::Yields),
            (
                "earlier by its id",
                published(1, "9.5"),
                2,
                "9.4",
                Expected::Yields,
            ),
        ];
        for (what, observed, ordinal, at, expected) in rows {
            check(what, &observed, ordinal, at, expected);
        }
    }

    #[test]
    fn hand_edits_are_repaired() {
        let edits: [(&str, &str, Value); 9] = [
            ("emptied", "/endpoints", json!([])),
            ("endpoints gone", "/endpoints", Value::Null),
            ("epoch lowered", EPOCH, json!("1.1")),
            ("epoch unreadable", EPOCH, json!("x")),
            ("annotations gone", "/metadata/annotations", Value::Null),
            ("other address", "/endpoints/0/addresses", json!(["10.0.0.9"])),
            ("not ready", "/endpoints/0/conditions/ready", json!(false)),
            ("terminating", "/endpoints/0/conditions/terminating", json!(true)),
            (
                "earlier pod of that name",
                "/endpoints/0/targetRef/uid",
                json!("x"),
            ),
        ];
        for (what, routing, value) in edits {
            let mut observed = published(1, "9.5");
            *observed.pointer_mut(routing).unwrap() = value;
            check(what, &observed, 1, "9.5", Expected::Writes);
        }
        let mut doubled = published(1, "9.5");
        let first = doubled["endpoints"][0].clone();
        doubled["endpoints"] = json!([first.clone(), first]);
        check("a second endpoint", &doubled, 1, "9.5", Expected::Writes);
    }

    #[test]
    fn who_handed_over_stays_while_it_drains() {
        let before = published(1, "9.5");
        let by = |node_id| Some(node_id);
        let after = written(decide(&before, &pod(2), epoch("10.6"), by(5)));
        let [leads, leaves] = endpoints(&after) else {
            panic!("{after}")
        };
        assert_eq!(leads, &published(2, "10.6")["endpoints"][0]);
        let conditions = json!({ "ready": false, "serving": true, "terminating": true });
        assert_eq!(leaves["conditions"], conditions);
        assert_eq!(
            [
                routing(&after, &pod(1)),
                routing(&after, &pod(2)),
                routing(&after, &pod(3))
            ],
            [PodRouting::Leaving, PodRouting::Here, PodRouting::Elsewhere]
        );
        let now = |observed: &Value, drains| decide(observed, &pod(2), epoch("10.6"), drains);
        assert_eq!(now(&after, by(5)), Decision::Keep);
        assert_eq!(
            written(now(&after, None)),
            published_over(&after),
            "it has drained"
        );

        let mut edited = after.clone();
        edited["endpoints"][1]["conditions"]["ready"] = json!(true);
        assert_eq!(written(now(&edited, by(5))), after, "two that are ready");
        // Another writer removed the former leader. It is not put back, since the nodes have dropped its flows.
        let alone = published_over(&after);
        assert_eq!(now(&alone, by(5)), Decision::Keep);

        // A leader that was elected without a transfer keeps no former leader in the slice.
        let next = written(decide(&after, &pod(3), epoch("11.7"), None));
        assert_eq!(endpoints(&next).len(), 1);
        let next = written(decide(&after, &pod(3), epoch("11.7"), by(6)));
        assert_eq!(routing(&next, &pod(2)), PodRouting::Leaving);
        assert_eq!(routing(&next, &pod(1)), PodRouting::Elsewhere);
    }

    #[test]
    fn only_what_drains_stays() {
        let before = published(1, "9.5");
        let mut connections = before.clone();
        connections["ports"][0]["protocol"] = json!("TCP");
        let mut emptied = before.clone();
        emptied["endpoints"] = json!([]);
        let rows = [
            ("no leadership transfer", &before, 2, None),
            ("another did", &before, 2, Some(4)),
            ("connections stay by themselves", &connections, 2, Some(5)),
            ("emptied", &emptied, 2, Some(5)),
            ("the pod itself, rejoined as a new member", &before, 1, Some(5)),
        ];
        for (what, observed, ordinal, drains) in rows {
            let found = written(decide(observed, &pod(ordinal), epoch("10.6"), drains));
            assert_eq!(endpoints(&found).len(), 1, "{what}");
        }
    }

    #[test]
    fn an_address_that_follows_the_leader_stands_once() {
        let moving = "10.88.0.100".parse().unwrap();
        let holder = |ordinal| {
            let mut pod = pod(ordinal);
            pod.addresses.insert(0, moving);
            pod
        };
        let before = written(decide(&slice("IPv4"), &holder(1), epoch("9.5"), None));
        let after = written(decide(&before, &holder(2), epoch("10.6"), Some(5)));
        let [only] = endpoints(&after) else {
            panic!("{after}")
        };
        assert_eq!(
            (&only["addresses"], &only["nodeName"]),
            (&json!(["10.88.0.100"]), &json!("n2"))
        );
        assert_eq!(decide(&after, &holder(2), epoch("10.6"), Some(5)), Decision::Keep);
    }

    /// A slice as it is when its leader is alone in it.
    fn published_over(slice: &Value) -> Value {
        let mut alone = slice.clone();
        alone["endpoints"].as_array_mut().unwrap().truncate(1);
        alone
    }

    #[test]
    fn what_others_add_is_left_alone() {
        let mut observed = published(1, "9.5");
        observed["endpoints"][0]["zone"] = "z".into();
        observed["metadata"]["labels"]["x"] = "y".into();
        check("a zone and a label", &observed, 1, "9.5", Expected::Keeps);
    }

    /// `quorate.dev/leader-epoch`, as RFC 6901 writes it.
    const EPOCH: &str = "/metadata/annotations/quorate.dev~1leader-epoch";

    #[test]
    fn later_version_of_the_same_object_is_newer() {
        let version =
            |uid: &str, version: &str| json!({ "metadata": { "uid": uid, "resourceVersion": version } });
        assert!(is_older(&version("a", "9"), &version("a", "10")));
        assert!(!is_older(&version("a", "10"), &version("a", "9")));
        assert!(!is_older(&version("a", "9"), &version("b", "10")), "recreated");
        assert!(!is_older(&version("a", "x"), &version("a", "10")));
    }

    #[test]
    fn unreachable_members_are_listed_until_they_respond() {
        let published = written(decide(&slice("IPv4"), &pod(1), epoch("2.1"), None));
        assert_eq!(with_unreachable(&published, ""), None);
        let told = with_unreachable(&published, "boot-2").unwrap();
        assert_eq!(
            told["metadata"]["annotations"]["quorate.dev/silent-members"],
            "boot-2"
        );
        assert_eq!(decide(&told, &pod(1), epoch("2.1"), None), Decision::Keep);
        assert_eq!(with_unreachable(&told, "boot-2"), None);
        assert_eq!(with_unreachable(&told, ""), Some(published));
    }
}
