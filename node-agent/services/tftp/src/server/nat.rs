//! Clients in Kubernetes. They send to the address of a Service, which the nodes translate to that of the
//! leader's pod, connection by connection. The nodes take up to a second to follow a new leader.
//!
//! So every member keeps its port open ([`KeptPort`]) and passes on what still comes to it (`relay.rs`). The
//! leader answers each client by the way that its packets came ([`Routes`]). Elsewhere none of this happens.

mod kept_port;
mod pause;
mod ports;
pub(super) mod relay;
mod routes;

use std::net::IpAddr;
use std::sync::Arc;

pub(super) use kept_port::KeptPort;
pub(super) use routes::Routes;

/// The network of a member whose clients send to an address that moves to the current leader, such as the
/// address of a Kubernetes Service.
#[derive(Clone)]
pub struct MovingAddress {
    /// This member's own addresses to which the nodes route clients: at most one IPv4 and one IPv6 address.
    /// Packets leave from them, and not from another address of the machine that happens to be nearer to the
    /// client. Without one, the kernel chooses.
    pub leads_to: Vec<IpAddr>,
    /// Whether a packet that leaves this member at this moment reaches the clients that are routed here,
    /// under the address that they sent to. Called for each batch of packets.
    pub gets_back: Arc<dyn Fn() -> bool + Send + Sync>,
}
