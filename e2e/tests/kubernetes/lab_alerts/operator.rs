//! Alerts on a full hub, and on an operator that cannot reconcile.

use std::net::{SocketAddr, TcpStream};

use e2e::AdcUser;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::{AdcHub, Cluster, Namespace, Operator, Prometheus};
use serde_json::json;

#[test]
fn alerts_fire_on_a_hub_that_is_full_and_an_operator_that_cannot_work() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "crowd").unwrap();
    let operator = Operator::start(&space).unwrap();
    let spec = json!({
        "admission": {"usersMax": 1, "reservedPlaces": 0}, "limits": {"connectionsPerAddressMax": 3},
    });
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "AdcHub", "metadata": {"name": "lounge"}, "spec": spec,
    });
    let hub = AdcHub::apply(&space, "lounge", &manifest.to_string()).unwrap();
    hub.await_settled().unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();

    let leader = hub.address_of(&hub.leader().unwrap()).unwrap();
    let place = SocketAddr::new(leader.parse().unwrap(), 1511);
    let _first = AdcUser::log_in_at(place, &AdcIdentity::new("ann")).unwrap();
    for _ in 0..2 {
        AdcUser::log_in_at(place, &AdcIdentity::new("bob")).unwrap_err();
    }
    let _many: Vec<_> = (0..60).map(|_| TcpStream::connect(place).unwrap()).collect();
    prometheus.await_alert("QuorateAdcHubFull").unwrap();
    prometheus.await_alert("QuorateAdcClientsTurnedAway").unwrap();

    for _ in 0..6 {
        hub.transfer().unwrap();
        hub.await_settled().unwrap();
    }
    prometheus.await_alert("QuorateLeaderFlapping").unwrap();

    // A foreign Service already has the name that the group needs.
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "settings"}, "spec": {"ports": [{"port": 80}]},
    });
    space.apply(&service.to_string()).unwrap();
    let settings = json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "settings"}, "spec": {}});
    space.apply(&settings.to_string()).unwrap();
    prometheus.await_alert("QuorateReconcilesFail").unwrap();
    drop(operator);
    prometheus.await_alert("QuorateOperatorDown").unwrap();
}

#[test]
fn alert_fires_on_a_kind_that_the_operator_cannot_watch() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "blind").unwrap();
    for line in [
        "create serviceaccount blind".to_owned(),
        "create role lease --verb=get,list,create,update --resource=leases,tftpclusters,kvclusters,adchubs"
            .to_owned(),
        format!(
            "create rolebinding lease --role=lease --serviceaccount={}:blind",
            space.name()
        ),
    ] {
        space.kubectl(&Vec::from_iter(line.split(' '))).unwrap();
    }
    let config = cluster
        .kubectl(&["config", "view", "--minify", "--flatten", "-o=json"])
        .unwrap();
    let mut config: serde_json::Value = serde_json::from_str(&config).unwrap();
    config["users"][0]["user"] =
        json!({"token": space.kubectl(&["create", "token", "blind"]).unwrap().trim()});
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(credentials.path(), config.to_string()).unwrap();
    let operator = Operator::start_as(&space, Some(credentials.path())).unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();
    prometheus.await_alert("QuorateControllerStalled").unwrap();
}
