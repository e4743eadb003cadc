//! Benchmark: Kubernetes with Quorate or etcd as its datastore, each with three members and fsync enabled.
//!
//! The pods are scheduled on a fake node, so that only the control plane and its datastore are measured.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{eventually, now};
use e2e::etcd::{Store, programs};
use e2e::kubernetes::{Cluster, DEADLINE, Proxy};
use e2e::program::{agent, source_root};
use parking_lot::Mutex;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::fake_node::FakeNode;
use crate::page::ResultWriter;
use crate::report::percentile;
use crate::results::{Layout, Results};

/// Starts pods on a Kubernetes with either store, and kills the store's leader while objects are written.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of new clusters for each store.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of pods to start in each cluster.
    #[arg(long, default_value_t = 1000)]
    pods: u64,
    /// How often the datastore's leader is killed in each cluster.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// Measures the cluster of KUBECONFIG and prints the result as JSON. The benchmark runs itself with this flag.
    #[arg(long, hide = true)]
    beside: bool,
    #[command(flatten)]
    writer: ResultWriter,
}

/// Name of the measured clusters, distinct from that of the test cluster.
const CLUSTER: &str = "stores";

/// Number of pods started before the measurement, to warm up the control plane.
const WARM_PODS: u64 = 50;

/// Number of concurrent writers, each updating one object in a loop.
const WRITERS: usize = 8;

/// Pause before retrying a write, since rejections return immediately.
const TRY_AGAIN: Duration = Duration::from_millis(5);

/// How long all members must be healthy and all writers succeed before the next leader is killed.
const HEALTHY_FOR: Duration = Duration::from_secs(2);

/// Endpoints of the datastore's members, in the network namespace of the cluster's host.
const MEMBERS: [&str; 3] = [
    "http://127.0.0.1:2380",
    "http://127.0.0.1:2381",
    "http://127.0.0.1:2382",
];

/// The namespace of all objects that this benchmark creates.
const NAMESPACE: &str = "default";

/// The results of one fresh cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Round {
    /// Pods started per second.
    pods_per_second: f64,
    /// 99th percentile latency of API server requests while the pods started, in milliseconds.
    request_p99_ms: f64,
    /// One entry for each kill of the datastore's leader.
    losses: Vec<WriteOutage>,
}

/// What writers saw when the store's leader was killed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WriteOutage {
    /// Time during which no write succeeded, in milliseconds.
    pause_ms: f64,
    /// Duration of the slowest write including its retries, in milliseconds.
    slowest_ms: f64,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    if arguments.beside {
        println!("{}", serde_json::to_string(&measure(&arguments)?)?);
        return Ok(());
    }
    let mut rounds = BTreeMap::<_, Vec<Round>>::new();
    for round in 0..arguments.rounds {
        // Alternate the order, so that neither store always runs on a warm machine.
        let mut stores = [Store::Quorate, Store::Etcd];
        stores.rotate_left(round % 2);
        for store in stores {
            let measured = on_new_cluster(store)?;
            println!("{}: {measured:?}", store.name());
            rounds.entry(store.name()).or_default().push(measured);
        }
    }
    arguments.writer.save("kubernetes", results(&rounds)?)
}

/// Summarizes the rounds of each store.
fn results(stores: &BTreeMap<&str, Vec<Round>>) -> anyhow::Result<Results> {
    let note = "`quorate-agent local` ran Quorate's members. Neither store used TLS between its members.";
    let mut results = Results::new(Layout::List, note);
    for (store, rounds) in stores {
        let median = |read: fn(&Round) -> f64| percentile(&Vec::from_iter(rounds.iter().map(read)), 0.5);
        results
            .of(store, "pod starts")
            .add("rate", "1/s", median(|round| round.pods_per_second))
            .add(
                "API request latency, p99",
                "ms",
                median(|round| round.request_p99_ms),
            );
        let losses = || rounds.iter().flat_map(|round| &round.losses);
        let pauses = Vec::from_iter(losses().map(|loss| loss.pause_ms));
        let slowest = Vec::from_iter(losses().map(|loss| loss.slowest_ms));
        results
            .of(store, "leader killed")
            .add("write outage, median", "ms", percentile(&pauses, 0.5))
            .add("write outage, max", "ms", percentile(&pauses, 1.0))
            .add("slowest write, median", "ms", percentile(&slowest, 0.5));
    }
    results.measurements = serde_json::to_value(stores)?;
    Ok(results)
}

