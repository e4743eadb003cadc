//! The cases of `bench/run etcd` in which the MVCC history counts: reads at an old revision, and a member's rejoin.

use std::time::Duration;

use anyhow::ensure;
use e2e::process::signal;
use etcd_api::etcdserverpb::request_op::Request;
use etcd_api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use rustix::process::Signal;

use super::scale::{FILLERS, all_serve, client, fill, runtime};
use super::{MANY, Tools, words};
use crate::cost::{peak_anonymous_mib, total_cpu_time};
use crate::store::Kind;

/// The reads of one transaction: one less than etcd allows.
pub(super) const OLD_READS: usize = 127;
/// CPU time is counted in steps of 10 ms, so the transaction is repeated.
const REPEATS: u32 = 300;
/// Bytes that are written for each key while a member is away. Both stores then have discarded the log that it needs.
const MISSED_BYTES_PER_KEY: usize = 400;
/// etcd keeps 5,000 entries, and takes a snapshot every 10,000.
const MISSED_PUTS_MIN: usize = 20_000;
const REJOIN_MAX: Duration = Duration::from_secs(300);

/// The members' CPU time in milliseconds for a transaction that reads keys as they were before this many changes.
pub(super) fn old_reads(tools: &Tools, kind: Kind<'_>, changes: usize) -> anyhow::Result<f64> {
    let (store, runtime) = (kind.start(3)?, runtime()?);
    let keys = Vec::from_iter((0..OLD_READS).map(|number| format!("old/{number}")));
    let put_all = async |value: &'static str| {
        let (mut client, mut revision) = (client(store.leader).await?, 0);
        for key in &keys {
            let put = PutRequest {
                key: key.clone().into(),
                value: value.into(),
                ..PutRequest::default()
            };
            revision = client
                .put(put)
                .await?
                .into_inner()
                .header
                .unwrap_or_default()
                .revision;
        }
        anyhow::Ok(revision)
    };
    let revision = runtime.block_on(put_all("old"))?;
    tools.load(&store, &MANY, &super::puts(changes))?;
    runtime.block_on(put_all("new"))?;
    let read = |key: &String| RequestOp {
        request: Some(Request::RequestRange(RangeRequest {
            key: key.clone().into(),
            revision,
            ..RangeRequest::default()
        })),
    };
    let txn = TxnRequest {
        success: keys.iter().map(read).collect(),
        ..TxnRequest::default()
    };
    let cpu = || total_cpu_time(&store.pids);
    runtime.block_on(async {
        let (mut client, before) = (client(store.leader).await?, cpu()?);
        for _ in 0..REPEATS {
            let done = client.txn(txn.clone()).await?.into_inner();
            ensure!(done.responses.len() == OLD_READS, "{done:?}");
        }
        Ok(((cpu()? - before) / REPEATS).as_secs_f64() * 1e3)
    })
}

/// The peak anonymous memory, in MiB, of a follower that has this many keys of 100 bytes, and gets a snapshot after a pause.
pub(super) fn rejoin(tools: &Tools, kind: Kind<'_>, keys: usize) -> anyhow::Result<f64> {
    let (store, runtime) = (kind.start(3)?, runtime()?);
    tools.load(&store, &MANY, &fill(keys, 100))?;
    let (port, pid) = store.follower()?;
    runtime.block_on(all_serve(&[port]));
    signal(pid, Signal::STOP)?;
    let missed = (keys * MISSED_BYTES_PER_KEY / 10_000)
        .max(MISSED_PUTS_MIN)
        .to_string();
    let puts = words(
        &["put", "--key-size=9", "--val-size=10000"],
        &["--total", &missed],
    );
    tools.load(&store, &FILLERS, &puts)?;
    signal(pid, Signal::CONT)?;
    let caught_up = async { tokio::time::timeout(REJOIN_MAX, all_serve(&[port])).await };
    let ((), peak) = peak_anonymous_mib(&[pid], || Ok(runtime.block_on(caught_up)?))?;
    ensure!(
        store.has_received_snapshot(port)?,
        "the follower has caught up from the log"
    );
    Ok(peak)
}
