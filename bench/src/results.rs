//! Benchmark results, and their rendering in `bench/RESULTS.md`.
//!
//! A benchmark writes all its measurements as JSON to `bench/results`. Its section of the page, between two markers, is
//! generated from that file alone, so no figure is copied by hand.

pub(crate) mod adc;
pub(crate) mod boot_storm;
pub(crate) mod comparison;
pub(crate) mod continuous_backup;
pub(crate) mod elections;
pub(crate) mod etcd;
pub(crate) mod failover;
pub(crate) mod figures;
pub(crate) mod growth;
pub(crate) mod http_throughput;
pub(crate) mod kubernetes;
pub(crate) mod kv;
pub(crate) mod operator;
pub(crate) mod slow;
pub(crate) mod small_files;
pub(crate) mod suspicion;
pub(crate) mod tftp_failover;
pub(crate) mod tftp_throughput;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::report::write_json;
use figures::Figures;

/// Results of one benchmark.
pub(crate) trait Summary: Serialize + DeserializeOwned {
    /// Name of the benchmark in `bench/run`, of its JSON file, and of its marker in RESULTS.md.
    const NAME: &'static str;

    /// The table that RESULTS.md shows.
    fn figures(&self) -> Figures;

    /// A sentence for measurements that do not fit the table.
    fn note(&self) -> Option<String> {
        None
    }
}

/// Command-line options that say where and how results are saved. `bench/run` sets them.
#[derive(Debug, clap::Args)]
pub(crate) struct ResultWriter {
    /// Directory for the result files. A RESULTS.md next to it is updated too.
    #[arg(long)]
    pub(crate) results: PathBuf,
    /// The arguments of `bench/run`, to be quoted in RESULTS.md.
    #[arg(long)]
    called: String,
    /// The date of this run, to be quoted in RESULTS.md.
    #[arg(long)]
    date: String,
}

impl ResultWriter {
    /// Writes the results to their JSON file and to RESULTS.md, and returns the rendered section.
    ///
    /// # Errors
    /// When a file cannot be written, or RESULTS.md lacks the benchmark's markers.
    pub(crate) fn save<S: Summary>(&self, results: &S) -> anyhow::Result<String> {
        let run = Run {
            called: self.called.clone(),
            date: self.date.clone(),
            results,
        };
        write_json(&self.results.join(S::NAME).with_extension("json"), &run)?;
        let page = self.results.with_file_name("RESULTS.md");
        if page.is_file() {
            let text = fs::read_to_string(&page).context("reading RESULTS.md")?;
            fs::write(&page, with_figures(&text, &self.results)?).context("writing RESULTS.md")?;
        }
        Ok(Section::of(&run).to_string())
    }
}

/// The content of a benchmark's JSON file.
#[derive(Debug, Serialize, Deserialize)]
struct Run<T> {
    called: String,
    date: String,
    results: T,
}

/// The section of RESULTS.md for one run.
struct Section {
    name: &'static str,
    called: String,
    date: String,
    figures: Figures,
    note: Option<String>,
}

impl Section {
    fn of<S: Summary>(run: &Run<&S>) -> Self {
        Self {
            name: S::NAME,
            called: run.called.clone(),
            date: run.date.clone(),
            figures: run.results.figures(),
            note: run.results.note(),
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

impl std::fmt::Display for Section {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            name, called, date, ..
        } = self;
        writeln!(f, "`bench/run {called}`, {date}; [data](results/{name}.json)")?;
        write!(f, "\n{}", self.figures)?;
        self.note.iter().try_for_each(|note| writeln!(f, "\n{note}"))
    }
}

type Read = fn(&Path) -> anyhow::Result<Section>;

/// All benchmarks.
const BENCHMARKS: [(&str, Read); 16] = [
    benchmark::<Vec<slow::Cell>>(),
    benchmark::<continuous_backup::Results>(),
    benchmark::<small_files::Results>(),
    benchmark::<Vec<growth::Case>>(),
    benchmark::<Vec<tftp_failover::Trial>>(),
    benchmark::<tftp_throughput::Results>(),
    benchmark::<boot_storm::Storm>(),
    benchmark::<Vec<http_throughput::Case>>(),
    benchmark::<Vec<failover::Trial>>(),
    benchmark::<operator::OperatorUsage>(),
    benchmark::<kv::Results>(),
    benchmark::<etcd::Results>(),
    benchmark::<etcd::Pair<Vec<kubernetes::Round>>>(),
    benchmark::<Vec<adc::HubMeasurement>>(),
    benchmark::<elections::Results>(),
    benchmark::<Vec<suspicion::Network>>(),
];

const fn benchmark<S: Summary>() -> (&'static str, Read) {
    (S::NAME, Section::read::<S>)
}

/// Returns `page` with each marked section regenerated from the files in `results`.
fn with_figures(page: &str, results: &Path) -> anyhow::Result<String> {
    let mut page = page.to_owned();
    for (name, read) in BENCHMARKS {
        let (begin, end) = (format!("<!-- {name} -->\n"), "<!-- end -->");
        let parts = page
            .split_once(&begin)
            .and_then(|(before, rest)| Some((before, rest.split_once(end)?.1)));
        let (before, after) =
            parts.with_context(|| format!("RESULTS.md lacks the marker `{}`", begin.trim_end()))?;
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

    /// `UPDATE_EXPECT=1` regenerates the page.
    #[test]
    fn page_shows_the_figures_of_the_results_beside_it() {
        let folder = source_root().join("bench");
        let page = fs::read_to_string(folder.join("RESULTS.md")).unwrap();
        let current = with_figures(&page, &folder.join("results")).unwrap();
        expect_file![folder.join("RESULTS.md")].assert_eq(&current);
    }
}
