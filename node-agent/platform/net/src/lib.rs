//! The network code that members share, apart from the connections of Raft. No module uses another.
//!
//! | module | job |
//! |---|---|
//! | [`front`] | client ports: listeners, connection limits, TLS, and forwarding to the leader |
//! | [`address`] | virtual IPs |
//! | [`gossip`] | discovery and failure detection |
//! | [`outbound`] | the HTTP client for S3, web sources and the Kubernetes API |

pub mod address;
pub mod front;
pub mod gossip;
pub mod outbound;
