//! Restores to seeded moments equal what clients had seen by then, although leaders die, leases expire, the secret
//! rotates, and the S3 server comes and goes.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::archive::{TestArchive, await_archived};
use e2e::clock::{DEADLINE, eventually};
use e2e::{AdcUser, Group, Setup, Site};
use jiff::Timestamp;
use operator_api::ServiceKind;
use rand::prelude::*;
use serde_json::Value;

use super::run;

const SEED: u64 = 60;
const MOMENTS: usize = 50;
const CLIENTS: usize = 3;
/// Each client overwrites and deletes this many names.
const NAMES: usize = 4;
/// The log's clock and this test's both count whole milliseconds, from different starts.
const CLOCK_SLACK_MS: i64 = 2;

/// A put, or a deletion if `value` is `None`. Only one client writes each name.
struct Write {
    name: String,
    value: Option<String>,
    sent_ms: i64,
    acknowledged_ms: i64,
}

fn write(group: &Group, name: &str, value: Option<&str>) -> anyhow::Result<()> {
    let line = match (group.service(), value) {
        (ServiceKind::Tftp, Some(value)) => return group.put(name, value.as_bytes()),
        (ServiceKind::Adc, Some(value)) => return group.client()?.write(name, value),
        (ServiceKind::Kv, Some(value)) => {
            let lease = run(group, "kv lease grant 1")?;
            format!(
                "kv set leased/{value} x --lease {}; kv set {name} {value}",
                lease.split_whitespace().next().context("no lease")?
            )
        }
        (ServiceKind::Tftp, None) => format!("files rm {name}"),
        (ServiceKind::Adc, None) => format!("adc account rm {name}"),
        (ServiceKind::Kv, None) => format!("kv delete {name}"),
        (other, _) => anyhow::bail!("this test cannot write to a group of {other}"),
    };
    run(group, &line).map(drop).or_else(
        |error| match value.is_none() && !list(group)?.contains_key(name) {
            true => Ok(()),
            false => Err(error),
        },
    )
}

/// The keys, files or accounts by name.
fn list(group: &Group) -> anyhow::Result<BTreeMap<String, Value>> {
    let service = group.service();
    let (line, rows, name) = match service {
        ServiceKind::Tftp => ("files ls --json", "", "path"),
        ServiceKind::Adc => ("adc account ls --json", "", "nick"),
        ServiceKind::Kv => ("kv range name --json", "/items", "key"),
        ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
    };
    let listed: Value = serde_json::from_str(&run(group, line)?)?;
    ensure!(
        listed.is_array() || service == ServiceKind::Kv,
        "the list is stale: {listed}"
    );
    let rows = listed
        .pointer(rows)
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    rows.map(|row| Ok((row[name].as_str().context("no name")?.to_owned(), row.clone())))
        .collect()
}

fn client(group: &Group, number: usize, writes: &Mutex<Vec<Write>>, stop: &AtomicBool) -> anyhow::Result<()> {
    let mut random = StdRng::seed_from_u64(SEED + number as u64);
    while !stop.load(Relaxed) {
        let name = format!("name{}", number * NAMES + random.random_range(0..NAMES));
        let (value, sent_ms) = (
            random
                .random_bool(0.8)
                .then(|| random.random::<u64>().to_string()),
            Timestamp::now().as_millisecond(),
        );
        eventually("the write succeeds", DEADLINE, || {
            write(group, &name, value.as_deref())
        })?;
        let acknowledged_ms = Timestamp::now().as_millisecond();
        writes.lock().expect("no client panics").push(Write {
            name,
            value,
            sent_ms,
            acknowledged_ms,
        });
    }
    Ok(())
}

/// Rotates the admin token, and with it a hub's password key.
fn rotate(group: &Group) -> anyhow::Result<()> {
    let (dir, token) = (group.dir(), "ab".repeat(32));
    group.all_ready()?;
    fs::write(dir.join("adc-password-key"), "cd".repeat(32))?;
    fs::write(dir.join("next-token"), &token)?;
    for member in group.statuses().into_iter().flatten() {
        eventually("the new token is in force", DEADLINE, || {
            let reply = group.admin().get_as(&member.admin_address, "/v1/keys", &token)?;
            ensure!(reply.body.contains("\"isRotating\":false"), "{}", reply.body);
            Ok(())
        })?;
    }
    Ok(fs::rename(dir.join("next-token"), dir.join("token"))?)
}

