//! Request logic of the key-value service, independent of the protocol that a client speaks.
//!
//! A front end translates its messages, then calls one of the components in [`Handles`]:
//!
//! - [`writes`]: every client write, with its access, size, lease and quota checks
//! - [`reads`]: linearizable and local reads
//! - [`watches`]: streams of changes
//! - [`leases`]: lease queries, renewals and expiry
//! - [`users`]: users, roles and logins
//! - [`locks`]: lock and election queues
//! - [`sessions`], [`history`], [`bus`], [`cluster`]: idempotent requests, MVCC retention, the event bus, members
//!
//! The components build on these modules:
//!
//! - [`access`]: authentication and authorization
//! - `consensus`: batching of proposals, and the client of the leader
//! - [`outbox`]: the queue of offline writes
//! - [`peer`]: messages between members, and between members and edge caches
//! - [`budget`], [`metrics`], [`status`]: memory limits and observability

pub mod access;
pub mod budget;
pub mod bus;
pub mod cluster;
mod consensus;
pub mod deadline;
mod error;
pub mod events;
mod handles;
pub mod history;
pub mod leases;
mod legacy;
mod limits;
pub mod locks;
pub mod metrics;
pub mod outbox;
pub mod peer;
pub mod quota;
pub mod reads;
mod requester;
pub mod rows;
pub mod sessions;
pub mod status;
mod upstream;
pub mod users;
pub mod watches;
pub mod writes;

pub use error::RequestError;
pub use handles::{Handles, MemberTasks, RequestSettings, start};
pub use limits::{LiveSettings, RequestLimits};
pub use requester::Requester;
pub use upstream::Upstream;
pub(crate) use upstream::copied_group;