/// Starts a cluster, runs this binary in its network namespace, and stops the cluster.
fn on_new_cluster(store: Store) -> anyhow::Result<Round> {
    let cluster = |words: &[&str]| -> anyhow::Result<Command> {
        let mut command = Command::new(source_root().join("e2e/cluster"));
        command.args(words).env("QUORATE_CLUSTER", CLUSTER);
        command.env("QUORATE_AGENT", agent()?);
        command.env("QUORATE_ETCD", programs()?.join("etcd"));
        command.stderr(Stdio::inherit());
        Ok(command)
    };
    let owner = std::process::id().to_string();
    stdout_of(cluster(&[
        "up",
        "--store",
        store.name(),
        "--durable",
        "--owner",
        &owner,
    ])?)?;
    let program = std::env::current_exe().context("finding this binary")?;
    let mut beside = cluster(&["shell"])?;
    beside.arg(program).args(std::env::args_os().skip(1));
    let output = stdout_of({
        beside.arg("--beside");
        beside
    })?;
    stdout_of(cluster(&["down"])?)?;
    let last = output.lines().last().unwrap_or_default();
    serde_json::from_str(last).with_context(|| format!("no results in {output}"))
}

/// Runs a command, which must succeed, and returns its standard output.
fn stdout_of(mut command: Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn measure(arguments: &Arguments) -> anyhow::Result<Round> {
    let cluster = Cluster::connect()?;
    let _node = FakeNode::start(&cluster)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .context("starting threads")?;
    let api = Arc::new(Proxy::start(&cluster)?);
    eventually("the proxy responds", DEADLINE, || {
        runtime.block_on(api.get("/readyz")).map(drop)?;
        Ok(())
    })?;
    let pods = Pods {
        api: &api,
        runtime: &runtime,
    };
    pods.start("warm", WARM_PODS)?;
    let before = pods.request_times()?;
    let begun = now();
    pods.start("measured", arguments.pods)?;
    let seconds = begun.elapsed().as_secs_f64();
    let after = pods.request_times()?;
    Ok(Round {
        pods_per_second: arguments.pods as f64 / seconds,
        request_p99_ms: quantile(&before, &after, 0.99).context("the API server had no requests")? * 1e3,
        losses: lose_leaders(&cluster, &api, &runtime, arguments.kills)?,
    })
}

/// Creates pods on the fake node.
struct Pods<'a> {
    api: &'a Proxy,
    runtime: &'a Runtime,
}

impl Pods<'_> {
    /// Starts `count` pods and waits until all are running.
    fn start(&self, name: &str, count: u64) -> anyhow::Result<()> {
        let deployments = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments");
        let labels = json!({"app": name});
        let deployment = json!({
            "metadata": {"name": name},
            "spec": {"replicas": count, "selector": {"matchLabels": labels}, "template": {
                "metadata": {"labels": labels},
                "spec": {"nodeSelector": FakeNode::selector(), "containers": [{"name": "none", "image": "none"}]},
            }},
        });
        self.runtime
            .block_on(self.api.send(Method::POST, &deployments, &deployment))?;
        eventually("all pods run", DEADLINE, || {
            let text = self.read(&format!("{deployments}/{name}"))?;
            let now: Value = serde_json::from_str(&text).context("reading a deployment")?;
            let ready = &now["status"]["readyReplicas"];
            ensure!(ready == count, "{ready} of {count}");
            Ok(())
        })
    }

    fn read(&self, path: &str) -> anyhow::Result<String> {
        Ok(self
            .runtime
            .block_on(async { self.api.get(path).await?.text().await })?)
    }

    fn request_times(&self) -> anyhow::Result<LatencyHistogram> {
        Ok(times(&self.read("/metrics")?))
    }
}

