//! The cases of `bench/run etcd` that etcd's load generator cannot produce alone: idle groups and watchers, long lists, and
//! a large store.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use e2e::clock::now;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use super::{Tools, words};
use crate::cost::{largest_anonymous_mib, largest_resident_mib, total_cpu_time, written_bytes};
use crate::results::{Recorder, Results};
use crate::store::{Kind, Store};

/// How long an idle group rests before it is measured, and how long it is measured.
const IDLE: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(10)];
/// The keys of one page of a list.
const PAGE_KEYS: i64 = 500;
/// Clients that fill a store. With more, etcd refuses large values because it falls behind in applying them.
pub(super) const FILLERS: [&str; 2] = ["--clients=100", "--conns=10"];
/// The longest put beside one `snapshot save` varies severalfold.
const SAVES: usize = 9;
/// How long a large store may take to serve again.
const RESTART_MAX: Duration = Duration::from_secs(120);

/// Measures the stores without clients, all in the same seconds.
pub(super) fn idle(stores: &[Store<'_>], results: &mut Results) -> anyhow::Result<()> {
    let cpu = |store: &Store<'_>| total_cpu_time(&store.pids);
    std::thread::sleep(IDLE[0]);
    let before = stores.iter().map(cpu).collect::<anyhow::Result<Vec<_>>>()?;
    std::thread::sleep(IDLE[1]);
    for (store, before) in stores.iter().zip(before) {
        results
            .of(store.kind.name(), "idle group")
            .add(
                "CPU time",
                "ms/s",
                (cpu(store)? - before).div_duration_f64(IDLE[1]) * 1e3,
            )
            .add("memory of a member", "MiB", largest_resident_mib(&store.pids)?);
    }
    Ok(())
}

/// Opens streams that each watch a key that is never written, spread over the members. They end when they are dropped.
pub(super) fn idle_watchers(store: &Store<'_>, count: usize) -> anyhow::Result<Vec<TcpStream>> {
    let watch = |(number, port): (usize, &u16)| {
        let key = BASE64_STANDARD.encode(format!("idle/{number}"));
        let body = format!(r#"{{"create_request":{{"key":"{key}"}}}}"#);
        let (mut stream, mut status) = (TcpStream::connect(("127.0.0.1", *port))?, [0; 12]);
        let request = format!(
            "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        stream.read_exact(&mut status)?;
        ensure!(status.ends_with(b"200"), "a watch was refused");
        Ok(stream)
    };
    (0..count).zip(store.members.iter().cycle()).map(watch).collect()
}

pub(super) fn runtime() -> anyhow::Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?)
}

pub(super) async fn client(port: u16) -> anyhow::Result<KvClient<Channel>> {
    let endpoint = Channel::from_shared(format!("http://127.0.0.1:{port}"))?;
    Ok(KvClient::new(endpoint.connect().await?))
}

pub(super) fn fill(keys: usize, value_bytes: usize) -> Vec<String> {
    let (keys, bytes) = (keys.to_string(), value_bytes.to_string());
    words(
        &["put", "--sequential-keys", "--key-space-size", &keys],
        &["--total", &keys, "--val-size", &bytes],
    )
}

/// Seconds that it takes to list a fresh store of this many keys in pages at one revision, as Kubernetes does.
pub(super) fn paged_list(tools: &Tools, kind: Kind<'_>, keys: usize) -> anyhow::Result<f64> {
    let store = kind.start(3)?;
    tools.load(&store, &super::MANY, &fill(keys, 100))?;
    list(store.leader, keys)
}

pub(super) fn list(port: u16, keys: usize) -> anyhow::Result<f64> {
    runtime()?.block_on(async {
        let (mut client, mut listed) = (client(port).await?.max_decoding_message_size(usize::MAX), 0);
        let mut request = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let began = now();
        loop {
            let page = client.range(request.clone()).await?.into_inner();
            listed += page.kvs.len();
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                ensure!(listed == keys, "{listed} of {keys} keys were listed");
                return Ok(began.elapsed().as_secs_f64());
            };
            request.key = [&last.key[..], &[0]].concat().into();
            request.revision = page.header.unwrap_or_default().revision;
        }
    })
}

