//! Runs seeds in parallel, each in its own process.

use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Parser;
use replication::simulation::with_seed;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use wal::planted::{acted, plant};

use crate::phases::run;
use crate::world::{Plan, events, stepped_ms};
use crate::{bugs, checks, elections, retention, suspicion};

/// Simulates groups of key-value members under faults and checks what their clients saw.
#[derive(Parser)]
struct Arguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// The first seed; by default a random one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Virtual seconds during which faults happen.
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// Number of simulations that run at the same time.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Plants this bug, and fails if no seed finds it.
    #[arg(long, value_name = "BUG", value_parser = bugs::parser())]
    plant: Option<String>,
    /// Number of seeds that run twice, to check that their clients see the same.
    #[arg(long, default_value_t = 5)]
    twice: u64,
    /// Kills the leader of five members this many times. For each kill, prints the milliseconds until a new leader
    /// committed and the number of election messages.
    ///
    /// The environment variable `QUORATE_TIME_OUTS` sets the election timeouts: `lan`, `edge`, or a range of
    /// milliseconds such as `150-300`.
    #[arg(long, value_name = "TIMES")]
    elections: Option<u64>,
    /// Compares fixed election timeouts with phi accrual on several network models, for this many hours each.
    ///
    /// Prints the network, the detector, the spurious elections per hour, and the median and 99th percentile of the
    /// failover time in milliseconds.
    #[arg(long, value_name = "HOURS")]
    suspicion: Option<u64>,
    /// Stalls members briefly, as busy CPUs would, and checks that none starts an election.
    #[arg(long)]
    standstills: bool,
    /// Lets a follower's link come and go, and checks that the next failover is as quick as ever.
    #[arg(long)]
    sick_follower: bool,
    /// Lets a lock move on while a waiter's member is cut off, and checks that it gets no second holder.
    #[arg(long)]
    late_lock: bool,
    /// Runs only this seed, in this process, and prints everything.
    #[arg(long)]
    one: Option<u64>,
    /// Enables automatic compaction for every seed. By default every fifth seed gets a second run with it.
    #[arg(long)]
    retention: bool,
}

/// See `--retention`.
const RETENTION_EVERY: u64 = 5;
/// A simulation with fewer operations is too thin to prove anything, and fails.
const OPERATIONS_A_SEED_MIN: usize = 100;

/// Runs the simulations that the command line asks for.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seed = arguments.seed.unwrap_or(1);
    if let Some(name) = arguments
        .plant
        .as_ref()
        .filter(|_| arguments.standstills || arguments.sick_follower || arguments.late_lock)
    {
        plant(name);
    }
    let outcome = if let Some(times) = arguments.elections {
        with_seed(seed, || elections::measure(times, seed))
    } else if let Some(hours) = arguments.suspicion {
        with_seed(seed, || suspicion::compare(hours, seed))
    } else if arguments.standstills {
        with_seed(seed, || elections::stall_members(seed))
    } else if arguments.sick_follower {
        with_seed(seed, || elections::sicken_follower(seed))
    } else if arguments.late_lock {
        with_seed(seed, || crate::late_lock::catch_up(seed))
    } else if let Some(seed) = arguments.one {
        one(&arguments, seed)
    } else {
        all(&arguments)
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn one(arguments: &Arguments, seed: u64) -> anyhow::Result<()> {
    let asked = std::env::var("RUST_LOG").ok();
    let shown: Targets = asked.as_deref().unwrap_or("error").parse()?;
    let time: fn(&mut Writer<'_>) -> std::fmt::Result = |to| write!(to, "[{} ms]", stepped_ms());
    let told = tracing_subscriber::fmt::layer().with_timer(time).with_ansi(false);
    tracing_subscriber::registry()
        .with(told.with_filter(shown))
        .init();
    if let Some(name) = &arguments.plant {
        plant(name);
    }
    // A panic of a member ends the process: nothing can rely on the state that it leaves behind.
    std::panic::set_hook(Box::new(move |panic| {
        println!(
            "seed {seed}: {panic}\n\nwhat happened (virtual seconds):\n{}",
            events()
        );
        std::process::exit(1);
    }));
    let plan = Plan {
        seed,
        members: if seed.is_multiple_of(2) { 3 } else { 5 },
        has_seeds: seed % 4 < 2,
        lasts: Duration::from_secs(arguments.seconds),
        clients: 6,
        retention: arguments.retention.then(|| retention::of_seed(seed)),
    };
    if let Some(limits) = plan.retention {
        let summary = with_seed(seed, || run(plan, |world, _| retention::check(world, limits)));
        println!(
            "{}",
            summary.with_context(|| format!("seed {seed} with --retention"))?
        );
        return Ok(());
    }
    let summary = with_seed(seed, || run(plan, checks::check)).with_context(|| format!("seed {seed}"))?;
    println!("{summary}");
    if let Some(name) = &arguments.plant {
        println!("{name} acted {} times, and was not found", acted());
    }
    ensure!(
        summary.operations >= OPERATIONS_A_SEED_MIN,
        "seed {seed}: only {} operations",
        summary.operations
    );
    Ok(())
}

/// Runs a seed in a process of its own: whether it passed, and what it printed.
fn child(arguments: &Arguments, seed: u64, retention: bool) -> anyhow::Result<(bool, String)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([
        "--one",
        &seed.to_string(),
        "--seconds",
        &arguments.seconds.to_string(),
    ]);
    if let Some(name) = &arguments.plant {
        command.args(["--plant", name]);
    }
    command.args(retention.then_some("--retention"));
    output(&mut command)
}

/// Runs a command to its end: whether it succeeded, and what it printed.
fn output(command: &mut Command) -> anyhow::Result<(bool, String)> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::piped()).output()?;
    let said = [output.stdout, output.stderr].concat();
    Ok((
        output.status.success(),
        String::from_utf8_lossy(&said).into_owned(),
    ))
}

