//! Former names of public items, kept so that existing programs compile.

pub use crate::BrokenLink as Silence;
