//! What a change loses by *absence*: through a field that is dropped, emptied or null. A slip of a template or of the
//! indentation does that as easily as an administrator, so absence alone opens nothing. Pure.

use serde_json::Value;

use super::group::{GroupConfig, MAP_FILE};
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
}

/// The options whose absence opens access.
const OPENING: [(&str, &str); 13] = [
    ("service.tokensFile", "turns authentication by tokens off"),
    ("service.clientCaFile", "admits clients without a certificate"),
    ("service.clientCrlFile", "admits revoked certificates"),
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
const LOSING: [(&str, &str); 8] = [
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

impl Lapse {
    /// The lapses from `current` to `next`.
    #[must_use]
    pub fn between(current: &GroupConfig, next: &GroupConfig) -> Vec<Self> {
        let has = |config: &GroupConfig, option: &str| {
            let is_emptied = option == MAP_FILE
                && config
                    .files
                    .get(option)
                    .is_some_and(|text| text.trim().is_empty());
            config.options.contains_key(option) && !is_emptied
        };
        let restricts = |option| ReadRules::of(&current.only(option)).is_some();
        let mut lapses = Vec::new();
        for (table, opens) in [(&OPENING[..], true), (&LOSING, false)] {
            for &(option, effect) in table {
                if has(current, option)
                    && !has(next, option)
                    && (!ReadRules::OPTIONS.contains(&option) || restricts(option))
                {
                    lapses.push(Self {
                        field: option.to_owned(),
                        effect,
                        opens,
                    });
                }
            }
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

    /// Whether `written`, a member's file as its author wrote it, gives the field a value, as in `registeredOnly: false`.
    /// Typed options cannot tell that from absence.
    #[must_use]
    pub fn is_stated_in(&self, written: &Value) -> bool {
        // The path of an emptied file states nothing.
        self.field != MAP_FILE && Self::has_value(written, &self.field)
    }

    /// Whether `document` has a value at a path such as `a.0.b`, which is neither null nor empty.
    #[must_use]
    pub fn has_value(document: &Value, path: &str) -> bool {
        !document
            .pointer(&format!("/{}", path.replace('.', "/")))
            .is_none_or(is_blank)
    }
}

fn is_blank(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(serde_json::Map::is_empty)
}

/// The rules of the list `option` that stay, but lose one of their `fields`. The first of these identifies a rule.
fn of_rules(current: &GroupConfig, next: &GroupConfig, option: &str, fields: &[&str]) -> Vec<Lapse> {
    let is_in = |config: &GroupConfig, rule: &Value| config.items(option).any(|other| other == rule);
    let (key, mut lapses) = (fields[0], Vec::new());
    // A rule that refuses only becomes stricter by matching more.
    let changed = next
        .items(option)
        .enumerate()
        .filter(|(_, rule)| !is_in(current, rule) && rule["refuse"] != true);
    for (index, rule) in changed {
        let is_former =
            |former: &&Value| !is_in(next, former) && (former[key] == rule[key] || is_blank(&rule[key]));
        let lost = current.items(option).filter(is_former).map(|former| {
            Vec::from_iter(
                fields
                    .iter()
                    .filter(|field| !is_blank(&former[**field]) && is_blank(&rule[**field])),
            )
        });
        lapses.extend(
            lost.min_by_key(Vec::len)
                .into_iter()
                .flatten()
                .map(|field| Lapse {
                    field: format!("{option}.{index}.{field}"),
                    effect: "lets more clients or names past the rules",
                    opens: true,
                }),
        );
    }
    lapses
}
