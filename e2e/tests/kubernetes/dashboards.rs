//! Each query of the chart's dashboards finds something in a real Prometheus.
//!
//! With `QUORATE_PICTURES=docs/dashboards` it also draws what the panels show.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::data::random_bytes;
use e2e::kubernetes::faults::slow_disk;
use e2e::kubernetes::{
    AdcHub, ClientPod, ClusterTest, DEADLINE, KvCluster, Prometheus, TftpCluster, manifest, run,
};
use e2e::panels::{self, Panel};
use e2e::program::source_root;
use e2e::{AdcUser, eventually};
use serde_json::{Value, json};

use super::lab_archive::{create_secrets, in_bucket, start_s3};

/// Panels that have data only during failures, or for features that this test does not use.
const MAY_BE_EMPTY: [&str; 3] = [
    "Transfers resumed after a failover",
    "Repairs of damaged data",
    "Network boot requests (ProxyDHCP)",
];

/// The dashboards by their names, as the chart installs them.
pub(crate) fn dashboards() -> BTreeMap<String, Value> {
    let chart = source_root().join("charts/quorate");
    let mut helm = Command::new("helm");
    helm.args(["template", "q"]).arg(chart);
    helm.args([
        "--set",
        "dashboards.enabled=true,image.registry=registry.example",
        "--show-only",
        "templates/dashboards.yaml",
    ]);
    let map: Value = serde_saphyr::from_str(&run(helm, None).unwrap()).unwrap();
    let files = map["data"].as_object().unwrap().iter();
    files
        .map(|(name, text)| {
            let name = name.trim_end_matches(".json").to_owned();
            (name, serde_json::from_str(text.as_str().unwrap()).unwrap())
        })
        .collect()
}

/// Each query of a panel with its legend. Grafana's variables are replaced to match all namespaces and all groups.
pub(crate) fn queries(panel: &Value) -> Vec<(String, String)> {
    let targets = panel["targets"].as_array().unwrap().iter();
    let queries = targets.map(|target| {
        let query = target["expr"].as_str().unwrap();
        let query = query.replace("$namespace", ".+").replace("$group", ".+");
        let legend = target["legendFormat"].as_str().unwrap().to_owned();
        (query.replace("$__rate_interval", "15s"), legend)
    });
    queries.collect()
}

fn each_query_finds_something(prometheus: &Prometheus, dashboards: &BTreeMap<String, Value>) {
    let mut asked = 0;
    for (name, dashboard) in dashboards {
        for panel in dashboard["panels"].as_array().unwrap() {
            let title = panel["title"].as_str().unwrap();
            for (query, _) in queries(panel) {
                eventually(&format!("{name}, {title}"), DEADLINE, || {
                    let found = prometheus.query(&query)?;
                    ensure!(
                        !found.is_empty() || MAY_BE_EMPTY.contains(&title),
                        "{query} finds nothing"
                    );
                    Ok(())
                })
                .unwrap();
                asked += 1;
            }
        }
    }
    assert!(asked > 50, "only {asked} queries were asked");
}

/// Expands a legend template with the values of a series' labels. A label that the series lacks is empty.
fn named(legend: &str, labels: &Value) -> String {
    let label = |name: &regex_lite::Captures<'_>| labels[&name[1]].as_str().unwrap_or_default();
    let placeholder = regex_lite::Regex::new(r"\{\{(\w+)\}\}").unwrap();
    placeholder.replace_all(legend, label).into_owned()
}

fn draw(prometheus: &Prometheus, dashboards: &BTreeMap<String, Value>, seconds: u32, into: &PathBuf) {
    let into = source_root().join(into);
    std::fs::create_dir_all(&into).unwrap();
    for (name, dashboard) in dashboards {
        let panels = dashboard["panels"].as_array().unwrap().iter().map(|panel| {
            let mut lines = Vec::new();
            for (query, legend) in queries(panel) {
                for line in prometheus.history(&query, seconds).unwrap() {
                    let points = line["values"].as_array().unwrap().iter().map(|point| {
                        let value = point[1].as_str().unwrap().parse().unwrap_or(f64::NAN);
                        (point[0].as_f64().unwrap(), value)
                    });
                    let points = points.filter(|(_, value)| value.is_finite()).collect();
                    lines.push((named(&legend, &line["metric"]), points));
                }
            }
            let title = panel["title"].as_str().unwrap().to_owned();
            Panel { title, lines }
        });
        panels::draw(&into.join(format!("{name}.svg")), &panels.collect::<Vec<_>>()).unwrap();
    }
}

