//! Access to the cluster of KUBECONFIG through kubectl, so that tests exercise what users type.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use rustix::fs::{FlockOperation, flock};
use serde_json::Value;

use super::reader::Reader;
pub use crate::process::run;
use crate::program::source_root;

/// The cluster under test.
#[derive(Debug)]
pub struct Cluster {
    lab: Option<PathBuf>,
    reader: OnceLock<Option<Reader>>,
    _turn: File,
}

impl Cluster {
    /// Waits for exclusive use of the cluster of KUBECONFIG. This is for tests that stop cluster components, partition
    /// nodes, or install cluster-wide objects.
    pub fn connect() -> anyhow::Result<Self> {
        Self::connect_as(FlockOperation::LockExclusive)
    }

    /// Shares the cluster of KUBECONFIG with other tests, each of which stays in its own namespace.
    pub fn share() -> anyhow::Result<Self> {
        Self::connect_as(FlockOperation::LockShared)
    }

    fn connect_as(turn_of: FlockOperation) -> anyhow::Result<Self> {
        ensure!(
            variable("KUBECONFIG").is_some(),
            "KUBECONFIG is not set: run `e2e/run kubernetes`, or this test in `e2e/cluster shell`"
        );
        let name = variable("QUORATE_CLUSTER").unwrap_or_else(|| "external".to_owned());
        let path = std::env::temp_dir().join(format!("quorate-e2e-kubernetes-{name}.lock"));
        let turn = File::create(&path).with_context(|| format!("creating {}", path.display()))?;
        flock(&turn, turn_of).context("waiting for another test")?;
        Ok(Self {
            lab: variable("QUORATE_LAB").map(PathBuf::from),
            reader: OnceLock::new(),
            _turn: turn,
        })
    }

    /// A kubectl command.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(arguments);
        command
    }

    /// Runs kubectl and returns its output. A write with an unknown outcome is retried.
    pub fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        // Errors of a command inside a pod are left to the test.
        if arguments.contains(&"exec") {
            return run(self.command(arguments), None);
        }
        let is_done = |error: &anyhow::Error| {
            let mut signs = [("create", "already exists"), ("delete", "(NotFound)")].into_iter();
            signs.any(|(verb, sign)| arguments.contains(&verb) && error.to_string().contains(sign))
        };
        until_certain(|is_repeated| match run(self.command(arguments), None) {
            Err(error) if is_repeated && is_done(&error) => Ok(String::new()),
            ended => ended,
        })
    }

    /// A reader exists only in the isolated network of `e2e/cluster`. Elsewhere every local user could use its proxy.
    pub(super) fn reader(&self) -> Option<&Reader> {
        self.lab.as_ref()?;
        self.reader.get_or_init(|| Reader::start(self).ok()).as_ref()
    }

    /// Applies manifests with server-side apply.
    pub fn apply(&self, manifests: &str) -> anyhow::Result<()> {
        let arguments = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        apply(|| self.command(&arguments), manifests)
    }

    /// Applies a file or directory of the source tree and never removes it, because deleting a CRD deletes all its
    /// resources, including those that no test created.
    pub fn apply_file(&self, path: &str) -> anyhow::Result<()> {
        let file = source_root().join(path);
        let file = file.to_string_lossy();
        self.kubectl(&["apply", "--server-side", "--force-conflicts", "-f", &file])?;
        Ok(())
    }

    /// Runs a command of `e2e/cluster`, which only knows the cluster that it brought up.
    pub fn lab(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let lab = self
            .lab
            .as_ref()
            .context("this needs the cluster of `e2e/cluster up`")?;
        let mut command = Command::new(lab);
        command.args(arguments);
        run(command, None)
    }

    /// Runs a command of this machine in a node's network, also when nothing else reaches the node, and
    /// returns what it printed.
    pub fn on_node(&self, node: &str, command: &[&str]) -> anyhow::Result<String> {
        self.lab(&[&["on", node], command].concat())
    }

    /// Path of a file of the cluster of `e2e/cluster`: its
    /// credentials and logs are in the directory of KUBECONFIG.
    pub fn lab_file(&self, path: &str) -> anyhow::Result<PathBuf> {
        ensure!(self.lab.is_some(), "this needs the cluster of `e2e/cluster up`");
        let credentials = variable("KUBECONFIG").map(PathBuf::from);
        let place = credentials.as_deref().and_then(Path::parent);
        Ok(place.context("KUBECONFIG names no file")?.join(path))
    }

    /// The names of the nodes, in order.
    pub fn nodes(&self) -> anyhow::Result<Vec<String>> {
        let list = self.kubectl(&["get", "nodes", "-o", "name"])?;
        let names = list.lines().filter_map(|line| line.strip_prefix("node/"));
        Ok(names.map(str::to_owned).collect())
    }

    /// The IPv4 address of a node, where its node ports are.
    pub fn node_address(&self, node: &str) -> anyhow::Result<String> {
        self.node_address_where(node, |address| !address.contains(':'))
    }

    /// The IPv6 address of a node, where its node ports are.
    pub fn node_address_v6(&self, node: &str) -> anyhow::Result<String> {
        self.node_address_where(node, |address| address.contains(':'))
    }

    fn node_address_where(&self, node: &str, family: impl Fn(&str) -> bool) -> anyhow::Result<String> {
        let text = self.kubectl(&["get", "node", node, "-o", "json"])?;
        let found: Value = serde_json::from_str(&text).context("reading a node")?;
        let addresses = found["status"]["addresses"].as_array().into_iter().flatten();
        let internal = addresses.filter(|address| address["type"] == "InternalIP");
        let mut texts = internal.filter_map(|address| address["address"].as_str());
        texts
            .find(|address| family(address))
            .map(str::to_owned)
            .with_context(|| format!("{node} has no address of that family"))
    }
}

/// The image of that name (`agent`, `operator`, `clients`), as `e2e/run` made it.
pub fn image(name: &str) -> anyhow::Result<String> {
    let variable_name = format!("QUORATE_IMAGE_{}", name.to_uppercase());
    variable(&variable_name).with_context(|| format!("{variable_name} is not set: run `e2e/run kubernetes`"))
}

#[expect(
    clippy::disallowed_methods,
    reason = "a test driver: the environment enters here"
)]
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Applies manifests, also when the API server's store loses a member meanwhile.
pub(super) fn apply(kubectl: impl Fn() -> Command, manifests: &str) -> anyhow::Result<()> {
    until_certain(|_| run(kubectl(), Some(manifests))).map(drop)
}

/// Retries `attempt` while it fails because the API server's datastore lost a member, which leaves the outcome of a
/// write unknown. The argument of `attempt` says whether an earlier attempt may have taken effect.
pub fn until_certain<T>(mut attempt: impl FnMut(bool) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let is_in_doubt = |error: &anyhow::Error| {
        let text = error.to_string();
        text.contains("rpc error: code = Unavailable") || text.contains("etcdserver: ")
    };
    for losses in 0..STORE_LOSSES_MAX {
        match attempt(losses > 0) {
            Err(error) if is_in_doubt(&error) => eprintln!("{error:#}"),
            certain => return certain,
        }
    }
    attempt(true)
}

/// How often the store may lose a member during one step of a test.
const STORE_LOSSES_MAX: usize = 5;
