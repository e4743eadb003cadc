//! The entries of the options that list who is admitted: tokens, users and clients' host names. Pure.

use operator_api::config::group::GroupConfig;
use serde_json::Value;

use crate::config::effects::{CLIENT_HOSTS, TOKENS, USERS, file_text};

/// The options that list who is admitted.
pub(super) const CREDENTIALS: [&str; 3] = [TOKENS, USERS, CLIENT_HOSTS];

/// Whether `option` in a member's `own` files admits an entry or a name that an `earlier` version of the group admitted, and
/// its `current` one does not. A new one does not count: the files may be newer than a restored backup.
pub(super) fn revives(option: &str, own: &GroupConfig, current: &GroupConfig, earlier: &GroupConfig) -> bool {
    let [own, current, earlier] = [own, current, earlier].map(|config| entries(config, option));
    own.iter().any(|entry| {
        earlier.contains(entry) && !current.contains(entry)
            || has_name(&earlier, entry) && !has_name(&current, entry)
    })
}

/// What a member's `own` files would open or delete through something that is missing inside the file of `option`.
pub(super) fn lapse(option: &str, own: &GroupConfig, group: &GroupConfig) -> Option<String> {
    let is_emptied = serde_json::from_str::<[Value; 0]>(file_text(own, option)).is_ok();
    let [own, group] = [own, group].map(|config| entries(config, option));
    if option == USERS && is_emptied && !group.is_empty() {
        return Some(format!(
            "{option} is empty, which deletes its accounts and frees their nicks"
        ));
    }
    let has = |entries: &[Value], name: &Value, wanted: &str| {
        entries
            .iter()
            .any(|entry| entry["name"] == *name && entry["prefix"].as_str().unwrap_or_default() == wanted)
    };
    let widened = group.iter().filter(|_| option == TOKENS).find(|former| {
        let (name, prefix) = (&former["name"], former["prefix"].as_str().unwrap_or_default());
        !has(&own, name, prefix) && has(&own, name, "") && !has(&group, name, "")
    });
    widened.map(|_| format!("a prefix in {option} is missing or empty, which gives its token all keys"))
}

/// The objects of a tokens file or a hub's users file, the lines of a boot server's, or the host names.
pub(super) fn entries(config: &GroupConfig, option: &str) -> Vec<Value> {
    let text = file_text(config, option);
    match (option, serde_json::from_str::<Value>(text)) {
        (CLIENT_HOSTS, _) => config.items(option).cloned().collect(),
        (TOKENS, file) => file.unwrap_or_default()["tokens"]
            .as_array()
            .cloned()
            .unwrap_or_default(),
        (_, Ok(Value::Array(users))) => users,
        _ => text
            .lines()
            .filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'))
            .map(Value::from)
            .collect(),
    }
}

/// Whether one of `entries` has the name of `entry`.
fn has_name(entries: &[Value], entry: &Value) -> bool {
    fn name(entry: &Value) -> Option<&str> {
        match entry {
            Value::String(line) => line.trim().split(':').next(),
            _ => entry["name"].as_str().or_else(|| entry["nick"].as_str()),
        }
    }
    entries.iter().any(|other| name(other) == name(entry))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each form of credentials, with an entry for each word of `words`: a letter as its name, and a digit as its secret.
    fn forms(words: &str) -> [(&'static str, GroupConfig); 4] {
        let parts = || words.split_whitespace().map(|word| word.split_at(1));
        let file = |option, text: String| {
            let mut config = GroupConfig::default();
            config.store(option, text);
            (option, config)
        };
        let objects =
            |key: &str| Value::from_iter(parts().map(|(name, secret)| json!({key: name, "x": secret})));
        let hosts = json!({"options": {CLIENT_HOSTS: Value::from_iter(parts().map(|(name, _)| name))}});
        [
            file(TOKENS, json!({"tokens": objects("name")}).to_string()),
            file(USERS, objects("nick").to_string()),
            file(
                USERS,
                parts()
                    .flat_map(|(name, secret)| [name, ":", secret, "\r\n"])
                    .collect(),
            ),
            (CLIENT_HOSTS, serde_json::from_value(hosts).unwrap()),
        ]
    }

    #[test]
    fn outdated_files_revive_credentials_and_newer_files_do_not() {
        // A host name has no secret, so only three forms have the last case.
        for (earlier, current, own, expected, count) in [
            ("a1 b1", "a1", "a1 b1 c1", true, 4),
            ("a1 b1", "a1", "a1 b2", true, 4),
            ("a1", "a1 b1", "a1", false, 4),
            ("a1", "b1", "c1", false, 4),
            ("a1", "a2", "a3", false, 4),
            ("a1", "a2", "a1", true, 3),
        ] {
            for form in 0..count {
                let [(option, own), (_, current), (_, earlier)] =
                    [own, current, earlier].map(|words| forms(words)[form].clone());
                assert_eq!(
                    revives(option, &own, &current, &earlier),
                    expected,
                    "{own:?}, form {form}"
                );
            }
        }
    }
}
