//! What a change of the configuration takes away from clients, or opens to them. Pure.

use operator_api::config::group::{CLIENT_CA, CLIENT_CRL, GroupConfig, MAP_FILE, SOURCES};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{Lapse, StoreAccess};
use serde_json::Value;

/// The options that decide who may read a file or a key. Edge caches inherit them.
pub(super) const READ_RULES: [&str; 7] = [
    NAMES,
    MAP_FILE,
    USERS,
    "service.ignoreCase",
    CLIENT_HOSTS,
    CLIENT_CA,
    CLIENT_CRL,
];

pub(super) const ADDRESSES: &str = "addresses";
const NAMES: &str = "service.names";
const UPLOADS: &str = "service.uploads";
pub(super) const TOKENS: &str = "service.tokensFile";
pub(super) const USERS: &str = "service.usersFile";
pub(super) const CLIENT_HOSTS: &str = "service.allowedClientHostnames";
const REGISTERED_ONLY: &str = "service.registeredOnly";

/// Whether a configuration keeps some clients from some data.
pub(super) fn restricts_access(config: &GroupConfig) -> bool {
    closing_options(config).next().is_some() || ReadRules::of(config).is_some()
}

/// The options of `config` that close a whole service to clients without credentials.
pub(super) fn closing_options(config: &GroupConfig) -> impl Iterator<Item = String> {
    let all = [TOKENS, REGISTERED_ONLY, CLIENT_HOSTS, CLIENT_CA].into_iter();
    all.filter(|option| config.options.contains_key(*option))
        .map(str::to_owned)
}

/// The content of the file that `option` names; empty if it names none.
pub(super) fn file_text<'a>(config: &'a GroupConfig, option: &str) -> &'a str {
    config
        .files
        .get(option)
        .map_or("", |text| text.trim_start_matches('\u{feff}'))
}

fn text(value: &Value) -> String {
    base::printable(value.as_str().unwrap_or_default())
}

/// Describes the effects that an administrator should confirm. `files_of` counts the files of a source.
pub(super) fn effects(
    current: &GroupConfig,
    next: &GroupConfig,
    files_of: &dyn Fn(&str) -> Option<usize>,
) -> Vec<String> {
    // The items of these lists are named one by one below.
    let lapses = Lapse::between(current, next).into_iter().filter(|lapse| {
        let has_lines = lapse.field == MAP_FILE && !file_text(next, MAP_FILE).trim().is_empty();
        !has_lines && ![NAMES, UPLOADS, SOURCES, ADDRESSES].contains(&lapse.field.as_str())
    });
    let mut effects = Vec::from_iter(lapses.map(|lapse| match lapse.field == lapse.option() {
        true => lapse.effect.to_owned(),
        false => format!("{}, without {}", lapse.effect, lapse.field),
    }));
    if next.options.contains_key(TOKENS) && !current.options.contains_key(TOKENS) {
        effects.push("refuses all clients without a token".to_owned());
    }
    if next.has(CLIENT_CA) && !current.has(CLIENT_CA) {
        effects.push("refuses all clients without a certificate".to_owned());
    }
    match next.access().filter(|_| next.access() != current.access()) {
        Some(StoreAccess::Open) => effects.push(
            "turns the store's own TLS off, and requires no credential unless other options or users do"
                .to_owned(),
        ),
        None if current.access() != Some(StoreAccess::Open) || next.access().is_some() => {}
        Some(StoreAccess::Closed) | None => {
            effects.push("refuses all clients without TLS or a credential".to_owned())
        }
    }
    for address in gone(current.items(ADDRESSES), next.items(ADDRESSES)) {
        effects.push(format!("removes the virtual IP {}", text(address)));
    }
    for rule in gone(access_rules(current), access_rules(next)) {
        effects.push(format!(
            "removes or changes the access rule for `{}`",
            text(&rule["pattern"])
        ));
    }
    if next.files.contains_key(MAP_FILE) {
        let kept = Vec::from_iter(ReadRules::refusing_lines(next));
        let lost = ReadRules::refusing_lines(current).filter(|line| !kept.contains(line));
        effects.extend(lost.map(|line| format!("removes the map file's line `{}`", base::printable(&line))));
    }
    for prefix in gone(write_only(current), write_only(next)) {
        effects.push(format!(
            "lets clients read the write-only files under `{}`",
            text(prefix)
        ));
    }
    let sources = |config| GroupConfig::items(config, SOURCES).map(|source| &source["name"]);
    for name in gone(sources(current), sources(next)).map(text) {
        effects.push(match files_of(&name) {
            Some(1) => format!("removes 1 file of the source {name}"),
            Some(count) => format!("removes {count} files of the source {name}"),
            None => format!("removes the files of the source {name}"),
        });
    }
    effects
}

fn gone<'a>(
    before: impl Iterator<Item = &'a Value>,
    after: impl Iterator<Item = &'a Value>,
) -> impl Iterator<Item = &'a Value> {
    let after = Vec::from_iter(after);
    before.filter(move |item| !after.contains(item))
}

fn access_rules(config: &GroupConfig) -> impl Iterator<Item = &Value> {
    config.items(NAMES).filter(|rule| ReadRules::restricts(rule))
}

fn write_only(config: &GroupConfig) -> impl Iterator<Item = &Value> {
    config
        .items(UPLOADS)
        .filter(|rule| rule["writeOnly"] == true)
        .map(|rule| &rule["prefix"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn map_file_loses_a_restriction_only_with_a_refusing_line() {
        let of = |text: &str| {
            let mut config = GroupConfig::default();
            config.store(MAP_FILE, text.to_owned());
            config
        };
        let former = of("\u{feff}ai ^key no\r\n#a old\r\na ^pin\r\nr a b\r\n");
        assert_eq!(
            effects(&former, &of("ai\t^key\n"), &|_| None),
            ["removes the map file's line `a ^pin`"]
        );
        assert_eq!(effects(&of("r a b\n"), &of(""), &|_| None).len(), 1);
    }

    #[test]
    fn removing_an_option_names_what_clients_lose_or_gain() {
        for (option, value, is_closed, effect) in [
            (
                TOKENS,
                json!("@stored"),
                true,
                "turns authentication by tokens off",
            ),
            (
                CLIENT_HOSTS,
                json!(["a.example"]),
                true,
                "admits every certificate of the client CA",
            ),
            (
                "service.userTokenSeconds",
                json!(60),
                false,
                "makes users' tokens without an expiry valid again",
            ),
            (
                NAMES,
                json!([{"pattern": "a"}, {"pattern": "b", "users": ["c"]}]),
                true,
                "removes or changes the access rule for `b`",
            ),
            (
                "service.uploads",
                json!([{"prefix": "a/", "writeOnly": true}]),
                true,
                "lets clients read the write-only files under `a/`",
            ),
            (
                "addresses",
                json!(["10.0.0.9/24"]),
                false,
                "removes the virtual IP 10.0.0.9/24",
            ),
            (
                "service.sources",
                json!([{"name": "srv"}]),
                false,
                "removes 12 files of the source srv",
            ),
        ] {
            let config: GroupConfig = serde_json::from_value(json!({"options": {option: value}})).unwrap();
            assert_eq!(effects(&config, &GroupConfig::default(), &|_| Some(12)), [effect]);
            assert!(effects(&config, &config, &|_| None).is_empty());
            assert_eq!(restricts_access(&config), is_closed, "{option}");
        }
    }
}
