//! The checks that find damaged files and diverged states.

use std::io;

use super::Node;
use crate::contract::repairs::Repairs;
use crate::member::scrub::scrub;
use crate::member::state_check::{compare, keep_comparing};

impl Node {
    /// What this member has repaired since it started.
    #[must_use]
    pub fn repairs(&self) -> Repairs {
        self.member.faults.repairs.clone()
    }

    /// Verifies and repairs the log, the snapshot and the identity now. The member also does so periodically.
    ///
    /// # Errors
    /// When a file cannot be read or rewritten.
    pub async fn scrub(&self) -> io::Result<()> {
        match self.member.running() {
            Some(running) => Box::pin(scrub(&self.member, running)).await,
            None => Ok(()),
        }
    }

    /// Makes this member compare its state periodically with those that name the same `build`. A member that differs
    /// from a quorum fails ([`Node::failed`]), and is rebuilt at its next start. Only the first call has an effect.
    pub fn enable_state_checks(&self, build: String) {
        if self.member.hooks.build.set(build).is_ok() {
            let member = self.member.clone();
            let comparing = async move { member.stop.run_until_cancelled(keep_comparing(&member)).await };
            self.member.tasks.spawn_on(comparing, &self.member.runtime);
        }
    }

    /// Runs the comparison of [`Node::enable_state_checks`] now, which takes a second or more. Returns false if there
    /// was none, as on a follower.
    pub async fn check_states(&self) -> bool {
        Box::pin(compare(&self.member)).await.is_some()
    }
}
