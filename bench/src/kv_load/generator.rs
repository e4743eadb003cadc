//! Generates closed-loop or fixed-rate load from a single thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use e2e::clock::now;
use e2e::latency::Latencies;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep_until, timeout};
use tonic::transport::Channel;

use super::grpc::{ask_etcd, ask_quorate};
use super::http::Http;
use super::{Operation, Request};

/// How many keys are in use.
pub(crate) const KEYS: u64 = 10_000;

/// A request without a response after this time is lost.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of connections that gRPC clients share: etcd's own benchmark spreads a thousand clients over a
/// hundred connections (`--conns=100 --clients=1000`).
const GRPC_CONNECTIONS_MAX: usize = 100;

/// The protocol used to talk to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// HTTP/1.1 and JSON, with a connection for each client.
    Http,
    /// Quorate's native gRPC API. Clients share connections.
    Grpc,
    /// etcd's gRPC API. Clients share connections.
    Etcd,
}

/// The parameters of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    /// Which operations the clients send.
    pub(crate) mix: Mix,
    /// Size of every value in bytes.
    pub(crate) value_bytes: usize,
    /// Number of clients, which is also the maximum number of requests in flight.
    pub(crate) clients: usize,
    /// When a request is sent.
    pub(crate) pace: Pace,
    /// Initial period whose responses are not counted.
    pub(crate) warm_up: Duration,
    /// What ends the load.
    pub(crate) until: Until,
}

/// A mix of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mix {
    /// Only this operation.
    Only(Operation),
    /// Equal shares of puts and linearizable gets.
    Half,
}

/// When a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Closed loop: a client sends its next request when it has the previous response.
    Closed,
    /// Open loop, at this many requests per second. If no client is free, the request waits, and the wait counts as
    /// latency.
    Open(u32),
}

/// What ends a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// This much time has passed since the warm-up.
    Time(Duration),
    /// This many requests were sent.
    Count(u64),
}

/// Results of a load.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outcome {
    /// Latencies of the correct responses after the warm-up.
    pub(crate) latencies: Latencies,
    /// Length of the measured period.
    pub(crate) seconds: f64,
    /// Number of correct responses, including those during the warm-up and after the end.
    pub(crate) right: u64,
    /// Number of wrong responses and gRPC errors, including those during the warm-up and after the end.
    pub(crate) wrong: u64,
    /// Number of requests that timed out, or whose HTTP/1.1 connection broke.
    pub(crate) lost: u64,
    /// Correct responses in each second since the first request.
    pub(crate) by_second: Vec<u64>,
}

impl Outcome {
    /// Correct responses per second.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a rate for display")]
    pub(crate) fn rate(&self) -> f64 {
        self.latencies.total() as f64 / self.seconds
    }
}

/// Runs a load against the servers at these loopback ports, spreading the clients evenly.
///
/// # Errors
/// When a server is unreachable at the start. Later failures are counted in the outcome.
pub(crate) fn run(protocol: Protocol, ports: &[u16], load: &Load) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    LocalSet::new().block_on(&runtime, async {
        let clients = connect(protocol, ports, load.clients).await?;
        let generator = Rc::new(Generator {
            load: *load,
            started: now(),
            sent: Cell::new(0),
            outcome: RefCell::default(),
        });
        let mut tasks = JoinSet::new();
        for client in clients {
            let generator = Rc::clone(&generator);
            tasks.spawn_local(async move { generator.drive(client).await });
        }
        tasks.join_all().await;
        let measured = match load.until {
            Until::Time(time) => time,
            Until::Count(_) => generator.started.elapsed().saturating_sub(load.warm_up),
        };
        Ok(Outcome {
            seconds: measured.as_secs_f64(),
            ..generator.outcome.take()
        })
    })
}

/// A client, which has one request in flight at a time.
enum Client {
    Http(Http),
    Grpc(Channel),
    Etcd(Channel),
}

