//! Downloads inside and outside the pod network survive every kind of leader failure, even while other cluster
//! components are down.

use e2e::Client;
use e2e::data::random_bytes;
use e2e::kubernetes::faults::{CutNode, PausedPod, StoppedComponent, kill_pod};
use e2e::kubernetes::{
    ClientPod, ClusterTest, DEADLINE, LoadBalancer, Namespace, RunningDownload, TftpCluster,
};

/// Long enough in 512-byte blocks that a leader can be lost in the
/// middle, also on a machine that does nothing else.
const LONG: usize = 192 << 20;

/// As in the network boot sample, the source addresses of external clients are preserved.
const EXPOSED: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec:
  replicas: 3
  timing: Edge
  service: {type: LoadBalancer, externalTrafficPolicy: Local}
"#;

/// A group, clients inside and outside, and what they download.
struct DownloadFixture<'a> {
    boot: TftpCluster<'a>,
    balancer: LoadBalancer,
    /// A client on each node, because the leader's node may be cut off together with its client.
    pods: Vec<(String, ClientPod<'a>)>,
    content: Vec<u8>,
    directory: tempfile::TempDir,
}

impl<'a> DownloadFixture<'a> {
    fn set(space: &'a Namespace<'a>) -> anyhow::Result<Self> {
        let boot = TftpCluster::apply(space, "boot", EXPOSED)?;
        let balancer = LoadBalancer::give(&boot, "10.99.200.1")?;
        let content = random_bytes(3, LONG);
        boot.put("image", &content)?;
        let nodes = space.cluster().nodes()?.into_iter();
        let pods = nodes.map(|node| {
            let pod = ClientPod::start(space, &format!("client-{node}"), Some(&node))?;
            Ok((node, pod))
        });
        Ok(Self {
            pods: pods.collect::<anyhow::Result<_>>()?,
            directory: tempfile::tempdir()?,
            boot,
            balancer,
            content,
        })
    }

    /// Starts downloads inside and outside, injects a leader fault, and compares the files.
    fn downloads_outlive<T>(&self, fault: impl FnOnce(&str) -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.boot.await_settled()?;
        let leader_node = self.boot.leader_node()?;
        let mut downloads: Vec<Box<dyn RunningDownload + '_>> = Vec::new();
        for (node, pod) in &self.pods {
            if *node != leader_node {
                downloads.push(Box::new(pod.download("tftp://boot/image")?));
            }
        }
        let local = self.directory.path().join("image");
        std::fs::remove_file(&local).ok();
        let outside = Client::TftpHpa.start_at(self.balancer.address(), 69, "image", &local)?;
        // This download goes first, because its progress is the cheapest to query.
        downloads.insert(0, Box::new(outside));
        self.boot.downloads_across(downloads, &self.content, fault)
    }
}

#[test]
fn downloads_inside_and_outside_outlive_their_leader() -> anyhow::Result<()> {
    ClusterTest::exclusive("leader-loss").run(|space, operator| {
        let cluster = space.cluster();
        let scene = DownloadFixture::set(space)?;
        let kill = |leader: &str| kill_pod(space, leader);
        let cut = |leader: &str| CutNode::cut(cluster, &scene.boot.node_of(leader)?);

        scene.downloads_outlive(kill)?;
        let node = scene.downloads_outlive(cut)?;
        node.heal(DEADLINE)?;
        let paused = scene.downloads_outlive(|leader| PausedPod::pause(space, leader))?;
        drop(paused);

        // Without the controller manager, Kubernetes creates neither EndpointSlices nor pods.
        scene.boot.await_settled()?;
        let manager = StoppedComponent::stop(cluster, "kube-controller-manager")?;
        scene.downloads_outlive(kill)?;
        drop(manager);

        scene.boot.await_settled()?;
        drop(operator);
        let node = scene.downloads_outlive(cut)?;
        node.heal(DEADLINE)?;
        scene.boot.await_settled()
    })
}
