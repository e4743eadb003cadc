//! Fault injection for Kubernetes clusters. Dropping a fault's guard undoes the fault.

use std::time::Duration;

use anyhow::{Context, ensure};

use super::{Cluster, DEADLINE, Namespace};
use crate::clock::eventually_slowly;

/// Deletes a pod with no grace period, so the API server removes it at once. The kubelet still sends SIGTERM a few
/// tenths of a second before SIGKILL, which gives the process time to react. [`kill_processes`] gives it none.
pub fn kill_pod(space: &Namespace<'_>, pod: &str) -> anyhow::Result<()> {
    space
        .kubectl(&[
            "delete",
            "pod",
            pod,
            "--grace-period=0",
            "--force",
            "--wait=false",
        ])
        .map(drop)
}

/// Sends SIGKILL to the processes of a pod, bypassing the API server. The kubelet restarts its containers.
pub fn kill_processes(space: &Namespace<'_>, pod: &str) -> anyhow::Result<()> {
    signal(space.cluster(), &Processes::of(space, pod)?, "KILL")
}

/// Throttles the disk of a pod to `writes` writes per second.
pub fn slow_disk(space: &Namespace<'_>, pod: &str, writes: u32) -> anyhow::Result<()> {
    let Processes { node, uid } = Processes::of(space, pod)?;
    let writes = writes.to_string();
    space
        .cluster()
        .lab(&["slow-disk", &node, &uid, &writes])
        .map(drop)
}

/// Fills the volume of a pod whose claim has the storage class `sized`.
pub fn fill_disk(space: &Namespace<'_>, pod: &str) -> anyhow::Result<()> {
    let object = space.get("pod", pod)?;
    let volumes = object["spec"]["volumes"].as_array().into_iter().flatten();
    let mut claims = volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    let claim = space.get(
        "persistentvolumeclaim",
        claims.next().context("the pod has no claim")?,
    )?;
    let uid = claim["metadata"]["uid"]
        .as_str()
        .context("the claim has no UID")?;
    let node = object["spec"]["nodeName"]
        .as_str()
        .context("the pod is on no node")?;
    let file = format!("/run/quorate/disks/{node}/{uid}/others");
    let full = space
        .cluster()
        .on_node(node, &["dd", "if=/dev/zero", &format!("of={file}"), "bs=64K"]);
    let error = full.err().context("the disk has no end")?;
    ensure!(format!("{error:#}").contains("No space left"), "{error:#}");
    Ok(())
}

/// A node that is cut off from the network.
#[derive(Debug)]
pub struct CutNode<'a> {
    cluster: &'a Cluster,
    node: String,
}

impl<'a> CutNode<'a> {
    /// Cuts the node off from the network.
    pub fn cut(cluster: &'a Cluster, node: &str) -> anyhow::Result<Self> {
        cluster.lab(&["cut", node])?;
        let node = node.to_owned();
        Ok(Self { cluster, node })
    }

    /// Connects the node again, and waits until the API server knows that the node is there.
    pub fn heal(self, within: Duration) -> anyhow::Result<()> {
        let (cluster, node) = (self.cluster, self.node.clone());
        drop(self);
        let timeout = format!("--timeout={}s", within.as_secs());
        cluster
            .kubectl(&["wait", "node", &node, "--for=condition=Ready", &timeout])
            .map(drop)
    }
}

impl Drop for CutNode<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.cluster.lab(&["heal", &self.node]) {
            eprintln!("{} stays cut off: {error:#}", self.node);
        }
    }
}

/// A node that is cut off, and whose kubelet is stopped. It registers again afterwards, even if it was deleted meanwhile.
#[derive(Debug)]
pub struct DownNode<'a> {
    cluster: &'a Cluster,
    node: String,
    cut: Option<CutNode<'a>>,
}

impl<'a> DownNode<'a> {
    /// Takes the node down.
    pub fn take(cluster: &'a Cluster, node: &str) -> anyhow::Result<Self> {
        cluster.lab(&["stop", &format!("{node}-kubelet")])?;
        let (cut, node) = (Some(CutNode::cut(cluster, node)?), node.to_owned());
        Ok(Self { cluster, node, cut })
    }
}

impl Drop for DownNode<'_> {
    fn drop(&mut self) {
        let (cluster, node) = (self.cluster, &self.node);
        self.cut = None;
        let is_ready = || cluster.kubectl(&["wait", "node", node, "--for=condition=Ready"]);
        let started = cluster.lab(&["start", &format!("{node}-kubelet")]);
        if let Err(error) = started.and_then(|_| eventually_slowly("the node is back", DEADLINE, is_ready)) {
            eprintln!("{node} stays down: {error:#}");
        }
    }
}

/// A node that takes no new pods.
#[derive(Debug)]
pub struct CordonedNode<'a> {
    cluster: &'a Cluster,
    node: String,
}

