//! Every socket that the product opens has a stated access decision. `api/client/src/endpoints.rs` has those of the
//! admin port's routes.

use std::collections::BTreeSet;

use crate::tidy::{code, is_test, sources, without_tests};

/// Each file that opens a socket, then the file and the call that decide who is served there.
const GUARDED: [(&str, &str, &str); 10] = [
    (
        "services/tftp/server/src/dhcp.rs",
        "services/tftp/server/src/dhcp.rs",
        ".rules()",
    ),
    (
        "platform/member/src/admin/server.rs",
        "platform/member/src/admin/routes.rs",
        "access::decide",
    ),
    (
        "services/tftp/server/src/tftp/socket.rs",
        "services/tftp/server/src/tftp/leader/requests.rs",
        ".rules()",
    ),
    (
        "services/tftp/server/src/tftp/read_only/download.rs",
        "services/tftp/server/src/tftp/read_only.rs",
        ".rules()",
    ),
    (
        "services/tftp/server/src/http.rs",
        "services/tftp/server/src/http.rs",
        ".await_rules()",
    ),
    (
        "services/tftp/server/src/dhcp/socket.rs",
        "services/tftp/server/src/dhcp.rs",
        ".rules()",
    ),
    (
        "services/adc/src/server/accept.rs",
        "services/adc/src/server/accept.rs",
        ".await_rules()",
    ),
    (
        "services/kv/server/src/server.rs",
        "services/kv/server/src/server/listener.rs",
        ".await_rules()",
    ),
    (
        "platform/replication/src/node/lifecycle.rs",
        "platform/replication/src/node/bootstrap_server.rs",
        ".await_rules()",
    ),
    (
        "platform/net/src/front/connections.rs",
        "services/kv/server/src/server/listener.rs",
        ".await_rules()",
    ),
];

/// The other files that open a socket, each with the reason why it serves none of a group's data.
const WITHOUT_DATA: [(&str, &str); 11] = [
    (
        "platform/member/src/config/machine/advertise.rs",
        "looks up a route",
    ),
    ("services/tftp/server/src/tftp/mtu.rs", "looks up a route"),
    ("platform/member/src/health/probe.rs", "sends probes"),
    (
        "platform/net/src/gossip/driver.rs",
        "exchanges signed membership facts",
    ),
    (
        "platform/net/src/front/listener.rs",
        "opens the sockets of the guarded files",
    ),
    (
        "platform/cli/src/local/listener.rs",
        "passes its sockets to the members",
    ),
    ("platform/cli/src/local/trial.rs", "finds free ports"),
    ("platform/net/src/outbound/scripted.rs", "is a server for tests"),
    (
        "services/kv/server/src/server/monitoring.rs",
        "serves metrics and probes",
    ),
    ("operator/src/metrics.rs", "serves the operator's metrics"),
    (
        "operator/kubectl/src/agent.rs",
        "forwards loopback ports to a member, which decides access",
    ),
];

#[test]
fn every_listener_in_the_code_has_an_access_decision() {
    let (mut opening, sources) = (BTreeSet::new(), sources().unwrap());
    for (path, text) in &sources {
        let opens = |line: &str| {
            [
                "Listener::bind(",
                "Listener::open(",
                "Socket::bind(",
                " Socket::new(",
            ]
            .iter()
            .any(|call| line.contains(call))
        };
        let is_product = (path.starts_with("node-agent") || path.starts_with("operator")) && !is_test(path);
        if is_product && code(without_tests(text)).any(|(_, line)| opens(line)) {
            opening.insert(path.strip_prefix("node-agent").unwrap_or(path).to_str().unwrap());
        }
    }
    let decided = GUARDED
        .map(|row| row.0)
        .into_iter()
        .chain(WITHOUT_DATA.map(|row| row.0))
        .collect();
    assert_eq!(Vec::from_iter(opening.symmetric_difference(&decided)), [&""; 0]);
    for (_, file, call) in GUARDED {
        assert!(
            sources[&std::path::Path::new("node-agent").join(file)].contains(call),
            "{file} lacks {call}"
        );
    }
}
