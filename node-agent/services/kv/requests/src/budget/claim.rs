//! Room for a response whose size is known only once it is read.
//!
//! A read that finds no room drops what it found, waits, and reads again. Otherwise the waiting requests would hold the very
//! memory that the budget limits.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::{Budget, Busy, Taken};

/// The room of one response, while it is prepared.
pub struct Claim<'a> {
    budget: &'a Budget,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    room: Taken,
    /// The size of the response that `room` was taken for, or that found no room.
    bytes: usize,
}

impl Budget {
    /// A claim without any room yet.
    pub fn claim(&self) -> Claim<'_> {
        Claim {
            budget: self,
            held: Mutex::default(),
        }
    }
}

impl Claim<'_> {
    /// Whether the claim has room for a response of this size, or gets it at once. If not, drop the response and call
    /// [`Claim::wait`].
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
            // The store has grown meanwhile. Under steady writes, a request that queued again would never be served.
            true => self.budget.overdraw(bytes),
            false => self.budget.try_take(bytes).unwrap_or_default(),
        };
        held.room.is_some()
    }

    /// Waits for the room that [`Claim::covers`] did not get. After this, that call succeeds.
    pub async fn wait(&self, deadline: Option<Instant>) -> Result<(), Busy> {
        let bytes = self.held().bytes;
        let room = self.budget.take_by(bytes, deadline).await?;
        self.held().room = room;
        Ok(())
    }

    /// The room that was claimed.
    pub fn room(&self) -> Taken {
        self.held().room.take()
    }

    /// The room for the response to a change, which has taken place and so cannot be refused.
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
