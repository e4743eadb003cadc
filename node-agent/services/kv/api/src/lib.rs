//! The requests and responses of the key-value store's native API. The server and its clients share these types. Pure.
//!
//! - `operation`: an [`Operation`] and its [`Terms`]
//! - `transaction`: atomic operations on several keys
//! - `response`, `refusal`: an [`Answer`] or a [`Refusal`]
//! - `value`: the stored bytes
//! - `http`: the mapping between operations and HTTP requests
//!
//! A test generates `docs/openapi.json` from these types and the HTTP parser, so the generator is not in any binary.

mod answer;
pub mod http;
#[cfg(test)]
mod openapi;
mod operation;
mod refusal;
mod transaction;
mod value;

pub use answer::{Answer, Fate, Outbox, OutboxWrite, Row};
pub use operation::{
    LIMIT, LIMIT_MAX, Lifetime, Operation, Repeats, TIMEOUT_MS_MAX, TTL_SECONDS_MAX, Terms, Ticket, Token,
    name, prefix, within,
};
pub use refusal::Refusal;
pub use transaction::{Comparison, Condition, STEPS_MAX, Step, Transaction};
pub use value::Value;

/// Maximum length of a key in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
