//! Plans the resizing of volumes. They can grow but never shrink.

use super::{Action, Progress, StatefulSet};
use crate::validate::{Storage, Validated};

/// The resize that a StatefulSet's volumes need; `None` if they have the requested size. Scaling and upgrades finish
/// first.
pub(super) fn next(group: &Validated, found: Option<&StatefulSet>) -> Option<(Action, Progress)> {
    let Storage::Persistent {
        bytes: wanted, size, ..
    } = &group.storage
    else {
        return None;
    };
    let found = found?;
    if found.is_terminating {
        let why = "the StatefulSet is being recreated with larger volumes; its pods keep running";
        return Some((
            Action::Nothing,
            Progress::Moving("GrowingVolumes", why.to_owned()),
        ));
    }
    let there = found.volume_size.as_ref()?;
    let bytes = there.bytes()?;
    if bytes > *wanted {
        let why = format!(
            "volumes cannot shrink: `storage.size` is {}, and they have {}; set it to that or more",
            size.0, there.0
        );
        return Some((Action::Nothing, Progress::Halted("VolumesCannotShrink", why)));
    }
    if bytes == *wanted || found.replicas != group.replicas {
        return None;
    }
    let action = Action::GrowVolumes {
        stateful_set: group.names.stateful_set(),
        uid: found.uid.clone(),
        pods: found.replicas,
        size: size.0.clone(),
    };
    let why = format!("the volumes grow from {} to {}", there.0, size.0);
    Some((action, Progress::Moving("GrowingVolumes", why)))
}
