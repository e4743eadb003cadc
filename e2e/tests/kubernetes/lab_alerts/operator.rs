//! Alerts on a full hub, and on an operator that cannot reconcile.

use std::net::TcpStream;

use e2e::AdcUser;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::{AdcHub, ClusterTest, Operator, Prometheus, manifest};
use serde_json::json;

#[test]
fn alerts_fire_on_a_hub_that_is_full_and_an_operator_that_cannot_work() -> anyhow::Result<()> {
    ClusterTest::shared("crowd").run(|space, operator| {
        let spec = json!({
            "admission": {"usersMax": 1, "reservedPlaces": 0}, "limits": {"connectionsPerAddressMax": 3},
        });
        let hub = AdcHub::apply(space, "lounge", &manifest("AdcHub", "lounge", &spec))?;
        hub.await_settled()?;
        let prometheus = Prometheus::start(space, &operator)?;

        let place = hub.leader_address()?;
        let _first = AdcUser::log_in_at(place, &AdcIdentity::new("ann"))?;
        for _ in 0..2 {
            AdcUser::log_in_at(place, &AdcIdentity::new("bob")).unwrap_err();
        }
        let _many: Vec<_> = (0..60).map(|_| TcpStream::connect(place).unwrap()).collect();
        prometheus.await_alert("QuorateAdcHubFull")?;
        prometheus.await_alert("QuorateAdcClientsTurnedAway")?;

        for _ in 0..6 {
            hub.transfer()?;
            hub.await_settled()?;
        }
        prometheus.await_alert("QuorateLeaderFlapping")?;

        // A foreign Service already has the name that the group needs.
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "settings"},
            "spec": {"ports": [{"port": 80}]},
        });
        space.apply(&service.to_string())?;
        space.apply(&manifest("KvCluster", "settings", &json!({})))?;
        prometheus.await_alert("QuorateReconcilesFail")?;
        let user = json!({"cluster": {"name": "typo"}, "grants": [{"prefix": "", "access": "Read"}]});
        space.apply(&manifest("KvUser", "shop", &user))?;
        prometheus.await_alert("QuorateRecordsNotReady")?;
        drop(operator);
        prometheus.await_alert("QuorateOperatorDown")?;
        space.kubectl(&["scale", "statefulset", "lounge", "--replicas=0"])?;
        prometheus.await_alert("QuorateGroupVanished")
    })
}

#[test]
fn alert_fires_on_a_kind_that_the_operator_cannot_watch() -> anyhow::Result<()> {
    ClusterTest::shared("blind").run_without_operator(|space| {
        for line in [
            "create serviceaccount blind".to_owned(),
            "create role lease --verb=get,list,create,update \
             --resource=leases,tftpclusters,kvclusters,adchubs"
                .to_owned(),
            format!(
                "create rolebinding lease --role=lease --serviceaccount={}:blind",
                space.name()
            ),
        ] {
            space.kubectl(&Vec::from_iter(line.split(' ')))?;
        }
        let config = space
            .cluster()
            .kubectl(&["config", "view", "--minify", "--flatten", "-o=json"])?;
        let mut config: serde_json::Value = serde_json::from_str(&config)?;
        config["users"][0]["user"] = json!({"token": space.kubectl(&["create", "token", "blind"])?.trim()});
        let credentials = tempfile::NamedTempFile::new()?;
        std::fs::write(credentials.path(), config.to_string())?;
        let operator = Operator::start_as(space, Some(credentials.path()))?;
        let prometheus = Prometheus::start(space, &operator)?;
        prometheus.await_alert("QuorateControllerStalled")
    })
}
