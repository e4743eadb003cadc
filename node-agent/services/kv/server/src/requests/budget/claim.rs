//! Reserves memory for a response whose size is known only after the read.
//!
//! A read that gets no reservation drops its result, waits, and reads again. Otherwise the waiting requests would hold
//! the very memory that the budget limits.

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Budget, BudgetExhausted, Reserved};

/// The reservation for one response, while that response is being prepared.
pub struct ResponseClaim<'a> {
    budget: &'a Budget,
    state: Mutex<ClaimState>,
}

#[derive(Default)]
struct ClaimState {
    reserved: Reserved,
    /// The size that was last requested, whether or not it was granted.
    bytes: usize,
}

impl Budget {
    /// Creates a claim that has reserved nothing yet.
    pub fn claim(&self) -> ResponseClaim<'_> {
        ResponseClaim {
            budget: self,
            state: Mutex::default(),
        }
    }
}

impl ResponseClaim<'_> {
    /// Returns `true` if enough memory is reserved for a response of this size. Reserves more if that is possible
    /// without waiting. On `false`, drop the response and call [`ResponseClaim::wait`].
    pub fn covers(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if bytes <= self.budget.free_bytes {
            state.reserved = None;
            return true;
        }
        if state.reserved.is_some() && bytes <= state.bytes {
            return true;
        }
        let had_waited = state.reserved.take().is_some();
        state.bytes = bytes;
        state.reserved = match had_waited {
            // The response grew while the request waited for memory. Exceed the budget instead of waiting again,
            // because under steady writes the request would otherwise starve.
            true => self.budget.overdraw(bytes),
            false => self.budget.try_take(bytes).unwrap_or_default(),
        };
        state.reserved.is_some()
    }

    /// Waits for the memory that [`ResponseClaim::covers`] did not get. The next call of `covers` then succeeds.
    pub async fn wait(&self, deadline: Option<Instant>) -> Result<(), BudgetExhausted> {
        let bytes = self.state.lock().bytes;
        let reserved = self.budget.take_by(bytes, deadline).await?;
        self.state.lock().reserved = reserved;
        Ok(())
    }

    /// Takes the reservation out of the claim.
    pub fn reserved(&self) -> Reserved {
        self.state.lock().reserved.take()
    }

    /// Reserves memory for the response to a committed write. That response cannot be refused, so this may exceed the
    /// budget.
    pub fn settle(&self, bytes: usize) -> Reserved {
        match self.covers(bytes) {
            true => self.reserved(),
            false => self.budget.overdraw(bytes),
        }
    }
}
