//! The results of a benchmark: rows of case, figure, unit, Quorate's value and its peers' values.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::report::{Table, readable};

/// Quorate's name in [`Results::of`]. Every other name is a peer's.
pub(crate) const OURS: &str = "quorate";

/// What one run of a benchmark has found.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// How the servers were set up, and whatever else does not fit a row, in Markdown.
    pub(crate) note: String,
    layout: Layout,
    pub(crate) rows: Vec<Row>,
    /// The single trials and further details behind the rows, for readers of the JSON file. No code reads them.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(crate) measurements: Value,
}

/// One figure of one case.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Row {
    case: String,
    figure: String,
    /// Empty for a count.
    unit: String,
    /// `None` if only peers were measured.
    pub(crate) ours: Option<f64>,
    /// What `ours` is compared with, by name: other servers, or Quorate under other conditions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    peers: BTreeMap<String, f64>,
}

/// How rows are arranged in a table.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Layout {
    /// A line for each row.
    List,
    /// A line for each case, and columns for each figure. It suits cases that have the same few figures.
    Grid,
}

/// Records the figures of one server in one case.
pub(crate) struct Recorder<'a> {
    rows: &'a mut Vec<Row>,
    server: &'a str,
    case: &'a str,
}

impl Results {
    /// Results without rows.
    pub(crate) fn new(layout: Layout, note: impl Into<String>) -> Self {
        Self {
            note: note.into(),
            layout,
            rows: Vec::new(),
            measurements: Value::Null,
        }
    }

    /// Begins to record figures of `server`, which is [`OURS`] or a peer.
    pub(crate) fn of<'a>(&'a mut self, server: &'a str, case: &'a str) -> Recorder<'a> {
        Recorder {
            rows: &mut self.rows,
            server,
            case,
        }
    }

    /// The rows in the order in which they were first recorded, with Quorate's ratio to each peer.
    pub(crate) fn table(&self) -> Table {
        match self.layout {
            Layout::List => self.list(),
            Layout::Grid => self.grid(),
        }
    }

    fn list(&self) -> Table {
        let peers = peers_of(self.rows.iter());
        let mut table = Table::new(&[vec!["case"], titles("Quorate", &peers)].concat());
        for row in &self.rows {
            table.row([vec![row.name()], cells(Some(row), &peers)].concat());
        }
        table
    }

    fn grid(&self) -> Table {
        let (mut header, mut columns) = (vec!["case"], Vec::new());
        let figures = distinct(self.rows.iter().map(Row::title));
        for figure in &figures {
            let peers = peers_of(self.rows.iter().filter(|row| row.title() == *figure));
            header.extend(titles(figure, &peers));
            columns.push((figure, peers));
        }
        let mut table = Table::new(&header);
        for case in distinct(self.rows.iter().map(|row| row.case.clone())) {
            let mut line = vec![case.clone()];
            for (figure, peers) in &columns {
                let is_wanted = |row: &&Row| row.case == case && row.title() == **figure;
                line.extend(cells(self.rows.iter().find(is_wanted), peers));
            }
            table.row(line);
        }
        table
    }
}

impl Row {
    /// The case, the figure and the unit, which together identify a row.
    pub(crate) fn name(&self) -> String {
        format!("{}: {}", self.case, self.title())
    }

    fn title(&self) -> String {
        match self.unit.as_str() {
            "" => self.figure.clone(),
            unit => format!("{}, {unit}", self.figure),
        }
    }
}

impl Recorder<'_> {
    /// Records a value, unless it is `None`, which stands for one that was not measured.
    pub(crate) fn add(&mut self, figure: &str, unit: &str, value: impl Into<Option<f64>>) -> &mut Self {
        let Some(value) = value.into() else {
            return self;
        };
        let is_wanted = |row: &Row| row.case == self.case && row.figure == figure && row.unit == unit;
        let index = self.rows.iter().position(is_wanted).unwrap_or(self.rows.len());
        if index == self.rows.len() {
            self.rows.push(Row {
                case: self.case.to_owned(),
                figure: figure.to_owned(),
                unit: unit.to_owned(),
                ours: None,
                peers: BTreeMap::new(),
            });
        }
        if self.server == OURS {
            self.rows[index].ours = Some(value);
        } else {
            self.rows[index].peers.insert(self.server.to_owned(), value);
        }
        self
    }
}

fn peers_of<'a>(rows: impl Iterator<Item = &'a Row>) -> BTreeSet<&'a str> {
    rows.flat_map(|row| row.peers.keys().map(String::as_str))
        .collect()
}

/// The column titles of [`cells`].
fn titles<'a>(ours: &'a str, peers: &BTreeSet<&'a str>) -> Vec<&'a str> {
    let mut titles = vec![ours];
    titles.extend(peers.iter().flat_map(|peer| [*peer, "ratio"]));
    titles
}

/// Quorate's value, followed by each peer's value and the ratio to it.
fn cells(row: Option<&Row>, peers: &BTreeSet<&str>) -> Vec<String> {
    let ours = row.and_then(|row| row.ours);
    let mut cells = vec![readable(ours)];
    for peer in peers {
        let theirs = row.and_then(|row| row.peers.get(*peer).copied());
        let both = ours.zip(theirs).filter(|(_, theirs)| *theirs > 0.0);
        cells.extend([theirs, both.map(|(ours, theirs)| ours / theirs)].map(readable));
    }
    cells
}

/// The names in the order of their first occurrence.
pub(crate) fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn table(layout: Layout) -> String {
        let mut results = Results::new(layout, "");
        results.of("etcd", "put").add("rate", "1/s", 4.0);
        results
            .of(OURS, "put")
            .add("rate", "1/s", 2.0)
            .add("errors", "", 0.0);
        results
            .of(OURS, "get")
            .add("rate", "1/s", 8.0)
            .add("errors", "", None);
        results.table().to_string()
    }

    #[test]
    fn list_shows_each_figure_beside_its_peer() {
        expect![[r"
            | case           | Quorate | etcd | ratio |
            |----------------|--------:|-----:|------:|
            | put: rate, 1/s |       2 |    4 |  0.50 |
            | put: errors    |       0 |    - |     - |
            | get: rate, 1/s |       8 |    - |     - |
        "]]
        .assert_eq(&table(Layout::List));
    }

    #[test]
    fn grid_shows_each_case_on_one_line() {
        expect![[r"
            | case | rate, 1/s | etcd | ratio | errors |
            |------|----------:|-----:|------:|-------:|
            | put  |         2 |    4 |  0.50 |      0 |
            | get  |         8 |    - |     - |      - |
        "]]
        .assert_eq(&table(Layout::Grid));
    }
}
