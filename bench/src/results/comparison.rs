//! Compares the results of two agent binaries that were measured alternately.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::BENCHMARKS;
use super::figures::readable;
use crate::report::Table;

/// Compares the runs of a benchmark with two binaries. Each run is a directory with a result file. A figure is within
/// noise if its two ranges overlap. For identical binaries the ranges are disjoint by chance in one of ten figures with
/// three runs each, and in one of 126 with five.
///
/// # Errors
/// When there is no such benchmark, or a run has no results for it.
pub(crate) fn compare(benchmark: &str, before: &[PathBuf], after: &[PathBuf]) -> anyhow::Result<Table> {
    let (before, after) = (columns(benchmark, before)?, columns(benchmark, after)?);
    let mut table = Table::new(&["median (min to max)", "before", "after", "ratio", ""]);
    for ((name, before), (_, after)) in before.iter().zip(&after) {
        let (Some(old), Some(new)) = (Range::of(before), Range::of(after)) else {
            continue;
        };
        let verdict = match old.least <= new.most && new.least <= old.most {
            _ if before.len() < 2 || after.len() < 2 => "-",
            true => "within noise",
            false => "DIFFERS",
        };
        table.row([
            name.clone(),
            old.to_string(),
            new.to_string(),
            readable((old.median > 0.0).then(|| new.median / old.median)),
            verdict.to_owned(),
        ]);
    }
    Ok(table)
}

/// Quorate's figures by name, each with its values in all runs.
fn columns(benchmark: &str, runs: &[PathBuf]) -> anyhow::Result<Vec<(String, Vec<f64>)>> {
    let (_, read) = BENCHMARKS
        .iter()
        .find(|(name, _)| *name == benchmark)
        .with_context(|| format!("there is no benchmark {benchmark}"))?;
    let file = |run: &PathBuf| run.join(benchmark).with_extension("json");
    let mut columns: Vec<(String, Vec<f64>)> = Vec::new();
    for run in runs {
        let figures = read(Path::new(&file(run)))?.figures;
        for (place, (name, value)) in figures.first_column().enumerate() {
            if columns.len() == place {
                columns.push((name.to_owned(), Vec::new()));
            }
            ensure!(
                columns[place].0 == name,
                "{} has other figures than the first run",
                run.display()
            );
            columns[place].1.extend(value);
        }
    }
    Ok(columns)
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
    use super::super::operator::{OperatorUsage, UsageSample};
    use super::super::{Run, Summary as _};
    use super::*;
    use crate::report::write_json;

    #[test]
    fn figures_differ_when_their_ranges_are_apart() {
        let place = tempfile::tempdir().unwrap();
        let runs = |program: &str, memory: [f64; 3]| {
            let run = |(number, memory_mib): (usize, f64)| {
                let look = UsageSample {
                    resources: 1,
                    memory_mib,
                    cpu_seconds: 1.0,
                    seconds: 1.0,
                };
                let run = Run {
                    called: String::new(),
                    date: String::new(),
                    results: OperatorUsage {
                        looks: vec![look],
                        requests_when_quiet: 0,
                        quiet_seconds: 1.0,
                        change_seconds: Vec::new(),
                    },
                };
                let folder = place.path().join(format!("{program}-{number}"));
                write_json(&folder.join(OperatorUsage::NAME).with_extension("json"), &run).unwrap();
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
