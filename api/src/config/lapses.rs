//! What a change loses by *absence*: through a field that is dropped, emptied or null. A slip of a template or of the
//! indentation does that as easily as an administrator, so absence alone opens nothing. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::StoreAccess;
use super::group::{CLIENT_CA, CLIENT_CRL, GroupConfig, MAP_FILE};
use super::read_rules::{NAMES, ReadRules, UPLOADS};

/// One field that a configuration had, and its successor lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lapse {
    /// Its path in a member's file, such as `service.tokensFile` or `service.names.0.users`.
    pub field: String,
    /// What its absence does, such as `opens the hub to guests`.
    pub effect: &'static str,
    /// Whether that admits clients who were refused. Such a change is held until it is stated.
    pub opens: bool,
    /// Whether the field may still be there, with a part of its content gone. A value in it then states nothing.
    pub is_partial: bool,
}

impl std::fmt::Display for Lapse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let how = if self.is_partial {
            "has lost a part"
        } else {
            "is missing or empty"
        };
        write!(f, "{} {how}, which {}", self.field, self.effect)
    }
}

/// The options whose absence opens access.
const OPENING: [(&str, &str); 13] = [
    ("service.tokensFile", "turns authentication by tokens off"),
    (CLIENT_CA, "admits clients without a certificate"),
    (CLIENT_CRL, "admits revoked certificates"),
    (
        "service.allowedClientHostnames",
        "admits every certificate of the client CA",
    ),
    ("service.registeredOnly", "opens the hub to guests"),
    ("service.tlsClassMin", "admits all users without TLS"),
    ("service.chatClassMin", "lets guests chat"),
    ("service.privateClassMin", "lets guests send private messages"),
    ("service.searchClassMin", "lets guests search"),
    ("service.downloadClassMin", "lets guests download"),
    (MAP_FILE, "removes the map file, with any access rules in it"),
    (NAMES, "removes all access rules for names"),
    (UPLOADS, "lets clients read all write-only files"),
];

/// The options whose absence takes something else away.
const LOSING: [(&str, &str); 9] = [
    ("addresses", "removes all virtual IPs"),
    ("continuousBackup", "turns continuous backup off"),
    (
        "service.userTokenSeconds",
        "makes users' tokens without an expiry valid again",
    ),
    ("service.usersFile", "removes the users file"),
    ("service.tls", "removes the certificate that clients know"),
    ("service.http", "turns HTTP off"),
    ("service.http.tls", "turns HTTPS off"),
    ("service.proxyDhcp", "turns ProxyDHCP off"),
    ("service.sources", "removes the files of all sources"),
];

/// What a rule's lapse does.
const EFFECT: &str = "lets more clients or names past the rules";

impl Lapse {
    /// The field of the lapse that shortens the retention of continuous backup to its default.
    pub const KEEP_DAYS: &str = "continuousBackup.keepDays";

    /// The lapse of a whole field.
    #[must_use]
    pub fn new(field: &str, effect: &'static str, opens: bool) -> Self {
        Self {
            field: field.to_owned(),
            effect,
            opens,
            is_partial: false,
        }
    }

