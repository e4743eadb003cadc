//! Neither the operator nor the members write to the API server while nothing changes.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::{Context, ensure};
use e2e::eventually;
use e2e::kubernetes::{
    AdcHub, Cluster, ClusterTest, DEADLINE, KvCluster, Namespace, Operator, TftpCluster, manifest,
};
use serde_json::{Value, json};
use std::time::Duration;

const GROUPS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec: {replicas: 3, timing: Edge}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec: {access: Open, replicas: 3, timing: Edge}
---
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: lounge}
spec: {replicas: 3, timing: Edge, hub: {name: Quiet}}
"#;

/// Number of reconciles of each resource that must write nothing. There is one every ten seconds, so
/// `QUORATE_QUIET_ROUNDS=60` takes ten minutes.
const RECONCILES: u64 = 2;

/// Timeout of one reconcile interval, with slack for a busy machine.
const RECONCILE_WITHIN: Duration = Duration::from_secs(30);

/// Every write in the namespace so far, except those to the operators' leader election lease.
fn writes(cluster: &Cluster, space: &Namespace<'_>) -> anyhow::Result<Vec<String>> {
    let path = cluster.lab_file("log/audit.log")?;
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    // The last line may be half written.
    let lines = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let here = lines.filter(|event| {
        event["objectRef"]["namespace"] == space.name() && event["objectRef"]["resource"] != "leases"
    });
    let told = here.map(|event| {
        let (user, object) = (&event["user"]["username"], &event["objectRef"]);
        format!(
            "{user} {} {} {} {}",
            event["verb"], object["resource"], object["subresource"], object["name"]
        )
    });
    Ok(told.collect())
}

#[test]
fn quiet_groups_are_not_written_about() -> anyhow::Result<()> {
    ClusterTest::exclusive("quiet").run_without_operator(|space| {
        let cluster = space.cluster();
        let credentials = cluster.lab_file("operator.kubeconfig")?;
        let operator = Operator::start_as(space, Some(&credentials))?;
        TftpCluster::apply(space, "boot", GROUPS)?.await_settled()?;
        KvCluster::apply(space, "settings", GROUPS)?.await_settled()?;
        AdcHub::apply(space, "lounge", GROUPS)?.await_settled()?;
        let made = writes(cluster, space)?;
        assert!(
            made.iter().any(|write| write.contains("quorate-operator")),
            "the operator's own writes are not seen: {made:?}"
        );

        stays_quiet(space, &operator, &["TftpCluster", "KvCluster", "AdcHub"]);
        Ok(())
    })
}

#[test]
fn five_thousand_idle_boot_devices_are_not_written_about() -> anyhow::Result<()> {
    ClusterTest::exclusive("many-devices").run_without_operator(|space| {
        let credentials = space.cluster().lab_file("operator.kubeconfig")?;
        let operator = Operator::start_as(space, Some(&credentials))?;
        let boot = manifest("TftpCluster", "boot", &json!({"timing": "Edge"}));
        TftpCluster::apply(space, "boot", &boot)?;
        let profile = json!({"cluster": {"name": "boot"}, "script": "#!ipxe\nexit\n"});
        space.apply(&manifest("BootProfile", "idle", &profile))?;
        let devices = (0..DEVICES).map(|number| {
            let mac = format!("52:54:00:00:{:02x}:{:02x}", number / 256, number % 256);
            let spec = json!({
                "cluster": {"name": "boot"}, "macs": [mac], "variables": {"disk": "sda"},
                "profile": "idle", "once": true,
            });
            manifest("BootDevice", &format!("machine-{number}"), &spec)
        });
        let began = e2e::clock::now();
        space.apply(&Vec::from_iter(devices).join("\n"))?;
        let last = format!("machine-{}", DEVICES - 1);
        space.await_condition("bootdevice", &last, "Ready", 5 * DEADLINE)?;
        eventually("all devices are ready", 5 * DEADLINE, || {
            let table = space.kubectl(&["get", "bootdevices", "--no-headers"])?;
            let ready = table.matches(" True ").count();
            ensure!(ready == DEVICES, "{ready} are");
            Ok(())
        })?;
        let took = began.elapsed();

        stays_quiet(space, &operator, &["TftpCluster"]);
        let status = std::fs::read_to_string(format!("/proc/{}/status", operator.pid()))?;
        let memory = status
            .lines()
            .filter(|line| line.starts_with("VmRSS") || line.starts_with("VmHWM"));
        println!(
            "{DEVICES} devices were ready after {took:?}; the operator has {:?}",
            Vec::from_iter(memory)
        );
        Ok(())
    })
}

const DEVICES: usize = 5000;

/// Waits until the writes have ended, and fails if further reconciles of these kinds write anything.
fn stays_quiet(space: &Namespace<'_>, operator: &Operator, kinds: &[&str]) {
    let cluster = space.cluster();
    // The kinds are reconciled concurrently.
    let await_reconciles = |more: u64| {
        let begun = Vec::from_iter(kinds.iter().map(|kind| operator.reconciles(kind).unwrap()));
        for (kind, begun) in kinds.iter().zip(begun) {
            for round in 1..=more {
                eventually("the operator looks", RECONCILE_WITHIN, || {
                    let reconciles = operator.reconciles(kind)?;
                    ensure!(reconciles >= begun + round, "{reconciles} reconciles of {kind}");
                    Ok(())
                })
                .unwrap();
            }
        }
    };
    // The last events of the startup may still be in flight.
    let mut before = writes(cluster, space).unwrap();
    eventually("the groups have come to rest", DEADLINE, || {
        await_reconciles(1);
        let now = writes(cluster, space)?;
        let new = now.len() - std::mem::replace(&mut before, now).len();
        ensure!(new == 0, "{new} writes: {:?}", &before[before.len() - new..]);
        Ok(())
    })
    .unwrap();
    await_reconciles(e2e::setting("QUORATE_QUIET_ROUNDS", RECONCILES).unwrap());
    let after = writes(cluster, space).unwrap();
    assert_eq!(after.len(), before.len(), "{:?}", &after[before.len()..]);
}
