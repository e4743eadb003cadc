//! The parts that the servers of all services share between their sockets and the replicated state. This module
//! implements no protocol.
//!
//! - [`Port`] opens a port that every member serves, and reports failures to the member's health.
//! - [`LeaderPort`] opens the port at which clients reach the leader, while this member is the leader.
//! - [`Listener`] accepts TCP connections, and [`ConnectionLimit`] limits their number. [`Connections`] combines both
//!   for request-response protocols. [`prepare_connection`] has the connections of dead clients closed.
//! - [`Certificate`] holds the server's TLS certificate, and [`ClientCas`] the CAs of clients. Both reload when their files
//!   change.
//! - [`Peers`] sends requests to the service on the leader or on another member.

mod certificate;
mod connections;
mod limit;
mod listener;
mod peers;
mod port;
mod socket;
mod threads;

pub use certificate::{Certificate, ClientCas, common_name, handshake_refusal, is_valid_for_any};
pub use connections::{Connections, Serve};
pub use limit::{ConnectionLimit, Permit};
pub use listener::Listener;
pub use peers::{Leader, Peers, refused};
pub use port::{LEADER_PORT, LeaderPort, MEMBER_PORT, Port, Turn};
pub use socket::prepare_connection;
pub use threads::PerThread;
