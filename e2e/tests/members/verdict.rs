//! The group's verdict says what clients experience. `e2e/run long mishaps` runs more rounds, on more machines.

use e2e::campaign::Campaign;
use e2e::namespace::isolate;

#[test]
fn verdict_holds_through_each_kind_of_mishap() -> anyhow::Result<()> {
    isolate(|| {
        let campaign = Campaign::mishaps(3, Campaign::MISHAPS.len(), 1);
        let summary = campaign.on_machines(|line| eprintln!("{line}"))?;
        anyhow::ensure!(summary.survived > 0, "no promise was tested: {summary:?}");
        Ok(())
    })
}
