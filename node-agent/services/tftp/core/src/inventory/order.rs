//! The limits of an order. The playbook or manifest that gives it outlives any group's memory, so it may be old. Pure.
//!
//! - An order with a deadline never starts after it. The log records that, so no reader needs a clock.
//! - An order without a deadline waits for an administrator if the group knows that it lacks history.
//! - No resource assigns a profile that installs permanently, unless it says so.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::inventory::{
    At, DeviceName, DeviceRecord, Installation, Inventory, Profile, ProfileName, Refusal, Target,
};

/// What a command or resource says about an assignment besides its target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The wall time from which a one-time boot no longer starts, in milliseconds since the Unix epoch.
    pub deadline_ms: Option<u64>,
    /// Whether a permanent assignment is meant even if its profile installs.
    pub is_every_boot: bool,
}

/// The deadline that was last stated for a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadline {
    unix_ms: u64,
    /// The assignment that it limits. A later one, such as a command's, is not bound by it.
    generation: u64,
    has_passed: bool,
}

impl DeviceRecord {
    /// Whether its one-time boot has not started before its deadline.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.binding_deadline()
            .is_some_and(|deadline| deadline.has_passed)
    }

    /// The deadline of its pending one-time boot, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        self.binding_deadline().map(|deadline| deadline.unix_ms)
    }

    /// The record as an edge cache stores it. That knows no deadlines, so an expired order waits there.
    #[must_use]
    pub fn for_cache(&self) -> Self {
        let mut copy = Self {
            deadline: None,
            installation: Installation::default(),
            ..self.clone()
        };
        if let Some(assignment) = &mut copy.assignment {
            assignment.needs_resume |= self.has_expired();
        }
        copy
    }

    /// The time at which [`Inventory::expire`] must change this record.
    pub(crate) fn expires_at(&self) -> Option<u64> {
        self.deadline_ms().filter(|_| !self.has_expired())
    }

    /// Limits the assignment, if this entry has made it or the deadline is a new one. An unchanged file thus leaves a
    /// command's later order alone, and no file removes a deadline.
    pub(crate) fn date(&mut self, at: At, unix_ms: u64) {
        let Some(assignment) = &mut self.assignment else {
            return;
        };
        let (generation, has_passed) = (assignment.generation, unix_ms <= at.unix_ms);
        // An order that arrives too late may have run in another group, so a later deadline alone must not start it.
        assignment.needs_resume |= generation == at.index && has_passed;
        if generation == at.index || self.deadline.is_none_or(|stated| stated.unix_ms != unix_ms) {
            self.deadline = Some(Deadline {
                unix_ms,
                generation,
                has_passed,
            });
        }
    }

    fn binding_deadline(&self) -> Option<Deadline> {
        let assignment = self.assignment.as_ref().filter(|own| own.is_pending())?;
        self.deadline
            .filter(|deadline| deadline.generation == assignment.generation)
    }
}

impl Inventory {
    /// The wall time at which the next order expires. The leader then commits [`Change::Expire`](crate::inventory::Change::Expire).
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|(unix_ms, _)| *unix_ms)
    }

    /// Ends the orders whose deadlines have passed. Every entry does so first, so no late ticket is confirmed.
    pub(crate) fn expire(&mut self, at: At) {
        let due = self
            .deadlines
            .iter()
            .take_while(|(unix_ms, _)| *unix_ms <= at.unix_ms);
        for name in Vec::from_iter(due.map(|(_, name)| name.clone())) {
            self.update(at.index, &name, |record| {
                record
                    .deadline
                    .iter_mut()
                    .for_each(|deadline| deadline.has_passed = true);
            });
        }
    }

    /// Checks a new assignment that a sheet or resource makes. The same sheet assigns the profiles in `ordered` once.
    pub(crate) fn check_permanent(
        &self,
        (name, target, terms): (&DeviceName, &Target, Terms),
        ordered: &BTreeSet<&ProfileName>,
    ) -> Result<(), Refusal> {
        let installs = |profile| self.installs(profile) || self.has_safeguards() && ordered.contains(profile);
        match target {
            Target::Always(profile) if installs(profile) && !terms.is_every_boot => {
                Err(Refusal::Installs(name.clone(), profile.clone()))
            }
            _ => Ok(()),
        }
    }

    /// A device that would install at every boot if the installer `new` replaced a profile that was none. Marking the stored
    /// version changes no boot, so it concerns no device.
    #[must_use]
    pub fn permanent_device(&self, name: &ProfileName, new: &Profile) -> Option<&DeviceName> {
        let is_same = |own: &Profile| own.start == new.start && own.paths(name) == new.paths(name);
        if self.installs(name) || self.profile(name).is_some_and(is_same) {
            return None;
        }
        let target = Target::Always(name.clone());
        let has_target =
            |record: &DeviceRecord| record.assignment.as_ref().is_some_and(|own| own.target == target);
        self.devices
            .iter()
            .find_map(|(device, record)| has_target(record).then_some(device))
    }

    /// Whether an order that is new to this group may have run already, and nothing in it limits the damage.
    pub(crate) const fn is_blind(&self, terms: Terms, lacks_history: bool) -> bool {
        self.has_safeguards() && terms.deadline_ms.is_none() && lacks_history
    }
}
