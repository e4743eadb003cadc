//! Members limited to 300 MiB, with a store of 30 MB, survive the largest legal requests from 100 slow clients, on every front
//! end. `QUORATE_LOAD_SEED` and `QUORATE_LOAD_SECONDS` choose another or a longer load.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use data_encoding::BASE64;
use e2e::clock::{DEADLINE, eventually_slowly};
use e2e::group::pid;
use e2e::process::peak_resident_bytes;
use e2e::{Group, Setup, setting};
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const MEMORY_BYTES: u64 = 300 << 20;
const CLIENTS: u64 = 100;
/// The default `valueBytesMax`.
const VALUE_BYTES: usize = 3 << 19;
/// Half of the store is in the largest values, and half in small ones.
const LARGE_KEYS: usize = 10;
const SMALL_KEYS: usize = 15_000;
const SMALL_BYTES: usize = 1000;
/// Client send and read rates in bytes per second, from almost nothing to above the minimum that a busy member demands.
const RATES: [u32; 4] = [1 << 10, 200 << 10, 2 << 20, 16 << 20];
const CHUNK_BYTES: usize = 32 << 10;

#[derive(Clone)]
struct Call {
    /// The HTTP method, or `GRPC` for a gRPC call.
    method: &'static str,
    path: String,
    body: Bytes,
}

fn http(method: &'static str, path: &str, body: impl Into<Bytes>) -> Call {
    let (path, body) = (path.to_owned(), body.into());
    Call { method, path, body }
}

fn grpc(path: &str, message: &[u8]) -> Call {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    http("GRPC", path, [&[0], &length[..], message].concat())
}

/// A length-delimited field of protobuf.
fn field(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![tag << 3 | 2], content.as_ref().len());
    while length >= 0x80 {
        bytes.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    bytes.push(length.to_le_bytes()[0]);
    [&bytes, content.as_ref()].concat()
}

fn list() -> Call {
    grpc(
        "/etcdserverpb.KV/Range",
        &[field(1, "k/"), field(2, "k0")].concat(),
    )
}

/// Stores the small keys from `first` on, 128 at a time.
fn store_small(first: usize) -> Call {
    let set = |number| json!({"set": format!("k/s/{number:05}"), "value": "v".repeat(SMALL_BYTES)});
    let steps: Vec<_> = (first..SMALL_KEYS.min(first + 128)).map(set).collect();
    http(
        "POST",
        "/v1/txn?timeoutMs=30000",
        json!({ "then": steps }).to_string(),
    )
}

fn etcd_calls(value: &str) -> Vec<Call> {
    let all = [field(1, "k/"), field(2, "k0")].concat();
    let all_json = json!({"key": BASE64.encode(b"k/"), "range_end": BASE64.encode(b"k0"), "prev_kv": true});
    let put = [field(1, "k/l/0"), field(2, value), vec![4 << 3, 1]].concat();
    let put_json =
        json!({"key": BASE64.encode(b"k/l/1"), "value": BASE64.encode(value.as_bytes()), "prev_kv": true});
    let txn = |lists| [field(2, field(2, &put)), field(2, field(1, &all)).repeat(lists)].concat();
    // Removes 100 small keys, which another call stores again.
    let delete = [field(1, "k/s/00000"), field(2, "k/s/00100"), vec![3 << 3, 1]].concat();
    vec![
        list(),
        grpc("/etcdserverpb.KV/Put", &put),
        grpc("/etcdserverpb.KV/Txn", &txn(15)),
        grpc("/etcdserverpb.KV/Txn", &txn(127)),
        grpc("/etcdserverpb.KV/DeleteRange", &delete),
        grpc(
            "/etcdserverpb.Watch/Watch",
            &field(1, [&all[..], &[6 << 3, 1]].concat()),
        ),
        grpc("/etcdserverpb.Maintenance/Snapshot", b""),
        http("POST", "/v3/kv/range", all_json.to_string()),
        http("POST", "/v3/kv/put", put_json.to_string()),
        http(
            "POST",
            "/v3/watch",
            json!({ "create_request": all_json }).to_string(),
        ),
    ]
}

