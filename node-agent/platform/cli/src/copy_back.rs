//! What `kv restore` and `files restore` share: their options, the plan, and its preview.

use std::collections::BTreeMap;
use std::io::Write;

use backup::{BackupSelection, NameFilter};
use operator_api::admin::Difference;

use crate::change::Changes;
use crate::output;

/// The options for copying archived keys or files into a running group.
#[derive(Debug, Clone, clap::Args)]
pub struct CopyArgs {
    /// The archive and the moment.
    #[command(flatten)]
    pub from: BackupSelection,
    /// The keys or files to copy.
    #[command(flatten)]
    pub names: NameFilter,
    /// Only bring back what is missing now, and overwrite nothing.
    #[arg(long)]
    only_missing: bool,
    /// Also delete what has been added since.
    #[arg(long, conflicts_with = "only_missing")]
    delete: bool,
    /// Make the changes. Without it, the command only lists them.
    #[arg(long)]
    yes: bool,
    /// Without --yes, `--json` says what would change.
    #[command(flatten)]
    pub changes: Changes,
}

/// What happens to a key or file that differs from the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// It is stored again.
    Create,
    /// It gets its archived content.
    Overwrite,
    /// It is removed, because the archived moment lacks it.
    Delete,
    /// Nothing, for this reason.
    Skip(&'static str),
}

impl Action {
    const fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Overwrite => "overwrite",
            Self::Delete => "delete",
            Self::Skip(_) => "skip",
        }
    }
}

/// The actions by name, each with what the service needs to take it.
pub type Plan<T> = BTreeMap<String, (Action, T)>;

impl CopyArgs {
    /// The action for a name that exists now, and that had other content or none at the archived moment.
    pub const fn action(&self, has_existed: bool) -> Action {
        match has_existed {
            true if self.only_missing => Action::Skip("changed since"),
            true => Action::Overwrite,
            false if self.delete => Action::Delete,
            false => Action::Skip("added since"),
        }
    }

    /// Prints the plan, and returns the actions to take: none without `--yes`.
    pub fn preview<T>(&self, source: &str, mut plan: Plan<T>) -> anyhow::Result<Plan<T>> {
        let changes = &self.changes;
        writeln!(output::stderr(), "quorate-agent: comparing with the {source}")?;
        for (name, (action, _)) in &plan {
            let why = if let Action::Skip(why) = action {
                format!(" ({why})")
            } else {
                String::new()
            };
            changes.say(format!("{:9} {}{why}", action.verb(), base::printable(name)))?;
            changes.note(match action {
                Action::Create => Some(Difference::creation(name)),
                Action::Overwrite => Some(Difference::new(
                    name,
                    "content",
                    Some("present".into()),
                    Some("archived".into()),
                )),
                Action::Delete => Some(Difference::removal(name)),
                Action::Skip(_) => None,
            });
        }
        let counts = [
            Action::Create,
            Action::Overwrite,
            Action::Delete,
            Action::Skip(""),
        ]
        .map(|kind| {
            format!(
                "{} to {}",
                plan.values()
                    .filter(|(action, _)| action.verb() == kind.verb())
                    .count(),
                kind.verb()
            )
        });
        changes.say(counts.join(", "))?;
        if !self.yes {
            changes.say("this is a preview: add --yes to make the changes")?;
        }
        plan.retain(|_, (action, _)| self.yes && !changes.check && !matches!(action, Action::Skip(_)));
        Ok(plan)
    }
}

/// Counts the outcomes of a plan's actions.
#[derive(Default)]
pub struct Tally {
    done: usize,
    failed: usize,
}

impl Tally {
    /// Prints a failure. Fails after so many that the cause is hardly one name's.
    pub fn add(&mut self, name: &str, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        match outcome {
            Ok(()) => self.done += 1,
            Err(error) => {
                self.failed += 1;
                writeln!(
                    output::stderr(),
                    "quorate-agent: {}: {error:#}",
                    base::printable(name)
                )?;
            }
        }
        anyhow::ensure!(
            self.failed < FAILURES_MAX,
            "stopped after {FAILURES_MAX} failures; the same command continues with the rest"
        );
        Ok(())
    }

    /// Prints the counts, and fails if any action has failed.
    pub fn conclude(self, changes: &Changes) -> anyhow::Result<std::process::ExitCode> {
        let Self { done, failed } = self;
        anyhow::ensure!(failed == 0, "changes made: {done}; failed: {failed}");
        if done > 0 {
            changes.say(format!("changes made: {done}"))?;
        }
        changes.finish()
    }
}

const FAILURES_MAX: usize = 20;
