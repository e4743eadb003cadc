//! The figures that a page shows, and the targets that they are held to.

use std::fmt;

use crate::report::Table;

/// Rows of numbers under their titles.
#[derive(Debug, Clone)]
pub(crate) struct Figures {
    titles: Vec<String>,
    rows: Vec<(String, Vec<Option<f64>>)>,
}

impl Figures {
    /// An empty table. The first title is that of the rows' names.
    #[must_use]
    pub(crate) fn new(titles: &[&str]) -> Self {
        Self {
            titles: titles.iter().map(|title| (*title).to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    /// An empty table of Quorate's figures beside another server's; see [`Figures::pair`].
    #[must_use]
    pub(crate) fn beside(peer: &str, what: &str) -> Self {
        Self::new(&[what, "Quorate", peer, "ratio"])
    }

    /// Adds a row; `None` was not measured.
    pub(crate) fn row(&mut self, name: impl Into<String>, numbers: Vec<Option<f64>>) {
        self.rows.push((name.into(), numbers));
    }

    /// Adds Quorate's figure, the other server's, and their ratio.
    pub(crate) fn pair(&mut self, name: impl Into<String>, ours: Option<f64>, theirs: Option<f64>) {
        let ratio = ours.zip(theirs).filter(|(_, theirs)| *theirs > 0.0);
        let ratio = ratio.map(|(ours, theirs)| ours / theirs);
        self.row(name, vec![ours, theirs, ratio]);
    }

    /// The name of each row with its first number.
    pub(crate) fn first_column(&self) -> impl Iterator<Item = (&str, Option<f64>)> {
        self.rows
            .iter()
            .map(|(name, numbers)| (name.as_str(), numbers.first().copied().flatten()))
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let titles: Vec<_> = self.titles.iter().map(String::as_str).collect();
        let mut table = Table::new(&titles);
        for (name, numbers) in &self.rows {
            let numbers = numbers.iter().map(|number| readable(*number));
            table.row(std::iter::once(name.clone()).chain(numbers));
        }
        table.fmt(f)
    }
}

/// A number with about three digits that count, and commas between thousands; a dash for none.
#[must_use]
pub(crate) fn readable(number: Option<f64>) -> String {
    let Some(number) = number else {
        return "-".to_owned();
    };
    let decimals = match number {
        _ if number.fract() == 0.0 || number >= 100.0 => 0,
        10.0.. => 1,
        _ => 2,
    };
    let text = format!("{number:.decimals$}");
    let whole = text.find('.').unwrap_or(text.len());
    let mut grouped = String::new();
    for (place, digit) in text.chars().enumerate() {
        if place > 0 && place < whole && (whole - place).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// What a benchmark is to reach.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The target, in a few words.
    pub(crate) what: String,
    /// Whether the run reached it.
    pub(crate) is_met: bool,
}

/// The targets that were measured: those with an answer.
pub(crate) fn targets<const N: usize>(all: [(&str, Option<bool>); N]) -> Vec<Target> {
    let measured = all.into_iter().filter_map(|(what, is_met)| {
        Some(Target {
            what: what.to_owned(),
            is_met: is_met?,
        })
    });
    measured.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_digits_that_count() {
        let shown =
            [1_529_212.4, 100.4, 999.5, 96.4, 8.157, 0.333, 0.0, 20.0].map(|number| readable(Some(number)));
        assert_eq!(
            shown,
            ["1,529,212", "100", "1,000", "96.4", "8.16", "0.33", "0", "20"]
        );
        assert_eq!(readable(None), "-");
    }
}
