//! Leadership is transferred, and every pod is replaced twice to enable peer certificates. No request may fail and no
//! transfer may abort.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::clock::eventually;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Resource, TftpCluster, Traffic};
use serde_json::{Value, json};

/// Number of leadership transfers per group. Several are needed, because the race between a route change and a packet
/// in flight lasts only milliseconds.
const TRANSFERS: usize = 6;

/// Waits until the slice lists the former leader as draining, or, with `expected` false, until it does not.
fn drains(group: &Resource<'_>, expected: bool) {
    let look = |slice: &Value| {
        let before = &slice["endpoints"][1]["conditions"];
        let drains = before["serving"] == true && before["terminating"] == true;
        ensure!(drains == expected, "{slice}");
        Ok(())
    };
    group
        .space()
        .await_object("endpointslice", group.slice(), DEADLINE, look)
        .unwrap();
}

/// Waits until members require each other's certificates, which are optional at first.
fn await_certificates(group: &Resource<'_>) {
    eventually("certificates that are no longer optional", DEADLINE, || {
        let configurations = group.space().kubectl(&["get", "configmap", "-o", "yaml"])?;
        ensure!(!configurations.contains("optional"), "{configurations}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn planned_moves_and_upgrades_fail_no_request() -> anyhow::Result<()> {
    ClusterTest::exclusive("moves").run(|space, _operator| {
        let plain = Traffic::GROUPS.replace("spec:", "spec:\n  tls: {mode: Disabled}");
        let boot = TftpCluster::apply(space, "boot", &plain)?;
        let settings = KvCluster::apply(space, "settings", &plain)?;
        let groups: [&Resource<'_>; 2] = [&boot, &settings];
        let (one, other) = (
            ClientPod::start(space, "client-tftp", None)?,
            ClientPod::start(space, "client-kv", None)?,
        );
        let traffic = Traffic::start(&boot, &settings, [&one, &other], "10.99.200.2")?;

        traffic.await_progress()?;
        for _ in 0..TRANSFERS {
            for group in groups {
                group.await_settled()?;
                group.transfer()?;
                if group.name() == boot.name() {
                    drains(group, true);
                }
            }
            traffic.await_progress()?;
        }
        drains(&boot, false);
        for group in groups {
            group.await_settled()?;
            group.change(&json!({"tls": {"mode": "SelfIssued"}}))?;
        }
        for group in groups {
            group.await_ready()?;
            group.await_settled()?;
            await_certificates(group);
        }
        traffic.await_progress()?;

        println!("{}", traffic.finish()?);
        Ok(())
    })
}
