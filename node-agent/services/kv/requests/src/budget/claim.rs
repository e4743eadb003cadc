//! Reserves memory for a response whose size is known only after the read.
//!
//! A read that gets no reservation drops its result, waits, and reads again. Otherwise the waiting requests would hold
//! the very memory that the budget limits.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::{Budget, Busy, Taken};

/// The reservation for one response, while that response is being prepared.
pub struct Claim<'a> {
    budget: &'a Budget,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    room: Taken,
    /// The size that was last requested, whether or not it was granted.
    bytes: usize,
}

impl Budget {
    /// Creates a claim that has reserved nothing yet.
    pub fn claim(&self) -> Claim<'_> {
        Claim {
            budget: self,
            held: Mutex::default(),
        }
    }
}

impl Claim<'_> {
    /// Whether the claim covers a response of this size, reserving more if that needs no wait. If not, drop the
    /// response and call [`Claim::wait`].
    pub fn covers(&self, bytes: usize) -> bool {
        let mut held = self.held();
        if bytes <= self.budget.free_bytes {
            held.room = None;
            return true;
        }
        if held.room.is_some() && bytes <= held.bytes {
            return true;
        }
        let had_waited = held.room.take().is_some();
        held.bytes = bytes;
        held.room = match had_waited {
            // The result grew during the wait. Under steady writes, a request that queued again would starve.
            true => self.budget.overdraw(bytes),
            false => self.budget.try_take(bytes).unwrap_or_default(),
        };
        held.room.is_some()
    }

    /// Waits for the memory that [`Claim::covers`] did not get. The next call of `covers` then succeeds.
    pub async fn wait(&self, deadline: Option<Instant>) -> Result<(), Busy> {
        let bytes = self.held().bytes;
        let room = self.budget.take_by(bytes, deadline).await?;
        self.held().room = room;
        Ok(())
    }

    /// Takes the reservation out of the claim.
    pub fn room(&self) -> Taken {
        self.held().room.take()
    }

    /// Reserves memory for the response to a committed write. That response cannot be refused, so this may exceed the
    /// budget.
    pub fn settle(&self, bytes: usize) -> Taken {
        match self.covers(bytes) {
            true => self.room(),
            false => self.budget.overdraw(bytes),
        }
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
