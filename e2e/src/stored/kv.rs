//! Key-value data of every kind.

use std::fs;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::clock::{DEADLINE, eventually};
use crate::process::signal;
use crate::{Group, curl};

/// A token as `tokensFile` has it.
const TOKEN: &str = "a-token-of-sixteen-or-more";
/// The longest TTL: ten years.
const LONG: &str = "ttlSeconds=315360000";
/// This many large values make the log long enough to trigger a snapshot.
const LARGE_VALUES: usize = 14;
const LARGE_VALUE_BYTES: usize = 1_400_000;

fn put(port: u16, path: &str, value: &str) -> anyhow::Result<Value> {
    ask(port, path, &["-X", "PUT", "--data-binary", value])
}

pub(super) fn post(port: u16, path: &str, body: &str) -> anyhow::Result<Value> {
    ask(port, path, &["-X", "POST", "--data-binary", body])
}

fn ask(port: u16, path: &str, options: &[&str]) -> anyhow::Result<Value> {
    let answer = curl(format!("http://127.0.0.1:{port}{path}"))
        .args(options)
        .json()?;
    ensure!(answer["error"].is_null(), "{path} answers {answer}");
    Ok(answer)
}

/// Stores values, TTLs, leases, sessions, a transaction, a journal, log marks, and all of
/// [`store_etcd`](super::store_etcd): once in a snapshot, and once in the log after it.
pub fn store_kv(group: &Group) -> anyhow::Result<()> {
    let port = group.kv_member_ports()[0];
    let binary = group.scratch().join("binary");
    fs::write(&binary, (0..=255).collect::<Vec<u8>>()).context("writing a binary value")?;
    for part in ["snapshot", "log"] {
        put(port, &format!("/v1/kv/{part}/greeting"), "hello")?;
        put(port, &format!("/v1/kv/{part}/gone"), "x")?;
        ask(port, &format!("/v1/kv/{part}/gone"), &["-X", "DELETE"])?;
        put(
            port,
            &format!("/v1/kv/{part}/binary"),
            &format!("@{}", binary.display()),
        )?;
        put(
            port,
            &format!("/v1/kv/{part}/a%20key%2F%C3%BC?{LONG}"),
            "with a lifetime",
        )?;
        let swap = json!({ "oldValue": "hello", "newValue": "hello again" }).to_string();
        post(port, &format!("/v1/kv/{part}/greeting/swap"), &swap)?;
        let lease = post(port, &format!("/v1/leases?{LONG}"), "")?;
        put(
            port,
            &format!("/v1/kv/{part}/leased?lease={}", lease["lease"]),
            "held",
        )?;
        let session = post(port, "/v1/sessions", "")?;
        let numbered = format!(
            "/v1/kv/{part}/numbered?session={}&seq=1",
            plain(&session["session"])
        );
        put(port, &numbered, "once")?;
        let change = json!({
            "compare": [{ "key": format!("{part}/greeting"), "exists": true }],
            "then": [{ "set": format!("{part}/first"), "value": "1" }, { "set": format!("{part}/second"), "value": "2" }],
        });
        post(port, "/v1/txn", &change.to_string())?;
        post(port, "/v1/journal/diary", part)?;
        post(
            port,
            "/v1/logs/server/extract",
            if part == "log" {
                "one\ntwo\nthree\n"
            } else {
                "one\n"
            },
        )?;
        super::store_etcd(port, part)?;
        if part == "snapshot" {
            fold_the_log(group)?;
        }
    }
    Ok(())
}

/// Writes until every member has compacted its log into a snapshot.
fn fold_the_log(group: &Group) -> anyhow::Result<()> {
    let large = group.scratch().join("large");
    fs::write(&large, "x".repeat(LARGE_VALUE_BYTES)).context("writing a large value")?;
    let port = group.kv_member_ports()[0];
    for _ in 0..LARGE_VALUES {
        put(port, "/v1/kv/large", &format!("@{}", large.display()))?;
    }
    eventually("every member has a snapshot", DEADLINE, || {
        let indexes = group.statuses().into_iter().flatten();
        let folded =
            indexes.filter(|status| status.detail.as_ref().is_some_and(|one| one.snapshot_index > 0));
        ensure!(folded.count() == 3, "some have none");
        Ok(())
    })?;
    // Shrink the value, because an encrypted backup does not compress and is kept in git.
    put(port, "/v1/kv/large", "small").map(drop)
}

