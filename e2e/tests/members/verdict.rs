//! The group's verdict says what clients experience. `e2e/run long mishaps` runs more rounds, on more machines.

use e2e::mishaps::{Mishap, campaign};
use e2e::namespace::isolated;

#[test]
fn verdict_holds_through_each_kind_of_mishap() {
    isolated("verdict::verdict_holds_through_each_kind_of_mishap", || {
        let summary = campaign(3, Mishap::ALL.len(), 1, |line| eprintln!("{line}"))?;
        eprintln!("{summary:?}");
        anyhow::ensure!(summary.survived > 0, "no promise was tested");
        Ok(())
    })
    .unwrap();
}