/// Generates a little of every kind of traffic that the services count.
fn use_all(client: &ClientPod<'_>, kernel: &[u8], user: &mut AdcUser) -> anyhow::Result<()> {
    client.fetch("tftp://boot/kernel", kernel, DEADLINE)?;
    client.fetch("http://boot/kernel", kernel, DEADLINE)?;
    client.run(&["sh", "-c", "curl -s tftp://boot/nothing; true"])?;
    client.run(&[
        "sh",
        "-c",
        "echo saved > /tmp/up && curl -sS -T /tmp/up tftp://boot/up/new",
    ])?;
    for key in ["colour", "shape"] {
        let url = format!("http://settings:2390/v1/kv/{key}");
        let curl = ["curl", "-sS", "--max-time", "20", &url];
        client.run(&[&curl[..], &["-X", "PUT", "-d", "red"]].concat())?;
        client.run(&curl)?;
    }
    user.say("hello")
}

/// The slow store gets far fewer than 1 % of the requests, so a common percentile would hide it.
fn expect_slow_store_beside_busy_one(
    (prometheus, dashboard): (&Prometheus, &Value),
    slow: &KvCluster<'_>,
    client: &ClientPod<'_>,
) -> anyhow::Result<()> {
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let (query, _) = &queries(
        panels
            .find(|panel| panel["title"] == "Request latency (p99)")
            .unwrap(),
    )[0];
    slow_disk(slow.space(), "slow-0", 2)?;
    eventually("the slow store stands out", DEADLINE, || {
        for url in ["http://slow:2390/v1/kv/a", "http://settings:2390/v1/kv/k[1-300]"] {
            client.run(&["curl", "-sS", "-X", "PUT", "-d", "red", url])?;
        }
        let found = prometheus.query(query)?;
        let [slow, busy] = ["slow", "settings"].map(|group| {
            let own = found.iter().filter(|series| series["metric"]["group"] == group);
            own.filter_map(|series| series["value"][1].as_str()?.parse().ok())
                .fold(0.0, f64::max)
        });
        ensure!(busy > 0.0 && slow > 2.0 * busy, "{found:?}");
        Ok(())
    })
}

#[test]
fn each_query_of_the_dashboards_finds_something() -> anyhow::Result<()> {
    ClusterTest::shared("dashboards").run(|space, operator| {
        let uploads = json!([{"prefix": "up/", "overwrite": true}]);
        space.kubectl(&["create", "configmap", "menus", "--from-literal=menu=local"])?;
        let sources = json!([{"name": "menus", "type": "ConfigMap", "configMap": {"name": "menus"}}]);
        let spec = json!({"http": {}, "uploads": uploads, "sources": sources, "caches": [{"name": "far"}]});
        let boot = manifest("TftpCluster", "boot", &spec);
        start_s3(space)?;
        create_secrets(space);
        let backup = json!({"archive": in_bucket(space, "backups"), "continuous": {}, "schedule": "@yearly"});
        let settings = manifest("KvCluster", "settings", &json!({"replicas": 1, "backup": backup}));
        let slow = KvCluster::apply(
            space,
            "slow",
            &manifest("KvCluster", "slow", &json!({"replicas": 1})),
        )?;
        let chat = manifest("AdcHub", "chat", &json!({"replicas": 1}));
        for manifest in [&boot, &settings, &chat] {
            space.apply(manifest)?;
        }
        let boot = TftpCluster::apply(space, "boot", &boot)?;
        KvCluster::apply(space, "settings", &settings)?;
        let chat = AdcHub::apply(space, "chat", &chat)?;
        let client = ClientPod::start(space, "client", None)?;
        let kernel = random_bytes(5, 2_000_000);
        boot.put("kernel", &kernel)?;
        let mut user = chat.log_in(&AdcIdentity::new("bob"))?;
        space.await_condition("pod", "boot-cache-far-0", "Ready", DEADLINE)?;
        let prometheus = Prometheus::start(space, &operator)?;
        let dashboards = dashboards();

        // Rates need more than one scrape.
        eventually("all services are used", DEADLINE, || {
            use_all(&client, &kernel, &mut user)
        })?;
        each_query_finds_something(&prometheus, &dashboards);
        expect_slow_store_beside_busy_one((&prometheus, &dashboards["quorate-kv"]), &slow, &client)?;

        if let Some(into) = std::env::var_os("QUORATE_PICTURES") {
            for _ in 0..PICTURE_ROUNDS {
                use_all(&client, &kernel, &mut user)?;
            }
            draw(&prometheus, &dashboards, PICTURE_SECONDS, &into.into());
        }
        Ok(())
    })
}

/// How often the traffic is generated while data for the pictures is collected.
const PICTURE_ROUNDS: u32 = 15;

/// The time span that the pictures show.
const PICTURE_SECONDS: u32 = 60;
