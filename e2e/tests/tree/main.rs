//! Tests that need no group: the rules of the source tree, the Helm chart, and the test harness itself.

mod architecture;
mod chart;
mod commit;
mod harness;
mod images;
mod layers;
mod manual;
mod tidy;
mod words;