/// Cumulative histogram of request durations since the API server started.
type LatencyHistogram = BTreeMap<Duration, f64>;

/// Parses the histogram from the API server's metrics, ignoring long-running requests such as watches.
fn times(metrics: &str) -> LatencyHistogram {
    let mut times = LatencyHistogram::new();
    for line in metrics.lines() {
        let Some((labels, count)) = line
            .strip_prefix("apiserver_request_duration_seconds_bucket{")
            .and_then(|rest| rest.rsplit_once("} "))
        else {
            continue;
        };
        let label = |name: &str| {
            let mut all = labels.split(',');
            all.find_map(|label| label.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
        };
        let lasts = ["WATCH", "WATCHLIST", "CONNECT"]
            .map(Some)
            .contains(&label("verb"));
        let most = label("le").and_then(|most| most.parse::<f64>().ok());
        if let (false, Some(most), Ok(count)) = (lasts, most, count.parse::<f64>()) {
            // The last bucket is unbounded.
            let most = Duration::try_from_secs_f64(most).unwrap_or(Duration::MAX);
            *times.entry(most).or_default() += count;
        }
    }
    times
}

/// The latency quantile, in seconds, of the requests between two scrapes. Interpolates linearly within a bucket, as
/// Prometheus does.
fn quantile(before: &LatencyHistogram, after: &LatencyHistogram, part: f64) -> Option<f64> {
    let new = |(most, count): (&Duration, &f64)| {
        let former = before.get(most).copied().unwrap_or_default();
        (*most, count - former)
    };
    let all = after.iter().next_back().map(new)?.1;
    let wanted = all * part;
    let (mut least, mut fewer) = (0.0, 0.0);
    for (most, count) in after.iter().map(new).filter(|_| all > 0.0) {
        if count >= wanted {
            let share = (wanted - fewer) / (count - fewer);
            let is_last = most == Duration::MAX;
            return Some(if is_last {
                least
            } else {
                least + (most.as_secs_f64() - least) * share
            });
        }
        (least, fewer) = (most.as_secs_f64(), count);
    }
    None
}

/// A write that succeeded, possibly after retries.
#[derive(Clone, Copy)]
struct Write {
    writer: usize,
    begun: Instant,
    done: Instant,
}

/// Kills the datastore's leader several times while objects are written.
fn lose_leaders(
    cluster: &Cluster,
    api: &Arc<Proxy>,
    runtime: &Runtime,
    kills: usize,
) -> anyhow::Result<Vec<WriteOutage>> {
    let (writes, stop) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
    let mut writers = JoinSet::new();
    for number in 0..WRITERS {
        let (api, writes, stop) = (api.clone(), writes.clone(), stop.clone());
        writers.spawn_on(write_on(api, number, writes, stop), runtime.handle());
    }
    let mut losses = Vec::new();
    let mut since = await_healthy(runtime, &writes)?;
    for _ in 0..kills {
        cluster.lab(&["lose-leader"])?;
        let next = await_healthy(runtime, &writes)?;
        losses.push(loss(&writes.lock(), since, next).context("nothing was written")?);
        since = next;
    }
    stop.store(true, Ordering::Relaxed);
    runtime.block_on(writers.join_all());
    Ok(losses)
}

/// Updates one object in a loop.
async fn write_on(api: Arc<Proxy>, number: usize, writes: Arc<Mutex<Vec<Write>>>, stop: Arc<AtomicBool>) {
    let maps = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
    let name = format!("written-{number}");
    let map = json!({"metadata": {"name": name}});
    while api.send(Method::POST, &maps, &map).await.is_err() {
        tokio::time::sleep(TRY_AGAIN).await;
    }
    let path = format!("{maps}/{name}");
    let mut value = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        value += 1;
        let change = json!({"data": {"value": value.to_string()}});
        let begun = now();
        while api.send(Method::PATCH, &path, &change).await.is_err() {
            tokio::time::sleep(TRY_AGAIN).await;
        }
        writes.lock().push(Write {
            writer: number,
            begun,
            done: now(),
        });
    }
}

