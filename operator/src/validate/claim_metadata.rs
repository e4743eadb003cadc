//! The labels and annotations that a resource gives its volume claims. Pure.
//!
//! The StatefulSet controller creates the claims, so server-side apply cannot remove a key from them. Instead, two
//! annotations on each claim list the keys that came from the resource.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use operator_api::resources::StorageSpec;

use crate::names::{ANNOTATION_KEYS_ANNOTATION, LABEL_KEYS_ANNOTATION};

/// Labels and annotations of a volume claim, or of a StatefulSet's claim template.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClaimMetadata {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

/// A JSON merge patch for labels or annotations: `None` removes the key.
type MergePatch = BTreeMap<String, Option<String>>;

impl ClaimMetadata {
    /// The metadata that `storage` asks for, with the lists of its keys.
    pub(super) fn of(storage: &StorageSpec) -> Self {
        let mut annotations = storage.annotations.clone();
        for (list, given) in [
            (LABEL_KEYS_ANNOTATION, &storage.labels),
            (ANNOTATION_KEYS_ANNOTATION, &storage.annotations),
        ] {
            if !given.is_empty() {
                let keys: Vec<_> = given.keys().map(String::as_str).collect();
                annotations.insert(list.to_owned(), keys.join(","));
            }
        }
        Self {
            labels: storage.labels.clone(),
            annotations,
        }
    }

    /// All labels and annotations of an object.
    pub(crate) fn found_on(object: &ObjectMeta) -> Self {
        Self {
            labels: object.labels.clone().unwrap_or_default(),
            annotations: object.annotations.clone().unwrap_or_default(),
        }
    }

    /// The patches for a claim's labels and for its annotations. Both are empty if the claim is up to date. Keys that
    /// other tools have set are left alone.
    pub(crate) fn patches(&self, claim: &ObjectMeta) -> (MergePatch, MergePatch) {
        let found = Self::found_on(claim);
        let listed = |list: &str| {
            found
                .annotations
                .get(list)
                .into_iter()
                .flat_map(|keys| keys.split(','))
        };
        let lists = [LABEL_KEYS_ANNOTATION, ANNOTATION_KEYS_ANNOTATION];
        let annotations = listed(ANNOTATION_KEYS_ANNOTATION).chain(lists);
        (
            patch(&self.labels, &found.labels, listed(LABEL_KEYS_ANNOTATION)),
            patch(&self.annotations, &found.annotations, annotations),
        )
    }
}

fn patch<'a>(
    wanted: &'a BTreeMap<String, String>,
    found: &BTreeMap<String, String>,
    former_keys: impl Iterator<Item = &'a str>,
) -> MergePatch {
    let keys = former_keys.chain(wanted.keys().map(String::as_str));
    keys.filter(|key| found.get(*key) != wanted.get(*key))
        .map(|key| (key.to_owned(), wanted.get(key).cloned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn wanted(storage: Value) -> ClaimMetadata {
        ClaimMetadata::of(&serde_json::from_value(storage).unwrap())
    }

    #[test]
    fn only_keys_that_came_from_the_resource_are_removed() {
        let first = wanted(json!({"labels": {"a": "1", "b": "1"}, "annotations": {"c": "1"}}));
        let mut claim = json!({"labels": first.labels, "annotations": first.annotations});
        claim["labels"]["foreign"] = "1".into();
        claim["annotations"]["foreign"] = "1".into();
        let claim = serde_json::from_value(claim).unwrap();
        assert_eq!(json!(first.patches(&claim)), json!([{}, {}]));
        assert_eq!(
            json!(wanted(json!({"labels": {"a": "2"}})).patches(&claim)),
            json!([
                {"a": "2", "b": null},
                {"c": null, "quorate.dev/label-keys": "a", "quorate.dev/annotation-keys": null},
            ])
        );
    }
}
