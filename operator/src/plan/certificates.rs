//! Enables mTLS on a running group without downtime. Pure.
//!
//! Members that require TLS cannot talk to members without it, so the pods are rolled twice: first to members that
//! accept both, then, once no plain member is left, to members that require TLS.

use super::Observed;
use crate::validate::Validated;

/// Whether members must still accept peers without certificates.
///
/// This is decided by the pods' volumes, as the API server reports them. A member's own status arrives over plain HTTP,
/// so an attacker could forge it to disable authentication.
pub(crate) fn are_optional(group: &Validated, observed: &Observed) -> bool {
    group.agent.peer_tls.is_some() && observed.pods.values().any(|pod| !pod.has_certificates)
}
