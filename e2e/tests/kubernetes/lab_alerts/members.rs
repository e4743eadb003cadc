//! Alerts on members that are lost one by one, and on a store that fills up.

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::faults::{PausedPod, kill_processes};
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, Prometheus};
use serde_json::json;

#[test]
fn alerts_fire_when_members_are_lost_one_by_one() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "alerts").unwrap();
    let operator = Operator::start(&space).unwrap();
    // No server listens at this endpoint.
    let bucket = json!({"bucket": "none", "endpoint": "http://127.0.0.1:1", "secretRef": {"name": "bucket"}});
    let backup = json!({"schedule": "0 0 1 1 *", "continuous": {}, "archive": {"type": "S3", "s3": bucket}});
    space
        .kubectl(&[
            "create",
            "secret",
            "generic",
            "bucket",
            "--from-literal=AWS_ACCESS_KEY_ID=x",
            "--from-literal=AWS_SECRET_ACCESS_KEY=x",
        ])
        .unwrap();
    let spec = json!({"limits": {"storageBytesMax": "1Mi", "valueBytesMax": "128Ki"}, "backup": backup});
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "settings"}, "spec": spec,
    });
    let settings = KvCluster::apply(&space, "settings", &manifest.to_string()).unwrap();
    settings.await_settled().unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();

    let fill = "for n in 1 2 3 4 5 6 7 8 9 10 11; do head -c 98304 /dev/zero | tr '\\0' x | \
                curl -sS --max-time 20 -X PUT --data-binary @- http://settings:2390/v1/kv/$n; done";
    client.run(&["sh", "-c", fill]).unwrap();
    prometheus.await_alert("QuorateKvStorageFillsUp").unwrap();
    prometheus.await_alert("QuorateBackupMissed").unwrap();
    prometheus.await_alert("QuorateContinuousBackupFails").unwrap();

    let leader = settings.leader().unwrap();
    let mut others = ["settings-0", "settings-1", "settings-2"]
        .into_iter()
        .filter(|pod| *pod != leader);
    let (first, second) = (others.next().unwrap(), others.next().unwrap());
    let _first = PausedPod::for_good(&space, first).unwrap();
    prometheus.await_alert("QuorateQuorumAtRisk").unwrap();
    prometheus.await_alert("QuorateMemberMissing").unwrap();
    let paused = PausedPod::pause(&space, second).unwrap();
    // The Service still routes to the former leader, which has no quorum.
    let late = "for n in 1 2 3 4 5 6; do curl -sS --max-time 20 -X PUT -d x 'http://settings:2390/v1/kv/late?timeoutMs=200'; done; \
                curl -sS --max-time 20 -X PUT -d x 'http://settings:2390/v1/kv/kept?consistent=false'";
    client.run(&["sh", "-c", late]).unwrap();
    prometheus.await_alert("QuorateNoLeader").unwrap();
    prometheus.await_alert("QuorateKvRequestsTimeOut").unwrap();
    prometheus.await_alert("QuorateKvWritesWait").unwrap();

    drop(paused);
    // Send the requests one by one, because concurrent ones share log entries.
    let remove = "curl -sS --max-time 60 -X DELETE 'http://settings:2390/v1/kv/absent?blocking=true' && \
                  curl -sS -o /dev/null -X DELETE 'http://settings:2390/v1/kv/absent-[1-10500]'";
    client.run(&["sh", "-c", remove]).unwrap();
    prometheus.await_alert("QuorateMemberLagging").unwrap();

    // The last member keeps restarting, and has no leader to catch up with.
    let _second = PausedPod::for_good(&space, second).unwrap();
    for restarts in 1..5 {
        kill_processes(&space, &leader).unwrap();
        let seen = format!("changes(process_start_time_seconds{{member=\"{leader}\"}}[30m]) >= {restarts}");
        eventually("it runs again", DEADLINE, || {
            ensure!(!prometheus.query(&seen)?.is_empty(), "not {restarts} times");
            Ok(())
        })
        .unwrap();
    }
    prometheus.await_alert("QuorateMemberNotReady").unwrap();
    prometheus.await_alert("QuorateMemberRestarting").unwrap();
    let _last = PausedPod::pause(&space, &leader).unwrap();
    prometheus.await_alert("QuorateUnavailable").unwrap();
    prometheus.await_alert("QuorateNotReady").unwrap();
}
