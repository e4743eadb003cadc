//! One failover of each service: three agent processes on loopback, whose leader gets SIGKILL.
//!
//! These tests need only Rust. Those with stock clients are in `e2e/tests/members`.

use e2e::{Group, GroupOptions};
use operator_api::config::ServiceKind;

fn start(service: ServiceKind) -> anyhow::Result<Group> {
    Group::start_with(GroupOptions {
        service,
        ..GroupOptions::default()
    })
}

#[cfg(feature = "tftp")]
#[test]
fn tftp_download_continues_when_the_leader_is_killed() {
    let group = start(ServiceKind::Tftp).unwrap();
    let content = e2e::data::random_bytes(1, 1000 * 512);
    group.put("image", &content).unwrap();
    let mut killed = None;
    let mut client = e2e::raw::RawClient::connect(group.tftp_port()).unwrap();
    let download = client.download_as("image", "octet", &[], |block| {
        if block == 500 {
            killed = Some(group.kill_leader()?);
        }
        Ok(())
    });
    assert!(
        download.unwrap().file().unwrap().bytes == content,
        "the file differs"
    );
    assert_ne!(group.all_ready().unwrap().pid, killed.unwrap().pid);
}

#[cfg(feature = "kv")]
#[test]
fn kv_store_keeps_its_value_and_takes_writes_when_the_leader_is_killed() {
    use kv_client::{CallOptions, Client, Options};

    let group = start(ServiceKind::Kv).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let endpoints = group
        .kv_member_ports()
        .into_iter()
        .map(|port| format!("http://127.0.0.1:{port}"));
    let client = runtime
        .block_on(async { Client::new(Options::at(endpoints)) })
        .unwrap();
    let blocking = || CallOptions::default().blocking();
    assert!(
        finish(&runtime, client.set("greeting", "hello", blocking()))
            .unwrap()
            .valid
    );
    let killed = group.kill_leader().unwrap();
    let swap = |old, new| finish(&runtime, client.swap("greeting", old, new, blocking())).unwrap();
    assert!(swap("hello", "goodbye").valid);
    assert!(!swap("hello", "again").valid);
    assert_ne!(group.all_ready().unwrap().pid, killed.pid);
}

/// Runs a call of the key-value client under a deadline.
#[cfg(feature = "kv")]
fn finish<T>(
    runtime: &tokio::runtime::Runtime,
    call: impl Future<Output = Result<T, kv_client::Error>>,
) -> anyhow::Result<T> {
    runtime.block_on(async { Ok(tokio::time::timeout(e2e::clock::DEADLINE, call).await??) })
}

#[cfg(feature = "adc")]
#[test]
fn hub_users_stay_connected_and_chat_when_the_leader_is_killed() {
    use e2e::adc_user::{AdcIdentity, AdcUser};

    let group = start(ServiceKind::Adc).unwrap();
    let ports = group.adc_member_ports();
    let mut ann = AdcUser::log_in(ports[1], &AdcIdentity::new("ann")).unwrap();
    let mut bob = AdcUser::log_in(ports[2], &AdcIdentity::new("bob")).unwrap();
    group.let_lead("adc-0").unwrap();
    assert_eq!(group.kill_leader().unwrap().name, "adc-0");
    ann.say("hello").unwrap();
    let chat = format!("BMSG {} hello", ann.sid);
    bob.expect("ann's chat line", |line| line.starts_with(&chat))
        .unwrap();
    let late = AdcUser::log_in(ports[1], &AdcIdentity::new("late")).unwrap();
    assert_eq!(late.sid_of("bob"), Some(bob.sid.as_str()));
}
