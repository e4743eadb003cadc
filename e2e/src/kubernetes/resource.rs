//! A custom resource of any kind under test, and the members of its group.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use operator_api::{MemberStatus, Role, ServiceKind};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::faults::kill_pod;
use super::{DEADLINE, Namespace};
use crate::clock::eventually_slowly;
use crate::group::detail;
use crate::program::agent;
use crate::{Admin, Site};

/// Where every member's admin port is.
pub const ADMIN_PORT: u16 = 9400;

/// The manifest of one of Quorate's resources.
#[must_use]
pub fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    let mut spec = spec.clone();
    if let Some(fields) = spec.as_object_mut().filter(|_| kind == "KvCluster") {
        // Most tests are not about access. The others state it, or set it to null.
        if fields.entry("access").or_insert("Open".into()).is_null() {
            fields.remove("access");
        }
    }
    serde_json::json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

/// A custom resource in a namespace.
#[derive(Debug)]
pub struct Resource<'a> {
    space: &'a Namespace<'a>,
    kind: &'static str,
    name: String,
    slice: String,
    admin: Admin,
    /// Holds the admin token for commands.
    token_file: NamedTempFile,
}

impl<'a> Resource<'a> {
    /// Applies a manifest that holds one of `kind` (`tftpcluster`) named `name`, and waits until it is ready.
    pub fn apply(
        space: &'a Namespace<'a>,
        kind: &'static str,
        name: &str,
        manifest: &str,
    ) -> anyhow::Result<Self> {
        space.apply(manifest)?;
        let families = &space.get(kind, name)?["spec"]["service"]["ipFamilies"];
        let family = if families[0] == "IPv6" { "ipv6" } else { "ipv4" };
        let resource = Self {
            space,
            kind,
            name: name.to_owned(),
            slice: format!("{name}-leader-{family}"),
            admin: Admin::new()?,
            token_file: NamedTempFile::new()?,
        };
        resource.await_ready()?;
        Ok(resource)
    }

    /// Name of the resource and of its Service.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The namespace it is in.
    #[must_use]
    pub fn space(&self) -> &'a Namespace<'a> {
        self.space
    }

    /// Waits until it is ready, in its newest generation.
    pub fn await_ready(&self) -> anyhow::Result<()> {
        self.space
            .await_condition(self.kind, &self.name, "Ready", DEADLINE)
    }

    /// Waits until one of its conditions is true for that reason, and returns its message.
    pub fn await_reason(&self, condition: &str, reason: &str, within: Duration) -> anyhow::Result<String> {
        self.space
            .await_reason(self.kind, &self.name, (condition, reason), within)
    }

    /// Changes its specification with a JSON merge patch.
    pub fn change(&self, spec: &Value) -> anyhow::Result<()> {
        self.space
            .patch(self.kind, &self.name, &serde_json::json!({ "spec": spec }))
    }

    /// `kubectl scale`.
    pub fn scale(&self, replicas: u32) -> anyhow::Result<()> {
        let replicas = format!("--replicas={replicas}");
        self.space
            .kubectl(&["scale", self.kind, &self.name, &replicas])
            .map(drop)
    }

    /// The resource as it is now.
    pub fn get(&self) -> anyhow::Result<Value> {
        self.space.get(self.kind, &self.name)
    }

    /// The pod that the leader's Service routes to.
    pub fn leader(&self) -> anyhow::Result<String> {
        named_in(&self.space.get("endpointslice", self.slice())?)
    }

    /// The client port of the pod that the leader's Service routes to.
    pub fn leader_address(&self) -> anyhow::Result<SocketAddr> {
        self.port_of(&self.leader()?, self.service().client_port())
    }

    /// The node that the leader's pod runs on.
    pub fn leader_node(&self) -> anyhow::Result<String> {
        self.node_of(&self.leader()?)
    }

    /// The node that a pod runs on.
    pub fn node_of(&self, pod: &str) -> anyhow::Result<String> {
        let pod = self.space.get("pod", pod)?;
        let node = pod["spec"]["nodeName"].as_str();
        node.map(str::to_owned).context("the pod is on no node")
    }

    /// Name of the EndpointSlice, of the Service's first IP family, that the leader writes itself into.
    #[must_use]
    pub fn slice(&self) -> &str {
        &self.slice
    }

    /// The UID of a pod, to tell it from later ones of its name.
    pub fn uid(&self, pod: &str) -> anyhow::Result<Value> {
        Ok(self.space.get("pod", pod)?["metadata"]["uid"].clone())
    }

    /// Waits until the leader's Service routes to a pod other than the one with this UID.
    pub fn await_leader_after(&self, uid: &Value) -> anyhow::Result<String> {
        self.space
            .await_object("endpointslice", self.slice(), DEADLINE, |slice| {
                let now = &slice["endpoints"][0]["targetRef"]["uid"];
                ensure!(!now.is_null() && now != uid, "it still names the pod {now}");
                named_in(slice)
            })
    }

    /// Deletes the leader's pod as [`kill_pod`] does, and waits until the Service routes to another pod.
    pub fn kill_leader(&self) -> anyhow::Result<()> {
        let leader = self.leader()?;
        let uid = self.uid(&leader)?;
        kill_pod(self.space, &leader)?;
        self.await_leader_after(&uid).map(drop)
    }

