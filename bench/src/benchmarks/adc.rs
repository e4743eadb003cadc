//! Benchmark: Quorate's ADC hub with one and three members, compared with Debian's uhub in the same run.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use e2e::adc::load::Rate;
use e2e::adc::swarm::raise_limit_of_files;

use crate::adc_hub::{Hub, HubMeasurement, HubPlan, measure};
use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::report::{plot_distribution_of, readable};
use crate::results::{Layout, OURS, Results};

/// Measures logins, chat, private messages, memory, slow readers and failover, with thousands of users.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Numbers of users to measure.
    #[arg(long, value_delimiter = ',', default_value = "1000,5000,10000")]
    users: Vec<usize>,
    /// Seconds for which messages are sent in each case.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Timeout of a login wave, in seconds.
    #[arg(long, default_value_t = 600)]
    wave_seconds_max: u64,
    /// The hubs to measure: `uhub`, or the number of members of a Quorate hub. With `+tls`, users connect with TLS.
    #[arg(long, value_delimiter = ',', default_value = "uhub,1,3,uhub+tls,1+tls")]
    hubs: Vec<String>,
    /// CPUs of the hub, in the syntax of `taskset -c`. Default: all but the last one.
    #[arg(long)]
    hub_cores: Option<String>,
    /// CPUs of the simulated users. Default: the last one.
    #[arg(long)]
    swarm_cores: Option<String>,
    /// Runs for a minute or two only: 300 users, two seconds for each case.
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(mut arguments: Arguments) -> anyhow::Result<()> {
    if arguments.quick {
        arguments.users = vec![300];
        arguments.seconds = 2;
    }
    let mut plan = plan(&arguments)?;
    // Raise the limit before starting the hubs, which inherit it.
    raise_limit_of_files(arguments.users.iter().copied().max().unwrap_or(0))?;
    println!("hubs on CPUs {}, users on {}", plan.hub_cores, plan.swarm_cores);
    let mut all = Vec::new();
    for users in &arguments.users {
        for name in &arguments.hubs {
            plan.tls = name.ends_with("+tls");
            let mut hub = match name.trim_end_matches("+tls") {
                "uhub" => Hub::uhub(&plan)?,
                members => {
                    let members = members.parse().with_context(|| {
                        format!("invalid hub {members}: expected `uhub` or a number of members")
                    })?;
                    Hub::quorate(members, &plan)?
                }
            };
            let measured = measure(&mut hub, *users, &plan);
            println!("{}", one_line(&measured));
            all.push(measured);
        }
    }
    let largest = all.iter().map(|one| one.users).max().unwrap_or(0);
    arguments.writer.save("adc", results(largest, &all)?)?;
    plot(&arguments.writer.results.join("adc.svg"), largest, &all)
}

/// Compares each of Quorate's hubs with uhub, at this number of users.
fn results(users: usize, all: &[HubMeasurement]) -> anyhow::Result<Results> {
    let count = readable(Some(users as f64));
    let mut results = Results::new(Layout::List, format!("There were {count} users. {DEPLOYED}"));
    let measured = || all.iter().filter(|hub| hub.users == users);
    for ours in measured() {
        let Some(case) = ours.hub.strip_prefix("quorate, ") else {
            continue;
        };
        let peer = if case.ends_with("TLS") {
            "uhub, TLS"
        } else {
            "uhub"
        };
        let uhub = measured().find(|hub| hub.hub == peer).map(|hub| ("uhub", hub));
        for (server, hub) in [(OURS, ours)].into_iter().chain(uhub) {
            let rate = |rate: &Option<Rate>| rate.as_ref().map(|rate| rate.per_second);
            let mut figures = results.of(server, case);
            figures
                .add("initial login of all users", "s", hub.wave_seconds)
                .add("chat messages delivered", "1/s", rate(&hub.broadcast))
                .add("private messages", "1/s", rate(&hub.relay))
                .add("memory per idle user", "KiB", hub.idle_kib_per_user);
            // A single member has no failover, so its cases stay short.
            if !case.starts_with("1 member") {
                let loss = hub.loss.as_ref();
                figures
                    .add(
                        "chat latency, p99",
                        "ms",
                        hub.broadcast.as_ref().map(|chat| chat.p99_ms),
                    )
                    .add(
                        "chat while 1 % do not read",
                        "1/s",
                        rate(&hub.broadcast_with_slow_readers),
                    )
                    .add("reconnect storm", "s", hub.storm_seconds)
                    .add(
                        "leader killed, users disconnected",
                        "",
                        loss.map(|loss| loss.cut as f64),
                    )
                    .add(
                        "leader killed, all reconnected",
                        "ms",
                        loss.map(|loss| loss.all_back_ms),
                    );
            }
        }
    }
    results.measurements = serde_json::to_value(all)?;
    Ok(results)
}

fn plan(arguments: &Arguments) -> anyhow::Result<HubPlan> {
    let cpus = std::thread::available_parallelism()
        .context("counting CPUs")?
        .get();
    let hubs = cpus.saturating_sub(1).max(1);
    let hub_cores = match (&arguments.hub_cores, hubs) {
        (Some(cores), _) => cores.clone(),
        (None, 1) => "0".to_owned(),
        (None, hubs) => format!("0-{}", hubs - 1),
    };
    Ok(HubPlan {
        tls: false,
        seconds: arguments.seconds,
        wave_seconds_max: arguments.wave_seconds_max,
        hub_cores,
        swarm_cores: arguments
            .swarm_cores
            .clone()
            .unwrap_or_else(|| (cpus - 1).to_string()),
        threads: u16::try_from(hubs).unwrap_or(u16::MAX),
    })
}

fn one_line(measured: &HubMeasurement) -> String {
    let HubMeasurement { hub, users, .. } = measured;
    let wave = readable(measured.wave_seconds);
    let failure = measured.failure.as_deref().unwrap_or("done");
    format!("{users} users on {hub}: all logged in after {wave} s; {failure}")
}

/// Plots the broadcast latency at the largest number of users.
fn plot(path: &Path, users: usize, all: &[HubMeasurement]) -> anyhow::Result<()> {
    let series: Vec<(String, Vec<Duration>)> = all
        .iter()
        .filter(|measured| measured.users == users)
        .filter_map(|measured| {
            let delays = &measured.broadcast.as_ref()?.delays;
            let points = (1..=100).map(|percent| delays.percentile_ms(f64::from(percent) / 100.0));
            let points = points.map(|ms| Duration::from_secs_f64(ms / 1e3));
            Some((measured.hub.clone(), points.collect()))
        })
        .collect();
    let title = format!("Chat with {users} users, 20 messages in flight");
    plot_distribution_of("deliveries", path, &title, &series)
}
