//! Tests of our storage with openraft's own suite, and of groups of three members in one process.

mod append_stream;
mod group;
mod large_state;
mod storage;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::{EntrySummary, LogTime, RestoreError, State};

/// A command that takes until [`LONG_ENDS`] is closed.
const LONG: &str = "long";
/// Gets a permit whenever a member begins to apply [`LONG`].
static LONG_BEGUN: Semaphore = Semaphore::const_new(0);
static LONG_ENDS: Semaphore = Semaphore::const_new(0);

/// A state that keeps every command in order, so that tests see what is lost, repeated or out of order.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) lines: Vec<String>,
    clock_ms: u64,
}

impl State for Ledger {
    type Command = String;
    type Outcome = usize;

    fn apply(&mut self, at: LogTime, command: String) -> usize {
        assert!(at.unix_ms >= self.clock_ms, "time went back");
        self.clock_ms = at.unix_ms;
        if command == LONG {
            LONG_BEGUN.add_permits(1);
            futures::executor::block_on(LONG_ENDS.acquire()).unwrap_err();
        }
        self.lines.push(command);
        self.lines.len()
    }

    fn may_take_long(&self, _: LogTime, command: &String) -> bool {
        command == LONG
    }

    fn describe(command: &String) -> EntrySummary {
        EntrySummary::of([("line", Some(command))])
    }

    fn snapshot(&self) -> Vec<u8> {
        postcard::to_allocvec(self).expect("strings serialise")
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        postcard::from_bytes(bytes).map_err(|error| RestoreError {
            reason: error.to_string(),
        })
    }
}
