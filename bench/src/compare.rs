//! Compares a benchmark's results for two agent binaries, as produced by `bench/run NAME --against AGENT`.

use std::path::PathBuf;

use clap::Args;

use crate::page::Run;
use crate::report::{Table, readable};
use crate::results::{Row, distinct};

/// Shows the results of two agent binaries side by side, and marks those that differ by more than noise.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Name of the benchmark.
    name: String,
    /// Results directory of one run with the old binary. Give it once per run.
    #[arg(long, required = true)]
    before: Vec<PathBuf>,
    /// Results directory of one run with the new binary. Give it once per run.
    #[arg(long, required = true)]
    after: Vec<PathBuf>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { name, before, after } = arguments;
    println!("{}", compare(&name, &before, &after)?);
    Ok(())
}

/// Compares the runs of a benchmark with two binaries. Each run is a directory with a result file. A figure is within
/// noise if its two ranges overlap. For identical binaries the ranges are disjoint by chance in one of ten figures with
/// three runs each, and in one of 126 with five.
///
/// # Errors
/// When a run has no results for the benchmark.
fn compare(benchmark: &str, before: &[PathBuf], after: &[PathBuf]) -> anyhow::Result<Table> {
    let (before, after) = (rows(benchmark, before)?, rows(benchmark, after)?);
    let mut table = Table::new(&["median (min to max)", "before", "after", "ratio", ""]);
    for name in distinct(before.iter().map(Row::name)) {
        let (before, after) = (values(&before, &name), values(&after, &name));
        let (Some(old), Some(new)) = (Range::of(&before), Range::of(&after)) else {
            continue;
        };
        let verdict = match old.least <= new.most && new.least <= old.most {
            _ if before.len() < 2 || after.len() < 2 => "-",
            true => "within noise",
            false => "DIFFERS",
        };
        table.row([
            name,
            old.to_string(),
            new.to_string(),
            readable((old.median > 0.0).then(|| new.median / old.median)),
            verdict.to_owned(),
        ]);
    }
    Ok(table)
}

/// The rows of all runs.
fn rows(benchmark: &str, runs: &[PathBuf]) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for run in runs {
        rows.extend(Run::read(run, benchmark)?.results.rows);
    }
    Ok(rows)
}

/// Quorate's values in the rows with this name.
fn values(rows: &[Row], name: &str) -> Vec<f64> {
    let named = rows.iter().filter(|row| row.name() == name);
    named.filter_map(|row| row.ours).collect()
}

struct Range {
    least: f64,
    median: f64,
    most: f64,
}

impl Range {
    /// The range of `values`, or `None` if there are none.
    fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        Some(Self {
            least: *sorted.first()?,
            median: sorted[sorted.len() / 2],
            most: *sorted.last()?,
        })
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [median, least, most] = [self.median, self.least, self.most].map(|value| readable(Some(value)));
        write!(f, "{median} ({least} to {most})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::write_json;
    use crate::results::{Layout, OURS, Results};

    #[test]
    fn figures_differ_when_their_ranges_are_apart() {
        let place = tempfile::tempdir().unwrap();
        let runs = |program: &str, memory: [f64; 3]| {
            let run = |(number, memory_mib): (usize, f64)| {
                let mut results = Results::new(Layout::List, "");
                results.of(OURS, "idle").add("memory", "MiB", memory_mib);
                let run = Run {
                    called: String::new(),
                    date: String::new(),
                    results,
                };
                let folder = place.path().join(format!("{program}-{number}"));
                write_json(&folder.join("operator.json"), &run).unwrap();
                folder
            };
            memory.into_iter().enumerate().map(run).collect::<Vec<_>>()
        };
        let before = runs("before", [10.0, 12.0, 11.0]);
        let verdict = |memory| {
            let table = compare("operator", &before, &runs("after", memory)).unwrap();
            table.to_string().lines().nth(2).unwrap().to_owned()
        };
        let same = verdict([13.0, 12.0, 14.0]);
        assert!(
            same.contains("11 (10 to 12)") && same.contains("within noise"),
            "{same}"
        );
        assert!(verdict([13.0, 12.5, 14.0]).contains("DIFFERS"));
    }
}
