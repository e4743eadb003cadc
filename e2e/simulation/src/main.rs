//! The binary that `e2e/run simulation` runs.

#[cfg(simulation)]
use simulation::main;

#[cfg(not(simulation))]
fn main() {}