    /// The lapses from `current` to `next`.
    #[must_use]
    pub fn between(current: &GroupConfig, next: &GroupConfig) -> Vec<Self> {
        let has = |config: &GroupConfig, option: &str| {
            let is_emptied = option == MAP_FILE
                && config
                    .files
                    .get(option)
                    .is_some_and(|text| text.trim().is_empty());
            config.has(option) && !is_emptied
        };
        let restricts = |option| ReadRules::of(&current.only(option)).is_some();
        let mut lapses = Vec::new();
        for (table, opens) in [(&OPENING[..], true), (&LOSING, false)] {
            for &(option, effect) in table {
                if has(current, option)
                    && !has(next, option)
                    && (!ReadRules::OPTIONS.contains(&option) || restricts(option))
                {
                    let is_partial = next.options.contains_key(option);
                    lapses.push(Self {
                        is_partial,
                        ..Self::new(option, effect, opens)
                    });
                }
            }
        }
        if current.access() == Some(StoreAccess::Closed) && next.access().is_none() {
            lapses.push(Self::new(
                StoreAccess::OPTION,
                "opens a store that has been open before",
                true,
            ));
        }
        let default_days = Some(u64::from(super::archive::keep_days()));
        let days = |config: &GroupConfig| config.options.get("continuousBackup")?["keepDays"].as_u64();
        if days(current) > default_days && days(next) == default_days {
            lapses.push(Self::new(Self::KEEP_DAYS, "deletes older backups", false));
        }
        let [before, after] = [current, next].map(|config| ReadRules::refusing_lines(config).count());
        if after < before && next.files.contains_key(MAP_FILE) && has(next, MAP_FILE) {
            lapses.push(Self {
                is_partial: true,
                ..Self::new(MAP_FILE, EFFECT, true)
            });
        }
        if restricts(NAMES) {
            lapses.extend(of_rules(
                current,
                next,
                NAMES,
                &["pattern", "from", "to", "refuse", "users"],
            ));
        }
        // Without its prefix, a source's files get names that the rules may not cover.
        if ReadRules::of(current).is_some() {
            lapses.extend(of_rules(current, next, "service.sources", &["name", "prefix"]));
        }
        lapses.extend(of_rules(current, next, UPLOADS, &["prefix", "from", "writeOnly"]));
        lapses
    }

    /// The option that has the field, such as `service.names` for `service.names.0.users`.
    #[must_use]
    pub fn option(&self) -> &str {
        let names = if self.field.starts_with("service.") { 2 } else { 1 };
        let end = self.field.match_indices('.').nth(names - 1);
        end.map_or(&self.field, |(end, _)| &self.field[..end])
    }

    /// Whether `written`, a document as its author wrote it, gives the field a value, as in `registeredOnly: false`. Typed
    /// options cannot tell that from absence.
    #[must_use]
    pub fn is_stated_in(&self, written: &Value) -> bool {
        let value = written.pointer(&format!("/{}", self.field.replace('.', "/")));
        !self.is_partial && !value.is_none_or(is_blank)
    }
}

fn is_blank(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(serde_json::Map::is_empty)
}

/// The rules of the list `option` that stay, but lose one of their `fields`. The first of these identifies a rule. Without
/// such a rule, a list that has fewer access rules than before, or lacks a former table, lapses as a whole.
fn of_rules(current: &GroupConfig, next: &GroupConfig, option: &str, fields: &[&str]) -> Vec<Lapse> {
    let is_in = |config: &GroupConfig, rule: &Value| config.items(option).any(|other| other == rule);
    let (key, mut lapses) = (fields[0], Vec::new());
    // A rule that refuses only becomes stricter by matching more.
    let changed = next
        .items(option)
        .enumerate()
        .filter(|(_, rule)| !is_in(current, rule) && rule["refuse"] != true);
    for (index, rule) in changed {
        // Each upload rule admits clients, so a new one is the successor of any that has gone.
        let is_former = |former: &&Value| {
            !is_in(next, former) && (option == UPLOADS || former[key] == rule[key] || is_blank(&rule[key]))
        };
        let lost = current.items(option).filter(is_former).map(|former| {
            let is_lost = |field: &&&str| !is_blank(&former[**field]) && is_blank(&rule[**field]);
            Vec::from_iter(fields.iter().filter(is_lost))
        });
        for field in lost.min_by_key(Vec::len).into_iter().flatten() {
            lapses.push(Lapse::new(&format!("{option}.{index}.{field}"), EFFECT, true));
        }
    }
    let restricts = |rule: &&Value| ReadRules::restricts(rule);
    let [before, after] = [current, next].map(|config| config.items(option).filter(restricts).count());
    // A table is hidden only while a rule names it.
    let loses_table = !tables(current, option).is_subset(&tables(next, option));
    if lapses.is_empty() && (after < before || loses_table) && next.options.contains_key(option) {
        lapses.push(Lapse {
            is_partial: true,
            ..Lapse::new(option, EFFECT, true)
        });
    }
    lapses
}

