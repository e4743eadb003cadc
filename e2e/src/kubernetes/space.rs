//! A namespace for one test.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::cluster::{apply, run};
use super::{Cluster, DEADLINE, watch};
use crate::clock::eventually;
use crate::program::release_program;

/// How long a namespace may take to end.
const END_WITHIN: Duration = Duration::from_secs(120);

/// How much of each log is shown when a test fails.
const LOG_LINES_SHOWN: &str = "60";

/// A condition in an object's status.
pub fn condition<'a>(object: &'a Value, type_: &str) -> anyhow::Result<&'a Value> {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let found = conditions.find(|found| found["type"] == type_);
    found.with_context(|| format!("it has no condition {type_}: {}", object["status"]))
}

/// A namespace with everything a test makes in it. Dropping it removes all of it; when the test is failing,
/// pods, events and logs are shown first.
#[derive(Debug)]
pub struct Namespace<'a> {
    cluster: &'a Cluster,
    name: String,
    has_failed: bool,
    /// The output of each operator that was started for it.
    operator_logs: Mutex<Vec<NamedTempFile>>,
}

impl<'a> Namespace<'a> {
    /// A new namespace, in which only pods of the security standard `restricted` are admitted.
    pub fn new(cluster: &'a Cluster, test: &str) -> anyhow::Result<Self> {
        Self::named(cluster, format!("e2e-{test}-{:04x}", rand::random::<u16>()))
    }

