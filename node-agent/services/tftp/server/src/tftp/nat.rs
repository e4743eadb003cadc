//! Failover behind a Kubernetes Service. Nodes translate the Service address to the leader's pod per connection
//! (conntrack), and take up to a second to switch to a new leader.
//!
//! Every member therefore keeps its port open ([`KeptPort`]) and relays the datagrams that still reach it (`relay.rs`).
//! The leader responds to each client along the path that its packets took ([`Routes`]). Outside Kubernetes none of
//! this applies.

mod kept_port;
mod pause;
mod ports;
pub(super) mod relay;
mod routes;

use std::net::IpAddr;
use std::sync::Arc;

pub(super) use kept_port::KeptPort;
pub(super) use routes::Routes;

/// Network settings of a member whose clients reach the current leader through NAT, such as a Kubernetes Service.
#[derive(Clone)]
pub struct MovingAddress {
    /// This member's addresses that the nodes route clients to: at most one IPv4 and one IPv6 address. They are used as
    /// source addresses, instead of whichever local address is closest to the client. If empty, the kernel chooses.
    pub leads_to: Vec<IpAddr>,
    /// Returns whether this member's responses currently reach clients: that is, whether the Kubernetes nodes rewrite
    /// their source to the Service address. Called for each batch of packets.
    pub gets_back: Arc<dyn Fn() -> bool + Send + Sync>,
}