/// Fills a fresh store with values of 10 KB, saves a snapshot beside a writer, and restarts all members.
pub(super) fn large_store(
    tools: &Tools,
    kind: Kind<'_>,
    keys: usize,
    mut figures: Recorder<'_>,
) -> anyhow::Result<()> {
    let (mut store, runtime) = (kind.start(3)?, runtime()?);
    let filled = tools.load(&store, &FILLERS, &fill(keys, 10_000))?;
    figures
        .add(
            "anonymous memory of a member",
            "MiB",
            largest_anonymous_mib(&store.pids)?,
        )
        .add(
            "resident memory of a member",
            "MiB",
            largest_resident_mib(&store.pids)?,
        );
    let longest_put_ms = beside_saves(tools, store.leader, &std::env::temp_dir())?;
    // By now, the snapshots that the load has caused are on the disk too.
    let written: u64 = store
        .pids
        .iter()
        .map(|pid| written_bytes(*pid))
        .sum::<anyhow::Result<_>>()?;
    let longest_put_tmpfs_ms = beside_saves(tools, store.leader, "/dev/shm".as_ref())?;
    // The writer has added one key.
    let leader = store.leader;
    let listing = std::thread::spawn(move || list(leader, keys + 1));
    let beside_list = runtime.block_on(longest_put(store.leader, || listing.is_finished()))?;
    listing.join().ok().context("listing")??;

    store.kill()?;
    let began = now();
    store.launch()?;
    let serving = async { tokio::time::timeout(RESTART_MAX, all_serve(&store.members)).await };
    runtime
        .block_on(serving)
        .context("waiting for the restarted members")?;
    figures
        .add(
            "restart after all were killed",
            "s",
            began.elapsed().as_secs_f64(),
        )
        .add("CPU time per put", "us", filled.cpu_us)
        .add("written to disk", "GB", written as f64 / 1e9)
        .add("longest put during `snapshot save`", "ms", longest_put_ms)
        .add(
            "longest put during `snapshot save` to a tmpfs",
            "ms",
            longest_put_tmpfs_ms,
        )
        .add(
            "longest put during a paged list",
            "ms",
            beside_list.as_secs_f64() * 1e3,
        );
    Ok(())
}

/// The longest put in milliseconds while `etcdctl` saves a snapshot below `directory`: the median of [`SAVES`].
fn beside_saves(tools: &Tools, port: u16, directory: &Path) -> anyhow::Result<f64> {
    let beside_save = |_| {
        let (mut save, place) = (tools.program("etcdctl"), tempfile::tempdir_in(directory)?);
        save.arg(format!("--endpoints=127.0.0.1:{port}"));
        save.args(["snapshot", "save"])
            .arg(place.path().join("snapshot.db"));
        let saving = std::thread::spawn(|| super::stdout_of(save));
        let longest = runtime()?.block_on(longest_put(port, || saving.is_finished()))?;
        saving.join().ok().context("saving a snapshot")??;
        Ok(longest)
    };
    let mut longest = (0..SAVES).map(beside_save).collect::<anyhow::Result<Vec<_>>>()?;
    longest.sort();
    Ok(longest[SAVES / 2].as_secs_f64() * 1e3)
}

pub(super) async fn longest_put(port: u16, is_over: impl Fn() -> bool) -> anyhow::Result<Duration> {
    let (mut client, mut longest) = (client(port).await?, Duration::ZERO);
    while !is_over() {
        let began = now();
        client
            .put(PutRequest {
                key: "probe".into(),
                ..PutRequest::default()
            })
            .await?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

/// Waits until each member has served a linearizable read.
pub(super) async fn all_serve(ports: &[u16]) {
    let read = async |port| {
        let probe = RangeRequest {
            key: "probe".into(),
            ..RangeRequest::default()
        };
        anyhow::Ok(client(port).await?.range(probe).await?)
    };
    for port in ports {
        while !matches!(
            tokio::time::timeout(Duration::from_secs(1), read(*port)).await,
            Ok(Ok(_))
        ) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