fn native_calls(value: &str) -> Vec<Call> {
    let patient = |method, path: &str, body: String| http(method, &format!("{path}timeoutMs=10000"), body);
    let get = |number| json!({"get": format!("k/l/{}", number % LARGE_KEYS)});
    let gets = json!({"then": (0..128).map(get).collect::<Vec<_>>()}).to_string();
    // JSON escapes each of these bytes as six.
    let escaped = "\u{1}".repeat(VALUE_BYTES);
    let swap = json!({"oldValue": escaped, "newValue": escaped}).to_string();
    let log = format!("{}\n", "r".repeat(99)).repeat(VALUE_BYTES / 100);
    vec![
        store_small(0),
        patient("PUT", "/v1/kv/k/l/2?", escaped),
        patient("GET", "/v1/kv/k/l/2?", String::new()),
        patient("GET", "/v1/kv?prefix=k/s&limit=1000&", String::new()),
        patient("POST", "/v1/kv/k/l/2/swap?", swap),
        patient("POST", "/v1/txn?", gets.clone()),
        patient("POST", "/v1/journal/j?", value.to_owned()),
        patient("GET", "/v1/journal/j?", String::new()),
        patient("POST", "/v1/logs/s/extract?", log),
        http("GET", "/v1/watch/k/", ""),
        http("POST", "/v1/bus/b/publish", value.to_owned()),
        http("GET", "/v1/bus/b/subscribe", ""),
        grpc(
            "/quorate.kv.v1.Kv/Set",
            &[field(1, "k/l/3"), field(2, value)].concat(),
        ),
        grpc("/quorate.kv.v1.Kv/Get", &field(1, "k/l/3")),
        grpc("/quorate.kv.v1.Kv/Transact", &field(1, gets)),
        grpc("/quorate.kv.v1.Kv/Watch", &field(1, "k/")),
        grpc("/quorate.kv.v1.Kv/Subscribe", &field(1, "b")),
    ]
}

impl Call {
    /// Sends the call on a new connection and reads the response, both at `rate` bytes per second. Passes the status to
    /// `seen`, and returns it with the size of the response. gRPC status codes are offset by 1000.
    async fn send(&self, port: u16, rate: u32, seen: impl FnOnce(u16)) -> anyhow::Result<(u16, usize)> {
        let pace = move |bytes: usize| sleep(Duration::from_secs(bytes as u64) / rate);
        let whole = self.body.clone();
        let starts = stream::iter((0..whole.len()).step_by(CHUNK_BYTES));
        let chunks = starts.then(move |start| {
            let chunk = whole.slice(start..whole.len().min(start + CHUNK_BYTES));
            async move {
                pace(start.min(CHUNK_BYTES)).await;
                Ok::<_, Infallible>(Frame::data(chunk))
            }
        });
        let body = StreamBody::new(chunks.boxed());
        let socket = TokioIo::new(TcpStream::connect(("127.0.0.1", port)).await?);
        let mut connection = JoinSet::new();
        let response = if self.method == "GRPC" {
            let (mut sender, driver) = http2::handshake(TokioExecutor::new(), socket).await?;
            connection.spawn(driver);
            let request = hyper::Request::post(format!("http://member{}", self.path));
            sender
                .send_request(request.header("content-type", "application/grpc").body(body)?)
                .await?
        } else {
            let (mut sender, driver) = http1::handshake(socket).await?;
            connection.spawn(driver);
            let request = hyper::Request::builder().method(self.method).uri(&self.path);
            let request = request
                .header("host", "member")
                .header("content-length", self.body.len());
            sender.send_request(request.body(body)?).await?
        };
        let status = match response.headers().get("grpc-status") {
            Some(code) => 1000 + code.to_str()?.parse::<u16>()?,
            None => response.status().as_u16(),
        };
        seen(status);
        let (mut body, mut bytes, mut paced) = (response.into_body(), 0, 0);
        while let Some(frame) = body.frame().await {
            bytes += frame?.data_ref().map_or(0, Bytes::len);
            if bytes - paced >= 8 * CHUNK_BYTES {
                pace(bytes - paced).await;
                paced = bytes;
            }
        }
        Ok((status, bytes))
    }
}

/// The number of responses for each path and status.
type Statuses = Mutex<BTreeMap<(String, u16), u64>>;

