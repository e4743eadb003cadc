//! Alerts on slow, unresponsive or too many clients, on slow members, and on a group that runs twice.

use std::net::TcpStream;

use e2e::adc::swarm::raise_limit_of_files;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::faults::slow_disk;
use e2e::kubernetes::{AdcHub, ClusterTest, Prometheus, TftpCluster, manifest};
use e2e::raw::RawClient;
use e2e::wire::request;
use e2e::{AdcUser, Setup};
use serde_json::{Value, json};

use crate::kv_access::keep;

#[test]
fn alerts_fire_on_users_that_do_not_read_and_on_too_many_connections() -> anyhow::Result<()> {
    ClusterTest::shared("crowds").run(|space, operator| {
        let limits = json!({
            "connectionsPerAddressMax": 0, "sendQueueBytesMax": "64Ki",
            "floodLimits": {"chat": {"burst": 100, "intervalMilliseconds": 0}},
        });
        let hub = AdcHub::apply(
            space,
            "plaza",
            &manifest("AdcHub", "plaza", &json!({"limits": limits})),
        )?;
        hub.await_settled()?;
        let prometheus = Prometheus::start(space, &operator)?;
        let place = hub.leader_address()?;

        let _silent = AdcUser::log_in_at(place, &AdcIdentity::new("silent"))?;
        let mut loud = AdcUser::log_in_at(place, &AdcIdentity::new("loud"))?;
        let text = "x".repeat(15_000);
        loop {
            loud.say(&text)?;
            let answer = loud.expect("its own line", |line| {
                line.starts_with("BMSG ") || line.starts_with("IQUI ")
            });
            if answer?.starts_with("IQUI ") {
                break;
            }
        }
        prometheus.await_alert("QuorateAdcUsersTooSlow")?;

        let missing = "max(ceil(0.8 * process_max_fds{member!=\"\"} - process_open_fds)) + 50";
        let missing = prometheus.query(missing)?[0]["value"][1]
            .as_str()
            .unwrap()
            .parse()?;
        raise_limit_of_files(missing)?;
        let _crowd: Vec<_> = (0..missing).map(|_| TcpStream::connect(place).unwrap()).collect();
        prometheus.await_alert("QuorateDescriptorsRunOut")
    })
}

#[test]
fn alerts_fire_on_downloads_that_fail_or_begin_late() -> anyhow::Result<()> {
    ClusterTest::shared("downloads").run(|space, operator| {
        let boot = manifest("TftpCluster", "boot", &json!({"timing": "Edge"}));
        let boot = TftpCluster::apply(space, "boot", &boot)?;
        // Slow disks delay only the download of a large file.
        boot.put("image", &vec![7; 300_000])?;
        boot.await_settled()?;
        let prometheus = Prometheus::start(space, &operator)?;

        let download = request(1, "image", "octet", &[]);
        let mut silent = RawClient::connect_to(boot.leader_address()?)?;
        // This client never acknowledges a block.
        silent.ask(&download)?;
        prometheus.await_alert("QuorateTransfersFail")?;

        let leader = boot.leader()?;
        for pod in ["boot-0", "boot-1", "boot-2"]
            .into_iter()
            .filter(|pod| *pod != leader)
        {
            slow_disk(space, pod, 1)?;
        }
        let mut patient = RawClient::connect_to(boot.leader_address()?)?;
        patient.ask(&download)?;
        prometheus.await_alert("QuorateTransfersOpenSlowly")
    })
}

#[test]
fn alerts_fire_on_tokens_that_cannot_be_read_and_on_a_group_that_runs_twice() -> anyhow::Result<()> {
    ClusterTest::shared("twice").run(|space, operator| {
        let keep_tokens = |tokens: &Value| keep(space, "access", &json!({"tokens.json": tokens.to_string()}));
        keep_tokens(
            &json!({"tokens": [{"name": "app", "token": "app-0123456789abcdef", "access": "write"}]}),
        );
        let access = json!({"tokens": {"secretRef": {"name": "access"}}});
        let kv = Setup::kv().members(3).fields(access).pods(space, "kv")?;
        kv.await_settled()?;

        // The copy's leader is kv-0, and the alert counts each name once.
        if kv.leader()? == "kv-0" {
            kv.transfer()?;
        }
        let copy = Setup::kv().members(1).local()?;
        let prometheus = Prometheus::start_with(space, &operator, &[copy.admin_port(0)])?;
        prometheus.await_alert("QuorateTwoLeaders")?;

        keep_tokens(&json!("no tokens"));
        prometheus.await_alert("QuorateKvAccessAlarm")
    })
}
