//! Tests that need no group, but other programs: the chart's alerts, the build script, and the test harness itself.

mod chart;
mod commit;
mod harness;