    /// Its pods as they are now.
    pub fn pods(&self) -> anyhow::Result<Vec<Value>> {
        let instance = format!("app.kubernetes.io/instance={}", self.name);
        self.space.list("pods", &instance)
    }

    /// The address of a pod.
    pub fn address_of(&self, pod: &str) -> anyhow::Result<String> {
        address_in(&self.space.get("pod", pod)?).map(str::to_owned)
    }

    /// The status that a member reports.
    pub fn status_of(&self, pod: &str) -> anyhow::Result<MemberStatus> {
        self.admin.status_at(&self.port_of(pod, ADMIN_PORT)?.to_string())
    }

    /// Waits until every member reports that all members vote and have caught up, and the Service routes to the leader.
    /// This queries the members, because the resource's conditions may be stale.
    pub fn await_settled(&self) -> anyhow::Result<()> {
        eventually_slowly(&format!("all of {} have caught up", self.name), DEADLINE, || {
            let (wanted, pods) = (self.replicas()?, self.pods()?.len());
            ensure!(pods == wanted, "{pods} of {wanted} pods are there");
            let route = self.leader()?;
            for member in 1..=wanted {
                let (pod, status) = (self.pod(member), self.member_status(member)?);
                let detail = detail(&status)?;
                ensure!(detail.ready, "{pod} is not ready");
                let voters = detail.members.iter().filter(|member| member.voter).count();
                ensure!(voters == wanted, "{pod} knows {voters} voters, not {wanted}");
                let leads = status.role == Role::Leader && detail.serving;
                ensure!(
                    leads == (pod == route),
                    "{pod} leads: {leads}; the route is {route}"
                );
            }
            Ok(())
        })
    }

    /// The admin token, which mutating requests need.
    pub fn token(&self) -> anyhow::Result<String> {
        self.space.kubectl(&[
            "get",
            "secret",
            &format!("{}-token", self.name),
            "-o",
            "go-template={{.data.token | base64decode}}",
        ])
    }

    /// Transfers leadership, and returns the new leader's pod.
    pub fn transfer(&self) -> anyhow::Result<String> {
        let leader = self.space.get("pod", &self.leader()?)?;
        self.hand_over(&format!("{}:{ADMIN_PORT}", address_in(&leader)?), &self.token()?)?;
        self.await_leader_after(&leader["metadata"]["uid"])
    }

    /// Requests a leadership transfer at the leader's admin port.
    pub fn hand_over(&self, leader: &str, token: &str) -> anyhow::Result<()> {
        let reply = self
            .admin
            .change(leader, "/v1/membership/transfer", token, "{}")?;
        if !(200..300).contains(&reply.status) {
            bail!(
                "{leader} did not hand over: {} {}",
                reply.status,
                reply.body.trim()
            );
        }
        Ok(())
    }
}

impl Resource<'_> {
    /// The name of a member's pod.
    #[must_use]
    pub fn pod(&self, member: usize) -> String {
        format!("{}-{}", self.name, member - 1)
    }

    fn port_of(&self, pod: &str, port: u16) -> anyhow::Result<SocketAddr> {
        Ok(SocketAddr::new(self.address_of(pod)?.parse()?, port))
    }

    fn replicas(&self) -> anyhow::Result<usize> {
        Ok(self.get()?["spec"]["replicas"].as_u64().unwrap_or(3).try_into()?)
    }
}

impl Site for Resource<'_> {
    fn service(&self) -> ServiceKind {
        match self.kind {
            "tftpcluster" => ServiceKind::Tftp,
            "kvcluster" => ServiceKind::Kv,
            _ => ServiceKind::Adc,
        }
    }

    fn size(&self) -> usize {
        self.replicas().unwrap_or(3)
    }

    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        self.port_of(&self.pod(member), ADMIN_PORT)
    }

    /// The Service's node port at the first node, or else the pod that the Service routes to.
    fn client_address(&self) -> anyhow::Result<SocketAddr> {
        let service = self.space.get("service", &self.name)?;
        let cluster = self.space.cluster();
        let (host, port) = match service["spec"]["ports"][0]["nodePort"].as_u64() {
            Some(port) => (cluster.node_address(&cluster.nodes()?[0])?, port.try_into()?),
            None => (self.address_of(&self.leader()?)?, self.service().client_port()),
        };
        Ok(SocketAddr::new(host.parse()?, port))
    }

    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        self.port_of(&self.pod(member), self.service().client_port())
    }

    /// The command contacts the leader directly, because only pods can resolve the name that members redirect to.
    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command> {
        std::fs::write(self.token_file.path(), self.token()?)?;
        let leader = self.port_of(&self.leader()?, ADMIN_PORT)?;
        let mut command = Command::new(agent()?);
        command.args(words).env("QUORATE_ADMIN", leader.to_string());
        command.env("QUORATE_TOKEN_FILE", self.token_file.path());
        Ok(command)
    }

    fn deadline(&self) -> Duration {
        DEADLINE
    }
}

fn address_in(pod: &Value) -> anyhow::Result<&str> {
    pod["status"]["podIP"].as_str().context("the pod has no address")
}

fn named_in(slice: &Value) -> anyhow::Result<String> {
    let name = slice["endpoints"][0]["targetRef"]["name"].as_str();
    name.map(str::to_owned).context("the slice names no pod")
}
