//! A custom resource as the API server sends it. One that cannot be decoded must not fail the list of all others. Pure.

use std::borrow::Cow;

use kube::Resource;
use kube::core::ObjectMeta;
use operator_api::resources::ResourceStatus;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::kinds::Group;

/// A resource, or what is known of one that the schema has admitted but that its type cannot hold.
#[derive(Debug, Clone)]
pub(crate) enum Decoded<K> {
    Whole(K),
    Partly(Box<Undecoded>),
}

#[derive(Debug, Clone)]
pub(crate) struct Undecoded {
    pub metadata: ObjectMeta,
    pub spec: Value,
    pub status: Value,
    /// What is wrong, with the field's path.
    pub why: String,
}

impl<K: Group> Decoded<K> {
    /// The status that the operator wrote last.
    pub(crate) fn reported(&self) -> Option<Cow<'_, ResourceStatus>> {
        match self {
            Self::Whole(resource) => resource.reported().map(Cow::Borrowed),
            Self::Partly(object) => ResourceStatus::deserialize(&object.status).ok().map(Cow::Owned),
        }
    }
}

impl<K> Decoded<K> {
    pub(crate) const fn whole(&self) -> Option<&K> {
        match self {
            Self::Whole(resource) => Some(resource),
            Self::Partly(_) => None,
        }
    }
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut object = Value::deserialize(deserializer)?;
        if let Ok(whole) = K::deserialize(&object) {
            return Ok(Self::Whole(whole));
        }
        let mut take = |field| {
            object
                .as_object_mut()
                .and_then(|object| object.remove(field))
                .unwrap_or_default()
        };
        // A status can be rebuilt.
        let status = take("status");
        match serde_path_to_error::deserialize(&object) {
            Ok(whole) => Ok(Self::Whole(whole)),
            Err(error) => Ok(Self::Partly(Box::new(Undecoded {
                metadata: ObjectMeta::deserialize(&object["metadata"]).map_err(D::Error::custom)?,
                spec: object["spec"].clone(),
                status,
                why: format!("`{}` cannot be read: {}", error.path(), error.inner()),
            }))),
        }
    }
}

impl<K: Resource<DynamicType = ()>> Resource for Decoded<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind(dynamic: &()) -> Cow<'_, str> {
        K::kind(dynamic)
    }

    fn group(dynamic: &()) -> Cow<'_, str> {
        K::group(dynamic)
    }

    fn version(dynamic: &()) -> Cow<'_, str> {
        K::version(dynamic)
    }

    fn plural(dynamic: &()) -> Cow<'_, str> {
        K::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        match self {
            Self::Whole(resource) => resource.meta(),
            Self::Partly(object) => &object.metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match self {
            Self::Whole(resource) => resource.meta_mut(),
            Self::Partly(object) => &mut object.metadata,
        }
    }
}

#[cfg(test)]
mod tests {
    use operator_api::resources::KvCluster;
    use serde_json::json;

    use super::*;

    #[test]
    fn resource_with_an_unreadable_time_leaves_its_neighbour_whole() {
        let restore = json!({"type": "Archive", "archive": {"before": "9999-12-31T23:59:59Z"}});
        let list = json!([
            {"metadata": {"name": "odd"}, "spec": {"restoreFrom": restore}, "status": {"replicas": 3}},
            {"metadata": {"name": "plain"}, "spec": {}},
        ]);
        let list: Vec<Decoded<KvCluster>> = serde_json::from_value(list).unwrap();
        let [odd @ Decoded::Partly(object), Decoded::Whole(_)] = &list[..] else {
            panic!("{list:?}");
        };
        assert!(
            object
                .why
                .starts_with("`spec.restoreFrom.archive.before` cannot be read"),
            "{}",
            object.why
        );
        assert_eq!(odd.reported().unwrap().group.replicas, 3);
    }
}
