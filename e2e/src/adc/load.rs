//! Workloads for a swarm of users: broadcast and private messages, with their throughput and latency.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};

use super::Swarm;
use super::swarm::Phase;
use crate::clock::now;
use crate::latency::Latencies;

/// How long to wait for messages in flight when a measurement ends.
const DRAIN_WITHIN: Duration = Duration::from_secs(120);

/// Digits of a message's sequence number and send time, as in `BMSG AAAB m00000001_0000000000001234`. In a `DMSG` they
/// follow the second SID.
const NUMBER_DIGITS: usize = 8;
const TIME_DIGITS: usize = 16;

/// How fast messages were delivered.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rate {
    /// Deliveries (one message to one user) per second.
    pub per_second: f64,
    /// Median delivery latency, in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile of the delivery latency, in milliseconds.
    pub p99_ms: f64,
    /// All delivery latencies.
    #[serde(skip)]
    pub delays: Latencies,
}

impl Rate {
    fn new(deliveries: u64, took: Duration, delays: Latencies) -> Self {
        #[expect(clippy::cast_precision_loss, reason = "a count far below 2^52")]
        let per_second = deliveries as f64 / took.as_secs_f64();
        Self {
            per_second,
            p50_ms: delays.percentile_ms(0.5),
            p99_ms: delays.percentile_ms(0.99),
            delays,
        }
    }
}

/// Measures broadcasts. `window` messages are in flight at any time, each until the last of `readers` has received it.
pub fn broadcast(
    swarm: &mut Swarm,
    readers: &[usize],
    window: usize,
    lasts: Duration,
) -> anyhow::Result<Rate> {
    broadcast_beside(swarm, readers, window, lasts, &mut Probes::new(0, 0))
}

/// Like [`broadcast`], but runs until all probes have finished.
pub fn broadcast_beside(
    swarm: &mut Swarm,
    readers: &[usize],
    window: usize,
    lasts: Duration,
    probes: &mut Probes,
) -> anyhow::Result<Rate> {
    let is_reader = marks(swarm.len(), readers);
    let mut left: Vec<usize> = Vec::new();
    let (mut delays, mut deliveries, mut finished) = (Latencies::default(), 0, 0);
    let started = now();
    loop {
        probes.turn()?;
        let continues = started.elapsed() < lasts || !probes.is_over();
        while continues && left.len() - finished < window {
            let from = readers[left.len() * 7919 % readers.len()];
            let line = format!("BMSG {} {}\n", swarm.sid(from), stamp(left.len(), swarm.clock()));
            left.push(readers.len());
            swarm.send(from, line.as_bytes());
        }
        if finished == left.len() {
            break;
        }
        swarm.turn(Duration::from_millis(20), &mut |user, line, clock| {
            let Some((number, sent)) = read_stamp(line, b"BMSG", 10) else {
                return;
            };
            if let Some(left) = left.get_mut(number)
                && is_reader[user]
            {
                delays.add(Duration::from_micros(clock.saturating_sub(sent)));
                deliveries += 1;
                *left = left.saturating_sub(1);
                finished += usize::from(*left == 0);
            }
        })?;
        ensure!(
            started.elapsed() < lasts + DRAIN_WITHIN,
            "{} messages never reached all users",
            left.len() - finished
        );
    }
    Ok(Rate::new(deliveries, started.elapsed(), delays))
}

/// Connections that send nothing, like those of port scanners.
#[derive(Debug)]
pub struct Probes {
    to: SocketAddr,
    left: usize,
    open: VecDeque<Socket>,
}

/// How many probes are open at a time, and how many are opened at each call of [`Probes::turn`].
const PROBES_OPEN: usize = 200;
const PROBES_AT_ONCE: usize = 20;

impl Probes {
    /// Prepares `count` probes of a port of loopback.
    #[must_use]
    pub fn new(port: u16, count: usize) -> Self {
        Self {
            to: (Ipv4Addr::LOCALHOST, port).into(),
            left: count,
            open: VecDeque::new(),
        }
    }

    /// Whether all probes have been opened and closed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.left == 0 && self.open.is_empty()
    }

    /// Opens the next probes, and closes the oldest ones.
    pub fn turn(&mut self) -> anyhow::Result<()> {
        for _ in 0..PROBES_AT_ONCE {
            if self.left == 0 || self.open.len() >= PROBES_OPEN {
                self.open.pop_front();
            }
            if self.left > 0 {
                self.left -= 1;
                let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))
                    .context("creating a socket")?;
                socket.set_nonblocking(true).context("preparing a socket")?;
                match socket.connect(&self.to.into()) {
                    Err(error)
                        if error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) =>
                    {
                        return Err(error).context("probing");
                    }
                    _ => self.open.push_back(socket),
                }
            }
        }
        Ok(())
    }
}