async fn connect(protocol: Protocol, ports: &[u16], count: usize) -> anyhow::Result<Vec<Client>> {
    let (mut clients, ports) = (Vec::new(), ports.iter().cycle().take(count));
    let with_channel = match protocol {
        Protocol::Grpc => Client::Grpc,
        Protocol::Etcd => Client::Etcd,
        Protocol::Http => {
            for port in ports {
                clients.push(Client::Http(Http::connect(*port).await?));
            }
            return Ok(clients);
        }
    };
    let mut channels = Vec::new();
    for port in ports.take(GRPC_CONNECTIONS_MAX) {
        channels.push(
            Channel::from_shared(format!("http://127.0.0.1:{port}"))?
                .connect()
                .await?,
        );
    }
    Ok(channels
        .into_iter()
        .cycle()
        .take(count)
        .map(with_channel)
        .collect())
}

impl Client {
    /// Whether the response is the expected success, or `None` if the connection broke.
    async fn ask(&mut self, request: Request<'_>) -> Option<bool> {
        match self {
            Self::Http(http) => http.ask(request).await.ok(),
            Self::Grpc(channel) => Some(ask_quorate(channel.clone(), request).await),
            Self::Etcd(channel) => Some(ask_etcd(channel.clone(), request).await),
        }
    }
}

/// What the clients of a load share.
struct Generator {
    load: Load,
    started: Instant,
    sent: Cell<u64>,
    outcome: RefCell<Outcome>,
}

impl Generator {
    /// Sends requests through one client until the load is over.
    async fn drive(&self, mut client: Client) {
        // JSON needs no escapes for these characters.
        let characters = (b'!'..=b'~').filter(|byte| !br#"\""#.contains(byte));
        let mut value = Vec::from_iter(characters.cycle().take(self.load.value_bytes));
        while let Some((number, mut since)) = self.claim() {
            if since > now() {
                sleep_until(since.into()).await;
                // The timer is up to a millisecond late, which is not the server's latency.
                since = now();
            }
            let key = match self.load.until {
                // A load that fills a store takes all keys in turn, so that none is missing.
                Until::Count(_) => number,
                Until::Time(_) => rand::random(),
            };
            // The number at the beginning makes every value different.
            value[..16].copy_from_slice(format!("{number:016x}").as_bytes());
            let request = Request {
                operation: match self.load.mix {
                    Mix::Only(operation) => operation,
                    Mix::Half if rand::random() => Operation::Put,
                    Mix::Half => Operation::Get,
                },
                key: &format!("bench/{:08}", key % KEYS),
                value: &value,
            };
            match timeout(REQUEST_TIMEOUT, client.ask(request)).await {
                Ok(Some(true)) => self.count_right(since),
                Ok(Some(false)) => self.outcome.borrow_mut().wrong += 1,
                Ok(None) | Err(_) => self.outcome.borrow_mut().lost += 1,
            }
        }
    }

    /// Takes the next request, and returns its number and the time when it is due. `None` ends the load.
    fn claim(&self) -> Option<(u64, Instant)> {
        let (number, now) = (self.sent.get(), now());
        let due = match self.load.pace {
            Pace::Closed => now,
            Pace::Open(rate) => self.started + Duration::from_secs(number) / rate,
        };
        let is_over = match self.load.until {
            Until::Time(time) => due.max(now) >= self.started + self.load.warm_up + time,
            Until::Count(count) => number >= count,
        };
        if is_over {
            return None;
        }
        self.sent.set(number + 1);
        Some((number, due))
    }

    fn count_right(&self, since: Instant) {
        let (mut outcome, at) = (self.outcome.borrow_mut(), self.started.elapsed());
        outcome.right += 1;
        let second = usize::try_from(at.as_secs()).expect("a load lasts minutes");
        if outcome.by_second.len() <= second {
            outcome.by_second.resize(second + 1, 0);
        }
        outcome.by_second[second] += 1;
        let is_late = matches!(self.load.until, Until::Time(time) if at >= self.load.warm_up + time);
        // At a fixed rate, late responses are the ones that matter, so a request counts at the time when it was due.
        let counts = match self.load.pace {
            Pace::Closed => !is_late,
            Pace::Open(_) => true,
        };
        if counts && at >= self.load.warm_up {
            outcome.latencies.add(since.elapsed());
        }
    }
}
