//! Where the Prometheus operator is installed, each group has a PodMonitor that selects the metrics of every member and
//! edge cache.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE as SOON, eventually};
use e2e::curl;
use e2e::kubernetes::{Cluster, Namespace, Operator, TftpCluster};

/// An excerpt of the Prometheus operator's PodMonitor CRD (monitoring.coreos.com/v1). The API server rejects fields
/// that it does not list.
const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: podmonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: PodMonitor, plural: podmonitors, singular: podmonitor}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [selector]
            properties:
              selector:
                type: object
                properties:
                  matchLabels: {type: object, additionalProperties: {type: string}}
                  matchExpressions:
                    type: array
                    items:
                      type: object
                      required: [key, operator]
                      properties:
                        key: {type: string}
                        operator: {type: string}
                        values: {type: array, items: {type: string}}
              podMetricsEndpoints:
                type: array
                items:
                  type: object
                  properties:
                    port: {type: string}
                    path: {type: string}
                    interval: {type: string}
";

const GROUP: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec: {replicas: 1, timing: Edge, tls: {mode: SelfIssued}, caches: [{name: near}]}
"#;

/// Keeps the CRD installed until dropped, because no other test expects it.
struct PodMonitorCrd<'a>(&'a Cluster);

impl<'a> PodMonitorCrd<'a> {
    fn install(cluster: &'a Cluster) -> Self {
        let crd = Self(cluster);
        cluster.apply(CRD).unwrap();
        let wait = ["wait", "--for=condition=Established", "--timeout=60s", NAME];
        cluster.kubectl(&wait).unwrap();
        crd
    }
}

impl Drop for PodMonitorCrd<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.kubectl(&["delete", "--ignore-not-found", NAME]) {
            eprintln!("{error:#}");
        }
    }
}

const NAME: &str = "crd/podmonitors.monitoring.coreos.com";

#[test]
fn members_and_caches_are_found_by_the_prometheus_operator() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let crd = PodMonitorCrd::install(&cluster);
    let space = Namespace::new(&cluster, "monitor").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let boot = TftpCluster::apply(&space, "boot", GROUP).unwrap();
    let monitor = space.get("podmonitor", "boot").unwrap();

    let owner = &monitor["metadata"]["ownerReferences"][0];
    assert_eq!(owner["uid"], boot.get().unwrap()["metadata"]["uid"]);
    // Resolve the targets as the Prometheus operator does: pods by label, then each pod's port by name.
    let selector = &monitor["spec"]["selector"];
    let labels = selector["matchLabels"].as_object().unwrap().iter();
    let mut wanted: Vec<_> = labels
        .map(|(name, value)| format!("{name}={}", value.as_str().unwrap()))
        .collect();
    for expression in selector["matchExpressions"].as_array().unwrap() {
        assert_eq!(expression["operator"], "In");
        let values = expression["values"].as_array().unwrap().iter();
        let values: Vec<_> = values.map(|value| value.as_str().unwrap()).collect();
        wanted.push(format!(
            "{} in ({})",
            expression["key"].as_str().unwrap(),
            values.join(",")
        ));
    }
    let [endpoint] = &monitor["spec"]["podMetricsEndpoints"].as_array().unwrap()[..] else {
        panic!("one endpoint: {monitor}")
    };
    eventually("metrics of the member and the cache", SOON, || {
        let pods = space.list("pods", &wanted.join(","))?;
        let names: Vec<_> = pods
            .iter()
            .filter_map(|pod| pod["metadata"]["name"].as_str())
            .collect();
        ensure!(names == ["boot-0", "boot-cache-near-0"], "{names:?}");
        for (name, pod) in names.iter().zip(&pods) {
            let mut ports = pod["spec"]["containers"][0]["ports"]
                .as_array()
                .into_iter()
                .flatten();
            let port = ports
                .find(|port| port["name"] == endpoint["port"])
                .context("no such port")?;
            let address = pod["status"]["podIP"].as_str().context("no address yet")?;
            let path = endpoint["path"].as_str().context("no path")?;
            let url = format!("http://{address}:{}{path}", port["containerPort"]);
            let metrics = curl(&url).args(["--fail"]).text()?;
            ensure!(
                metrics.contains(&format!("member=\"{name}\"")),
                "{url}: {metrics}"
            );
        }
        Ok(())
    })
    .unwrap();

    space
        .kubectl(&["delete", "tftpcluster", "boot", "--wait=false"])
        .unwrap();
    space.await_gone("podmonitor", "boot", SOON).unwrap();
    drop(crd);
}
