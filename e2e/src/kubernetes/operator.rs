//! Runs the operator as a process outside the cluster, so that tests can stop and start it freely.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail};
use tempfile::NamedTempFile;

use super::cluster::image;
use super::{Cluster, DEADLINE, Namespace};
use crate::clock::eventually;
use crate::process::Process;
use crate::program::release_program;
use crate::{Admin, ports};

/// A running operator that manages one namespace. Dropping it kills it.
#[derive(Debug)]
pub struct Operator {
    process: Process,
    port: u16,
}

impl Operator {
    /// Installs the CRDs, and the admission policy that restricts writes to EndpointSlices.
    pub fn define(cluster: &Cluster) -> anyhow::Result<()> {
        cluster.apply_file("crds")?;
        cluster.apply_file("charts/quorate/files/leader-slice-policy.yaml")?;
        cluster
            .kubectl(&[
                "wait",
                "crd",
                "--all",
                "--for=condition=Established",
                "--timeout=60s",
            ])
            .map(drop)
    }

    /// Starts an operator, and waits until one holds the lease.
    pub fn start(space: &Namespace<'_>) -> anyhow::Result<Self> {
        Self::start_as(space, None)
    }

    /// Starts an operator that uses this file of credentials.
    pub fn start_as(space: &Namespace<'_>, credentials: Option<&Path>) -> anyhow::Result<Self> {
        Self::launch(space, credentials, &["--agent-image", &image("agent")?])
    }

    /// Starts an operator with these options, which must include `--agent-image`. It takes over the Lease of a killed
    /// predecessor at once.
    pub fn start_with(space: &Namespace<'_>, options: &[&str]) -> anyhow::Result<Self> {
        space.kubectl(&["delete", "lease", "quorate-operator", "--ignore-not-found"])?;
        Self::launch(space, None, options)
    }

    /// Kills the operator, and starts another.
    pub fn restart(self, space: &Namespace<'_>) -> anyhow::Result<Self> {
        drop(self);
        Self::start_with(space, &["--agent-image", &image("agent")?])
    }

    fn launch(space: &Namespace<'_>, credentials: Option<&Path>, options: &[&str]) -> anyhow::Result<Self> {
        let port = ports::free_run(1)?;
        let output = NamedTempFile::new().context("creating a file for the operator's output")?;
        let mut command = Command::new(release_program("quorate-operator", "QUORATE_OPERATOR")?);
        command.args(["run", "--namespaces", space.name(), "--namespace", space.name()]);
        command.args(options);
        command.args(["--listen", &format!("127.0.0.1:{port}")]);
        command.args(["--log-format", "text"]);
        if let Some(credentials) = credentials {
            command.env("KUBECONFIG", credentials);
        }
        let process = Process::start("quorate-operator", command, output.path().to_owned())?;
        space.keep_operator_log(output);
        let operator = Self { process, port };
        eventually("an operator works", DEADLINE, || {
            let lease = space.get("lease", "quorate-operator")?;
            match lease["spec"]["holderIdentity"].as_str() {
                Some(holder) if !holder.is_empty() => Ok(()),
                _ => bail!("no operator holds the lease: {}", operator.process.output()),
            }
        })?;
        Ok(operator)
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The local port of the operator's metrics.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Number of the operator's requests to the API server, excluding those for its lease.
    pub fn requests(&self) -> anyhow::Result<u64> {
        let reply = Admin::new()?.get(self.port, "/metrics", "text/plain")?;
        let lines = reply.body.lines().filter(|line| {
            line.starts_with("quorate_operator_api_requests_total") && line.contains("purpose=\"work\"")
        });
        let counts = lines.filter_map(|line| line.rsplit_once(' '));
        counts
            .map(|(line, count)| count.parse::<u64>().with_context(|| format!("reading {line}")))
            .sum()
    }

    /// How many reconciles of resources of that kind have ended without an error.
    pub fn reconciles(&self, kind: &str) -> anyhow::Result<u64> {
        let reply = Admin::new()?.get(self.port, "/metrics", "text/plain")?;
        let name = format!("quorate_operator_reconciles_total{{kind=\"{kind}\",result=\"ok\"}} ");
        let count = reply.body.lines().find_map(|line| line.strip_prefix(&name));
        let count = count.with_context(|| format!("no {name} in {}", reply.body))?;
        count.parse().with_context(|| format!("reading {count}"))
    }
}
