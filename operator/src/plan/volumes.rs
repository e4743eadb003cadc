//! Plans changes of the volumes' size and class. They grow in place. Otherwise they become outdated, and
//! [their members are replaced](super::replacement).

use super::{Action, Observed, Progress, StatefulSet, Volume};
use crate::validate::{Storage, Validated};

const CHANGING: &str = "ChangingVolumes";

/// What becomes of one claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Stays,
    Grows,
    Outdated,
}

/// Whether new pods would get the volumes that the resource asks for.
pub(super) fn is_template_current(group: &Validated, found: Option<&StatefulSet>) -> bool {
    let (Storage::Persistent { bytes, class, .. }, Some(found)) = (&group.storage, found) else {
        return true;
    };
    let size = found.volume_size.as_ref().and_then(|size| size.bytes());
    !found.is_terminating && size.is_none_or(|size| size == *bytes && found.volume_class == *class)
}

/// The change that a StatefulSet's volumes need; `None` if it has the requested ones. Upgrades and growth of the group
/// finish first.
pub(super) fn next(group: &Validated, found: Option<&StatefulSet>) -> Option<(Action, Progress)> {
    let Storage::Persistent { bytes, size, .. } = &group.storage else {
        return None;
    };
    let found = found.filter(|_| !is_template_current(group, found))?;
    if found.is_terminating {
        let why = "the StatefulSet is being recreated for other volumes; its pods keep running";
        return Some((Action::Nothing, Progress::Moving(CHANGING, why.to_owned())));
    }
    let there = found.volume_size.as_ref()?;
    if group.names.cache.is_some() && there.bytes()? > *bytes {
        let why = format!(
            "volumes cannot shrink: `storage.size` is {}, and they have {}; set it to that or more",
            size.0, there.0
        );
        return Some((Action::Nothing, Progress::Halted("VolumesCannotShrink", why)));
    }
    let action = Action::ChangeVolumes {
        stateful_set: group.names.stateful_set(),
    };
    let why = "the volumes get the size and the class that the resource asks for";
    (found.replicas >= group.replicas).then(|| (action, Progress::Moving(CHANGING, why.to_owned())))
}

/// What becomes of the claim with this ordinal when the StatefulSet `found` gets the resource's template. Only a change of
/// the resource makes a claim outdated, so one that was created or expanded by hand stays.
pub(crate) fn fate(group: &Validated, found: &StatefulSet, ordinal: i32, volume: &Volume) -> Fate {
    let Storage::Persistent { bytes, class, .. } = &group.storage else {
        return Fate::Stays;
    };
    let requested = volume.requested.unwrap_or(*bytes);
    let shrinks = found.volume_size.as_ref().and_then(|size| size.bytes()) > Some(*bytes);
    let moves = match class {
        Some(_) => (found.volume_class != *class || volume.is_outdated) && volume.class != *class,
        // A claim has the default class by name, which the operator does not know.
        None => found.volume_class.is_some() && volume.class == found.volume_class,
    };
    // A successor that has not caught up may be too small, and its class need not allow expansion.
    let is_surplus = ordinal >= group.replicas && group.names.cache.is_none();
    if moves || (shrinks || volume.is_outdated) && requested > *bytes || is_surplus && requested < *bytes {
        Fate::Outdated
    } else if requested < *bytes {
        Fate::Grows
    } else {
        Fate::Stays
    }
}

/// The progress while a claim has less than it requests.
pub(super) fn expansion(group: &Validated, observed: &Observed) -> Option<Progress> {
    observed.volumes.iter().find_map(|(pod, volume)| {
        let (capacity, requested) = volume
            .capacity
            .zip(volume.requested)
            .filter(|(has, asks)| has < asks)?;
        let why = format!(
            "the volume claim {} has {} of {}: its events say what its storage driver waits for",
            group.names.volume_claim_of(pod),
            operator_api::Bytes(capacity),
            operator_api::Bytes(requested)
        );
        Some(Progress::Moving("GrowingVolumes", why))
    })
}