/// Queues an offline write at one member. The others are paused, and all are killed before those can resume.
pub fn queue_offline_write(group: &mut Group) -> anyhow::Result<()> {
    let members = group.statuses().into_iter().flatten().collect::<Vec<_>>();
    let pids = members.iter().filter_map(|member| member.pid).collect::<Vec<_>>();
    for pid in &pids[1..] {
        signal(*pid, Signal::STOP)?;
    }
    let answer = put(
        group.kv_member_ports()[0],
        "/v1/kv/remembered?consistent=false",
        "alone",
    )?;
    ensure!(answer["remembered"] == true, "a quorum took it: {answer}");
    drop(group.take_supervisor()?);
    for pid in pids {
        // The member that was not paused may have ended with the supervisor already.
        signal(pid, Signal::KILL).ok();
    }
    Ok(())
}

/// Stores an idempotent request that belongs to a token, and leaves the group running without tokens.
pub fn store_kv_owned(group: &mut Group) -> anyhow::Result<()> {
    group.stop()?;
    store_with_token(group)?;
    group.launch()?;
    // The tokens have become a part of the group's configuration.
    let open = group.scratch().join("open.json");
    fs::write(&open, r#"{"service": {"kind": "kv", "tokensFile": null}}"#).context("writing a file")?;
    let open = open.to_str().context("a path that is not UTF-8")?;
    group
        .succeed(&["config", "apply", open, "--service", "kv", "--yes"])
        .map(drop)
}

/// The members run without `local`, which has no option for a tokens file.
fn store_with_token(group: &Group) -> anyhow::Result<()> {
    let tokens = group.scratch().join("tokens.json");
    let token = json!({ "tokens": [{ "name": "app", "token": TOKEN, "access": "write" }] });
    fs::write(&tokens, token.to_string()).context("writing the tokens")?;
    let mut members = Vec::new();
    for index in 0..3 {
        members.push(group.run_member(&format!("kv-{index}"), |config| {
            config["service"]["tokensFile"] = json!(tokens);
        })?);
    }
    let (port, bearer) = (
        group.kv_member_ports()[0],
        format!("Authorization: Bearer {TOKEN}"),
    );
    let session = eventually("the members serve", DEADLINE, || {
        let opened = ask(port, "/v1/sessions", &["-X", "POST", "-H", &bearer])?;
        ensure!(opened["session"].is_number(), "{opened}");
        Ok(opened)
    })?;
    let path = format!("/v1/kv/owned?session={}&seq=1", plain(&session["session"]));
    let answer = ask(
        port,
        &path,
        &["-X", "PUT", "-H", &bearer, "--data-binary", "by app"],
    )?;
    ensure!(answer["valid"] == true, "{answer}");
    Ok(())
}

/// Checks for everything that [`store_kv_owned`], [`store_kv`] and [`queue_offline_write`] stored.
pub fn check_kv(group: &Group) -> anyhow::Result<()> {
    check_restored_kv(group)?;
    let port = group.kv_member_ports()[1];
    let remembered = ask(port, "/v1/kv/remembered?blocking=true", &[])?;
    ensure!(remembered["value"] == "alone", "the outbox is lost: {remembered}");
    Ok(())
}

/// Checks for everything that [`store_kv_owned`] and [`store_kv`] stored. The write of [`queue_offline_write`] is in no backup.
pub fn check_restored_kv(group: &Group) -> anyhow::Result<()> {
    let port = group.kv_member_ports()[2];
    let has = |key: &str, value: &str| {
        let answer = ask(port, &format!("/v1/kv/{key}?blocking=true"), &[])?;
        ensure!(
            answer["valid"] == true && answer["value"] == value,
            "{key}: {answer}"
        );
        Ok(())
    };
    has("owned", "by app")?;
    for part in ["snapshot", "log"] {
        has(&format!("{part}/greeting"), "hello again")?;
        has(&format!("{part}/a%20key%2F%C3%BC"), "with a lifetime")?;
        has(&format!("{part}/leased"), "held")?;
        has(&format!("{part}/numbered"), "once")?;
        has(&format!("{part}/first"), "1")?;
        has(&format!("{part}/second"), "2")?;
        let binary = ask(port, &format!("/v1/kv/{part}/binary?blocking=true"), &[])?;
        ensure!(
            binary["encoding"] == "base64" && plain(&binary["value"]).starts_with("AAECAwQF"),
            "{binary}"
        );
        let gone = ask(port, &format!("/v1/kv/{part}/gone?blocking=true"), &[])?;
        ensure!(gone["valid"] == false, "what was deleted is back: {gone}");
    }
    let journal = ask(port, "/v1/journal/diary?blocking=true", &[])?;
    let entries = journal["entries"].as_array().map_or(0, Vec::len);
    // A group that is restored from a backup renumbers the entries.
    ensure!(entries == 2 && journal["index"].as_u64() >= Some(2), "{journal}");
    let extracted = post(port, "/v1/logs/server/extract?blocking=true", "one\ntwo\nthree\n")?;
    ensure!(
        extracted["valid"] == true && extracted["value"] == "",
        "records are handed out again: {extracted}"
    );
    Ok(())
}

/// A string without its quotes, a number as it is.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
