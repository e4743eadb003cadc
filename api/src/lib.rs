//! Types shared by the agent, the operator and the kubectl plugin: the agent's configuration, the bodies of the admin
//! API, the custom resources, and the membership planner.
//!
//! Types and pure functions only: no I/O, no clock, no Kubernetes client.

pub mod admin;
mod bytes;
pub mod certificate;
pub mod config;
pub mod epoch;
pub mod membership;
#[cfg(feature = "resources")]
#[expect(
    unreachable_pub,
    reason = "`KubeSchema` copies each type with its visibility into a function"
)]
pub mod resources;
#[cfg_attr(
    feature = "resources",
    expect(
        unreachable_pub,
        reason = "`KubeSchema` copies each type with its visibility into a function"
    )
)]
pub mod services;
pub mod verdict;

pub use admin::{GroupMember, MemberStatus, Role};
pub use bytes::Bytes;
pub use config::{MemberConfig, ServiceKind};
pub use epoch::LeaderEpoch;

/// Scheme of the request header that carries the group's token: `Authorization: Bearer <token>`.
pub const AUTHORIZATION_SCHEME: &str = "Bearer";

/// Annotation of a volume claim whose member the operator replaces. The claim has a former class or size, or is on a node
/// that members share, or `kubectl quorate replace` has marked it.
pub const OUTDATED_ANNOTATION: &str = "quorate.dev/outdated";