/// Waits until all members and all writers have been healthy for a while, and returns that moment.
fn await_healthy(runtime: &Runtime, writes: &Mutex<Vec<Write>>) -> anyhow::Result<Instant> {
    eventually("all members of the datastore are healthy", DEADLINE, || {
        for member in MEMBERS {
            let health =
                runtime.block_on(async { reqwest::get(format!("{member}/health")).await?.text().await })?;
            ensure!(health.contains(r#""health":"true""#), "{member}: {health}");
        }
        Ok(())
    })?;
    // The API server may still be waiting for a response from the killed leader.
    let whole = now();
    eventually("all objects are written again", DEADLINE, || {
        let writes = writes.lock();
        let new = writes.iter().filter(|write| write.begun > whole);
        let writers: BTreeSet<_> = new.map(|write| write.writer).collect();
        ensure!(
            writers.len() == WRITERS,
            "of {WRITERS} writers only {writers:?} succeeded"
        );
        Ok(())
    })?;
    std::thread::sleep(HEALTHY_FOR);
    Ok(now())
}

/// Computes the write outage and the slowest write between `since` and `until`.
fn loss(writes: &[Write], since: Instant, until: Instant) -> Option<WriteOutage> {
    let mut seen: Vec<_> = writes
        .iter()
        .filter(|write| write.done > since && write.done <= until)
        .collect();
    seen.sort_by_key(|write| write.done);
    let gaps = seen.windows(2).map(|pair| pair[1].done - pair[0].done);
    let took = seen.iter().map(|write| write.done - write.begun);
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    Some(WriteOutage {
        pause_ms: ms(gaps.max()?),
        slowest_ms: ms(took.max()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics(slow_writes: u32) -> String {
        let bucket = "apiserver_request_duration_seconds_bucket";
        format!(
            "{bucket}{{component=\"apiserver\",verb=\"PUT\",le=\"0.1\"}} 10\n\
             {bucket}{{component=\"apiserver\",verb=\"PUT\",le=\"0.2\"}} {slow_writes}\n\
             {bucket}{{component=\"apiserver\",verb=\"PUT\",le=\"+Inf\"}} {slow_writes}\n\
             {bucket}{{component=\"apiserver\",verb=\"WATCH\",le=\"+Inf\"}} 9000\n\
             apiserver_request_total{{verb=\"PUT\"}} 7\n"
        )
    }

    #[test]
    fn quantile_covers_the_requests_between_two_scrapes() {
        let (before, after) = (times(&metrics(10)), times(&metrics(30)));
        let half = quantile(&before, &after, 0.5).unwrap();
        assert!((half - 0.15).abs() < 1e-9, "{half}");
        assert_eq!(quantile(&after, &after, 0.5), None);
    }

    #[test]
    fn pause_is_the_longest_time_without_any_success() {
        let start = now();
        let write = |begun, done| {
            let at = |ms| start + Duration::from_millis(ms);
            Write {
                writer: 0,
                begun: at(begun),
                done: at(done),
            }
        };
        let writes = [
            write(0, 10),
            write(5, 400),
            write(10, 20),
            write(20, 410),
            write(420, 900),
        ];
        let seen = loss(&writes, start, start + Duration::from_millis(500)).unwrap();
        assert!(
            (seen.pause_ms - 380.0).abs() < 1e-6 && (seen.slowest_ms - 395.0).abs() < 1e-6,
            "{seen:?}"
        );
    }
}
