//! What only etcd's API stores: keys that are not UTF-8, versions, leases with a chosen id, and a compaction.

use anyhow::{Context, ensure};
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::kv::post;
use crate::Group;

/// The longest TTL of a lease: ten years.
const TTL_SECONDS: u64 = 315_360_000;
/// Where the data lies when the group is stopped, and the id of the lease there.
const PARTS: [(&str, &str); 2] = [("snapshot", "7001"), ("log", "7002")];

fn call(port: u16, method: &str, request: &Value) -> anyhow::Result<Value> {
    post(port, &format!("/v3/{method}"), &request.to_string())
}

fn key(part: &str, name: &[u8]) -> String {
    BASE64.encode(&[b"etcd/", part.as_bytes(), b"/", name].concat())
}

fn value(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}

/// Stores one of everything under `etcd/PART/`, where `part` is `snapshot` or `log`.
pub fn store_etcd(port: u16, part: &str) -> anyhow::Result<()> {
    let (_, lease) = PARTS
        .iter()
        .find(|(name, _)| *name == part)
        .context("an unknown part")?;
    let put = |name: &[u8], text| json!({ "key": key(part, name), "value": value(text) });
    call(port, "lease/grant", &json!({ "ID": lease, "TTL": TTL_SECONDS }))?;
    let first = call(port, "kv/put", &put(b"\xff\x00", "first"))?;
    let revision = &first["header"]["revision"];
    call(port, "kv/compaction", &json!({ "revision": revision }))?;
    call(port, "kv/put", &put(b"gone", "x"))?;
    let mut leased = put(b"\xff\x00", "second");
    leased["lease"] = json!(lease);
    let transaction = json!({
        "compare": [{ "key": key(part, b"\xff\x00"), "target": "VERSION", "result": "EQUAL", "version": 1 }],
        "success": [
            { "request_put": leased },
            { "request_range": { "key": key(part, b""), "range_end": key(part, b"\xff\xff") } },
            { "request_delete_range": { "key": key(part, b"gone") } },
        ],
    });
    let response = call(port, "kv/txn", &transaction)?;
    ensure!(response["succeeded"] == true, "{response}");
    Ok(())
}

/// The one key that [`store_etcd`] left of a part.
fn stored_key(port: u16, part: &str) -> anyhow::Result<Value> {
    let range = json!({ "key": key(part, b""), "range_end": key(part, b"\xff\xff") });
    let found = call(port, "kv/range", &range)?;
    ensure!(
        found["count"] == "1" && found["kvs"][0]["key"] == key(part, b"\xff\x00"),
        "{part}: {found}"
    );
    Ok(found["kvs"][0].clone())
}

/// Checks for the keys and leases that [`store_etcd`] stored.
pub fn check_etcd(group: &Group) -> anyhow::Result<()> {
    let port = group.kv_member_ports()[0];
    for (part, lease) in PARTS {
        let found = stored_key(port, part)?;
        ensure!(
            found["value"] == value("second") && found["version"] == "2" && found["lease"] == lease,
            "{part}: {found}"
        );
        let lives = call(port, "lease/timetolive", &json!({ "ID": lease }))?;
        let granted = lives["grantedTTL"].as_str().and_then(|ttl| ttl.parse().ok());
        ensure!(granted == Some(TTL_SECONDS), "{part}: {lives}");
    }
    Ok(())
}

/// Grants a lease at this port, attaches a key to it in a transaction that also reads a large value, and revokes it.
pub fn use_lease(port: u16) -> anyhow::Result<()> {
    let lease = call(port, "lease/grant", &json!({ "TTL": TTL_SECONDS }))?["ID"].clone();
    let (leased, large) = (key("lease", b"key"), value(&"x".repeat(20_000)));
    let steps = json!([
        { "request_put": { "key": leased, "value": large, "lease": lease } },
        { "request_range": { "key": leased } },
    ]);
    let response = call(port, "kv/txn", &json!({ "success": steps }))?;
    let read = &response["responses"][1]["response_range"]["kvs"][0];
    ensure!(read["value"] == large && read["lease"] == lease, "{response}");
    call(port, "lease/revoke", &json!({ "ID": lease }))?;
    let found = call(port, "kv/range", &json!({ "key": leased }))?;
    ensure!(found["kvs"].is_null(), "the key outlives its lease");
    Ok(())
}
