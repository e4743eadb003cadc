//! Reads the labels that earlier versions have put on a backup's configuration. Pure.

use operator_api::config::group::{GroupConfig, MAP_FILE};
use operator_api::config::read_rules::ReadRules;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::label::Label;

/// An encrypted configuration that has access rules, but does not name them.
pub(crate) const FORMAT_RESTRICTED: u8 = 2;
/// A line for each rule, a zero byte, and then the encrypted configuration.
pub(crate) const FORMAT_LABELLED: u8 = 3;
/// Like [`FORMAT_LABELLED`], but each line is JSON.
pub(crate) const FORMAT_DETAILED: u8 = 4;

/// A line of a label in format 4. Format 3 has only the names.
#[derive(Deserialize)]
struct Line {
    name: String,
    #[serde(default)]
    clients: Clients,
}

/// The networks that a rule refuses, and the users that it admits nevertheless. By default it refuses all clients.
#[derive(Default, Deserialize)]
struct Clients {
    from: Vec<String>,
    except: Vec<String>,
}

impl Label {
    /// Reads the formats 3 and 4, which name each rule that refuses, in words. They lack the rewrites between those rules.
    pub(crate) fn of_lines(text: &str) -> Self {
        let (mut label, mut config) = (Self::default(), GroupConfig::default());
        let (mut names, mut uploads, mut map_file) = (Vec::new(), Vec::new(), String::new());
        for text in text.lines() {
            let Line { name, clients } = serde_json::from_str(text).unwrap_or_else(|_| Line {
                name: text.to_owned(),
                clients: Clients::default(),
            });
            match name.strip_suffix('`').and_then(|name| name.split_once('`')) {
                Some(("the access rule for ", pattern)) => names.push(name_rule(pattern, &clients)),
                Some(("the write-only prefix ", prefix)) => {
                    uploads.push(json!({"prefix": prefix, "writeOnly": true}))
                }
                Some(("the map file's line ", line)) => map_file.extend([line, "\n"]),
                Some(("", MAP_FILE)) => {}
                Some(("", option)) => drop(label.required.insert(option.to_owned())),
                // No group has this option, so an unreadable line stops a restore.
                _ => drop(label.required.insert(name.clone())),
            }
        }
        for (option, rules) in [("service.names", names), ("service.uploads", uploads)] {
            config
                .options
                .extend((!rules.is_empty()).then(|| (option.to_owned(), rules.into())));
        }
        if !map_file.is_empty() {
            config.store(MAP_FILE, map_file);
        }
        label.rules = ReadRules::of(&config);
        if label == Self::default() {
            Self::unnamed()
        } else {
            label
        }
    }
}

fn name_rule(pattern: &str, Clients { from, except }: &Clients) -> Value {
    let mut rule = match except.is_empty() {
        true => json!({"pattern": pattern, "refuse": true}),
        false => json!({"pattern": pattern, "users": except}),
    };
    if !from.is_empty() {
        rule["from"] = json!(from);
    }
    rule
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_older_backups_become_rules_and_required_options() {
        let label = Label::of_lines(
            r#"`service.tokensFile`
the access rule for `^a`
{"name":"`service.mapFile`"}
{"name":"the write-only prefix `up/`"}
{"name":"the map file's line `ai ^pin`"}
{"name":"the access rule for `^b`","clients":{"from":["::/0"],"except":["u"]}}
unknown"#,
        );
        assert_eq!(Vec::from_iter(label.required), ["service.tokensFile", "unknown"]);
        let config = label.rules.unwrap().config;
        assert_eq!(config.files[MAP_FILE], "ai ^pin\n");
        let service = json!({
            "kind": "tftp", "mapFile": "@stored", "uploads": [{"prefix": "up/", "writeOnly": true}],
            "names": [{"pattern": "^a", "refuse": true}, {"pattern": "^b", "from": ["::/0"], "users": ["u"]}],
        });
        assert_eq!(config.document()["service"], service);
    }
}
