//! Alerts on slow, unresponsive or too many clients, on slow members, and on a group that runs twice.

use std::net::{SocketAddr, TcpStream};

use e2e::adc::swarm::raise_limit_of_files;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::faults::slow_disk;
use e2e::kubernetes::{AdcHub, Cluster, KvCluster, Namespace, Operator, Prometheus, Resource, TftpCluster};
use e2e::raw::RawClient;
use e2e::wire::request;
use e2e::{AdcUser, Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde_json::{Value, json};

/// Where pods of a hub and of a TFTP server listen.
const ADC: u16 = 1511;
const TFTP: u16 = 6969;

fn leader_at(group: &Resource<'_>, port: u16) -> anyhow::Result<SocketAddr> {
    let address = group.address_of(&group.leader()?)?;
    Ok(SocketAddr::new(address.parse()?, port))
}

#[test]
fn alerts_fire_on_users_that_do_not_read_and_on_too_many_connections() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "crowds").unwrap();
    let operator = Operator::start(&space).unwrap();
    let limits = json!({
        "connectionsPerAddressMax": 0, "sendQueueBytesMax": "64Ki", "floodLimits": {"chat": {"burst": 100, "intervalMilliseconds": 0}},
    });
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "AdcHub", "metadata": {"name": "plaza"},
        "spec": {"limits": limits},
    });
    let hub = AdcHub::apply(&space, "plaza", &manifest.to_string()).unwrap();
    hub.await_settled().unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();
    let place = leader_at(&hub, ADC).unwrap();

    let _silent = AdcUser::log_in_at(place, &AdcIdentity::new("silent")).unwrap();
    let mut loud = AdcUser::log_in_at(place, &AdcIdentity::new("loud")).unwrap();
    let text = "x".repeat(15_000);
    loop {
        loud.say(&text).unwrap();
        let answer = loud.expect("its own line", |line| {
            line.starts_with("BMSG ") || line.starts_with("IQUI ")
        });
        if answer.unwrap().starts_with("IQUI ") {
            break;
        }
    }
    prometheus.await_alert("QuorateAdcUsersTooSlow").unwrap();

    let missing = "max(ceil(0.8 * process_max_fds{member!=\"\"} - process_open_fds)) + 50";
    let missing = prometheus.query(missing).unwrap()[0]["value"][1]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    raise_limit_of_files(missing).unwrap();
    let _crowd: Vec<_> = (0..missing).map(|_| TcpStream::connect(place).unwrap()).collect();
    prometheus.await_alert("QuorateDescriptorsRunOut").unwrap();
}

#[test]
fn alerts_fire_on_downloads_that_fail_or_begin_late() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "downloads").unwrap();
    let operator = Operator::start(&space).unwrap();
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster", "metadata": {"name": "boot"},
        "spec": {"timing": "Edge"},
    });
    let boot = TftpCluster::apply(&space, "boot", &manifest.to_string()).unwrap();
    // Slow disks delay only the download of a large file.
    boot.put("image", &vec![7; 300_000]).unwrap();
    boot.await_settled().unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();

    let download = request(1, "image", "octet", &[]);
    let mut silent = RawClient::connect_to(leader_at(&boot, TFTP).unwrap()).unwrap();
    // This client never acknowledges a block.
    silent.ask(&download).unwrap();
    prometheus.await_alert("QuorateTransfersFail").unwrap();

    let leader = boot.leader().unwrap();
    for pod in ["boot-0", "boot-1", "boot-2"]
        .into_iter()
        .filter(|pod| *pod != leader)
    {
        slow_disk(&space, pod, 1).unwrap();
    }
    let mut patient = RawClient::connect_to(leader_at(&boot, TFTP).unwrap()).unwrap();
    patient.ask(&download).unwrap();
    prometheus.await_alert("QuorateTransfersOpenSlowly").unwrap();
}

#[test]
fn alerts_fire_on_tokens_that_cannot_be_read_and_on_a_group_that_runs_twice() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "twice").unwrap();
    let operator = Operator::start(&space).unwrap();
    let keep = |tokens: &Value| {
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "access"}, "stringData": {"tokens.json": tokens.to_string()},
        });
        space.apply(&secret.to_string()).unwrap();
    };
    keep(&json!({"tokens": [{"name": "app", "token": "app-0123456789abcdef", "access": "write"}]}));
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "kv"},
        "spec": {"replicas": 1, "tokens": {"secretRef": {"name": "access"}}},
    });
    let kv = KvCluster::apply(&space, "kv", &manifest.to_string()).unwrap();
    kv.await_settled().unwrap();

    // The copy's member has the same name, kv-0.
    let copy = Group::start_with(GroupOptions {
        replicas: 1,
        service: ServiceKind::Kv,
        ..GroupOptions::default()
    })
    .unwrap();
    let prometheus = Prometheus::start_with(&space, &operator, &[copy.admin_port(0)]).unwrap();
    prometheus.await_alert("QuorateTwoLeaders").unwrap();

    keep(&json!("no tokens"));
    prometheus.await_alert("QuorateKvAccessAlarm").unwrap();
}