/// Measures private messages, with `window` of them in flight at any time.
pub fn relay(swarm: &mut Swarm, window: usize, lasts: Duration) -> anyhow::Result<Rate> {
    let count = swarm.len();
    let (mut delays, mut delivered, mut sent) = (Latencies::default(), 0_u64, 0_usize);
    let started = now();
    loop {
        let continues = started.elapsed() < lasts;
        while continues && sent as u64 - delivered < window as u64 {
            let from = sent * 7919 % count;
            let to = (from + 1 + sent % (count - 1)) % count;
            let line = format!(
                "DMSG {0} {1} {2} PM{0}\n",
                swarm.sid(from),
                swarm.sid(to),
                stamp(sent, swarm.clock())
            );
            swarm.send(from, line.as_bytes());
            sent += 1;
        }
        if delivered == sent as u64 {
            break;
        }
        swarm.turn(Duration::from_millis(20), &mut |_, line, clock| {
            if let Some((_, sent)) = read_stamp(line, b"DMSG", 15) {
                delays.add(Duration::from_micros(clock.saturating_sub(sent)));
                delivered += 1;
            }
        })?;
        ensure!(
            started.elapsed() < lasts + DRAIN_WITHIN,
            "{} messages never arrived",
            sent as u64 - delivered
        );
    }
    Ok(Rate::new(delivered, started.elapsed(), delays))
}

/// How users were affected when the hub or one of its members was killed.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailoverImpact {
    /// Number of users that were disconnected.
    pub cut: usize,
    /// The longest gap in a continuous chat, as seen by users that stayed connected.
    pub silence_of_others_ms: Option<f64>,
    /// Time until all users were logged in again.
    pub all_back_ms: f64,
    /// Time until a chat message reached all users.
    pub all_chat_ms: f64,
}

/// Interval between chat messages during a failure, much shorter than any noticeable outage.
const CHAT_EVERY: Duration = Duration::from_millis(20);

