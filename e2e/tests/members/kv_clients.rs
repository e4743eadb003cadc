//! The Rust, Python and Go clients pass the same scenarios, and the manual's examples run on a closed store.

mod drivers;

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use anyhow::{Context as _, ensure};
use data_encoding::HEXLOWER;
use e2e::clock::DEADLINE;
use e2e::process::run;
use e2e::{Group, Setup, Site as _, curl, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use drivers::{Driver, Language};

fn hex(bytes: impl AsRef<[u8]>) -> String {
    HEXLOWER.encode(bytes.as_ref())
}

/// A call that no slow machine makes time out.
fn call(name: &str, key: &str, value: impl AsRef<[u8]>) -> Value {
    json!({"call": name, "key": key, "value": hex(value), "timeout": DEADLINE.as_secs()})
}

fn with(mut call: Value, fields: &Value) -> Value {
    for (name, value) in fields.as_object().into_iter().flatten() {
        call[name] = value.clone();
    }
    call
}

fn swap(key: &str, old: &str, new: &str) -> Value {
    with(call("swap", key, new), &json!({"old": hex(old)}))
}

fn log(server: &str, offset: u64, copy: &str) -> Value {
    with(
        call("log", server, copy),
        &json!({"file": "inode 7+a", "offset": offset}),
    )
}

fn response(valid: bool, value: impl AsRef<[u8]>) -> Value {
    json!({"valid": valid, "value": hex(value), "queued": false})
}

fn expect(client: &mut Driver, call: &Value, expected: &Value) -> anyhow::Result<()> {
    let result = client(call)?;
    ensure!(result == *expected, "{call} gave {result}, and not {expected}");
    Ok(())
}

fn set(client: &mut Driver, key: &str, value: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let result = client(&call("set", key, value))?;
    ensure!(
        result["valid"] == true && result["queued"] == false,
        "{key}: {result}"
    );
    Ok(())
}

fn keys_and_values_come_back_as_they_were(language: &Language, group: &Group) -> anyhow::Result<()> {
    let client = &mut language.connect(&group.kv_member_ports())?;
    let large = vec![0xfe; 1 << 20];
    for (key, value) in [
        ("a/../b//swap", &b"\xff\0\n"[..]),
        ("ü ?#%+&", b""),
        ("..", &large),
    ] {
        expect(client, &call("get", key, ""), &response(false, ""))?;
        set(client, key, value)?;
        expect(client, &call("get", key, ""), &response(true, value))?;
    }
    let read = curl(format!(
        "http://127.0.0.1:{}/v1/kv?prefix=%C3%BC",
        group.kv_port()
    ))
    .text()?;
    ensure!(read.contains("ü ?#%+&"), "{read}");
    expect(client, &swap("lamp", "", "on"), &response(true, "on"))?;
    expect(client, &swap("lamp", "off", "broken"), &response(false, "on"))?;
    expect(
        client,
        &call("set", &"k".repeat(1025), ""),
        &json!({"error": "refused"}),
    )?;
    expect(client, &log("web/1", 4, "b\nb"), &response(true, "b\n"))?;
    expect(
        client,
        &log("web/1", 0, "a\nb\nb\nb\n"),
        &response(true, "a\nb\nb\n"),
    )
}

/// Copies one direction of a connection for as long as `passes` allows, and then closes the connection.
fn relay(from: &TcpStream, to: &TcpStream, passes: impl Fn(&str) -> bool + Send + 'static) -> io::Result<()> {
    let (mut from, mut to, mut buffer) = (from.try_clone()?, to.try_clone()?, [0; 4096]);
    thread::spawn(move || {
        while let Ok(bytes @ 1..) = from.read(&mut buffer)
            && passes(&String::from_utf8_lossy(&buffer[..bytes]))
        {
            to.write_all(&buffer[..bytes])?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}

/// Starts a proxy that passes on no response from the first request with `part` on. Returns its port.
fn losing_response(port: u16, part: &'static str) -> anyhow::Result<u16> {
    let (listener, is_broken) = (
        TcpListener::bind(("127.0.0.1", 0))?,
        Arc::new(AtomicBool::new(false)),
    );
    let own = listener.local_addr()?.port();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, member) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
            let (breaks, is_broken) = (is_broken.clone(), is_broken.clone());
            relay(&client, &member, move |request| {
                breaks.fetch_or(request.contains(part), Ordering::SeqCst);
                true
            })?;
            relay(&member, &client, move |_| !is_broken.load(Ordering::SeqCst))?;
        }
    });
    Ok(own)
}

fn write_whose_response_is_lost_is_applied_once(language: &Language, group: &Group) -> anyhow::Result<()> {
    let ports = group.kv_member_ports();
    let client = &mut language.connect(&[losing_response(ports[0], "/swap")?, ports[1]])?;
    expect(client, &swap("door", "", "open"), &response(true, "open"))?;
    let client = &mut language.connect(&[losing_response(ports[0], "/extract")?, ports[1]])?;
    expect(client, &log("web/2", 0, "a\n"), &response(true, "a\n"))?;
    expect(client, &log("web/2", 0, "a\n"), &response(true, ""))
}

