//! A fake Kubernetes node whose pods run no containers, to put thousands of healthy members in front of an operator.
//!
//! The pods are real objects on a real API server. This module acts as their kubelet and serves every member's admin
//! port. Each member reports a bootstrapped group whose first member is the leader.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::eventually;
use e2e::kubernetes::{ADMIN_PORT, Cluster, DEADLINE, Proxy, run};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

/// Name of the node, and the only value of its label [`LABEL`].
const NODE: &str = "stand-in";

/// Node selector label for pods that are to run on the fake node. The node has no taint, because no test runs during a
/// benchmark.
const LABEL: &str = "quorate.dev/stand-in";

/// The pod network. All its addresses are routed to this machine.
const NETWORK: &str = "10.66.0.0/16";

/// The node's pod capacity.
const PODS_MAX: u32 = 20_000;

/// Maximum number of concurrent requests to the API server.
const REQUESTS_MAX: usize = 32;

/// Renewal interval of the node lease. Kubernetes considers the node lost when its lease is older than 40 s.
const RENEW_EVERY: Duration = Duration::from_secs(10);

/// The fake node. Dropping it removes the node; its pods must be gone by then.
#[derive(Debug)]
pub(crate) struct FakeNode<'a> {
    cluster: &'a Cluster,
    // Dropping the runtime stops all tasks.
    _runtime: Runtime,
}

impl<'a> FakeNode<'a> {
    /// Adds the node to a cluster.
    pub(crate) fn start(cluster: &'a Cluster) -> anyhow::Result<Self> {
        ip("replace")?;
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {
            "name": NODE, "labels": {LABEL: NODE, "kubernetes.io/hostname": NODE},
        }});
        cluster.apply(&node.to_string())?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .context("starting threads")?;
        let kubelet = Arc::new(Kubelet {
            api: Proxy::start(cluster)?,
            members: Mutex::default(),
            turns: Semaphore::new(REQUESTS_MAX),
        });
        eventually("the node is ready", DEADLINE, || {
            runtime.block_on(kubelet.report())
        })?;
        let listener = runtime
            .block_on(TcpListener::bind(SocketAddr::from((
                Ipv4Addr::UNSPECIFIED,
                ADMIN_PORT,
            ))))
            .context("opening the members' admin port")?;
        runtime.spawn(kubelet.clone().answer(listener));
        runtime.spawn(kubelet.clone().keep_alive());
        runtime.spawn(kubelet.follow_pods());
        Ok(Self {
            cluster,
            _runtime: runtime,
        })
    }

    /// The `nodeSelector` that schedules a pod on the fake node.
    #[must_use]
    pub(crate) fn selector() -> Value {
        json!({LABEL: NODE})
    }
}

impl Drop for FakeNode<'_> {
    fn drop(&mut self) {
        let gone = self.cluster.kubectl(&["delete", "node", NODE, "--wait=false"]);
        for error in [gone.map(drop), ip("del")].into_iter().filter_map(Result::err) {
            eprintln!("{error:#}");
        }
    }
}

/// Adds or removes the pod addresses in this process's network namespace, which is that of the cluster's host.
fn ip(verb: &str) -> anyhow::Result<()> {
    let mut command = Command::new("ip");
    command.args(["route", verb, "local", NETWORK, "dev", "lo"]);
    run(command, None).map(drop)
}

/// Acts as the kubelet of the fake node.
struct Kubelet {
    api: Proxy,
    /// The pods' names and services, in the order of their addresses.
    members: Mutex<Vec<Member>>,
    turns: Semaphore,
}

#[derive(Debug, Clone)]
struct Member {
    pod: String,
    service: String,
}

impl Kubelet {
    /// Reports the node's readiness and capacity to the API server.
    async fn report(&self) -> anyhow::Result<()> {
        let buffers = json!({"cpu": "10000", "memory": "100Ti", "ephemeral-storage": "100Ti", "pods": PODS_MAX.to_string()});
        let ready = json!({"type": "Ready", "status": "True", "reason": "StandIn", "message": "its pods run nothing"});
        let status = json!({"status": {"capacity": buffers, "allocatable": buffers, "conditions": [ready]}});
        let path = format!("/api/v1/nodes/{NODE}/status");
        self.api.send(Method::PATCH, &path, &status).await?;
        let lease =
            json!({"metadata": {"name": NODE}, "spec": {"holderIdentity": NODE, "leaseDurationSeconds": 40}});
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        // The lease may already exist.
        self.api.send(Method::POST, leases, &lease).await.ok();
        Ok(())
    }

    async fn keep_alive(self: Arc<Self>) {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{NODE}");
        let mut number: u32 = 0;
        loop {
            number = number.wrapping_add(1);
            // The node controller only checks that the renewal time changes, not its value.
            let time = format!("2026-01-01T00:00:00.{:06}Z", number % 1_000_000);
            let renewed = self
                .api
                .send(Method::PATCH, &path, &json!({"spec": {"renewTime": time}}))
                .await;
            if let Err(error) = renewed {
                eprintln!("the node's lease: {error:#}");
            }
            tokio::time::sleep(RENEW_EVERY).await;
        }
    }