fn tables<'a>(config: &'a GroupConfig, option: &'a str) -> BTreeSet<&'a str> {
    let lists = config
        .items(option)
        .filter_map(|rule| rule["template"]["tables"].as_array());
    lists.flatten().filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rule_that_stops_hiding_a_template_or_a_table_has_a_lapse() {
        let config = |template: Value| {
            let mut config = GroupConfig::default();
            let rule = json!({"pattern": "p", "to": ["p.j2"], "template": template});
            config.options.insert(NAMES.to_owned(), json!([rule]));
            config
        };
        let with = |tables: &[&str]| json!({"tables": tables});
        for (before, after, has_lapse) in [
            (with(&[]), Value::Null, true),
            (with(&["a.csv"]), with(&[]), true),
            (with(&["a.csv"]), with(&["b.csv"]), true),
            (with(&["a.csv"]), with(&["b.csv", "a.csv"]), false),
        ] {
            let lapses = Lapse::between(&config(before.clone()), &config(after.clone()));
            assert_eq!(
                lapses.iter().any(|lapse| lapse.opens),
                has_lapse,
                "{before} to {after}"
            );
        }
    }

    #[test]
    fn list_that_loses_a_restriction_has_a_lapse_and_one_that_replaces_it_has_none() {
        let (rewrite, password) = (
            json!({"pattern": "a", "to": ["b"]}),
            json!({"pattern": "p", "users": ["u"]}),
        );
        let uploads = json!([{"prefix": "a/", "from": ["10.0.0.0/8"]}]);
        for (option, before, after, expected) in [
            (NAMES, json!([rewrite, password]), json!([rewrite]), Some(NAMES)),
            (NAMES, json!([password]), json!([{"pattern": "p.*"}]), Some(NAMES)),
            (
                NAMES,
                json!([password]),
                json!([{"pattern": "p"}]),
                Some("service.names.0.users"),
            ),
            (
                NAMES,
                json!([password]),
                json!([{"pattern": "q", "refuse": true}]),
                None,
            ),
            (NAMES, json!([rewrite, password]), json!([password]), None),
            (
                NAMES,
                json!([rewrite, {"pattern": "t", "template": {}}]),
                json!([rewrite]),
                Some(NAMES),
            ),
            (
                UPLOADS,
                uploads.clone(),
                json!([{"prefix": "b/"}]),
                Some("service.uploads.0.from"),
            ),
            (
                UPLOADS,
                uploads,
                json!([{"prefix": "b/", "from": ["0.0.0.0/0"]}]),
                None,
            ),
        ] {
            let config = |rules: &Value| serde_json::from_value(json!({"options": {option: rules}})).unwrap();
            let lapses = Lapse::between(&config(&before), &config(&after));
            let written = json!({"service": {"names": after, "uploads": after}});
            let unstated = lapses
                .iter()
                .find(|lapse| lapse.opens && !lapse.is_stated_in(&written));
            assert_eq!(
                unstated.map(|lapse| lapse.field.as_str()),
                expected,
                "{before} to {after}"
            );
        }
    }

    #[test]
    fn dropped_rewrite_to_the_clients_own_file_or_refusing_line_is_a_lapse() {
        let names = |rules: Value| serde_json::from_value(json!({"options": {NAMES: rules}})).unwrap();
        let map = |text: &str| {
            let mut config = GroupConfig::default();
            config.store(MAP_FILE, text.to_owned());
            config
        };
        let (own, other) = (
            json!({"pattern": "a", "to": ["${address}"]}),
            json!({"pattern": "b", "refuse": true}),
        );
        for (before, after, count) in [
            (names(json!([own, other])), names(json!([other])), 1),
            (map("r a b\na key\n"), map("r a b\n"), 1),
            (map("r ^a b\na key\n"), map("a keys\n"), 0),
            (map("r ^ public/\n"), map("# managed\n"), 1),
        ] {
            assert_eq!(Lapse::between(&before, &after).len(), count, "{after:?}");
        }
    }
}
