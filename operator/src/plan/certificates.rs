//! Enables mTLS on a running group without downtime. Pure.
//!
//! Members that require TLS cannot talk to members without TLS, so there are two rolling updates. After the first,
//! members accept both TLS and plain connections. The second starts once every member has certificates, and makes TLS
//! mandatory.

use super::Observed;
use crate::validate::Validated;

/// Whether members must still accept peers without certificates.
///
/// The decision uses the pods' volumes, as the API server reports them. It does not use the members' own statuses:
/// those arrive over plain HTTP, so an attacker could forge one to disable authentication.
pub(crate) fn are_optional(group: &Validated, observed: &Observed) -> bool {
    group.agent.peer_tls.is_some() && observed.pods.values().any(|pod| !pod.has_certificates)
}