    /// Marks the pods that are bound to the node as running, and removes those that are being deleted.
    #[expect(
        clippy::disallowed_methods,
        reason = "they end with the runtime, which `StandIns` owns"
    )]
    async fn follow_pods(self: Arc<Self>) {
        loop {
            let path = format!("/api/v1/pods?watch=true&fieldSelector=spec.nodeName%3D{NODE}");
            let Ok(mut changes) = self.api.get(&path).await else {
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            };
            let mut text = Vec::new();
            while let Ok(Some(chunk)) = changes.chunk().await {
                text.extend_from_slice(&chunk);
                while let Some(end) = memchr::memchr(b'\n', &text) {
                    let line: Vec<u8> = text.drain(..=end).collect();
                    if let Ok(mut change) = serde_json::from_slice::<Value>(&line) {
                        let kubelet = self.clone();
                        tokio::spawn(
                            async move { kubelet.see(&change["type"].take(), &change["object"]).await },
                        );
                    }
                }
            }
        }
    }

    async fn see(&self, what: &Value, pod: &Value) {
        let about = &pod["metadata"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let path = format!(
            "/api/v1/namespaces/{}/pods/{}",
            text(&about["namespace"]),
            text(&about["name"])
        );
        if what == "DELETED" {
            return;
        }
        let Ok(_turn) = self.turns.acquire().await else {
            return;
        };
        let done = if about["deletionTimestamp"].is_string() {
            let now = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": about["uid"]}});
            self.api.send(Method::DELETE, &path, &now).await
        } else if pod["status"]["podIP"].is_null() {
            let address = self.place(Member {
                pod: text(&about["name"]),
                service: text(&about["labels"]["app.kubernetes.io/component"]),
            });
            let started = running(address, pod);
            self.api
                .send(Method::PATCH, &format!("{path}/status"), &started)
                .await
        } else {
            return;
        };
        if let Err(error) = done {
            eprintln!("{error:#}");
        }
    }

    /// Gives a member the next address.
    fn place(&self, member: Member) -> Ipv4Addr {
        let mut members = self.members.lock();
        members.push(member);
        let number = u16::try_from(members.len()).unwrap_or(u16::MAX);
        let [high, low] = number.to_be_bytes();
        Ipv4Addr::new(10, 66, high, low)
    }

    fn at(&self, address: IpAddr) -> Option<Member> {
        let IpAddr::V4(address) = address else { return None };
        let [_, _, high, low] = address.octets();
        let number = usize::from(u16::from_be_bytes([high, low]));
        let members = self.members.lock();
        members.get(number.checked_sub(1)?).cloned()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "they end with the runtime, which `StandIns` owns"
    )]
    async fn answer(self: Arc<Self>, listener: TcpListener) {
        loop {
            if let Ok((stream, _)) = listener.accept().await {
                let kubelet = self.clone();
                tokio::spawn(async move { kubelet.serve(stream).await.ok() });
            }
        }
    }

    /// Responds to every request with the member's status.
    async fn serve(&self, stream: TcpStream) -> anyhow::Result<()> {
        let member = self
            .at(stream.local_addr()?.ip())
            .context("no member has this address")?;
        let body = status(&member).to_string();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        loop {
            line.clear();
            ensure!(stream.read_line(&mut line).await? > 0, "the client disconnected");
            if line == "\r\n" {
                stream.write_all(answer.as_bytes()).await?;
            }
        }
    }
}

/// The status of a pod whose containers all run.
fn running(address: Ipv4Addr, pod: &Value) -> Value {
    let since = &pod["metadata"]["creationTimestamp"];
    let condition = |type_: &str| json!({"type": type_, "status": "True", "lastTransitionTime": since});
    let conditions = ["Initialized", "ContainersReady", "Ready", "PodScheduled"].map(condition);
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten().map(|container| {
        json!({
            "name": container["name"], "image": container["image"], "imageID": "", "ready": true, "started": true,
            "restartCount": 0, "state": {"running": {"startedAt": since}},
        })
    });
    json!({"status": {
        "phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "startTime": since,
        "conditions": conditions, "containerStatuses": containers.collect::<Vec<_>>(),
    }})
}

/// The status of a member of a healthy group of three.
fn status(member: &Member) -> Value {
    let (group, ordinal) = member.pod.rsplit_once('-').unwrap_or((&member.pod, "0"));
    let leads = ordinal == "0";
    let members = (0..3).map(|other| {
        json!({
            "nodeId": other + 1, "name": format!("{group}-{other}"), "peerAddress": format!("{group}-{other}:1"),
            "adminAddress": format!("{group}-{other}:2"), "voter": true, "matchedIndex": leads.then_some(9),
        })
    });
    json!({
        "service": member.service, "name": member.pod, "nodeId": ordinal.parse::<u64>().unwrap_or(0) + 1, "pid": 1,
        "role": if leads { "leader" } else { "follower" }, "term": 1, "commitIndex": 9, "appliedIndex": 9,
        "clientAddress": group, "adminAddress": member.pod, "version": "0.1.0", "groupId": group, "leaderId": 1,
        "serving": leads, "leading": leads, "ready": true, "firstLogIndex": 1, "lastLogIndex": 9, "snapshotIndex": 0,
        "members": members.collect::<Vec<_>>(), "alarm": null, "serviceDetail": {},
    })
}
