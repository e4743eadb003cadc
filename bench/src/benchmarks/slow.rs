//! Availability with slow disks, slow links, starved CPUs and one sick member: the three services beside etcd, all with default options.

mod sick;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::clock::{eventually_slowly, now};
use e2e::machines::{Machines, address};
use e2e::namespace::run_isolated;
use e2e::slow::{Throttle, slow_links, with_slow_disk};
use e2e::{Setup, Site as _, curl};
use operator_api::ServiceKind;

use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::report::{percentile, write_json};
use crate::results::{Layout, OURS, Results};

/// The requests before the kill, and again after the pause, and the time between two.
const REQUESTS: u32 = 20;
const INTERVAL: Duration = Duration::from_millis(400);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// During a failover, requests are this far apart, plus a twentieth of the pause so far.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// A group that takes longer to start or to fail over does not serve.
const START_MAX: Duration = Duration::from_secs(150);
const PAUSE_MAX: Duration = Duration::from_secs(45);

/// Measures successful requests and the pause after a leader kill, on slow machines.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The delays of each flush, in milliseconds.
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000")]
    flushes: Vec<u64>,
    /// The round trips between members, in milliseconds.
    #[arg(long, value_delimiter = ',', default_value = "1,100,500")]
    round_trips: Vec<u64>,
    /// Measures only the cases whose names contain this text. May be repeated.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// The kills in each case without a sick member. The pause is their median.
    #[arg(long, default_value = "1")]
    kills: NonZeroUsize,
    /// The [`Trial`] that this process runs in namespaces of its own, as JSON.
    #[arg(long, hide = true)]
    trial: Option<String>,
    #[command(flatten)]
    writer: ResultWriter,
}

/// The servers that are measured. etcd is the peer of `kv`.
const SERVERS: [&str; 4] = ["etcd", "kv", "tftp", "adc"];

/// What one server's clients saw.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    /// The share of successful requests, in percent. Half are sent before the kill, and half after the pause.
    served: f64,
    /// From the leader's kill until a request that was sent after it succeeded; `None` if none did.
    pause_seconds: Option<f64>,
}

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
enum Condition {
    Quiet,
    /// The flush and the round trip in milliseconds.
    Delayed([u64; 2]),
    Starved,
    Sick(sick::Sickness),
}

/// One server under one condition.
#[derive(serde::Serialize, serde::Deserialize)]
struct Trial {
    /// `None` is etcd.
    service: Option<ServiceKind>,
    condition: Condition,
    kills: usize,
    etcd: PathBuf,
    outcome: PathBuf,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    if let Some(trial) = &arguments.trial {
        let trial: Trial = serde_json::from_str(trial)?;
        return run_isolated(&[], || write_json(&trial.outcome, &trial.measure()?));
    }
    let mut conditions = vec![("quiet LAN".to_owned(), Condition::Quiet)];
    for flush in &arguments.flushes {
        for round_trip in &arguments.round_trips {
            let name = format!("flush {flush} ms, round trip {round_trip} ms");
            conditions.push((name, Condition::Delayed([*flush, *round_trip])));
        }
    }
    conditions.push(("starved CPUs".to_owned(), Condition::Starved));
    conditions.extend(sick::CASES.map(|(name, sickness)| (name.to_owned(), Condition::Sick(sickness))));
    let is_wanted = |name: &str| arguments.only.iter().any(|text| name.contains(text));
    conditions.retain(|(name, _)| arguments.only.is_empty() || is_wanted(name));
    let note = format!("{DEPLOYED} etcd's used no TLS.");
    let mut results = Results::new(Layout::Grid, note);
    for (name, condition) in conditions {
        let outcomes = outcomes(condition, arguments.kills.get())?;
        println!("{name}: {outcomes:.2?}");
        for (server, outcome) in SERVERS.into_iter().zip(outcomes) {
            let (server, service) = if server == "etcd" {
                (server, "kv")
            } else {
                (OURS, server)
            };
            results.of(server, &name).add(service, "%", outcome.served).add(
                service,
                "s",
                outcome.pause_seconds,
            );
        }
    }
    arguments.writer.save("slow", results)
}