fn faults(group: &Group, archive: &mut TestArchive, written: impl Fn() -> usize) -> anyhow::Result<()> {
    for fault in "wait kill wait down kill up wait rotate kill kill down up kill wait".split(' ') {
        match fault {
            "kill" => group.all_ready().and_then(|_| group.kill_leader()).map(drop)?,
            "down" => archive.kill_server(),
            "up" => archive.start_server()?,
            "rotate" => rotate(group)?,
            _ => await_archived(group).map(drop)?,
        }
        let wanted = written() + 30;
        eventually("the clients continue", DEADLINE, || {
            (written() >= wanted).then_some(()).context(fault)
        })?;
    }
    Ok(())
}

/// Each name must have its last acknowledged value, or that of a write that was in flight at `at_ms`.
fn check(archive: &TestArchive, service: ServiceKind, writes: &[Write], at_ms: i64) -> anyhow::Result<()> {
    let group = archive.restore_items(service, &Timestamp::from_millisecond(at_ms)?.to_string(), None)?;
    let listed = list(&group)?;
    for name in (0..CLIENTS * NAMES).map(|number| format!("name{number}")) {
        let sent = writes
            .iter()
            .filter(|write| write.name == name && write.sent_ms <= at_ms + CLOCK_SLACK_MS);
        let (done, in_flight): (Vec<_>, Vec<_>) =
            sent.partition(|write| write.acknowledged_ms < at_ms - CLOCK_SLACK_MS);
        let last = done.last().and_then(|write| write.value.as_deref());
        let allowed = Vec::from_iter(
            [last]
                .into_iter()
                .chain(in_flight.iter().map(|write| write.value.as_deref())),
        );
        let holds = |value: &Option<&str>| match (listed.get(&name), *value, service) {
            (Some(row), Some(value), ServiceKind::Kv) => row["value"] == value,
            (Some(_), Some(value), ServiceKind::Tftp) => {
                group.get(&name).is_ok_and(|bytes| bytes == value.as_bytes())
            }
            (Some(_), Some(value), ServiceKind::Adc) => {
                // Each guess has its own CID, because the hub bans the client that sends the third wrong password.
                let mut user = AdcIdentity::new(value).with_password(value);
                user.nick.clone_from(&name);
                AdcUser::log_in(group.adc_port(), &user).is_ok()
            }
            (row, value, _) => row.is_none() && value.is_none(),
        };
        ensure!(
            allowed.iter().any(holds),
            "at {at_ms}, {name} is {:?}, and none of {allowed:?}",
            listed.get(&name)
        );
    }
    Ok(())
}

fn restores_equal_what_clients_saw(service: ServiceKind) -> anyhow::Result<()> {
    let (mut archive, group) = (TestArchive::bucket()?, Setup::of(service).local()?);
    let first = archive.attach(&group)?;
    let (writes, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let (group, writes, stop) = (&group, &writes, &stop);
        let clients = Vec::from_iter(
            (0..CLIENTS).map(|number| scope.spawn(move || client(group, number, writes, stop))),
        );
        let outcome = faults(group, &mut archive, || {
            writes.lock().expect("no client panics").len()
        });
        stop.store(true, Relaxed);
        clients
            .into_iter()
            .try_for_each(|client| client.join().expect("no client panics"))
            .and(outcome)
    })?;
    let (last, writes) = (
        await_archived(&group)?,
        writes.into_inner().expect("no client panics"),
    );
    assert_eq!((last.from_unix_ms, last.gap_unix_ms), (first.from_unix_ms, None));
    archive.run(&format!("backup --dir {}", group.dir().display()))?;
    let said = archive.run("restore --trial")?;
    assert!(said.contains("gives the state of"), "{said}");
    drop(group);
    let mut random = StdRng::seed_from_u64(SEED);
    (0..MOMENTS).try_for_each(|_| {
        check(
            &archive,
            service,
            &writes,
            random.random_range(writes[0].sent_ms..last.until_unix_ms.cast_signed()),
        )
    })
}

#[test]
fn restores_of_a_store_equal_what_clients_saw() -> anyhow::Result<()> {
    restores_equal_what_clients_saw(ServiceKind::Kv)
}

#[test]
fn restores_of_a_boot_server_equal_what_clients_saw() -> anyhow::Result<()> {
    restores_equal_what_clients_saw(ServiceKind::Tftp)
}

#[test]
fn restores_of_a_hub_equal_what_clients_saw() -> anyhow::Result<()> {
    restores_equal_what_clients_saw(ServiceKind::Adc)
}
