//! `quorate-agent kv restore`: copies keys from an archived moment into the running store.
//!
//! It writes as an ordinary client, so rights and the quota apply, and watchers see each change.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use backup::Part;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::{StreamExt, stream};
use kv_client::{CallOptions, Client};
use serde_json::json;

use crate::copy_back::{Action, CopyArgs, Plan, Tally};

/// The revision that a key has now, or 0, and the value that it gets, if any.
type Write<'a> = (u64, Option<&'a [u8]>);

pub(super) async fn run(client: &Client, args: &CopyArgs) -> anyhow::Result<()> {
    let part = Part::read(&args.from, args.names.clone(), crate::backup::scratch()?.path()).await?;
    let plan = plan(client, args, &part).await?;
    ensure!(
        !plan.is_empty() || part.keys()?.next().is_some(),
        "no key matches, at that moment or now"
    );
    let plan = args.preview(&part.describe(), plan)?;
    let writes =
        stream::iter(&plan).map(|(key, (_, change))| async move { (key, write(client, key, *change).await) });
    let (mut writes, mut tally) = (writes.buffer_unordered(WRITES_AT_ONCE_MAX), Tally::default());
    while let Some((key, outcome)) = writes.next().await {
        tally.add(key, outcome)?;
    }
    tally.conclude()?;
    let binary = part
        .keys()?
        .filter(|(key, _)| str::from_utf8(key).is_err())
        .count();
    ensure!(
        binary == 0,
        "{binary} keys are not UTF-8, which this command cannot write: restore a whole group, and copy them with an etcd client"
    );
    Ok(())
}

async fn plan<'a>(client: &Client, args: &CopyArgs, part: &'a Part) -> anyhow::Result<Plan<Write<'a>>> {
    let mut former = BTreeMap::from_iter(
        part.keys()?
            .filter_map(|(key, value)| Some((str::from_utf8(key).ok()?, value))),
    );
    let (mut plan, mut after) = (Plan::new(), None);
    loop {
        let page = client
            .range(args.names.prefix(), after.as_deref(), Some(PAGE_KEYS), TERMS)
            .await?;
        ensure!(!page.timeout, "listing the keys timed out: nothing was changed");
        for row in page.items {
            let (key, revision) = row
                .key
                .clone()
                .zip(row.revision)
                .context("the store listed a key without its revision")?;
            let step = match former.remove(&*key) {
                None if args.names.matches(&key) => Some((args.action(false), (revision, None))),
                Some(Some(value)) if value != row.bytes() => {
                    Some((args.action(true), (revision, Some(value))))
                }
                Some(None) => Some((EXPIRING, (revision, None))),
                _ => None,
            };
            plan.extend(step.map(|step| (key, step)));
            after = row.key;
        }
        if !page.more {
            break;
        }
    }
    plan.extend(former.into_iter().map(|(key, value)| {
        (
            key.to_owned(),
            (value.map_or(EXPIRING, |_| Action::Create), (0, value)),
        )
    }));
    Ok(plan)
}

async fn write(client: &Client, key: &str, (revision, value): Write<'_>) -> anyhow::Result<()> {
    let step = match value {
        Some(value) => json!({"set": key, "value": BASE64_STANDARD.encode(value), "encoding": "base64"}),
        None => json!({"delete": key}),
    };
    let transaction = json!({"compare": [{"key": key, "revision": revision}], "then": [step]});
    let response = client.transact(&transaction.to_string(), TERMS).await?;
    ensure!(
        !response.unknown,
        "the outcome is unknown, because the store has lost its quorum"
    );
    ensure!(!response.timeout, "the write timed out");
    ensure!(
        response.valid,
        "a client has just changed it, so it is left alone"
    );
    Ok(())
}

/// Such a key stands for a live client, such as the holder of a lock. A copy would never expire.
const EXPIRING: Action = Action::Skip("it had a TTL or a lease");
/// Long enough for a failover.
const TERMS: CallOptions = CallOptions::DEFAULT.within(Duration::from_secs(10));
/// The most that the store lists at once.
const PAGE_KEYS: u32 = 1000;
const WRITES_AT_ONCE_MAX: usize = 32;
