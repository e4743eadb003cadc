//! Generates closed-loop or fixed-rate load from a single thread.

use std::collections::VecDeque;
use std::fmt;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use e2e::clock::now;
use e2e::latency::Latencies;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};

use super::grpc::{Api, Grpc};
use super::http::Http;
use super::wire::{Completion, Operation, Request, Wire};

/// How many keys are in use.
pub(crate) const KEYS: u64 = 10_000;

/// Maximum number of bytes read from a connection at a time.
const READ_BYTES: usize = 64 << 10;

/// How long to wait for outstanding responses after the last request.
const DRAIN: Duration = Duration::from_secs(10);

/// The longest sleep, so that the end of a phase is noticed.
const NAP: Duration = Duration::from_millis(20);

/// Number of connections that gRPC clients share: etcd's own benchmark spreads a thousand clients over a
/// hundred connections (`--conns=100 --clients=1000`).
const GRPC_CONNECTIONS_MAX: usize = 100;

/// The protocol used to talk to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// HTTP/1.1 and JSON, with a connection for each client.
    Http,
    /// gRPC, clients sharing connections.
    Grpc(Api),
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
    /// Number of wrong responses, including those during the warm-up and after the end.
    pub(crate) wrong: u64,
    /// Number of requests without a response.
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
/// When a server is unreachable, closes a connection, or violates the protocol.
pub(crate) fn run(protocol: Protocol, ports: &[u16], load: &Load) -> anyhow::Result<Outcome> {
    Generator::new(protocol, ports, load)?.run()
}

/// A request that awaits its response.
#[derive(Debug)]
struct InFlight {
    ticket: u32,
    since: Instant,
}

#[derive(Debug)]
struct Connection {
    socket: TcpStream,
    wire: Box<dyn Wire>,
    input: Vec<u8>,
    output: Vec<u8>,
    in_flight: Vec<InFlight>,
}

struct Generator<'a> {
    load: &'a Load,
    epoll: OwnedFd,
    connections: Vec<Connection>,
    /// The connection index of each idle client.
    free: VecDeque<usize>,
    chance: u64,
    key: String,
    value: Vec<u8>,
    /// Shared read buffer. A per-connection buffer would have to be zeroed before each read.
    read: Box<[u8]>,
    answered: Vec<Completion>,
    sent: u64,
    started: Instant,
    outcome: Outcome,
}

impl fmt::Debug for Generator<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Generator({} connections)", self.connections.len())
    }
}

impl<'a> Generator<'a> {
    fn new(protocol: Protocol, ports: &[u16], load: &'a Load) -> anyhow::Result<Self> {
        let count = match protocol {
            Protocol::Http => load.clients,
            Protocol::Grpc(_) => load.clients.min(GRPC_CONNECTIONS_MAX),
        };
        let epoll = epoll::create(CreateFlags::CLOEXEC).context("creating an epoll instance")?;
        let connect = |index: usize| -> anyhow::Result<Connection> {
            let port = ports[index % ports.len()];
            let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
                .with_context(|| format!("connecting to port {port}"))?;
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
            epoll::add(&epoll, &socket, EventData::new_u64(index as u64), EventFlags::IN)?;
            Ok(Connection {
                socket,
                wire: match protocol {
                    Protocol::Http => Box::new(Http::default()),
                    Protocol::Grpc(api) => Box::new(Grpc::new(api)),
                },
                input: Vec::new(),
                output: Vec::new(),
                in_flight: Vec::new(),
            })
        };
        let connections = (0..count).map(connect).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self {
            load,
            epoll,
            free: (0..load.clients).map(|client| client % count).collect(),
            connections,
            chance: 0x9e37_79b9_7f4a_7c15,
            key: String::new(),
            value: (b'!'..=b'~')
                .filter(|byte| !br#"\""#.contains(byte))
                .cycle()
                .take(load.value_bytes)
                .collect(),
            read: vec![0; READ_BYTES].into(),
            answered: Vec::new(),
            sent: 0,
            started: now(),
            outcome: Outcome::default(),
        })
    }

    fn run(mut self) -> anyhow::Result<Outcome> {
        self.started = now();
        loop {
            let is_over = self.is_over();
            if !is_over {
                self.send()?;
            }
            if is_over && self.free.len() == self.load.clients {
                break;
            }
            if is_over && self.idle_for() > DRAIN {
                self.outcome.lost = (self.load.clients - self.free.len()) as u64;
                break;
            }
            self.wait_and_hear()?;
        }
        if let Until::Time(time) = self.load.until {
            self.outcome.seconds = time.as_secs_f64();
        } else {
            let counted = self.started.elapsed().saturating_sub(self.load.warm_up);
            self.outcome.seconds = counted.as_secs_f64();
        }
        Ok(self.outcome)
    }

    fn is_over(&self) -> bool {
        match self.load.until {
            Until::Time(time) => self.started.elapsed() >= self.load.warm_up + time,
            Until::Count(count) => self.sent >= count,
        }
    }

    /// Time since the newest of the unanswered requests was sent.
    fn idle_for(&self) -> Duration {
        let all = self
            .connections
            .iter()
            .flat_map(|connection| &connection.in_flight);
        all.map(|one| one.since.elapsed()).min().unwrap_or_default()
    }

    /// Sends what is due.
    fn send(&mut self) -> anyhow::Result<()> {
        let left = match self.load.until {
            Until::Count(count) => count - self.sent,
            Until::Time(_) => u64::MAX,
        };
        match self.load.pace {
            Pace::Closed => {
                for _ in 0..left.min(self.free.len() as u64) {
                    self.send_one(now())?;
                }
            }
            Pace::Open(rate) => {
                while !self.free.is_empty() {
                    let due = self.started + Duration::from_secs_f64(self.due_after(rate));
                    if due > now() {
                        break;
                    }
                    self.send_one(due)?;
                }
            }
        }
        Ok(())
    }

