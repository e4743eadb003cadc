//! The tables of RESULTS.md, and their number format.

use std::fmt;

use crate::report::Table;

/// Rows of numbers under their titles.
#[derive(Debug, Clone)]
pub(crate) struct Figures {
    titles: Vec<String>,
    rows: Vec<(String, Vec<Option<f64>>)>,
}

impl Figures {
    /// An empty table. The first title heads the column of row names.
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

    /// Adds a row. `None` stands for a figure that was not measured.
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

/// Formats a number with about three significant digits and thousands separators, and `None` as a dash.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_significant_digits() {
        let shown =
            [1_529_212.4, 100.4, 999.5, 96.4, 8.157, 0.333, 0.0, 20.0].map(|number| readable(Some(number)));
        assert_eq!(
            shown,
            ["1,529,212", "100", "1,000", "96.4", "8.16", "0.33", "0", "20"]
        );
        assert_eq!(readable(None), "-");
    }
}
