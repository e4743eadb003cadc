//! Benchmark: how each service's CPU time grows when several dimensions grow at once.

mod adc;
mod kv;
mod tftp;

use std::time::Duration;

use clap::Args;

use crate::cost::{ThreadTimes, allow_many_files, thread_times};
use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Results};

/// The usual number of keys, files and accounts. The other numbers are fractions of it.
const USUAL: usize = 2000;
const STEP_MAX: Duration = Duration::from_secs(600);

/// Measures each service at a usual size, and at ten times that size.
#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    allow_many_files()?;
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    for measure in [kv::measure, adc::measure, tftp::measure] {
        for (size, count) in [("usual size", USUAL), (OURS, 10 * USUAL)] {
            for (step, cpu_ms) in measure(count)?.cpu_ms {
                results
                    .of(size, step)
                    .add("CPU time at ten times the size", "ms", cpu_ms);
            }
        }
    }
    arguments.writer.save("growth", results)
}

/// The members' CPU time in consecutive steps. Each step keeps what the earlier ones have created.
struct Steps {
    pids: Vec<u32>,
    before: ThreadTimes,
    cpu_ms: Vec<(&'static str, f64)>,
}

impl Steps {
    fn begin(pids: Vec<u32>) -> anyhow::Result<Self> {
        Ok(Self {
            before: thread_times(&pids)?.into_iter().flatten().collect(),
            pids,
            cpu_ms: Vec::new(),
        })
    }

    fn done(&mut self, name: &'static str) -> anyhow::Result<()> {
        let after: ThreadTimes = thread_times(&self.pids)?.into_iter().flatten().collect();
        let used = after.iter().map(|(id, (_, time))| {
            time.saturating_sub(self.before.get(id).map_or(Duration::ZERO, |(_, time)| *time))
        });
        let used = used.sum::<Duration>();
        println!("{name}: {used:?}");
        self.cpu_ms.push((name, used.as_secs_f64() * 1e3));
        self.before = after;
        Ok(())
    }
}