/// Makes random calls forever, abandoning each after a few seconds at most.
async fn client(mut rng: StdRng, ports: Vec<u16>, calls: Arc<[Call]>, statuses: Arc<Statuses>) {
    loop {
        let call = &calls[rng.random_range(0..calls.len())];
        let (port, rate) = (
            ports[rng.random_range(0..ports.len())],
            RATES[rng.random_range(0..RATES.len())],
        );
        let count = |status| {
            *statuses
                .lock()
                .unwrap()
                .entry((call.path.clone(), status))
                .or_default() += 1
        };
        // A member may refuse a call, or cut its connection.
        let limit = Duration::from_secs(rng.random_range(2..12));
        timeout(limit, call.send(port, rate, count)).await.ok();
    }
}

#[test]
fn members_with_300_mib_survive_the_largest_requests_of_100_slow_clients() {
    let seed = setting("QUORATE_LOAD_SEED", 1_u64).unwrap();
    let seconds = setting("QUORATE_LOAD_SECONDS", 15).unwrap();
    let group = Setup::kv().local().unwrap();
    let (ports, members) = (group.kv_member_ports(), limit_memory(&group));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    let served = |call: &Call, port: u16| {
        eventually_slowly(&call.path, DEADLINE, || {
            let sent = runtime.block_on(async { timeout(DEADLINE, call.send(port, u32::MAX, drop)).await });
            let (status, bytes) = sent??;
            ensure!(status == 200, "status {status}");
            Ok(bytes)
        })
        .unwrap()
    };
    let value = "v".repeat(VALUE_BYTES);
    let store_large = |number| {
        http(
            "PUT",
            &format!("/v1/kv/k/l/{number}?timeoutMs=30000"),
            value.clone(),
        )
    };
    for call in (0..LARGE_KEYS)
        .map(store_large)
        .chain((0..SMALL_KEYS).step_by(128).map(store_small))
    {
        served(&call, ports[0]);
    }
    served(&list(), ports[0]);

    let calls: Arc<[Call]> = [etcd_calls(&value), native_calls(&value)].concat().into();
    let (statuses, mut clients) = (Arc::<Statuses>::default(), JoinSet::new());
    for number in 0..CLIENTS {
        let rng = StdRng::seed_from_u64(seed.wrapping_mul(CLIENTS).wrapping_add(number));
        clients.spawn_on(
            client(rng, ports.clone(), calls.clone(), statuses.clone()),
            runtime.handle(),
        );
    }
    runtime.block_on(async { sleep(Duration::from_secs(seconds)).await });
    for port in &ports {
        served(
            &http("PUT", "/v1/kv/small?timeoutMs=10000", "while the load lasts"),
            *port,
        );
    }
    runtime.block_on(clients.shutdown());

    let statuses = statuses.lock().unwrap();
    println!("seed {seed}: {statuses:?}");
    for member in members {
        let peak = peak_resident_bytes(member).context("a member has ended").unwrap();
        println!("member {member} needed {} MiB at most", peak >> 20);
        assert!(peak <= MEMORY_BYTES);
    }
    // Expected failures: too slow, out of memory budget, no quorum in time, and gRPC's `DeadlineExceeded`,
    // `ResourceExhausted` and `Unavailable`. Any other status indicates a bad request.
    let is_expected = |status: &u16| [200, 408, 503, 504, 1004, 1008, 1014].contains(status);
    assert!(statuses.keys().all(|(_, status)| is_expected(status)));
    for port in ports {
        assert!(served(&list(), port) > 30_000_000);
    }
}

/// Makes allocations fail beyond [`MEMORY_BYTES`], and returns the members' process ids.
fn limit_memory(group: &Group) -> Vec<u32> {
    // The limit counts the untouched stacks of the threads that a member starts for each CPU.
    let stacks = (std::thread::available_parallelism()
        .unwrap()
        .get()
        .saturating_sub(2) as u64)
        * (2 << 20);
    let bytes = Some(MEMORY_BYTES + stacks);
    let members = group
        .statuses()
        .into_iter()
        .map(|status| pid(&status.unwrap()).unwrap());
    let limit = |member: &u32| {
        let limit = Rlimit {
            current: bytes,
            maximum: bytes,
        };
        prlimit(Pid::from_raw(member.cast_signed()), Resource::Data, limit).unwrap();
    };
    members.inspect(limit).collect()
}