fn lost_response_without_another_member_is_unknown(language: &Language, group: &Group) -> anyhow::Result<()> {
    let client = &mut language.connect(&[losing_response(group.kv_member_ports()[0], "/swap")?])?;
    set(client, "gate", "shut")?;
    let hurried = with(swap("gate", "shut", "open"), &json!({"timeout": 0.5}));
    expect(client, &hurried, &json!({"error": "unknown"}))
}

fn writes_and_a_watch_continue_when_the_leader_is_killed(
    language: &Language,
    group: &Group,
) -> anyhow::Result<()> {
    let (mut ports, leader) = (group.kv_member_ports(), group.all_ready()?.name);
    let statuses = group.statuses();
    let first = statuses
        .iter()
        .position(|status| status.as_ref().is_some_and(|status| status.name == leader));
    ports.rotate_left(first.context("the leader does not respond")?);
    let client = &mut language.connect(&ports)?;
    expect(client, &call("watch", "count/", ""), &json!({}))?;
    let values = ["", "1", "2", "3", "4"];
    for (old, new) in values.iter().zip(&values[1..]) {
        if *new == "3" {
            group.kill_leader()?;
        }
        expect(client, &swap("count/a", old, new), &response(true, new))?;
    }
    let url = format!("http://127.0.0.1:{}/v1/txn?blocking=true", ports[1]);
    curl(url)
        .post(r#"{"then":[{"delete":"count/a"},{"set":"count/b","value":""}]}"#)
        .text()?;
    let puts = values[1..].iter().map(|value| ("count/a", Some(hex(value))));
    for (key, value) in puts.chain([("count/a", None), ("count/b", Some(String::new()))]) {
        expect(
            client,
            &json!({"call": "next"}),
            &json!({"key": key, "value": value}),
        )?;
    }
    Ok(())
}

fn without_a_quorum_writes_time_out_for_good_or_are_queued(
    language: &Language,
    group: &Group,
) -> anyhow::Result<()> {
    group.all_ready()?;
    let ports = group.kv_member_ports();
    let (client, newcomer) = (
        &mut language.connect(&ports[..1])?,
        &mut language.connect(&ports[..1])?,
    );
    set(client, "power", "on")?;
    group.leave_alone(0)?;
    let (hurried, timeout) = (json!({"timeout": 0.3}), json!({"error": "timeout"}));
    for (client, key) in [(&mut *client, "with a session"), (newcomer, "without one")] {
        expect(client, &with(call("get", "power", ""), &hurried), &timeout)?;
        expect(client, &with(call("set", "power", "never"), &hurried), &timeout)?;
        let local = |name| json!({"call": name, "key": key, "value": hex("queued"), "consistent": false, "blocking": true});
        ensure!(client(&local("set"))?["queued"] == true);
        expect(
            client,
            &local("get"),
            &with(response(true, "queued"), &json!({"queued": true})),
        )?;
    }
    group.supervisor()?.signal(Signal::CONT)?;
    for (key, value) in [
        ("power", "on"),
        ("with a session", "queued"),
        ("without one", "queued"),
    ] {
        expect(
            client,
            &json!({"call": "get", "key": key, "blocking": true}),
            &response(true, value),
        )?;
    }
    Ok(())
}

fn scenarios(language: &Language) -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    keys_and_values_come_back_as_they_were(language, &group)?;
    write_whose_response_is_lost_is_applied_once(language, &group)?;
    lost_response_without_another_member_is_unknown(language, &group)?;
    writes_and_a_watch_continue_when_the_leader_is_killed(language, &group)?;
    without_a_quorum_writes_time_out_for_good_or_are_queued(language, &group)
}

#[test]
fn rust_client_passes_the_scenarios() -> anyhow::Result<()> {
    scenarios(&Language::Rust)
}

#[test]
fn python_client_passes_the_scenarios() -> anyhow::Result<()> {
    scenarios(&Language::Program(drivers::install(
        "python",
        "e2e/clients.d/driver.py",
    )?))
}

#[test]
fn go_client_passes_the_scenarios() -> anyhow::Result<()> {
    scenarios(&Language::Program(drivers::install(
        "go",
        "e2e/clients.d/go/driver.go",
    )?))
}

#[test]
fn examples_of_the_manual_log_in_with_the_variables_of_a_new_user() -> anyhow::Result<()> {
    let manual = fs::read_to_string(e2e::program::source_root().join("docs/reference/kv-clients.md"))?;
    Setup::kv()
        .options(json!({"access": null}))
        .on_machines(|machines| {
            let scratch = machines.scratch().to_owned();
            let add = format!(
                "kv user add app --prefix app/ --save-ca {}/ca.pem",
                scratch.display()
            );
            let variables = eventually("the user is added", DEADLINE, || machines.cli(&add))?;
            for language in ["python", "go"] {
                let (_, rest) = manual
                    .split_once(&format!("```{language}\n"))
                    .context("no example")?;
                let source = scratch.join(language);
                fs::write(&source, rest.split("```").next().unwrap_or_default())?;
                let (installed, mut shell) = (drivers::install(language, &source)?, Command::new("sh"));
                shell.args([
                    "-c",
                    &format!("{variables}\n{}/program", installed.path().display()),
                ]);
                let printed = run(shell, None)?;
                ensure!(
                    printed == "app/colour is blue\napp/colour is red\n",
                    "{language}: {printed}"
                );
            }
            Ok(())
        })
}
