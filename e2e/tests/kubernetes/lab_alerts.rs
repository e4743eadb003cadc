//! The chart's alerts fire in a real Prometheus when their condition occurs in a real group. `e2e/tests/tools/chart.rs`
//! tests all of them on synthetic series, with their real delays.

mod caches;
mod clients;
mod deletion;
mod machines;
mod members;
mod operator;