    #[expect(clippy::cast_precision_loss, reason = "a count of requests")]
    fn due_after(&self, rate: u32) -> f64 {
        self.sent as f64 / f64::from(rate)
    }

    fn send_one(&mut self, since: Instant) -> anyhow::Result<()> {
        let index = self.free.pop_front().expect("the caller saw a free client");
        self.sent += 1;
        let drawn = self.draw();
        // A load that fills a store takes all keys in turn, so that none is missing.
        let key = match self.load.until {
            Until::Count(_) => self.sent,
            Until::Time(_) => drawn,
        };
        write_key(&mut self.key, key % KEYS);
        let operation = match self.load.mix {
            Mix::Only(operation) => operation,
            Mix::Half if drawn & (1 << 40) == 0 => Operation::Put,
            Mix::Half => Operation::Get,
        };
        // The number at the beginning makes every value different.
        let number = format!("{:016x}", self.sent);
        self.value[..16].copy_from_slice(number.as_bytes());
        let connection = &mut self.connections[index];
        let request = Request {
            operation,
            key: &self.key,
            value: &self.value,
        };
        let was_empty = connection.output.is_empty();
        let ticket = connection.wire.ask(request, &mut connection.output);
        connection.in_flight.push(InFlight { ticket, since });
        if was_empty {
            self.flush(index)?;
        }
        Ok(())
    }

    /// SplitMix64.
    fn draw(&mut self) -> u64 {
        self.chance = self.chance.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.chance ^ (self.chance >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn flush(&mut self, index: usize) -> anyhow::Result<()> {
        let connection = &mut self.connections[index];
        let mut written = 0;
        while written < connection.output.len() {
            match connection.socket.write(&connection.output[written..]) {
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error).context("writing to a server"),
            }
        }
        let was_blocked = written < connection.output.len();
        connection.output.drain(..written);
        let flags = if was_blocked {
            EventFlags::IN | EventFlags::OUT
        } else {
            EventFlags::IN
        };
        if was_blocked {
            epoll::modify(
                &self.epoll,
                &connection.socket,
                EventData::new_u64(index as u64),
                flags,
            )?;
        }
        Ok(())
    }

    fn wait_and_hear(&mut self) -> anyhow::Result<()> {
        let nap = match self.load.pace {
            Pace::Open(rate) if !self.free.is_empty() && !self.is_over() => {
                let due = self.started + Duration::from_secs_f64(self.due_after(rate));
                due.saturating_duration_since(now()).min(NAP)
            }
            _ => NAP,
        };
        let timeout = Timespec::try_from(nap).context("a short time")?;
        let mut events: Vec<Event> = Vec::with_capacity(256);
        match epoll::wait(
            &self.epoll,
            rustix::buffer::spare_capacity(&mut events),
            Some(&timeout),
        ) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("waiting for responses"),
        }
        for event in events {
            let (index, flags) = (event.data.u64(), event.flags);
            let index = usize::try_from(index)?;
            if flags.contains(EventFlags::OUT) {
                let socket = &self.connections[index].socket;
                epoll::modify(
                    &self.epoll,
                    socket,
                    EventData::new_u64(index as u64),
                    EventFlags::IN,
                )?;
                self.flush(index)?;
            }
            self.receive(index)?;
        }
        Ok(())
    }

    fn receive(&mut self, index: usize) -> anyhow::Result<()> {
        let connection = &mut self.connections[index];
        let read = match connection.socket.read(&mut self.read) {
            Ok(0) => bail!("a server closed a connection"),
            Ok(read) => read,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => 0,
            Err(error) => return Err(error).context("reading from a server"),
        };
        connection.input.extend_from_slice(&self.read[..read]);
        let taken = connection
            .wire
            .receive(&connection.input, &mut connection.output, &mut self.answered)?;
        connection.input.drain(..taken);
        let mut answered = std::mem::take(&mut self.answered);
        for answer in answered.drain(..) {
            self.count(index, answer)?;
        }
        self.answered = answered;
        if !self.connections[index].output.is_empty() {
            self.flush(index)?;
        }
        Ok(())
    }

    fn count(&mut self, index: usize, Completion { ticket, is_right }: Completion) -> anyhow::Result<()> {
        let in_flight = &mut self.connections[index].in_flight;
        let place = in_flight.iter().position(|one| one.ticket == ticket);
        ensure!(place.is_some(), "a response matches no request");
        let since = in_flight.swap_remove(place.unwrap_or_default()).since;
        self.free.push_back(index);
        if !is_right {
            self.outcome.wrong += 1;
            return Ok(());
        }
        self.outcome.right += 1;
        let at = self.started.elapsed();
        let second = usize::try_from(at.as_secs())?;
        if self.outcome.by_second.len() <= second {
            self.outcome.by_second.resize(second + 1, 0);
        }
        self.outcome.by_second[second] += 1;
        let is_late = matches!(self.load.until, Until::Time(time) if at >= self.load.warm_up + time);
        // At a fixed rate, late responses are the ones that matter, so a request counts at the time when it was due.
        let counts = match self.load.pace {
            Pace::Closed => !is_late,
            Pace::Open(_) => true,
        };
        if counts && at >= self.load.warm_up {
            self.outcome.latencies.add(since.elapsed());
        }
        Ok(())
    }
}

fn write_key(key: &mut String, number: u64) {
    use std::fmt::Write as _;
    key.clear();
    write!(key, "bench/{number:08}").expect("writing to a String cannot fail");
}
