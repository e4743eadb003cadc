//! A service's report of its own health. The agent shows the reasons as the member's alarm.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{info, warn};

/// The current faults of a service, at most one for each named part. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Mutex<Parts>>);

#[derive(Debug, Default)]
struct Parts {
    faults: BTreeMap<Cow<'static, str>, Fault>,
    /// The parts that are expected, and have not reported yet.
    starting: BTreeSet<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Fault {
    reason: String,
    effect: Effect,
}

/// What a fault prevents, from the mildest to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Nothing,
    Preference,
    Leading,
    Serving,
}

// Released programs may rely on these traits, which the lock of parking_lot lacks.
impl UnwindSafe for Health {}
impl RefUnwindSafe for Health {}

impl Health {
    /// Reports a fault in `part` of the service that keeps this member from serving clients. Until [`Health::well`] is
    /// called for that part, the member counts as neither serving nor ready. Reporting the same reason again does
    /// nothing; a new reason is logged.
    ///
    /// A leader with such a fault transfers leadership after a second, if another voter can serve.
    pub fn down(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        self.report(part.into(), reason.into(), Effect::Serving);
    }

    /// Like [`Health::down`], for a fault that matters only while this member leads, such as a missing carrier on the
    /// interface of the virtual IP. The member stays ready. A leader transfers leadership at once, if another voter can
    /// serve.
    pub fn ineligible(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        self.report(part.into(), reason.into(), Effect::Leading);
    }

    /// Like [`Health::ineligible`], for a fault that does not keep this member from serving its own clients if it must lead.
    pub fn avoid_leading(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        self.report(part.into(), reason.into(), Effect::Preference);
    }

    /// Like [`Health::down`], for a fault that needs the administrator but does not keep the member from serving
    /// clients.
    pub fn trouble(&self, part: impl Into<Cow<'static, str>>, reason: impl Into<String>) {
        self.report(part.into(), reason.into(), Effect::Nothing);
    }

    /// Clears the fault of `part`, and ends its start.
    pub fn well(&self, part: impl Into<Cow<'static, str>>) {
        let (part, mut parts) = (part.into(), self.0.lock());
        parts.starting.remove(&*part);
        if parts.faults.remove(&part).is_some() {
            info!(part = &*part, "fault cleared");
        }
    }

    /// Marks `part` as starting, until it is reported as well or as faulty. Starting is no fault, and raises no alarm.
    pub fn expect_part(&self, part: &'static str) {
        self.0.lock().starting.insert(part);
    }

    /// One of the parts that were passed to [`Health::expect_part`] and have not reported since.
    #[must_use]
    pub fn starting_part(&self) -> Option<&'static str> {
        self.0.lock().starting.first().copied()
    }

    /// Whether any fault keeps this member from serving clients.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.has(Effect::Serving)
    }

    /// Whether a fault was reported with [`Health::ineligible`] or [`Health::avoid_leading`].
    #[must_use]
    pub fn is_ineligible(&self) -> bool {
        self.has(Effect::Leading) || self.has(Effect::Preference)
    }

    /// Whether no fault keeps this member from serving clients while it leads.
    #[must_use]
    pub fn can_serve_as_leader(&self) -> bool {
        !self.has(Effect::Leading) && !self.is_down()
    }

    /// The reason of a fault that keeps this member from serving clients.
    pub(crate) fn why_down(&self) -> Option<String> {
        let faults = &self.0.lock().faults;
        let down = faults.values().find(|fault| fault.effect == Effect::Serving);
        down.map(|fault| fault.reason.clone())
    }

    fn has(&self, effect: Effect) -> bool {
        self.0.lock().faults.values().any(|fault| fault.effect == effect)
    }

    /// The reasons of all faults in one string, starting with those that keep the member from serving clients. `None`
    /// if there are no faults.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        let reasons = self.reasons();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// The reason of each fault, starting with those that keep the member from serving clients.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let faults = &self.0.lock().faults;
        let mut faults: Vec<_> = faults.values().collect();
        faults.sort_by_key(|fault| std::cmp::Reverse(fault.effect));
        faults.iter().map(|fault| fault.reason.clone()).collect()
    }

    fn report(&self, part: Cow<'static, str>, reason: String, effect: Effect) {
        let fault = Fault { reason, effect };
        let Parts { faults, starting } = &mut *self.0.lock();
        starting.remove(&*part);
        if faults.get(&part) != Some(&fault) {
            warn!(part = &*part, reason = fault.reason, "fault reported");
            faults.insert(part, fault);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starting_part_raises_no_alarm_and_any_report_ends_its_start() {
        let health = Health::default();
        health.expect_part("client port");
        health.expect_part("member port");
        assert_eq!(
            (health.starting_part(), health.alarm()),
            (Some("client port"), None)
        );
        health.well("client port");
        assert_eq!(health.starting_part(), Some("member port"));
        health.down("member port", "taken");
        assert_eq!(health.starting_part(), None);
    }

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
