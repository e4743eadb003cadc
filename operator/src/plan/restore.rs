//! Switches a group to restored volumes, and back if it does not start on them. Pure.
//!
//! A group runs on one *set* of volume claims, which the name of their template identifies. The set and the bootstrap marker
//! change in one write of the group's Secret. That write decides, so an operator that is killed at any point neither repeats
//! a restore nor mixes two sets.

use kube::ResourceExt as _;
use operator_api::membership::Initialization;
use operator_api::resources::QuorateRestore;
use serde::{Deserialize, Serialize};

use super::{Action, Observed, Plan, Progress};
use crate::names::DATA_CLAIM;
use crate::validate::{Validated, hash};

/// The reason of a group's progress during a switch.
const RESTORING: &str = "Restoring";

/// How many finished restores a group remembers.
const REMEMBERED_MAX: usize = 32;

/// The volumes that a group runs on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeSet {
    /// The name of their claim template.
    pub template: String,
    /// The restore that has chosen them, until it has reported its result.
    pub switch: Option<Switch>,
    /// The names of the last restores that succeeded. GitOps tools create a deleted object again.
    pub restored: Vec<String>,
}

/// A change from one set of volumes to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Switch {
    /// The name and the UID of the `QuorateRestore`.
    pub name: String,
    pub uid: String,
    /// The UID of the claim that holds the backup.
    pub claim_uid: String,
    /// The template of the set that the group does not run on.
    pub other: String,
    /// The bootstrap marker of the former group.
    pub former: Initialization,
    /// Why the group has gone back to its former volumes.
    pub failure: Option<String>,
}

impl Default for VolumeSet {
    fn default() -> Self {
        Self {
            template: DATA_CLAIM.to_owned(),
            switch: None,
            restored: Vec::new(),
        }
    }
}

/// The claim template of a restore's volumes.
pub(crate) fn template_for(restore: &QuorateRestore) -> String {
    format!("{DATA_CLAIM}-{}", hash(&restore.uid().unwrap_or_default()))
}

impl VolumeSet {
    /// Whether `restore` has succeeded before. After the loss of the Secret, only the name of the volumes says so.
    pub(crate) fn has_run(&self, restore: &QuorateRestore) -> bool {
        self.restored.contains(&restore.name_any()) || self.template == template_for(restore)
    }

    /// The set once the `former` group is left for the volumes of `restore`.
    pub(crate) fn switched(
        &self,
        restore: &QuorateRestore,
        claim_uid: String,
        former: Initialization,
    ) -> Self {
        Self {
            template: template_for(restore),
            switch: Some(Switch {
                name: restore.name_any(),
                uid: restore.uid().unwrap_or_default(),
                claim_uid,
                other: self.template.clone(),
                former,
                failure: None,
            }),
            restored: self.restored.clone(),
        }
    }

    /// The set and the marker after going back. `None` once the restored group exists, which may have acknowledged writes.
    pub(crate) fn taken_back(&self, marker: &Initialization, why: String) -> Option<(Self, Initialization)> {
        let switch = self
            .switch
            .as_ref()
            .filter(|_| matches!(marker, Initialization::Asked { .. }))?;
        let set = Self {
            template: switch.other.clone(),
            switch: Some(Switch {
                other: self.template.clone(),
                failure: Some(why),
                ..switch.clone()
            }),
            restored: self.restored.clone(),
        };
        Some((set, switch.former.clone()))
    }

    /// The set once the restore has reported its result.
    pub(crate) fn settled(mut self) -> Self {
        let done = self.switch.take().filter(|switch| switch.failure.is_none());
        self.restored.extend(done.map(|switch| switch.name));
        self.restored
            .drain(..self.restored.len().saturating_sub(REMEMBERED_MAX));
        self
    }
}

/// Whether the StatefulSet or a pod of the other set still exists. Nothing may start before they are gone.
pub(crate) fn is_vacating(group: &Validated, observed: &Observed) -> bool {
    observed.is_switching && (has_other_template(group, observed) || !observed.leaving_pods.is_empty())
}

/// Whether the members' StatefulSet was made for other volumes than those that the group runs on.
pub(crate) fn has_other_template(group: &Validated, observed: &Observed) -> bool {
    let template = observed
        .stateful_set
        .as_ref()
        .and_then(|set| set.claim_template.as_ref());
    template.is_some_and(|template| *template != group.names.claim_template)
}

/// The plan while [`is_vacating`].
pub(super) fn vacate(group: &Validated, observed: &Observed) -> Option<Plan> {
    is_vacating(group, observed).then(|| Plan {
        pods: group.replicas,
        action: Action::Vacate,
        progress: Progress::Moving(
            RESTORING,
            "the members stop, to start on other volumes".to_owned(),
        ),
        upgrading: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restore(name: &str) -> QuorateRestore {
        let object = serde_json::json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"of": {"kind": "KvCluster", "name": "store"}, "to": "latest"},
        });
        serde_json::from_value(object).unwrap()
    }

    #[test]
    fn restore_whose_volumes_the_group_runs_on_is_not_repeated() {
        let found = VolumeSet {
            template: template_for(&restore("undo")),
            ..VolumeSet::default()
        };
        assert_eq!(
            ["undo", "other"].map(|name| found.has_run(&restore(name))),
            [true, false]
        );
    }

    #[test]
    fn switch_is_taken_back_only_before_the_restored_group_exists() {
        let done = |id: &str| Initialization::Done {
            group_id: id.to_owned(),
        };
        let asked = Initialization::Asked {
            group_id: "new".to_owned(),
            member: "store-0".to_owned(),
        };
        let before = VolumeSet::default();
        let switched = before.switched(&restore("undo"), String::new(), done("old"));
        assert_eq!(switched.taken_back(&done("new"), String::new()), None);
        assert_eq!(switched.clone().settled().restored, ["undo"]);
        let (back, marker) = switched.taken_back(&asked, String::new()).unwrap();
        assert_eq!(back.taken_back(&marker, String::new()), None);
        assert_eq!(back.switch.as_ref().unwrap().other, switched.template);
        assert_eq!((back.settled(), marker), (before, done("old")));
    }
}