    /// Like [`Self::new`], with exactly this name.
    pub fn named(cluster: &'a Cluster, name: String) -> anyhow::Result<Self> {
        cluster.apply(
            &serde_json::json!({
                "apiVersion": "v1",
                "kind": "Namespace",
                "metadata": {"name": name, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}},
            })
            .to_string(),
        )?;
        Ok(Self {
            cluster,
            name,
            has_failed: false,
            operator_logs: Mutex::default(),
        })
    }

    /// Admits all pods, also those in their nodes' networks, which `restricted` and `baseline` forbid.
    pub fn admit_privileged(&self) -> anyhow::Result<()> {
        let label = "pod-security.kubernetes.io/enforce=privileged";
        let arguments = ["label", "--overwrite", "namespace", &self.name, label];
        self.cluster.kubectl(&arguments).map(drop)
    }

    /// Name of the namespace.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The cluster it is in.
    #[must_use]
    pub fn cluster(&self) -> &'a Cluster {
        self.cluster
    }

    /// Runs kubectl in this namespace and returns what it printed.
    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.cluster.kubectl(&self.here(arguments))
    }

    /// Prepares `kubectl quorate` in this namespace.
    pub fn plugin(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(release_program("kubectl-quorate", "QUORATE_KUBECTL")?);
        command.args(self.here(arguments));
        Ok(command)
    }

    /// Changes an object with a JSON merge patch.
    pub fn patch(&self, kind: &str, name: &str, patch: &Value) -> anyhow::Result<()> {
        self.kubectl(&["patch", kind, name, "--type=merge", "-p", &patch.to_string()])
            .map(drop)
    }

    /// Applies manifests that name no namespace. If one write's outcome is unknown, all are applied again, so none may
    /// start something that invalidates another.
    pub fn apply(&self, manifests: &str) -> anyhow::Result<()> {
        let arguments = self.here(&["apply", "--server-side", "--force-conflicts", "-f", "-"]);
        apply(|| self.cluster.command(&arguments), manifests)
    }

    /// A token of a pod's service account, as the kubelet mounts it into the pod.
    pub fn token_of(&self, pod: &str) -> anyhow::Result<String> {
        let object = self.get("pod", pod)?;
        let account = object["spec"]["serviceAccountName"].as_str();
        let account = account.context("the pod has no service account")?;
        let uid = object["metadata"]["uid"].as_str().context("the pod has no UID")?;
        let create = ["create", "token", account, "--bound-object-kind=Pod"];
        let bound = ["--bound-object-name", pod, "--bound-object-uid", uid];
        Ok(self.kubectl(&[create, bound].concat())?.trim().to_owned())
    }

    /// Replaces an object with a single `kubectl replace`, authenticated with `token`.
    pub fn replace_as(&self, token: &str, object: &Value) -> anyhow::Result<()> {
        let arguments = self.here(&["--token", token, "replace", "-f", "-"]);
        run(self.cluster.command(&arguments), Some(&object.to_string())).map(drop)
    }

    /// An object as it is now.
    pub fn get(&self, kind: &str, name: &str) -> anyhow::Result<Value> {
        self.read(kind, &format!("/{name}"), &[name])
    }

    /// All objects of a kind whose labels match `selector`.
    pub fn list(&self, kind: &str, selector: &str) -> anyhow::Result<Vec<Value>> {
        let query = format!("?labelSelector={selector}");
        let list = self.read(kind, &query, &["--selector", selector])?;
        let items = list["items"].as_array();
        items.cloned().with_context(|| format!("no list of {kind}"))
    }

    /// Reads objects. `rest` selects them in an API path, and `arguments` select the same ones for kubectl.
    fn read(&self, kind: &str, rest: &str, arguments: &[&str]) -> anyhow::Result<Value> {
        let reader = self.cluster.reader();
        if let Some(found) = reader.and_then(|reader| reader.read(&self.name, kind, rest)) {
            return Ok(found);
        }
        let text = self.kubectl(&[&["get", kind, "-o", "json"], arguments].concat())?;
        serde_json::from_str(&text).with_context(|| format!("reading {kind} {arguments:?}"))
    }

    /// Watches an object, which need not exist yet, until `probe` succeeds on it.
    pub fn await_object<T>(
        &self,
        kind: &str,
        name: &str,
        within: Duration,
        mut probe: impl FnMut(&Value) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let what = format!("{kind} {name} in {}", self.name);
        self.watch(&what, kind, name, within, |object| match object {
            Some(object) => probe(object),
            None => bail!("it was deleted"),
        })
    }

    /// Waits until an object is gone.
    pub fn await_gone(&self, kind: &str, name: &str, within: Duration) -> anyhow::Result<()> {
        let timeout = format!("{}s", within.as_secs());
        self.kubectl(&["wait", kind, name, "--for=delete", "--timeout", &timeout])
            .map(drop)
    }

    /// Waits until no object of these kinds has labels that match `selector`.
    pub fn await_none(&self, kinds: &str, selector: &str) -> anyhow::Result<()> {
        eventually(&format!("no {kinds} are left"), DEADLINE, || {
            let left = self.list(kinds, selector)?;
            let names = Vec::from_iter(left.iter().map(|object| &object["metadata"]["name"]));
            ensure!(names.is_empty(), "{names:?}");
            Ok(())
        })
    }

    /// Waits until a condition of an object is true for that reason, and returns its message.
    pub fn await_reason(
        &self,
        kind: &str,
        name: &str,
        (type_, reason): (&str, &str),
        within: Duration,
    ) -> anyhow::Result<String> {
        self.await_object(kind, name, within, |object| {
            let found = condition(object, type_)?;
            ensure!(found["status"] == "True" && found["reason"] == reason, "{found}");
            Ok(found["message"].as_str().unwrap_or_default().to_owned())
        })
    }

    /// Waits until a condition of an object is true, as users do.
    pub fn await_condition(
        &self,
        kind: &str,
        name: &str,
        condition: &str,
        within: Duration,
    ) -> anyhow::Result<()> {
        self.await_status(kind, name, (condition, "True"), within)
            .map(drop)
    }

    /// Waits until a condition of an object's newest generation has this status, and returns the condition.
    pub fn await_status(
        &self,
        kind: &str,
        name: &str,
        (type_, status): (&str, &str),
        within: Duration,
    ) -> anyhow::Result<Value> {
        self.await_object(kind, name, within, |object| {
            let found = condition(object, type_)?;
            ensure!(found["status"] == status, "{found}");
            let generation = &object["metadata"]["generation"];
            let observed = &object["status"]["observedGeneration"];
            ensure!(
                observed.is_null() || observed == generation,
                "generation {generation} is not observed yet, only {observed}"
            );
            Ok(found.clone())
        })
    }

    /// Evicts a pod, as `kubectl drain` does. Fails if its disruption budget refuses.
    pub fn evict(&self, pod: &str) -> anyhow::Result<()> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", self.name);
        let eviction =
            serde_json::json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        let command = self.cluster.command(&["create", "--raw", &path, "-f", "-"]);
        run(command, Some(&eviction.to_string())).map(drop)
    }

    /// Runs a command in a pod and returns what it printed.
    pub fn exec(&self, pod: &str, command: &[&str]) -> anyhow::Result<String> {
        let arguments: Vec<&str> = ["exec", pod, "--"].iter().chain(command).copied().collect();
        self.kubectl(&arguments)
    }

    /// Prepends this namespace's `--namespace` option to the arguments of kubectl.
    pub fn here<'b>(&'b self, arguments: &[&'b str]) -> Vec<&'b str> {
        let place = ["--namespace", self.name.as_str()];
        place.iter().chain(arguments).copied().collect()
    }

    /// Keeps an operator's output beyond its end, to print it if the test fails.
    pub(super) fn keep_operator_log(&self, log: NamedTempFile) {
        self.operator_logs.lock().push(log);
    }

    /// Treats an error like a panic. It is printed at once, because the test may time out while the namespace ends.
    pub(super) fn fail(&mut self, error: &anyhow::Error) {
        eprintln!("{error:#}");
        self.has_failed = true;
    }

    fn watch<T>(
        &self,
        what: &str,
        kind: &str,
        name: &str,
        within: Duration,
        probe: impl FnMut(Option<&Value>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let field = format!("metadata.name={name}");
        let arguments = ["get", kind, "--watch", "--output-watch-events", "-o", "json"];
        let arguments = [&arguments[..], &["--field-selector", &field]].concat();
        let command = || self.cluster.command(&self.here(&arguments));
        watch::watch(what, within, command, probe)
    }

    /// Deletes the namespace, and waits until it is gone.
    fn end(&self) -> anyhow::Result<()> {
        self.cluster
            .kubectl(&["delete", "namespace", &self.name, "--wait=false"])?;
        // Kubernetes begins to empty a namespace after 5 s. If it finds pods or claims then, it pauses for up to half
        // of the pods' grace period before it looks again.
        let slow = "pods,persistentvolumeclaims";
        self.kubectl(&["delete", slow, "--all", "--now", "--wait=false"])?;
        // The test's operator has ended, so it cannot remove its finalizers. Some tests have no such CRDs.
        let records = self
            .kubectl(&["get", "kvusers,bootdevices,bootprofiles", "-o=name"])
            .unwrap_or_default();
        if !records.trim().is_empty() {
            let patch = ["patch", "--type=merge", r#"-p={"metadata":{"finalizers":null}}"#];
            self.kubectl(&Vec::from_iter(patch.into_iter().chain(records.lines())))
                .ok();
        }
        self.await_gone("namespace", &self.name, END_WITHIN)
    }

    /// Prints what explains most failures: objects, events, and the logs of operators and pods.
    fn show(&mut self) {
        for log in self.operator_logs.get_mut() {
            let output = std::fs::read(log.path()).unwrap_or_default();
            eprintln!("--- the operator\n{}", String::from_utf8_lossy(&output));
        }
        let questions: [&[&str]; 3] = [
            &["get", "all,endpointslices,persistentvolumeclaims", "-o", "wide"],
            &["get", "events", "--sort-by", ".lastTimestamp"],
            &[
                "get",
                "tftpclusters,kvclusters,bootprofiles,kvusers",
                "-o",
                "yaml",
            ],
        ];
        for question in questions {
            eprintln!("--- kubectl {}", question.join(" "));
            eprintln!(
                "{}",
                self.kubectl(question)
                    .unwrap_or_else(|error| format!("{error:#}"))
            );
        }
        let pods = self.kubectl(&["get", "pods", "-o", "name"]).unwrap_or_default();
        for pod in pods.lines() {
            for previous in ["false", "true"] {
                let previous = format!("--previous={previous}");
                let arguments = [
                    "logs",
                    pod,
                    "--all-containers",
                    "--tail",
                    LOG_LINES_SHOWN,
                    &previous,
                ];
                if let Ok(log) = self.kubectl(&arguments) {
                    eprintln!("--- log of {pod} {previous}\n{log}");
                }
            }
        }
    }
}

impl Drop for Namespace<'_> {
    fn drop(&mut self) {
        let failing = self.has_failed || std::thread::panicking();
        if failing {
            self.show();
        }
        if let Err(error) = self.end() {
            eprintln!("{error:#}");
            assert!(failing, "the namespace {} did not end", self.name);
        }
    }
}
