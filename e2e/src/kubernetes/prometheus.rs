//! A Prometheus outside the cluster that scrapes the members and the operator.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempDir};

use super::{ADMIN_PORT, DEADLINE, Namespace, Operator};
use crate::clock::eventually_slowly;
use crate::process::Process;
use crate::program::stock;
use crate::{Admin, alerts, ports};

/// A running Prometheus, with the alerts of our chart. Dropping it ends it.
#[derive(Debug)]
pub struct Prometheus {
    port: u16,
    _process: Process,
    _output: NamedTempFile,
    place: TempDir,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes the operator and all member pods of the namespace every second. Alerts fire
    /// after seconds instead of minutes.
    pub fn start(space: &Namespace<'_>, operator: &Operator) -> anyhow::Result<Self> {
        Self::start_with(space, operator, &[])
    }

    /// Like [`Self::start`], but also scrapes local members at the admin ports `here`, as if they were in the
    /// namespace.
    pub fn start_with(space: &Namespace<'_>, operator: &Operator, here: &[u16]) -> anyhow::Result<Self> {
        let place = tempfile::tempdir().context("creating a folder for Prometheus")?;
        let target_count = write_targets(place.path(), space, operator, here)?;
        let scrapes = |name: &str| json!({"job_name": name, "file_sd_configs": [{"files": [format!("{name}.json")], "refresh_interval": "1s"}]});
        let config = json!({
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [scrapes("members"), scrapes("operator")],
        });
        let file = place.path().join("prometheus.yml");
        // JSON is YAML, too.
        std::fs::write(&file, config.to_string()).context("writing Prometheus' configuration")?;
        std::fs::write(place.path().join("alerts.yaml"), alerts()?).context("writing Prometheus' rules")?;
        let port = ports::free_run(1)?;
        let mut command = Command::new(stock("prometheus", "prometheus")?);
        command.arg(format!("--config.file={}", file.display()));
        command.arg(format!(
            "--storage.tsdb.path={}",
            place.path().join("data").display()
        ));
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let output = NamedTempFile::new().context("creating a file for Prometheus' output")?;
        let process = Process::start("prometheus", command, output.path().to_owned())?;
        let running = Self {
            port,
            _process: process,
            _output: output,
            place,
        };
        // Wait for all targets, because alerts miss whatever a counter counted before its first scrape.
        eventually_slowly("Prometheus has scraped all targets", DEADLINE, || {
            let seen = running.query("up == 1")?.len();
            ensure!(seen == target_count, "{seen} of {target_count}");
            Ok(())
        })?;
        Ok(running)
    }

    /// Scrapes the pods and the operator that there are now.
    pub fn follow(&self, space: &Namespace<'_>, operator: &Operator) -> anyhow::Result<()> {
        write_targets(self.place.path(), space, operator, &[]).map(drop)
    }

    /// Waits until an alert fires.
    pub fn await_alert(&self, name: &str) -> anyhow::Result<()> {
        let query = format!("ALERTS{{alertname=\"{name}\", alertstate=\"firing\"}}");
        eventually_slowly(&format!("{name} fires"), DEADLINE, || {
            ensure!(!self.query(&query)?.is_empty(), "it does not");
            Ok(())
        })
    }

    /// Runs an instant query, and returns a value for each label set.
    pub fn query(&self, query: &str) -> anyhow::Result<Vec<Value>> {
        self.ask("query", query, "")
    }

    /// Runs a range query over the last `seconds`, with a step of one second.
    pub fn history(&self, query: &str, seconds: u32) -> anyhow::Result<Vec<Value>> {
        let now = self.query("time()")?;
        let now = now
            .first()
            .and_then(Value::as_f64)
            .context("Prometheus knows no time")?;
        let begin = now - f64::from(seconds);
        self.ask("query_range", query, &format!("&start={begin}&end={now}&step=1"))
    }

    fn ask(&self, what: &str, query: &str, more: &str) -> anyhow::Result<Vec<Value>> {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/v1/{what}?query={encoded}{more}");
        let reply = Admin::new()?.get(self.port, &path, "application/json")?;
        let answer: Value = serde_json::from_str(&reply.body).context("reading Prometheus' answer")?;
        ensure!(answer["status"] == "success", "{query}: {}", answer["error"]);
        let found = &answer["data"]["result"];
        Ok(match answer["data"]["resultType"].as_str() {
            // A scalar is a pair of a timestamp and the value as text.
            Some("scalar") => vec![found[0].clone()],
            _ => found.as_array().cloned().context("a response without a result")?,
        })
    }
}

/// Writes the files for Prometheus' service discovery, and returns the number of targets.
fn write_targets(
    place: &Path,
    space: &Namespace<'_>,
    operator: &Operator,
    here: &[u16],
) -> anyhow::Result<usize> {
    let pods = space.list("pods", "app.kubernetes.io/name=quorate")?;
    // Backup pods have no metrics.
    let members = pods
        .iter()
        .filter(|pod| pod["metadata"]["ownerReferences"][0]["kind"] != "Job");
    let addresses = members.filter_map(|pod| pod["status"]["podIP"].as_str());
    let members: Vec<_> = addresses
        .map(|address| format!("{address}:{ADMIN_PORT}"))
        .chain(here.iter().map(|port| format!("127.0.0.1:{port}")))
        .collect();
    let operator = format!("127.0.0.1:{}", operator.port());
    for (name, targets) in [
        (
            "members",
            json!([{"targets": members, "labels": {"namespace": space.name()}}]),
        ),
        ("operator", json!([{"targets": [operator]}])),
    ] {
        let written = place.join("new");
        std::fs::write(&written, targets.to_string()).context("writing Prometheus' targets")?;
        std::fs::rename(written, place.join(format!("{name}.json")))
            .context("replacing Prometheus' targets")?;
    }
    Ok(members.len() + 1)
}

/// The chart's alert rules, with shortened durations.
fn alerts() -> anyhow::Result<String> {
    let mut rules = alerts::of_chart()?;
    for rule in alerts::each(&mut rules) {
        if rule["for"].is_string() {
            rule["for"] = json!(PENDING);
        }
        // Range selectors delay an alert too. The operator's must still span its pause between two reconciles.
        let range = match rule["alert"] == "QuorateControllerStalled" {
            true => "[30s]".to_owned(),
            false => format!("[{PENDING}]"),
        };
        rule["expr"] = json!(
            rule["expr"]
                .as_str()
                .map(|expr| expr.replace("[5m]", &range).replace("[1d:30s]", "[10m:1s]"))
        );
    }
    Ok(rules.to_string())
}

/// How long something must be wrong before an alert fires.
const PENDING: &str = "3s";
