//! Alerts on members that are lost one by one, and on a store that fills up.

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::faults::{PausedPod, kill_processes};
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Prometheus, manifest};
use serde_json::json;

use crate::kv_access::keep;

#[test]
fn alerts_fire_when_members_are_lost_one_by_one() -> anyhow::Result<()> {
    ClusterTest::shared("alerts").run(|space, operator| {
        // No server listens at this endpoint.
        let s3 = json!({"bucket": "none", "endpoint": "http://127.0.0.1:1", "secretRef": {"name": "bucket"}});
        let backup = json!({"schedule": "0 0 1 1 *", "continuous": {}, "archive": {"type": "S3", "encryption": "None", "s3": s3}});
        keep(
            space,
            "bucket",
            &json!({"AWS_ACCESS_KEY_ID": "x", "AWS_SECRET_ACCESS_KEY": "x"}),
        );
        let spec = json!({"limits": {"storageBytesMax": "1Mi", "valueBytesMax": "128Ki"}, "backup": backup});
        let settings = KvCluster::apply(space, "settings", &manifest("KvCluster", "settings", &spec))?;
        settings.await_settled()?;
        let client = ClientPod::start(space, "client", None)?;
        let prometheus = Prometheus::start(space, &operator)?;

        let fill = "for n in 1 2 3 4 5 6 7 8 9 10 11; do head -c 98304 /dev/zero | tr '\\0' x | \
                    curl -sS --max-time 20 -X PUT --data-binary @- http://settings:2390/v1/kv/$n; done";
        client.run(&["sh", "-c", fill])?;
        prometheus.await_alert("QuorateKvStorageFillsUp")?;
        prometheus.await_alert("QuorateBackupMissed")?;
        prometheus.await_alert("QuorateContinuousBackupFails")?;

        let leader = settings.leader()?;
        let mut others = ["settings-0", "settings-1", "settings-2"]
            .into_iter()
            .filter(|pod| *pod != leader);
        let (first, second) = (others.next().unwrap(), others.next().unwrap());
        let _first = PausedPod::for_good(space, first)?;
        prometheus.await_alert("QuorateQuorumAtRisk")?;
        prometheus.await_alert("QuorateMemberMissing")?;
        let paused = PausedPod::pause(space, second)?;
        // The Service still routes to the former leader, which has no quorum.
        let late = "for n in 1 2 3 4 5 6; do curl -sS --max-time 20 -X PUT -d x \
                    'http://settings:2390/v1/kv/late?timeoutMs=200'; done; \
                    curl -sS --max-time 20 -X PUT -d x 'http://settings:2390/v1/kv/kept?consistent=false'";
        client.run(&["sh", "-c", late])?;
        prometheus.await_alert("QuorateNoLeader")?;
        prometheus.await_alert("QuorateKvRequestsTimeOut")?;
        prometheus.await_alert("QuorateKvWritesWait")?;

        drop(paused);
        // Send the requests one by one, because concurrent ones share log entries.
        let remove = "curl -sS --max-time 60 -X DELETE 'http://settings:2390/v1/kv/absent?blocking=true' && \
                      curl -sS -o /dev/null -X DELETE 'http://settings:2390/v1/kv/absent-[1-10500]'";
        client.run(&["sh", "-c", remove])?;
        prometheus.await_alert("QuorateMemberLagging")?;

        // The last member keeps restarting, and has no leader to catch up with.
        let _second = PausedPod::for_good(space, second)?;
        for restarts in 1..5 {
            kill_processes(space, &leader)?;
            let seen =
                format!("changes(process_start_time_seconds{{member=\"{leader}\"}}[30m]) >= {restarts}");
            eventually("it runs again", DEADLINE, || {
                ensure!(!prometheus.query(&seen)?.is_empty(), "not {restarts} times");
                Ok(())
            })?;
        }
        prometheus.await_alert("QuorateMemberNotReady")?;
        prometheus.await_alert("QuorateMemberRestarting")?;
        let _last = PausedPod::pause(space, &leader)?;
        prometheus.await_alert("QuorateUnavailable")?;
        prometheus.await_alert("QuorateNotReady")
    })
}
