//! `quorate-agent kv restore`: copies keys from an archived moment into the running store.
//!
//! It writes as an ordinary client, so rights and the quota apply, and watchers see each change. It uses etcd's API, which
//! takes any bytes as a key, and says which keys have a lease.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use backup::Part;
use base64::prelude::{BASE64_STANDARD as BASE64, Engine as _};
use cli::copy_back::{Action, CopyArgs, Tally};
use futures::{StreamExt, TryStreamExt, stream};
use kv_client::{CallOptions, Client};
use kv_core::{Blob, KvState, Span};
use serde_json::{Value, json};

/// When an archived key was to expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expiry {
    /// It was permanent.
    Never,
    /// By its own TTL, at this time in milliseconds since the Unix epoch.
    At(u64),
    /// With a lease.
    Lease,
}

/// A key, then and now.
#[derive(Default)]
struct Versions<'a> {
    archived: Option<(&'a Blob, Expiry)>,
    /// The revision of its last change; 0 if it does not exist.
    revision: u64,
    is_leased: bool,
}

pub(super) async fn run(
    client: &Client,
    keys: operator_api::config::GroupKeys,
    args: &CopyArgs,
) -> anyhow::Result<std::process::ExitCode> {
    let part = Part::read(
        &args.from,
        keys,
        args.names.clone(),
        cli::backup::scratch()?.path(),
    )
    .await?;
    let mut keys = list(client, args)
        .await
        .context("listing the keys; nothing was changed")?;
    for (key, value, expiry) in archived_keys(&part)? {
        keys.entry(key.to_vec()).or_default().archived = Some((value, expiry));
    }
    ensure!(!keys.is_empty(), "no key matches, at that moment or now");
    let steps = stream::iter(&keys).map(|(key, versions)| async move {
        let action = action(client, args, key, versions).await?;
        anyhow::Ok(action.map(|action| (base::bytes::escape(key).into_owned(), (action, (key, versions)))))
    });
    let steps: Vec<_> = steps.buffer_unordered(REQUESTS_AT_ONCE_MAX).try_collect().await?;
    let plan = args.preview(&part.describe(), steps.into_iter().flatten().collect())?;
    let writes = stream::iter(&plan)
        .map(|(name, (_, (key, versions)))| async move { (name, write(client, key, versions).await) });
    let (mut writes, mut tally) = (writes.buffer_unordered(REQUESTS_AT_ONCE_MAX), Tally::default());
    while let Some((name, outcome)) = writes.next().await {
        tally.add(name, outcome)?;
    }
    tally.conclude(&args.changes)
}

/// Each selected key of the archived moment with its value and its expiry, in key order.
fn archived_keys(part: &Part) -> anyhow::Result<impl Iterator<Item = (&[u8], &Blob, Expiry)>> {
    let (replay, names) = (part.replay(), part.names());
    let state: &KvState = replay
        .state()
        .context("the archive belongs to no key-value store")?;
    let pairs = state.scan(&Span::of_prefix(names.prefix().as_bytes()));
    let pairs = pairs.filter(|pair| names.matches(&String::from_utf8_lossy(pair.key())));
    Ok(pairs.map(|pair| {
        let expiry = match state.ends(&**pair.key()) {
            _ if state.is_leased(pair.key()) => Expiry::Lease,
            Some(log_ms) => Expiry::At(log_ms.saturating_add_signed(replay.wall_offset_ms())),
            None => Expiry::Never,
        };
        (&**pair.key(), pair.value(), expiry)
    }))
}

