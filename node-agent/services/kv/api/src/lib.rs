//! The requests and responses of the key-value store's native API. The server and its clients share these types. Pure.
//!
//! - `operation`: an [`Operation`] and its [`RequestOptions`]
//! - `idempotency`: the request ID for an `Idempotency-Key`
//! - `log_position`: where a copy of a log lies in that log
//! - `transaction`: atomic operations on several keys
//! - `response`, `refusal`: an [`ApiResponse`] or a [`Refusal`]
//! - `value`: the stored bytes
//! - `http`: the mapping between operations and HTTP requests
//!
//! A test generates `docs/openapi.json` from these types and the HTTP parser, so the generator is not in any binary.

pub mod http;
mod idempotency;
mod log_position;
#[cfg(test)]
mod openapi;
mod operation;
mod refusal;
mod response;
mod transaction;
mod value;

pub use idempotency::{IDEMPOTENCY_KEY, is_keyed};
pub use log_position::LogPosition;
pub use operation::{
    LIMIT, LIMIT_MAX, Lifetime, Operation, RequestOptions, RetrySafety, TIMEOUT_MS_MAX, TTL_SECONDS_MAX,
    Ticket, Token, name, prefix, within,
};
pub use refusal::Refusal;
pub use response::{ApiResponse, Outbox, OutboxWrite, RequestOutcome, Row, WriteStatus};
pub use transaction::{Comparison, Condition, STEPS_MAX, Step, Transaction};
pub use value::Value;

/// Maximum length of a key in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
