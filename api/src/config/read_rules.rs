//! The rules that decide who may read a boot server's files. Pure.

use regex_lite::Regex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::group::{GroupConfig, MAP_FILE};

pub(super) const NAMES: &str = "service.names";
pub(super) const UPLOADS: &str = "service.uploads";
/// A name for which no rule is written. Rules that lead it elsewhere do so with all names.
const ANY_NAME: &str = "q+9~_z";

/// A whole set of rules, apart from the configuration that it comes from. A group may enforce several sets at once, and
/// then serves a file only if all of them allow it. No two sets are ever compared for which is stricter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReadRules {
    /// The rules apply only to the files whose paths have this prefix.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// The options of [`ReadRules::OPTIONS`], with the content of the map file.
    pub config: GroupConfig,
    /// If not empty, the set ends by itself once the former files of these sources are gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
}

impl ReadRules {
    /// The options that make up a set.
    pub const OPTIONS: [&str; 4] = [NAMES, MAP_FILE, UPLOADS, "service.ignoreCase"];

    /// The rules of `config`, for all files; `None` if they can refuse no client.
    #[must_use]
    pub fn of(config: &GroupConfig) -> Option<Self> {
        let can_refuse = config.options.contains_key(MAP_FILE)
            || config
                .items(NAMES)
                .chain(config.items(UPLOADS))
                .any(Self::restricts);
        let mut own = GroupConfig::default();
        own.options.insert("service.kind".to_owned(), "tftp".into());
        for option in Self::OPTIONS {
            // The path of a map file means nothing on another machine.
            if option != MAP_FILE || config.files.contains_key(option) {
                own.copy(option, config);
            }
        }
        if let Some(uploads) = own.options.get_mut(UPLOADS) {
            let for_readers = |rule: &Value| json!({"prefix": rule["prefix"].as_str().unwrap_or_default(), "writeOnly": rule["writeOnly"] == true});
            *uploads = config.items(UPLOADS).map(for_readers).collect();
        }
        can_refuse.then(|| Self {
            prefix: String::new(),
            config: own,
            sources: Vec::new(),
        })
    }

    /// Whether an item of `names` or `uploads` keeps some client from some file, or from a template's source and tables.
    #[must_use]
    pub fn restricts(rule: &Value) -> bool {
        !rule["template"].is_null()
            || rule["refuse"] == true
            || rule["writeOnly"] == true
            || !rule["users"].is_null()
            || confines(rule)
    }

    /// The flags and the pattern of each line of the stored map file that aborts a request, or rewrites all names.
    pub fn refusing_lines(config: &GroupConfig) -> impl Iterator<Item = String> {
        let text = config
            .files
            .get(MAP_FILE)
            .map_or("", |text| text.trim_start_matches('\u{feff}'));
        text.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            let (flags, pattern) = (words.next()?, words.next()?);
            let moves_all = || Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(ANY_NAME));
            (!flags.contains('#') && (flags.contains('a') || flags.contains('r') && moves_all()))
                .then(|| format!("{flags} {pattern}"))
        })
    }

    /// These rules for only those of their files that also have `prefix`; `None` if no file can have both.
    #[must_use]
    pub fn within(mut self, prefix: &str) -> Option<Self> {
        if prefix.starts_with(&self.prefix) {
            prefix.clone_into(&mut self.prefix);
        }
        self.prefix.starts_with(prefix).then_some(self)
    }

    /// Removes the sets that repeat an earlier one, or the rules of the `present` configuration.
    pub fn retain_distinct(sets: &mut Vec<Self>, present: &GroupConfig) {
        let mut seen = Vec::from_iter(Self::of(present));
        sets.retain(|set| {
            let is_new = !seen.iter().any(|other| {
                other.config == set.config
                    && (other.sources.is_empty() || other.sources == set.sources)
                    && set.prefix.starts_with(&other.prefix)
            });
            seen.push(set.clone());
            is_new
        });
    }
}

/// Whether a rewrite keeps clients from some files: it leads a name to the client's own file, or all names elsewhere.
fn confines(rule: &Value) -> bool {
    let names = Vec::from_iter(
        rule["to"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str),
    );
    let moves_all = |pattern: Regex| {
        let is_moved = |name: &&str| pattern.replace(ANY_NAME, *name) != ANY_NAME;
        names.iter().all(is_moved)
    };
    !names.is_empty()
        && (!rule["from"].is_null()
            || names.iter().any(|name| name.contains("${address}"))
            || Regex::new(rule["pattern"].as_str().unwrap_or_default()).is_ok_and(moves_all))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusing(pattern: &str) -> GroupConfig {
        let options = json!({NAMES: [{"pattern": pattern, "refuse": true}], "service.filesMax": 9});
        serde_json::from_value(json!({"options": options})).unwrap()
    }

    #[test]
    fn set_is_dropped_only_if_an_equal_one_covers_its_files() {
        let set = |pattern, prefix| ReadRules::of(&refusing(pattern)).unwrap().within(prefix).unwrap();
        let mut sets = vec![set("a", "x/"), set("b", "x/"), set("b", "x/y"), set("b", "")];
        ReadRules::retain_distinct(&mut sets, &refusing("a"));
        assert_eq!(sets, [set("b", "x/"), set("b", "")]);
        assert_eq!(set("a", "x/").within("y/"), None);
        assert_eq!(set("a", "x/y").within("x/"), Some(set("a", "x/y")));
    }

    #[test]
    fn rewrite_restricts_only_if_it_leads_all_names_elsewhere() {
        for (pattern, to, expected) in [
            ("^", json!(["public/"]), true),
            ("^(.*)$", json!(["a/$1", "b/$1"]), true),
            ("^(.*)$", json!(["$1", "default"]), false),
            ("^srv/", json!([""]), false),
        ] {
            let rule = json!({"pattern": pattern, "to": to});
            assert_eq!(ReadRules::restricts(&rule), expected, "{rule}");
        }
    }
}
