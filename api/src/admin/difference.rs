//! What a command has changed, or would change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// One field that gets another value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// What has the field, such as `device web1`.
    pub of: String,
    /// The field's name.
    pub field: String,
    /// `None` if it is new.
    pub from: Option<String>,
    /// `None` if it is removed.
    pub to: Option<String>,
}

impl Difference {
    /// The fields that differ, by their names.
    #[must_use]
    pub fn between(of: &str, from: &BTreeMap<String, String>, to: &BTreeMap<String, String>) -> Vec<Self> {
        let fields = BTreeSet::from_iter(from.keys().chain(to.keys())).into_iter();
        let differing = fields.filter(|field| from.get(*field) != to.get(*field));
        Vec::from_iter(
            differing.map(|field| Self::new(of, field, from.get(field).cloned(), to.get(field).cloned())),
        )
    }

    /// Something is created.
    #[must_use]
    pub fn creation(of: &str) -> Self {
        Self::new(of, "exists", None, Some("yes".to_owned()))
    }

    /// Something is removed.
    #[must_use]
    pub fn removal(of: &str) -> Self {
        Self::new(of, "exists", Some("yes".to_owned()), None)
    }

    /// A single field.
    #[must_use]
    pub fn new(of: &str, field: &str, from: Option<String>, to: Option<String>) -> Self {
        Self {
            of: of.to_owned(),
            field: field.to_owned(),
            from,
            to,
        }
    }
}
