//! Classifies the errors that block a reconcile, and decides how to react. Pure.

use std::time::Duration;

use super::requeue;

/// The class of a failed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Another writer changed the object at the same time.
    Conflict,
    /// The API server rejected the request or was unreachable.
    ApiServer,
    /// An object of another owner has a name that this group needs.
    NameTaken,
    /// An object of a deleted resource has a name that this group needs, until Kubernetes has deleted it too.
    NameNotFreeYet,
    Other,
}

impl Failure {
    /// Whether the failure will probably last until an administrator acts.
    pub(crate) const fn is_permanent(self) -> bool {
        matches!(self, Self::NameTaken | Self::Other)
    }
}

/// How to react when a group's Secret could not be read or created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reaction {
    /// The reason for the resource's conditions; `None` leaves its status as it is.
    pub reason: Option<&'static str>,
    /// The requeue delay; `None` uses the usual backoff for failed reconciles.
    pub again_after: Option<Duration>,
}

/// Decides how to react when the group's Secret cannot be read or created, which blocks the whole reconcile.
///
/// A failed API request alone does not mark a group as broken if the group already has a status.
pub(crate) const fn without_secret(failure: Failure, has_status: bool) -> Reaction {
    let (reason, again_after) = match failure {
        Failure::Conflict => (None, None),
        Failure::ApiServer if has_status => (None, None),
        Failure::ApiServer => (Some("ReconcileFailed"), None),
        Failure::NameTaken | Failure::NameNotFreeYet => (Some("NameTaken"), Some(requeue::COMPLETE)),
        Failure::Other => (Some("ReconcileFailed"), Some(requeue::COMPLETE)),
    };
    Reaction { reason, again_after }
}

/// Whether pods have been missing long enough to suspect that the API server rejects them. A deleted pod is normally
/// recreated much sooner.
pub(crate) fn are_perhaps_refused(missing: Duration) -> bool {
    missing >= REPLACED_WITHIN
}

const REPLACED_WITHIN: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_reported_when_a_person_can_help() {
        let later = Some(requeue::COMPLETE);
        for (failure, has_status, reason, again_after) in [
            (Failure::Conflict, false, None, None),
            (Failure::Conflict, true, None, None),
            (Failure::ApiServer, false, Some("ReconcileFailed"), None),
            (Failure::ApiServer, true, None, None),
            (Failure::NameTaken, false, Some("NameTaken"), later),
            (Failure::NameTaken, true, Some("NameTaken"), later),
            (Failure::Other, true, Some("ReconcileFailed"), later),
        ] {
            let expected = Reaction { reason, again_after };
            assert_eq!(
                without_secret(failure, has_status),
                expected,
                "{failure:?}, status: {has_status}"
            );
        }
    }
}
