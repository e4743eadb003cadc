//! A KvCluster resource under test.

use std::ops::Deref;
use std::time::Duration;

use anyhow::{Context, ensure};
use linearizability::{Checked, History};

use super::{Namespace, Resource};
use crate::kv::load::{LoadOptions, RunningLoad};

/// How long the checker may take.
const CHECK_WITHIN: Duration = Duration::from_secs(120);

/// Number of clients in a load.
const CLIENTS: u64 = 4;

/// A KvCluster in a namespace.
#[derive(Debug)]
pub struct KvCluster<'a>(Resource<'a>);

impl<'a> Deref for KvCluster<'a> {
    type Target = Resource<'a>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a> KvCluster<'a> {
    /// Applies a manifest that holds one named `name`, and waits until it is ready.
    pub fn apply(space: &'a Namespace<'a>, name: &str, manifest: &str) -> anyhow::Result<Self> {
        Resource::apply(space, "kvcluster", name, manifest).map(Self)
    }

    /// Where clients outside the pod network reach the leader of a Service of type `NodePort`: at every node.
    pub fn node_ports(&self) -> anyhow::Result<Vec<String>> {
        let service = self.space().get("service", self.name())?;
        let port = service["spec"]["ports"][0]["nodePort"]
            .as_u64()
            .context("the Service has no node port")?;
        let cluster = self.space().cluster();
        let nodes = cluster.nodes()?.into_iter();
        nodes
            .map(|node| Ok(format!("{}:{port}", cluster.node_address(&node)?)))
            .collect()
    }

    /// Starts clients outside the pod network that record their history.
    pub fn load(&self) -> anyhow::Result<RunningLoad> {
        let options = LoadOptions {
            seed: 1,
            clients: CLIENTS,
            local: false,
            etcd: false,
            users: false,
        };
        RunningLoad::start_at(self.node_ports()?, options)
    }
}

/// Stops a load and checks that its history is linearizable.
pub fn end_and_check(load: RunningLoad) -> anyhow::Result<Checked> {
    let load = load.finish()?;
    let broken = load.broken();
    ensure!(broken.is_empty(), "{}", broken.join("; "));
    let operations = load.history();
    let checked = linearizability::check(&History { operations }, CHECK_WITHIN)?;
    ensure!(load.answered() > 0, "no request succeeded: {:?}", load.refusals());
    Ok(checked)
}
