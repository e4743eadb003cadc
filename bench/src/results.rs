//! What the benchmarks measured, and the page that shows it, `bench/RESULTS.md`.
//!
//! A benchmark writes all it measured as JSON to `bench/results`. Its part of the page, between two
//! markers, is made from that file alone: nobody copies figures by hand.

pub(crate) mod adc;
pub(crate) mod boot_storm;
pub(crate) mod comparison;
pub(crate) mod elections;
pub(crate) mod etcd;
pub(crate) mod failover;
pub(crate) mod figures;
pub(crate) mod http_throughput;
pub(crate) mod kubernetes;
pub(crate) mod kv;
pub(crate) mod operator;
pub(crate) mod suspicion;
pub(crate) mod tftp_failover;
pub(crate) mod tftp_throughput;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::report::write_json;
use figures::{Figures, Target};

/// Results of one benchmark.
pub(crate) trait Summary: Serialize + DeserializeOwned {
    /// Name of the benchmark for `bench/run`, of its file, and of its markers on the page.
    const NAME: &'static str;

    /// The few figures that the page shows.
    fn figures(&self) -> Figures;

    /// What the benchmark is to reach. Targets that this run did not measure are left out.
    fn targets(&self) -> Vec<Target>;
}

/// The command-line options that say how a run is kept. `bench/run` sets them.
#[derive(Debug, clap::Args)]
pub(crate) struct Keeper {
    /// The directory for the results. The page beside it, if there is one, gets the new figures.
    #[arg(long)]
    pub(crate) results: PathBuf,
    /// The arguments of `bench/run`, for the page.
    #[arg(long)]
    called: String,
    /// The date of this run, for the page.
    #[arg(long)]
    date: String,
}

impl Keeper {
    /// Writes the results to their file and to the page, and returns what the page shows of them.
    ///
    /// # Errors
    /// When a file cannot be written, or the page lacks the benchmark's markers.
    pub(crate) fn keep<S: Summary>(&self, results: &S) -> anyhow::Result<String> {
        let run = Run {
            called: self.called.clone(),
            date: self.date.clone(),
            results,
        };
        write_json(&self.results.join(S::NAME).with_extension("json"), &run)?;
        let page = self.results.with_file_name("RESULTS.md");
        if page.is_file() {
            let text = fs::read_to_string(&page).context("reading the page of results")?;
            fs::write(&page, with_figures(&text, &self.results)?).context("writing the page of results")?;
        }
        Ok(Shown::of(&run).to_string())
    }
}

/// One run of a benchmark, as its file has it.
#[derive(Debug, Serialize, Deserialize)]
struct Run<T> {
    called: String,
    date: String,
    results: T,
}

/// What the page shows of a run.
struct Shown {
    name: &'static str,
    called: String,
    date: String,
    figures: Figures,
    targets: Vec<Target>,
}

impl Shown {
    fn of<S: Summary>(run: &Run<&S>) -> Self {
        Self {
            name: S::NAME,
            called: run.called.clone(),
            date: run.date.clone(),
            figures: run.results.figures(),
            targets: run.results.targets(),
        }
    }

    fn read<S: Summary>(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        let Run {
            called,
            date,
            results,
        } = serde_json::from_slice::<Run<S>>(&text)
            .with_context(|| format!("{} holds no results of `{}`", path.display(), S::NAME))?;
        Ok(Self::of(&Run {
            called,
            date,
            results: &results,
        }))
    }
}

impl std::fmt::Display for Shown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            name, called, date, ..
        } = self;
        writeln!(f, "`bench/run {called}`, {date}; [data](results/{name}.json)")?;
        writeln!(f, "\n{}", self.figures)?;
        for (title, met) in [("Met", true), ("Not met", false)] {
            let targets = self.targets.iter().filter(|target| target.is_met == met);
            let targets: Vec<_> = targets.map(|target| target.what.as_str()).collect();
            if !targets.is_empty() {
                writeln!(f, "{title}: {}.", targets.join("; "))?;
            }
        }
        Ok(())
    }
}

type Read = fn(&Path) -> anyhow::Result<Shown>;

/// All benchmarks.
const BENCHMARKS: [(&str, Read); 12] = [
    benchmark::<Vec<tftp_failover::Trial>>(),
    benchmark::<tftp_throughput::Results>(),
    benchmark::<boot_storm::Storm>(),
    benchmark::<Vec<http_throughput::Case>>(),
    benchmark::<Vec<failover::Trial>>(),
    benchmark::<operator::Many>(),
    benchmark::<kv::Results>(),
    benchmark::<etcd::Results>(),
    benchmark::<etcd::Pair<Vec<kubernetes::Round>>>(),
    benchmark::<Vec<adc::Measured>>(),
    benchmark::<elections::Results>(),
    benchmark::<Vec<suspicion::Network>>(),
];

const fn benchmark<S: Summary>() -> (&'static str, Read) {
    (S::NAME, Shown::read::<S>)
}

/// The page with the figures of these results between its markers.
fn with_figures(page: &str, results: &Path) -> anyhow::Result<String> {
    let mut page = page.to_owned();
    for (name, read) in BENCHMARKS {
        let (begin, end) = (format!("<!-- {name} -->\n"), "<!-- end -->");
        let parts = page
            .split_once(&begin)
            .and_then(|(before, rest)| Some((before, rest.split_once(end)?.1)));
        let (before, after) = parts.with_context(|| format!("the page has no `{}`", begin.trim_end()))?;
        let file = results.join(name).with_extension("json");
        let shown = if file.is_file() {
            read(&file)?.to_string()
        } else {
            format!("`bench/run {name}` has not been run on a quiet machine.\n")
        };
        page = format!("{before}{begin}\n{shown}\n{end}{after}");
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    use super::*;
    use e2e::program::source_root;

    /// `UPDATE_EXPECT=1` writes the page anew.
    #[test]
    fn page_shows_the_figures_of_the_results_beside_it() {
        let folder = source_root().join("bench");
        let page = fs::read_to_string(folder.join("RESULTS.md")).unwrap();
        let current = with_figures(&page, &folder.join("results")).unwrap();
        expect_file![folder.join("RESULTS.md")].assert_eq(&current);
    }
}