/// Injects a failure with `strike` during a continuous chat, and waits until all users are back and receive it.
pub fn survive(
    swarm: &mut Swarm,
    within: Duration,
    strike: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<FailoverImpact> {
    let count = swarm.len();
    let mut chat = Chat::new(count);
    swarm.returning = true;
    // Start the chat before the failure.
    let quiet = now();
    while quiet.elapsed() < Duration::from_millis(500) {
        chat.turn(swarm)?;
    }
    let losses = swarm.losses;
    chat.begin(swarm);
    let started = now();
    strike()?;
    let mut back = None;
    loop {
        chat.turn(swarm)?;
        if back.is_none() && swarm.normal == count && chat.is_felt(swarm, losses) {
            back = Some(started.elapsed());
            chat.last_number_before_all_were_back = chat.number;
        }
        if let Some(back) = back
            && chat.reached_all(count)
        {
            swarm.returning = false;
            return Ok(FailoverImpact {
                cut: chat.cut.iter().filter(|cut| **cut).count(),
                silence_of_others_ms: chat.silence_ms(),
                all_back_ms: back.as_secs_f64() * 1e3,
                all_chat_ms: started.elapsed().as_secs_f64() * 1e3,
            });
        }
        ensure!(
            started.elapsed() < within,
            "{} of {count} users are back after {:.0} s",
            swarm.normal,
            within.as_secs_f64()
        );
    }
}

/// A continuous chat, and when each user last received a message of it.
struct Chat {
    number: usize,
    last_line: Option<Instant>,
    heard_at: Vec<u64>,
    longest: Vec<u64>,
    cut: Vec<bool>,
    /// For each message sent since all users were back: its number, and how many users it reached.
    reached: Vec<(usize, usize)>,
    last_number_before_all_were_back: usize,
    began: u64,
}

impl Chat {
    fn new(count: usize) -> Self {
        Self {
            number: 0,
            last_line: None,
            heard_at: vec![0; count],
            longest: vec![0; count],
            cut: vec![false; count],
            reached: Vec::new(),
            last_number_before_all_were_back: usize::MAX,
            began: 0,
        }
    }

    /// Starts measuring the gaps between messages for each user.
    fn begin(&mut self, swarm: &Swarm) {
        self.began = swarm.clock();
        self.heard_at.fill(self.began);
        self.longest.fill(0);
    }

    fn turn(&mut self, swarm: &mut Swarm) -> anyhow::Result<()> {
        if self.last_line.is_none_or(|at| at.elapsed() >= CHAT_EVERY) {
            self.last_line = Some(now());
            self.say(swarm);
        }
        let (heard_at, longest, reached) = (&mut self.heard_at, &mut self.longest, &mut self.reached);
        let after = self.last_number_before_all_were_back;
        swarm.turn(Duration::from_millis(5), &mut |user, line, clock| {
            let Some((number, _)) = read_stamp(line, b"BMSG", 10) else {
                return;
            };
            longest[user] = longest[user].max(clock.saturating_sub(heard_at[user]));
            heard_at[user] = clock;
            if number > after
                && let Some((_, count)) = reached.iter_mut().find(|(of, _)| *of == number)
            {
                *count += 1;
            }
        })?;
        if self.began > 0 {
            for user in 0..self.cut.len() {
                self.cut[user] |= swarm.phase(user) != Phase::Normal;
            }
        }
        Ok(())
    }

    /// Sends a chat message from a logged-in user.
    fn say(&mut self, swarm: &mut Swarm) {
        let count = swarm.len();
        let start = self.number * 7919 % count;
        let from = (start..count)
            .chain(0..start)
            .find(|user| swarm.phase(*user) == Phase::Normal);
        let Some(from) = from else { return };
        self.number += 1;
        if self.number > self.last_number_before_all_were_back {
            self.reached.push((self.number, 0));
        }
        let line = format!("BMSG {} {}\n", swarm.sid(from), stamp(self.number, swarm.clock()));
        swarm.send(from, line.as_bytes());
    }

    /// Whether the failure has taken effect: a connection has closed, or half a second has passed.
    fn is_felt(&self, swarm: &Swarm, losses: u64) -> bool {
        swarm.losses > losses || swarm.clock() > self.began + 500_000
    }

    fn reached_all(&self, count: usize) -> bool {
        self.reached.iter().any(|(_, reached)| *reached == count)
    }

    #[expect(clippy::cast_precision_loss, reason = "microseconds far below 2^52")]
    fn silence_ms(&self) -> Option<f64> {
        let of_others = self.longest.iter().zip(&self.cut).filter(|(_, cut)| !**cut);
        of_others
            .map(|(longest, _)| *longest)
            .max()
            .map(|micros| micros as f64 / 1e3)
    }
}

fn marks(count: usize, marked: &[usize]) -> Vec<bool> {
    let mut marks = vec![false; count];
    for user in marked {
        marks[*user] = true;
    }
    marks
}

fn stamp(number: usize, clock: u64) -> String {
    format!("m{number:0NUMBER_DIGITS$}_{clock:0TIME_DIGITS$}")
}

/// The number and the time that a message carries at `at`.
fn read_stamp(line: &[u8], fourcc: &[u8], at: usize) -> Option<(usize, u64)> {
    if line.get(..4)? != fourcc {
        return None;
    }
    let text = line.get(at..at + 2 + NUMBER_DIGITS + TIME_DIGITS)?;
    let digits = |part: &[u8]| {
        part.iter().try_fold(0_u64, |value, byte| {
            byte.is_ascii_digit().then(|| value * 10 + u64::from(byte - b'0'))
        })
    };
    let number = digits(text.get(1..=NUMBER_DIGITS)?)?;
    Some((usize::try_from(number).ok()?, digits(&text[NUMBER_DIGITS + 2..])?))
}

/// Total resident memory of these processes, in bytes.
pub fn resident(pids: &[u32]) -> anyhow::Result<u64> {
    pids.iter()
        .map(|pid| crate::process::resident_bytes(*pid).context("reading a hub's memory"))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_are_read_where_they_stand() {
        let line = format!("DMSG AAAB AAAC {} PMAAAB", stamp(42, 123_456));
        assert_eq!(read_stamp(line.as_bytes(), b"DMSG", 15), Some((42, 123_456)));
        assert_eq!(read_stamp(line.as_bytes(), b"BMSG", 10), None);
        assert_eq!(read_stamp(b"BMSG AAAB hello", b"BMSG", 10), None);
    }
}
