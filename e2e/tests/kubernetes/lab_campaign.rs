//! The fault campaign on Kubernetes, with a real Prometheus. `QUORATE_SEED` and `QUORATE_ROUNDS` choose another run.

use anyhow::Context as _;
use e2e::campaign::{Campaign, on_pods};
use e2e::kubernetes::ClusterTest;

use super::dashboards::{dashboards, queries};

#[test]
fn store_keeps_its_data_and_access_rules_and_shows_each_outage() -> anyhow::Result<()> {
    let campaign = Campaign::pods(
        e2e::setting("QUORATE_ROUNDS", 10)?,
        e2e::setting("QUORATE_SEED", 1)?,
    );
    let overview = &dashboards()["quorate"];
    let mut panels = overview["panels"].as_array().into_iter().flatten();
    let counter = panels.find(|panel| panel["title"] == "Groups that are down");
    let outages = queries(counter.context("the overview counts no outages")?)
        .remove(0)
        .0;
    ClusterTest::exclusive("campaign").run_without_operator(|space| {
        let summary = on_pods(&campaign, space, &outages, |line| eprintln!("{line}"))?;
        eprintln!("{summary:?}");
        Ok(())
    })
}
