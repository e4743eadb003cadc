//! Parsers that several crates need, so that all accept the same text. Pure. Sizes are `operator_api::Bytes`.

mod time;
pub mod x509;

pub use time::{duration, time};
