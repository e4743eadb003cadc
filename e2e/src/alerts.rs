//! The alert rules of `charts/quorate/files/alerts.yaml`, as the chart and the Debian package ship them.

use std::process::Command;

use anyhow::Context;
use serde_json::Value;

use crate::kubernetes::run;
use crate::program::source_root;

/// The rules of the chart's PrometheusRule.
pub fn of_chart() -> anyhow::Result<Value> {
    let file = source_root().join("charts/quorate/files/alerts.yaml");
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let mut rules: Value = serde_saphyr::from_str(&text)?;
    let groups = rules["groups"]
        .as_array_mut()
        .context("the rules have no groups")?;
    groups.retain(|group| group["name"] != "quorate-machines");
    Ok(rules)
}

/// The rules of the Debian package.
pub fn of_package() -> anyhow::Result<Value> {
    let mut command = Command::new("bash");
    command.args(["-c", "source packaging/lib/contents.sh && machine_alerts"]);
    command.current_dir(source_root());
    Ok(serde_saphyr::from_str(&run(command, None)?)?)
}

/// The rules of all groups.
pub fn each(rules: &mut Value) -> impl Iterator<Item = &mut Value> {
    let groups = rules["groups"].as_array_mut().into_iter().flatten();
    groups.flat_map(|group| group["rules"].as_array_mut().into_iter().flatten())
}