/// The selected keys that the store has now.
async fn list<'a>(client: &Client, args: &CopyArgs) -> anyhow::Result<BTreeMap<Vec<u8>, Versions<'a>>> {
    let (mut from, mut keys) = (args.names.prefix().as_bytes().to_vec(), BTreeMap::new());
    // No byte of UTF-8 is 0xff. For etcd, a zero byte is both the first key and the end of all.
    let mut end = from.clone();
    match end.last_mut() {
        Some(last) => *last += 1,
        None => (from, end) = (vec![0], vec![0]),
    }
    loop {
        let range = json!({"key": BASE64.encode(&from), "range_end": BASE64.encode(&end), "keys_only": true, "limit": PAGE_KEYS});
        let page = call(client, "range", &range).await?;
        for row in page["kvs"].as_array().into_iter().flatten() {
            let key = bytes(&row["key"])?;
            from = [&key[..], &[0]].concat();
            if args.names.matches(&String::from_utf8_lossy(&key)) {
                let versions = Versions {
                    archived: None,
                    revision: row["mod_revision"]
                        .as_str()
                        .context("a key has no revision")?
                        .parse()?,
                    is_leased: row["lease"].as_str().is_some_and(|lease| lease != "0"),
                };
                keys.insert(key, versions);
            }
        }
        if page["more"] != true {
            return Ok(keys);
        }
    }
}

/// What happens to a key; `None` if it has not changed.
async fn action(
    client: &Client,
    args: &CopyArgs,
    key: &[u8],
    versions: &Versions<'_>,
) -> anyhow::Result<Option<Action>> {
    Ok(Some(match versions.archived {
        // A leased key stands for a live client, such as the holder of a lock.
        _ if versions.is_leased => Action::Skip("it has a lease"),
        Some((_, Expiry::Lease)) => Action::Skip("it had a lease"),
        Some((_, Expiry::At(unix_ms))) if seconds_until(unix_ms) == 0 => Action::Skip("its TTL has ended"),
        None => args.action(false),
        Some(_) if versions.revision == 0 => Action::Create,
        Some((value, _)) => {
            let now = call(client, "range", &json!({"key": BASE64.encode(key)})).await?;
            if now["kvs"][0].is_object() && value.is(&bytes(&now["kvs"][0]["value"])?) {
                return Ok(None);
            }
            args.action(true)
        }
    }))
}

/// Gives a key its archived version, unless it has changed since it was listed.
async fn write(client: &Client, key: &[u8], versions: &Versions<'_>) -> anyhow::Result<()> {
    let is_done = if let Some((value, Expiry::At(unix_ms))) = versions.archived {
        // Only the native API has a key's own TTL, so such a key is text.
        let (key, seconds) = (str::from_utf8(key)?, seconds_until(unix_ms).max(1));
        let set = json!({"set": key, "value": BASE64.encode(value.read()), "encoding": "base64", "ttlSeconds": seconds});
        let transaction = json!({"compare": [{"key": key, "revision": versions.revision}], "then": [set]});
        let options = CallOptions::DEFAULT.within(TIMEOUT);
        let response = client.transact(&transaction.to_string(), options).await?;
        ensure!(!response.unknown && !response.timeout, NO_RESPONSE);
        response.valid
    } else {
        let key = BASE64.encode(key);
        let step = match versions.archived {
            Some((value, _)) => json!({"request_put": {"key": key, "value": BASE64.encode(value.read())}}),
            None => json!({"request_delete_range": {"key": key}}),
        };
        let unchanged = json!({"key": key, "target": "MOD", "result": "EQUAL", "mod_revision": versions.revision.to_string()});
        call(client, "txn", &json!({"compare": [unchanged], "success": [step]})).await?["succeeded"] == true
    };
    ensure!(is_done, "it has just changed, so it is left alone");
    Ok(())
}

async fn call(client: &Client, method: &str, request: &Value) -> anyhow::Result<Value> {
    let (route, request) = (format!("/v3/kv/{method}"), request.to_string());
    let response = tokio::time::timeout(TIMEOUT, client.etcd(&route, &request)).await;
    Ok(serde_json::from_str(&response.context(NO_RESPONSE)??)?)
}

/// The gateway omits empty bytes.
fn bytes(field: &Value) -> anyhow::Result<Vec<u8>> {
    Ok(BASE64.decode(field.as_str().unwrap_or_default())?)
}

fn seconds_until(unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(jiff::Timestamp::now().as_millisecond().unsigned_abs()) / 1000
}

const NO_RESPONSE: &str = "the store has not responded in time, so the outcome is unknown";
/// Long enough for a failover.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_KEYS: u32 = 1000;
const REQUESTS_AT_ONCE_MAX: usize = 32;
