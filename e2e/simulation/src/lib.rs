//! Deterministic simulation of complete members in one thread, in virtual time: `e2e/run simulation`. See
//! docs/internals/testing.md.
//!
//! Each seed runs in its own process, so that randomness which some libraries draw once per process is reproducible.

// Without `--cfg simulation` this crate is empty.
#![cfg(simulation)]
#![expect(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a test driver: it prints what it found, and its processes and files are real"
)]

mod bugs;
mod checks;
mod clients;
mod delays;
mod elections;
mod etcd;
mod faults;
mod late_lock;
mod leases;
mod liveness;
mod local;
mod lost_vote;
mod member;
mod membership;
mod pairs;
mod phases;
mod probe;
mod real_clock;
mod rebuild;
mod records;
mod restarted_voter;
mod retention;
mod seeds;
mod serving;
mod staged;
mod suspicion;
mod watchers;
mod world;

pub use seeds::main;
