//! How clients reach the leader.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The Service for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.nodePort) || self.type != 'ClusterIP'")
        .message("`nodePort` may only be set with type 'NodePort' or 'LoadBalancer'"),
    validation = Rule::new("!has(self.externalTrafficPolicy) || self.type != 'ClusterIP'")
        .message("`externalTrafficPolicy` may only be set with type 'NodePort' or 'LoadBalancer'"),
    validation = Rule::new("!has(self.loadBalancerClass) || self.type == 'LoadBalancer'")
        .message("`loadBalancerClass` may only be set with type 'LoadBalancer'"),
    validation = Rule::new("!has(self.loadBalancerSourceRanges) || self.type == 'LoadBalancer'")
        .message("`loadBalancerSourceRanges` may only be set with type 'LoadBalancer'"),
    validation = Rule::new("self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || \
            (has(self.loadBalancerClass) == has(oldSelf.loadBalancerClass) && \
            (!has(self.loadBalancerClass) || self.loadBalancerClass == oldSelf.loadBalancerClass))")
        .message("`loadBalancerClass` may not be changed while the type is 'LoadBalancer'"),
    validation = Rule::new("!has(self.addresses) || self.hostNetwork")
        .message("`service.addresses` may only be set with `service.hostNetwork`: virtual IPs are assigned to the node, not to the pod network"),
    // With a NodePort or LoadBalancer Service, the nodes would apply NAT to external clients, and a new leader could
    // not resume those clients' transfers.
    validation = Rule::new("!has(self.addresses) || self.type == 'ClusterIP'")
        .message("`service.addresses` may only be set with type 'ClusterIP': clients outside the cluster use the virtual IPs"),
    validation = Rule::new("!has(self.interface) || has(self.addresses)")
        .message("`service.interface` may only be set with `service.addresses`"),
    validation = Rule::new("!has(self.virtualMac) || !self.virtualMac || has(self.addresses)")
        .message("`service.virtualMac` may only be set with `service.addresses`"),
    // The Raft log records each member's peer and admin address.
    validation = Rule::new("(has(self.portOffset) ? self.portOffset : 0) == \
            (has(oldSelf.portOffset) ? oldSelf.portOffset : 0)")
        .message("`service.portOffset` may not be changed"),
    validation = Rule::new("!has(self.ipFamilies) || !has(oldSelf.ipFamilies) || \
            self.ipFamilies[0] == oldSelf.ipFamilies[0]")
        .message("the first of `ipFamilies` may not be changed")
)]
pub struct ServiceSpec {
    /// Where clients can reach the Service. `ClusterIP`: inside the cluster. `NodePort`: also at a port of
    /// every node. `LoadBalancer`: also at the address of a load balancer. Default: `ClusterIP`.
    #[serde(default, rename = "type")]
    pub type_: ServiceType,
    /// The port that clients use, 1 to 65535. Default: 69 for TFTP, 2390 for a key-value store and 1511 for a hub.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
    /// Annotations of the Service, at most 64, for load balancers and DNS. The prefix `quorate.dev/` is reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64, "additionalProperties" = {"type": "string", "maxLength": 4096}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))")
        .message("keys of `annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters"))]
    pub annotations: BTreeMap<String, String>,
    /// Labels of the Service, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))")
        .message("keys of `service.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters"))]
    pub labels: BTreeMap<String, String>,
    /// How nodes route external traffic, with type `NodePort` or `LoadBalancer`. `Cluster`: every node forwards it, and
    /// members see a node's address. `Local`: only the node of a serving member accepts it; members see the client's
    /// address, and downloads survive a failover. Default: `Local`, but `Cluster` for a key-value store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<ExternalTrafficPolicy>,
    /// The load balancer implementation, with type `LoadBalancer`. Immutable while the type is `LoadBalancer`. Default:
    /// the cluster's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// Client CIDRs that the load balancer admits, such as `192.0.2.0/24`, at most 64. Default: all clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 64)))]
    #[x_kube(
        merge_strategy = ListMerge::Set,
        validation = Rule::new("self.all(range, isCIDR(range))")
            .message("each of `loadBalancerSourceRanges` must be an address range like '192.0.2.0/24'")
    )]
    pub load_balancer_source_ranges: Vec<String>,
    /// The Service's port on every node, with type `NodePort` or `LoadBalancer`. Default: Kubernetes chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
    /// IP families of the Service: `IPv4`, `IPv6` or both. The first one is immutable. Default: the cluster's primary
    /// family.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub ip_families: Vec<IpFamily>,
    /// Run the pods in their node's network, for clients that must see a node's address. Each member then needs a node
    /// of its own, so `scheduling.spread` must be `Required`. The `restricted` pod security standard does not allow
    /// host networking. Default: false.
    #[serde(default)]
    pub host_network: bool,
    /// A number that is added to the ports on which the pods listen, so that groups with `hostNetwork` can share nodes:
    /// with 10, the peer port is 7410 and the admin port 9410. The client ports of Services and virtual IPs stay the
    /// same. A multiple of 10, from 0 to 500. Immutable. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 500))]
    // The default ports of different purposes never differ by such a number, so two offsets cannot collide.
    #[x_kube(validation = Rule::new("self % 10 == 0").message("`service.portOffset` must be a multiple of 10"))]
    pub port_offset: Option<u16>,
    /// Virtual IPs (VIPs) for clients outside the cluster, in CIDR notation such as `10.0.0.100/24`; IPv4 or IPv6, at
    /// most 8. They are assigned to the leader's node and move on failover. Requires `hostNetwork`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(min = 1, max = 64)))]
    #[x_kube(
        merge_strategy = ListMerge::Set,
        validation = Rule::new("self.all(address, isCIDR(address))")
            .message("each of `service.addresses` must be an address with its prefix, such as '10.0.0.100/24'"),
        validation = Rule::new("self.all(address, !isCIDR(address) || \
                cidr(address).ip().isGlobalUnicast() || cidr(address).ip().isLinkLocalUnicast())")
            .message("each of `service.addresses` must be a unicast address")
    )]
    pub addresses: Vec<String>,
    /// The nodes' network interface for the virtual IPs. Default: the interface that already has an address in their
    /// subnet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 15))]
    pub interface: Option<String>,
    /// Give each virtual IPv4 address its own MAC address, which moves with it on failover. The GRUB boot loader needs
    /// this to continue a download when a whole node fails. Hypervisors may drop frames from such extra MAC addresses.
    /// Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_mac: bool,
}

/// Where clients can reach a Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Inside the cluster.
    #[default]
    ClusterIP,
    /// Also at a port of every node.
    NodePort,
    /// Also at the address of a load balancer.
    LoadBalancer,
}

/// How nodes route external traffic. With `Local`, the downloads of external clients survive a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExternalTrafficPolicy {
    /// Every node forwards the traffic; members see a node's address.
    Cluster,
    /// Only the node of a serving member accepts the traffic; members see the client's address.
    Local,
}

/// A family of IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IpFamily {
    /// IPv4.
    IPv4,
    /// IPv6.
    IPv6,
}
