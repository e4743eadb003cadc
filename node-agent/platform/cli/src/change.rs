//! What the commands that change something share: `--check`, and `--json` with `changed`.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;

use base::printable;
use operator_api::admin::Difference;
use serde_json::json;

use crate::output;

/// The exit code of a check that has found a difference.
pub const EXIT_DIFFERS: u8 = 3;

/// A command's flags, and the differences that it has found.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct Changes {
    /// Print each field that would change, and change nothing. Exit status: 0 if there is none, and otherwise 3.
    #[arg(long, alias = "dry-run")]
    pub check: bool,
    /// Print the result as JSON, with `changed` and `changes`.
    #[arg(long)]
    json: bool,
    #[arg(skip)]
    found: RefCell<Vec<Difference>>,
}

impl Changes {
    /// For a command that has these flags itself.
    #[must_use]
    pub fn new(check: bool, json: bool) -> Self {
        Self {
            check,
            json,
            ..Self::default()
        }
    }

    /// Whether the flags ask for the differences. A command may save the work of finding them otherwise.
    #[must_use]
    pub const fn are_wanted(&self) -> bool {
        self.check || self.json
    }

    /// Records what the command changes, or would change.
    pub fn note(&self, found: impl IntoIterator<Item = Difference>) {
        self.found.borrow_mut().extend(found);
    }

    /// Like [`Self::note`]. Returns whether the command should now make these changes.
    #[must_use]
    pub fn are_due(&self, found: impl IntoIterator<Item = Difference>) -> bool {
        let before = self.found.borrow().len();
        self.note(found);
        !self.check && self.found.borrow().len() > before
    }

    /// Like [`Self::are_due`], for the removal of what has this name. Says so if it does not exist.
    pub fn is_removal_due(&self, of: &str, exists: bool) -> io::Result<bool> {
        if !exists {
            self.say(printable(&format!("there is no {of}, so nothing has changed")))?;
        }
        Ok(self.are_due(exists.then(|| Difference::removal(of))))
    }

    /// Prints a line about what was done, unless the flags ask for another output.
    pub fn say(&self, line: impl Display) -> io::Result<()> {
        match self.are_wanted() {
            true => Ok(()),
            false => writeln!(output::stdout(), "{line}"),
        }
    }

    /// Prints the output that the flags ask for, and returns the exit code.
    pub fn finish(&self) -> anyhow::Result<ExitCode> {
        self.finish_with(json!({}))
    }

    /// Like [`Self::finish`], with further `fields` in the JSON, such as a new secret.
    pub fn finish_with(&self, mut fields: serde_json::Value) -> anyhow::Result<ExitCode> {
        let (found, mut out) = (self.found.borrow(), output::stdout());
        if self.json {
            (fields["changed"], fields["changes"]) = (json!(!found.is_empty()), json!(*found));
            writeln!(out, "{fields}")?;
        } else if self.check {
            found
                .iter()
                .try_for_each(|difference| writeln!(out, "{}", line(difference)))?;
        }
        Ok(match self.check && !found.is_empty() {
            true => ExitCode::from(EXIT_DIFFERS),
            false => ExitCode::SUCCESS,
        })
    }
}

/// A difference in words, safe for a terminal.
#[must_use]
pub fn line(Difference { of, field, from, to }: &Difference) -> String {
    let [from, to] = [from, to].map(|value| {
        value
            .as_ref()
            .map_or_else(|| "none".to_owned(), |text| format!("`{text}`"))
    });
    printable(&format!("{of}: {field}: {from} -> {to}")).to_string()
}