fn all(arguments: &Arguments) -> anyhow::Result<()> {
    let first = arguments.seed.unwrap_or_else(|| rand::random::<u64>() >> 16);
    for scene in ["--standstills", "--sick-follower", "--late-lock"]
        .into_iter()
        .filter(|_| arguments.plant.is_none())
    {
        let (passed, said) = output(Command::new(std::env::current_exe()?).arg(scene))?;
        ensure!(passed, "{scene}: {said}");
        print!("{said}");
    }
    println!("seeds {first} to {}", first + arguments.seeds - 1);
    let (next, began) = (AtomicU64::new(first), Instant::now());
    let failures: Mutex<Vec<(u64, String)>> = Mutex::default();
    let failed = || failures.lock().unwrap_or_else(PoisonError::into_inner);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + arguments.seeds || arguments.plant.is_some() && !failed().is_empty() {
                        return;
                    }
                    let twice = seed < first + arguments.twice && arguments.plant.is_none();
                    let has_second = !arguments.retention && seed.is_multiple_of(RETENTION_EVERY);
                    let second = || has_second.then(|| wrong(arguments, seed, true, twice)).flatten();
                    if let Some(how) = wrong(arguments, seed, arguments.retention, twice).or_else(second) {
                        failed().push((seed, how));
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap_or_else(PoisonError::into_inner);
    let took = began.elapsed().as_secs();
    if let Some(name) = &arguments.plant {
        let (seed, how) = failures
            .first()
            .with_context(|| format!("{name}: not found by {} seeds in {took} s", arguments.seeds))?;
        let tried = seed - first + 1;
        // Skip the errors that members logged earlier.
        let how = how.lines().filter(|line| !line.contains("] ERROR"));
        let how: Vec<_> = how.take(12).collect();
        println!(
            "{name}: found by seed {seed}, the {tried}. one, after {took} s\n{}",
            how.join("\n")
        );
        return Ok(());
    }
    for (seed, how) in &failures {
        println!(
            "seed {seed} failed; again with `e2e/run simulation --one {seed} --seconds {}`:\n{how}\n",
            arguments.seconds
        );
    }
    ensure!(
        failures.is_empty(),
        "{} of {} seeds failed",
        failures.len(),
        arguments.seeds
    );
    println!("{} seeds passed in {took} s", arguments.seeds);
    Ok(())
}

/// The line with the digest, by which two runs of a seed are compared. Other lines may differ: errors that
/// openraft logged hold the time of the real clock.
fn summary(said: &str) -> &str {
    let mut lines = said.lines();
    lines.rfind(|line| line.contains(", digest ")).unwrap_or(said)
}

/// The failure of a seed, if it has one.
fn wrong(arguments: &Arguments, seed: u64, retention: bool, twice: bool) -> Option<String> {
    let (passed, said) = match child(arguments, seed, retention) {
        Ok(ended) => ended,
        Err(error) => return Some(format!("{error:#}")),
    };
    if !passed {
        return Some(said);
    }
    if twice {
        match child(arguments, seed, retention) {
            Ok((_, again)) if summary(&again) == summary(&said) => {}
            Ok((_, again)) => return Some(format!("not the same twice:\n{said}{again}")),
            Err(error) => return Some(format!("{error:#}")),
        }
    }
    println!("seed {seed}: {}", said.trim_end());
    None
}