/// Measures all servers at the same time, so that they meet the same machine.
fn outcomes(condition: Condition, kills: usize) -> anyhow::Result<Vec<Outcome>> {
    let (place, etcd) = (tempfile::tempdir()?, e2e::etcd::programs()?.join("etcd"));
    let measure = &|server: &str| -> anyhow::Result<Outcome> {
        let service = serde_json::from_value(server.into()).ok();
        let trial = Trial {
            service,
            condition,
            kills,
            etcd: etcd.clone(),
            outcome: place.path().join(server),
        };
        let option = OsString::from(format!("--trial={}", serde_json::to_string(&trial)?));
        run_isolated(
            &Vec::from_iter(std::env::args_os().skip(1).chain([option])),
            || Ok(()),
        )?;
        Ok(serde_json::from_slice(&std::fs::read(&trial.outcome)?)?)
    };
    scope(|threads| {
        let servers = if let Condition::Sick(_) = condition {
            &SERVERS[..2]
        } else {
            &SERVERS
        };
        let trials = Vec::from_iter(
            servers
                .iter()
                .map(|server| threads.spawn(move || measure(server))),
        );
        trials
            .into_iter()
            .map(|trial| trial.join().ok().context("a trial panicked")?)
            .collect()
    })
}

impl Trial {
    fn measure(&self) -> anyhow::Result<Outcome> {
        let mut machines = Setup::of(self.service.unwrap_or(ServiceKind::Kv))
            .client_network()
            .connect()?;
        let _links = self
            .delays()
            .map(|[_, round_trip]| slow_links(&machines, round_trip))
            .transpose()?;
        let mut throttles = Vec::new();
        for number in 1..=3 {
            throttles.push(self.start_slow(&mut machines, number)?);
            // The members are not paused in step.
            sleep(Duration::from_millis(67));
        }
        let mut outcome = Outcome::default();
        let measured = match self.condition {
            Condition::Sick(sickness) => self.fail_over_sick(&mut machines, sickness, &mut outcome),
            _ => self.fail_over(&mut machines, &mut throttles, &mut outcome),
        };
        if let Err(error) = measured {
            eprintln!(
                "{:?} does not serve: {error:#}\n{}",
                self.service,
                machines.logs()
            );
        }
        Ok(outcome)
    }

    /// The delay of a flush, and the round trip.
    fn delays(&self) -> Option<[Duration; 2]> {
        match self.condition {
            Condition::Delayed(delays) => Some(delays.map(Duration::from_millis)),
            _ => None,
        }
    }

    fn start_slow(&self, machines: &mut Machines, number: usize) -> anyhow::Result<Throttle> {
        self.start(machines, number, self.delays().map(|[flush, _]| flush))?;
        let is_starved = matches!(self.condition, Condition::Starved);
        Ok(Throttle::start(
            Some(machines.agent(number)?.pid()).filter(|_| is_starved),
        ))
    }

    fn fail_over(
        &self,
        machines: &mut Machines,
        throttles: &mut [Throttle],
        outcome: &mut Outcome,
    ) -> anyhow::Result<()> {
        let (mut pauses, halves) = (Vec::new(), 2.0 * self.kills as f64);
        for _ in 0..self.kills {
            let follower = eventually_slowly("the group serves", START_MAX, || {
                let leader = self.leader(machines)?;
                if self.service == Some(ServiceKind::Tftp) {
                    machines.at(leader).client()?.write("file", "content")?;
                }
                self.request(machines, leader % 3 + 1).map(|()| leader % 3 + 1)
            })?;
            outcome.served += served(&|| self.request(machines, follower)) / halves;
            let leader = eventually_slowly("a member leads", PAUSE_MAX, || self.leader(machines))?;
            machines.agent(leader)?.signal(rustix::process::Signal::KILL)?;
            let request = || self.request(machines, leader % 3 + 1);
            pauses.push(pause(&request).context("no request succeeds after the kill")?);
            outcome.served += served(&request) / halves;
            throttles[leader - 1] = self.start_slow(machines, leader)?;
        }
        eprintln!("{:?} paused for {pauses:.2?}", self.service);
        outcome.pause_seconds = percentile(&pauses, 0.5).map(|pause| pause.as_secs_f64());
        Ok(())
    }

