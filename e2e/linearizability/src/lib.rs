//! A linearizability checker for a key-value service (Herlihy and Wing, 1990). It decides whether one order of the
//! operations, each taking effect at an instant between its call and its response, explains what the clients saw.
//!
//! The search is Wing and Gong's, with Lowe's memoization (Testing for linearizability, 2017). Keys are independent, so
//! each is searched separately. Three rules are specific to this service:
//!
//! - An operation with an *unknown* outcome may take effect once, at any instant after its call, or never.
//! - An operation that returned `timeout` or was rejected must never take effect, so reading its value is a violation.
//! - Exceeding the time limit is a failure, because an undecided history has not been checked.
//!
//! Start with [`History`] and [`check`]. A failure prints a small part of the history that is wrong by itself.
//!
//! [`revisions`] checks clients of etcd's API, whose responses reveal the order of their requests.

mod explain;
mod history;
mod prepare;
pub mod revisions;
mod search;
mod shrink;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

pub use history::{Action, History, Operation, Outcome};

/// What was checked. A caller that looks at these figures notices a run that checked nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checked {
    /// Keys with at least one operation.
    pub keys: usize,
    /// Operations of all kinds.
    pub operations: usize,
    /// Operations whose outcome no client learned.
    pub unknown: usize,
    /// Configurations that the search looked at.
    pub steps: u64,
}

/// Why a history does not pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// No order explains what the clients saw. The text shows a small part
    /// of one key's history that is wrong by itself.
    Illegal {
        /// The key with the wrong history.
        key: String,
        /// The minimised history, and the point where every order gets stuck.
        explanation: String,
    },
    /// The limit passed before the search ended.
    OutOfTime {
        /// The key under search.
        key: String,
        /// How many operations it has.
        operations: usize,
        /// How many of them have an unknown outcome, which is what makes searches long.
        unknown: usize,
    },
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Illegal { explanation, .. } => f.write_str(explanation),
            Self::OutOfTime {
                key,
                operations,
                unknown,
            } => write!(
                f,
                "the limit passed before the {operations} operations on {key:?} were decided ({unknown} of unknown outcome)"
            ),
        }
    }
}

impl std::error::Error for Failure {}

/// Checks every key of the history within `limit`. Returns statistics, or the first key that is not linearizable.
///
/// Keys start absent. A failing key's history is then shrunk for at most another `limit`.
pub fn check(history: &History, limit: Duration) -> Result<Checked, Failure> {
    let ends = now() + limit;
    let mut checked = Checked::default();
    for (key, operations) in history.by_key() {
        let unknown = operations
            .iter()
            .filter(|operation| operation.outcome == Outcome::Unknown)
            .count();
        let found = search::search(&prepare::prepare(&operations), || now() >= ends);
        checked.keys += 1;
        checked.operations += operations.len();
        checked.unknown += unknown;
        checked.steps += found.steps;
        match found.verdict {
            search::Verdict::Legal => {}
            search::Verdict::OutOfTime => {
                return Err(Failure::OutOfTime {
                    key: key.to_owned(),
                    operations: operations.len(),
                    unknown,
                });
            }
            search::Verdict::Illegal(_) => {
                let ends = now() + limit;
                let small = shrink::shrink(operations, || now() >= ends);
                return Err(Failure::Illegal {
                    key: key.to_owned(),
                    explanation: explain::explain(key, &small),
                });
            }
        }
    }
    Ok(checked)
}

#[expect(
    clippy::disallowed_methods,
    reason = "the limit is on this program's own time"
)]
fn now() -> Instant {
    Instant::now()
}
