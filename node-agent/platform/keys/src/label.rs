//! What a backup says about access outside its encrypted configuration, for a restore without the secret. Pure.

use std::collections::BTreeSet;

use operator_api::config::read_rules::ReadRules;
use serde::{Deserialize, Serialize};

/// What has protected a backup's data. Backups store it as JSON, so it must hold no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Label {
    /// The options that close a whole service, such as `service.tokensFile`. A restored group must set them too.
    pub required: BTreeSet<String>,
    /// A boot server's rules.
    pub rules: Option<ReadRules>,
    /// The rules that it enforces besides those.
    pub former_rules: Vec<ReadRules>,
}

impl Label {
    /// In [`Label::required`]: the backup has access rules, but does not say which.
    pub const UNNAMED: &str = "access rules";

    /// The present rules and the former ones.
    pub fn all_rules(&self) -> impl Iterator<Item = ReadRules> {
        self.rules.iter().chain(&self.former_rules).cloned()
    }

    pub(crate) fn unnamed() -> Self {
        Self {
            required: [Self::UNNAMED.to_owned()].into(),
            ..Self::default()
        }
    }
}
