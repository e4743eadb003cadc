//! Tests of the Rust client against whole groups in this process.

#[path = "../../../server/tests/support/mod.rs"]
mod support;

mod locks;
mod requests;
mod streams;