impl<'a> CordonedNode<'a> {
    /// `kubectl cordon`.
    pub fn cordon(cluster: &'a Cluster, node: &str) -> anyhow::Result<Self> {
        cluster.kubectl(&["cordon", node])?;
        let node = node.to_owned();
        Ok(Self { cluster, node })
    }
}

impl Drop for CordonedNode<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.cluster.kubectl(&["uncordon", &self.node]) {
            eprintln!("{} stays cordoned: {error:#}", self.node);
        }
    }
}

/// A pod that cannot talk to the members of its group. Clients, probes and the operator still reach it.
#[derive(Debug)]
pub struct CutPod<'a> {
    cluster: &'a Cluster,
    processes: Processes,
}

impl<'a> CutPod<'a> {
    /// Drops all that the pod receives at or from a peer port.
    pub fn cut(space: &Namespace<'a>, pod: &str) -> anyhow::Result<Self> {
        let (cluster, processes) = (space.cluster(), Processes::of(space, pod)?);
        let rules = "add table inet cut; add chain inet cut in { type filter hook input priority 0; }; \
                     add rule inet cut in th dport 7400 drop; add rule inet cut in th sport 7400 drop";
        cluster.lab(&["in-pod", &processes.node, &processes.uid, "nft", rules])?;
        Ok(Self { cluster, processes })
    }
}

impl Drop for CutPod<'_> {
    fn drop(&mut self) {
        let Processes { node, uid } = &self.processes;
        if let Err(error) = self
            .cluster
            .lab(&["in-pod", node, uid, "nft", "delete table inet cut"])
        {
            eprintln!("the pod is gone, or stays cut off: {error:#}");
        }
    }
}

/// A killed or paused component of the control plane or of a node.
#[derive(Debug)]
pub struct StoppedComponent<'a> {
    cluster: &'a Cluster,
    program: &'static str,
    /// The command of `e2e/cluster` that ends the fault.
    undo: &'static str,
}

impl<'a> StoppedComponent<'a> {
    /// Kills the component, which stays down until the guard is dropped.
    pub fn stop(cluster: &'a Cluster, program: &'static str) -> anyhow::Result<Self> {
        cluster.lab(&["stop", program])?;
        Ok(Self {
            cluster,
            program,
            undo: "start",
        })
    }

    /// Pauses the component until the guard is dropped. Its connections stay open, and it handles their requests late.
    pub fn pause(cluster: &'a Cluster, program: &'static str) -> anyhow::Result<Self> {
        cluster.lab(&["pause", program])?;
        Ok(Self {
            cluster,
            program,
            undo: "resume",
        })
    }
}

impl Drop for StoppedComponent<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.cluster.lab(&[self.undo, self.program]) {
            eprintln!("{} stays stopped: {error:#}", self.program);
        }
    }
}

/// Where a pod's processes run.
#[derive(Debug)]
struct Processes {
    node: String,
    uid: String,
}

impl Processes {
    fn of(space: &Namespace<'_>, pod: &str) -> anyhow::Result<Self> {
        let object = space.get("pod", pod)?;
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        Ok(Self {
            node: text(&object["spec"]["nodeName"]).context("the pod is on no node")?,
            uid: text(&object["metadata"]["uid"]).context("the pod has no UID")?,
        })
    }
}

/// Sends a signal to every process of the pod's containers.
fn signal(cluster: &Cluster, to: &Processes, signal: &str) -> anyhow::Result<()> {
    cluster.lab(&["signal", &to.node, &to.uid, signal]).map(drop)
}

/// A pod whose processes are paused.
#[derive(Debug)]
pub struct PausedPod<'a> {
    cluster: &'a Cluster,
    processes: Processes,
}

impl<'a> PausedPod<'a> {
    /// Sends SIGSTOP to every process of the pod's containers.
    pub fn pause(space: &Namespace<'a>, pod: &str) -> anyhow::Result<Self> {
        let paused = Self {
            cluster: space.cluster(),
            processes: Processes::of(space, pod)?,
        };
        signal(paused.cluster, &paused.processes, "STOP")?;
        Ok(paused)
    }

    /// Pauses a member, and gives its pod an image that cannot exist. Otherwise the member would fail its liveness probe, and
    /// the kubelet would start it again.
    pub fn for_good(space: &Namespace<'a>, pod: &str) -> anyhow::Result<Self> {
        let paused = Self::pause(space, pod)?;
        space.kubectl(&["set", "image", "pod", pod, "agent=INVALID"])?;
        Ok(paused)
    }
}

impl Drop for PausedPod<'_> {
    fn drop(&mut self) {
        if let Err(error) = signal(self.cluster, &self.processes, "CONT") {
            eprintln!("the pod stays stopped: {error:#}");
        }
    }
}
