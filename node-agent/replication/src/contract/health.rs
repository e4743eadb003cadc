//! A service's report of its own health. The agent shows the reasons as the member's alarm.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::{info, warn};

/// The current faults of a service, at most one for each named part. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Mutex<BTreeMap<Cow<'static, str>, Fault>>>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Fault {
    reason: String,
    is_down: bool,
}

impl Health {
    /// Reports a fault in `part` of the service that keeps this member from serving clients. Until [`Health::well`] is
    /// called for that part, the member counts as neither serving nor ready. Reporting the same reason again does
    /// nothing; a new reason is logged.
    pub fn down(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        let reason = reason.into();
        self.report(
            part.into(),
            Fault {
                reason,
                is_down: true,
            },
        );
    }

    /// Like [`Health::down`], for a fault that needs the administrator but does not keep the member from serving
    /// clients.
    pub fn trouble(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        let reason = reason.into();
        self.report(
            part.into(),
            Fault {
                reason,
                is_down: false,
            },
        );
    }

    /// Clears the fault of `part`.
    pub fn well(&self, part: impl Into<Cow<'static, str>>) {
        let part = part.into();
        if self.lock().remove(&part).is_some() {
            info!(part = &*part, "fault cleared");
        }
    }

    /// Whether any fault keeps this member from serving clients.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.lock().values().any(|fault| fault.is_down)
    }

    /// The reasons of all faults in one string, starting with those that keep the member from serving clients. `None`
    /// if there are no faults.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        let faults = self.lock();
        let (down, others): (Vec<_>, Vec<_>) = faults.values().partition(|fault| fault.is_down);
        let reasons: Vec<&str> = down
            .into_iter()
            .chain(others)
            .map(|fault| fault.reason.as_str())
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    fn report(&self, part: Cow<'static, str>, fault: Fault) {
        let mut faults = self.lock();
        if faults.get(&part) != Some(&fault) {
            warn!(part = &*part, reason = fault.reason, "fault reported");
            faults.insert(part, fault);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Cow<'static, str>, Fault>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_faults_are_listed_first_and_can_be_cleared() {
        let health = Health::default();
        assert_eq!((health.is_down(), health.alarm()), (false, None));
        health.trouble("a source", "the source boot is gone");
        assert!(!health.is_down());
        health.down("client port", "taken");
        assert!(health.clone().is_down());
        assert_eq!(health.alarm().unwrap(), "taken; the source boot is gone");
        health.well("client port");
        assert!(!health.is_down());
        assert_eq!(health.alarm().unwrap(), "the source boot is gone");
    }
}