    fn start(&self, machines: &mut Machines, number: usize, flush: Option<Duration>) -> anyhow::Result<()> {
        let program = match (self.service, flush) {
            (Some(_), None) => return machines.start_configured(number),
            (Some(_), Some(flush)) => return machines.start_with_slow_disk(number, flush),
            (None, None) => vec![self.etcd.clone().into()],
            (None, Some(flush)) => with_slow_disk(self.etcd.clone(), flush),
        };
        let peer = |number| format!("http://{}:2380", address(number));
        let cluster = [1, 2, 3]
            .map(|number| format!("m{number}={}", peer(number)))
            .join(",");
        let (peer, client) = (peer(number), client_address(machines, number)?);
        let line = format!(
            "--name m{number} --data-dir /var/lib/quorate/etcd --initial-cluster {cluster} --listen-peer-urls {peer} \
             --initial-advertise-peer-urls {peer} --listen-client-urls http://{client} --advertise-client-urls http://{client}"
        );
        machines.start_program(number, &program, &Vec::from_iter(line.split(' ')))
    }

    fn leader(&self, machines: &Machines) -> anyhow::Result<usize> {
        let mut leader = None;
        for number in 1..=3 {
            let client = client_address(machines, number)?;
            let leads = match self.service {
                Some(service) => {
                    let status = e2e::Admin::new()?.status_at(&format!(
                        "{}:{}",
                        client.ip(),
                        service.local_admin_port()
                    ))?;
                    ensure!(e2e::group::detail(&status)?.ready, "member {number} is not ready");
                    status.leads()
                }
                None => curl(format!("http://{client}/metrics"))
                    .text()?
                    .contains("\netcd_server_is_leader 1"),
            };
            leader = leader.or(leads.then_some(number));
        }
        leader.context("no member leads")
    }

    /// A put or a login at `member`, or a download at the virtual IP.
    fn request(&self, machines: &Machines, member: usize) -> anyhow::Result<()> {
        let (client, member) = (
            machines.client()?.within(REQUEST_TIMEOUT),
            client_address(machines, member)?,
        );
        match self.service {
            Some(ServiceKind::Tftp) => ensure!(client.has("file", "content")?, "the file differs"),
            Some(ServiceKind::Adc) => drop(
                client
                    .at(member)
                    .read(&format!("guest{}", rand::random::<u32>()))?,
            ),
            _ => put(member, REQUEST_TIMEOUT)?,
        }
        Ok(())
    }
}

/// A put through etcd's API.
fn put(member: SocketAddr, within: Duration) -> anyhow::Result<()> {
    let put = curl(format!("http://{member}/v3/kv/put")).post(r#"{"key":"YQ=="}"#);
    let (status, text) = put.args(["-m", &within.as_secs().to_string()]).response()?;
    ensure!(status == 200, "{text}");
    Ok(())
}

/// A member's address in the clients' network, which is not delayed.
fn client_address(machines: &Machines, number: usize) -> anyhow::Result<SocketAddr> {
    Ok(format!("10.9.0.{number}:{}", machines.member_address(number)?.port()).parse()?)
}

/// The percentage of requests that succeed. No request waits for an earlier one.
fn served(request: &(impl Fn() -> anyhow::Result<()> + Sync)) -> f64 {
    scope(|threads| {
        let sent = Vec::from_iter(
            (0..REQUESTS)
                .map(|_| threads.spawn(request))
                .inspect(|_| sleep(INTERVAL)),
        );
        let served = sent
            .into_iter()
            .filter_map(|sent| sent.join().ok()?.inspect_err(|error| eprintln!("{error:#}")).ok());
        100.0 * served.count() as f64 / f64::from(REQUESTS)
    })
}

/// The time until a new request succeeds.
fn pause(request: &(impl Fn() -> anyhow::Result<()> + Sync)) -> Option<Duration> {
    let (began, pause) = (now(), OnceLock::new());
    scope(|threads| {
        while pause.get().is_none() && began.elapsed() < PAUSE_MAX {
            sleep(PROBE_INTERVAL + began.elapsed() / 20);
            threads.spawn(|| request().map(|()| *pause.get_or_init(|| began.elapsed())));
        }
    });
    pause.into_inner()
}
