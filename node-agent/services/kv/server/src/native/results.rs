//! The response to a transaction that has read many values. One transaction can read gigabytes, so they stay on the disk
//! until each is sent.

use std::mem;

use kv_api::ApiResponse;
use kv_core::{Blob, Outcome, StepResult};

use super::outcomes;

/// A transaction's values are loaded at once up to this size, like those of a page of keys.
const LOADED_BYTES_MAX: usize = 1 << 20;

/// A response whose `results` lack their values.
pub struct LargeResults {
    pub(crate) outline: ApiResponse,
    /// The value of each of the `results`.
    pub(crate) values: Vec<Blob>,
}

impl LargeResults {
    /// Takes the values out of the outcome of a transaction; `None` if they are small enough to be loaded.
    pub(crate) async fn of(outcome: &mut Outcome) -> Option<Self> {
        let is_large = outcome.bytes_read() > LOADED_BYTES_MAX;
        let (Outcome::Transacted { made, .. }, true) = (&mut *outcome, is_large) else {
            return None;
        };
        let take = |step: &mut StepResult| match step {
            StepResult::Found {
                value: Some(value), ..
            } => mem::take(value),
            _ => Blob::default(),
        };
        Some(Self {
            values: made.iter_mut().map(take).collect(),
            outline: outcomes::of(outcome.clone()).await,
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.values.iter().map(Blob::len).sum()
    }

    /// The whole response, which takes [`LargeResults::bytes`] of memory.
    pub(crate) async fn loaded(mut self) -> ApiResponse {
        Blob::load_all(&mut self.values).await;
        for (row, value) in self.outline.results.iter_mut().flatten().zip(self.values) {
            row.value = value.read().into();
        }
        self.outline
    }

    /// The response with `forgotten` in place of each value.
    pub(crate) fn without_values(mut self) -> ApiResponse {
        for (row, value) in self.outline.results.iter_mut().flatten().zip(self.values) {
            row.forgotten |= !value.is_empty();
        }
        self.outline
    }
}
