//! Who has set each option, and how one writer's change combines with the options of the others. Pure.

use std::collections::BTreeSet;

use operator_api::admin::config::{EditConfig, Origins, Writer};
use operator_api::config::group::{GroupConfig, STORED, Scope};
use serde::{Deserialize, Serialize};

pub(super) const KIND: &str = "service.kind";
pub(super) const SOURCES: &str = "service.sources";

/// The default is that of a version from before log format 9, in which `config apply` decided all options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Writers {
    origins: Origins,
    /// Whether the first version came from the members' files. Otherwise an option without a writer counts as applied.
    pub(super) began_with_files: bool,
}

impl Writers {
    /// The writers of a configuration that comes from a member's file, and from its `flags`.
    pub(super) fn of_files(config: &GroupConfig, flags: &BTreeSet<String>) -> Self {
        let writer = |option| {
            if flags.contains(option) {
                Writer::Flags
            } else {
                Writer::File
            }
        };
        let options = config.options.keys().filter(|option| *option != KIND);
        Self {
            origins: options
                .map(|option| (option.clone(), [writer(option)].into()))
                .collect(),
            began_with_files: true,
        }
    }

    pub(super) fn of(&self, option: &str) -> BTreeSet<Writer> {
        let unlisted = || BTreeSet::from_iter((!self.began_with_files).then_some(Writer::Apply));
        self.origins.get(option).cloned().unwrap_or_else(unlisted)
    }

    /// The writers of the options that `config` sets.
    pub(super) fn origins(&self, config: &GroupConfig) -> Origins {
        let of = |option| {
            if config.is_managed {
                [Writer::Operator].into()
            } else {
                self.of(option)
            }
        };
        let options = config.options.keys().filter(|option| *option != KIND);
        options
            .map(|option| (option.clone(), of(option.as_str())))
            .collect()
    }

    /// Whether no command has set an option.
    pub(super) fn leave_to_files(&self, option: &str) -> bool {
        self.of(option).into_iter().all(is_of_members)
    }

    /// Whether no command has set any option.
    pub(super) fn are_all_files(&self) -> bool {
        self.began_with_files && self.origins.keys().all(|option| self.leave_to_files(option))
    }

    /// Records that `config apply` has replaced these options.
    pub(super) fn replace(&mut self, options: Vec<String>) {
        self.origins
            .extend(options.into_iter().map(|option| (option, [Writer::Apply].into())));
    }

    pub(super) fn copy(&mut self, option: &str, other: &Self) {
        self.origins.insert(option.to_owned(), other.of(option));
    }

    /// Applies an edit to `config`. A command that sets the same value shares the option, which stays until its last writer
    /// omits it.
    pub(super) fn merge(&mut self, config: &mut GroupConfig, edit: &EditConfig) {
        let own = BTreeSet::from_iter(
            [edit.writer]
                .into_iter()
                .chain(edit.is_member_file.then_some(Writer::File)),
        );
        let named = named(edit);
        for option in &named {
            let (value, file) = (edit.config.options.get(option), edit.config.files.get(option));
            let keeps_file = file.is_none() && value.is_some_and(|value| value == STORED);
            let mut writers = if edit.flags.contains(option) {
                [Writer::Flags].into()
            } else {
                own.clone()
            };
            if value != config.options.get(option) || !keeps_file && file != config.files.get(option) {
                config.copy(option, &edit.config);
            } else if edit.writer != Writer::File {
                // Each machine keeps its own directories for as long as no command has set the sources.
                if edit.is_member_file && option == SOURCES && self.leave_to_files(option) {
                    writers.clear();
                }
                writers.extend(self.of(option));
            }
            self.origins.insert(option.clone(), writers);
        }
        let known = BTreeSet::from_iter(config.options.keys().chain(self.origins.keys()).cloned());
        for option in known
            .difference(&named)
            .filter(|option| edit.writer == Writer::Apply && *option != KIND)
        {
            let others = &self.of(option) - &own;
            if !others.is_empty() {
                self.origins.insert(option.clone(), others);
                continue;
            }
            config.copy(option, &GroupConfig::default());
            // Without a writer, an option that needs a restart would come from each member's own file again.
            match config.kind().map(|kind| Scope::of(kind, option, false)) {
                Some(Scope::Restart) => self.origins.insert(option.clone(), own.clone()),
                _ => self.origins.remove(option),
            };
        }
    }
}

/// The options that an edit sets, also to their defaults.
pub(super) fn named(edit: &EditConfig) -> BTreeSet<String> {
    edit.named
        .iter()
        .chain(edit.config.options.keys())
        .filter(|option| *option != KIND)
        .cloned()
        .collect()
}

const fn is_of_members(writer: Writer) -> bool {
    matches!(writer, Writer::File | Writer::Flags)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn config(options: &Value) -> GroupConfig {
        serde_json::from_value(json!({"options": options})).unwrap()
    }

    #[test]
    fn apply_removes_only_the_options_that_no_other_writer_has_set() {
        let mut stored = config(&json!({"flag": 1, "file": 1}));
        let mut writers = Writers::of_files(&stored, &["flag".to_owned()].into());
        for (request, options, expected) in [
            (
                json!({"writer": "set"}),
                json!({"set": 1}),
                json!({"flag": 1, "file": 1, "set": 1}),
            ),
            (
                json!({}),
                json!({"file": 1, "new": 1}),
                json!({"flag": 1, "file": 1, "set": 1, "new": 1}),
            ),
            (json!({}), json!({}), json!({"flag": 1, "file": 1, "set": 1})),
            (
                json!({"isMemberFile": true}),
                json!({}),
                json!({"flag": 1, "set": 1}),
            ),
            (json!({"named": ["flag"]}), json!({"set": 2}), json!({"set": 2})),
            (json!({}), json!({}), json!({})),
        ] {
            let mut edit: EditConfig = serde_json::from_value(request.clone()).unwrap();
            edit.config = config(&options);
            writers.merge(&mut stored, &edit);
            assert_eq!(json!(stored.options), expected, "{request} {options}");
        }
    }
}
