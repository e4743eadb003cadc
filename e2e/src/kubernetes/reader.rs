//! Reads objects without starting kubectl, which costs 0.1 s of CPU time, or a second on a busy machine.

use anyhow::Context;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::{Cluster, DEADLINE, Proxy};

/// The kinds that tests read often, by API group. Each forms its plural by appending `s`.
const GROUPS: [(&str, &[&str]); 3] = [
    ("api/v1", &["pod", "service"]),
    ("apis/discovery.k8s.io/v1", &["endpointslice"]),
    (
        "apis/quorate.dev/v1alpha1",
        &["adchub", "kvcluster", "quoratebackup", "tftpcluster"],
    ),
];

/// One `kubectl proxy` for all reads of a test.
#[derive(Debug)]
pub(super) struct Reader {
    proxy: Proxy,
    runtime: Runtime,
}

impl Reader {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self {
            runtime: runtime.context("starting a runtime for HTTP")?,
            proxy: Proxy::start(cluster)?,
        })
    }

    /// Reads the API path of `kind` (singular or plural) followed by `rest`. Returns `None` for other kinds and on any
    /// failure, so that the caller falls back to kubectl with its retries and error messages.
    pub(super) fn read(&self, namespace: &str, kind: &str, rest: &str) -> Option<Value> {
        let kind = kind.strip_suffix('s').unwrap_or(kind);
        let (group, _) = GROUPS.iter().find(|(_, kinds)| kinds.contains(&kind))?;
        let path = format!("/{group}/namespaces/{namespace}/{kind}s{rest}");
        let ask = async { self.proxy.get(&path).await?.error_for_status()?.text().await };
        let answer = self
            .runtime
            .block_on(async { tokio::time::timeout(DEADLINE, ask).await });
        let mut found: Value = serde_json::from_str(&answer.ok()?.ok()?).ok()?;
        match found.get_mut("items").and_then(Value::as_array_mut) {
            Some(items) => items.iter_mut().for_each(hide_managed_fields),
            None => hide_managed_fields(&mut found),
        }
        Some(found)
    }
}

/// Removes `managedFields` as kubectl does, because tests compare objects that were read either way.
fn hide_managed_fields(object: &mut Value) {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
}
