//! Stores results in `bench/results`, and shows them in `bench/RESULTS.md`.
//!
//! A benchmark's section of the page, between two markers, is generated from its JSON file alone, so no figure is copied by
//! hand.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::report::write_json;
use crate::results::Results;

/// The marker that ends a section. The one that begins it has the benchmark's name instead.
const END: &str = "<!-- end -->";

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
    /// Writes the results to `NAME.json` and to RESULTS.md, and prints their section.
    ///
    /// # Errors
    /// When a file cannot be written, or RESULTS.md lacks the benchmark's markers.
    pub(crate) fn save(&self, name: &str, results: Results) -> anyhow::Result<()> {
        let run = Run {
            called: self.called.clone(),
            date: self.date.clone(),
            results,
        };
        write_json(&file(&self.results, name), &run)?;
        println!("\n{}", run.section(name));
        let page = self.results.with_file_name("RESULTS.md");
        if page.is_file() {
            let text = fs::read_to_string(&page).context("reading RESULTS.md")?;
            let marker = format!("<!-- {name} -->");
            ensure!(text.contains(&marker), "RESULTS.md lacks the marker `{marker}`");
            fs::write(&page, with_figures(&text, &self.results)?).context("writing RESULTS.md")?;
        }
        Ok(())
    }
}

/// The content of a benchmark's JSON file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) called: String,
    pub(crate) date: String,
    pub(crate) results: Results,
}

impl Run {
    /// Reads a benchmark's file in a directory of results.
    ///
    /// # Errors
    /// When the file is missing, or holds something else.
    pub(crate) fn read(directory: &Path, name: &str) -> anyhow::Result<Self> {
        let path = file(directory, name);
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} holds no results", path.display()))
    }

    fn section(&self, name: &str) -> String {
        let Self {
            called,
            date,
            results,
        } = self;
        let (table, note) = (results.table(), &results.note);
        format!("`bench/run {called}`, {date}; [data](results/{name}.json)\n\n{table}\n{note}\n")
    }
}

fn file(directory: &Path, name: &str) -> PathBuf {
    directory.join(name).with_extension("json")
}

/// Returns `page` with each marked section regenerated from the files in `results`.
fn with_figures(page: &str, results: &Path) -> anyhow::Result<String> {
    let (mut done, mut rest) = (String::new(), page);
    while let Some((before, marked)) = rest.split_once("<!-- ") {
        let (name, section) = marked.split_once(" -->").context("a marker is not closed")?;
        (_, rest) = section
            .split_once(END)
            .with_context(|| format!("the section {name} has no end"))?;
        let shown = if file(results, name).is_file() {
            Run::read(results, name)?.section(name)
        } else {
            format!("`bench/run {name}` has not been run on a quiet machine.\n")
        };
        done += &format!("{before}<!-- {name} -->\n\n{shown}\n{END}");
    }
    Ok(done + rest)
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
