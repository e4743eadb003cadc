//! What a change of the configuration takes away from clients, or opens to them. Pure.

use keys::{RefusedClients, Restriction};
use operator_api::config::group::{GroupConfig, MAP_FILE};
use serde_json::Value;

use crate::baseline::digests;
use crate::writers::SOURCES;

/// The options that decide who may read a file or a key. Edge caches inherit them.
pub(super) const READ_RULES: [&str; 5] = [NAMES, MAP_FILE, USERS, "service.ignoreCase", CLIENT_HOSTS];

pub(super) const NAMES: &str = "service.names";
const UPLOADS: &str = "service.uploads";
const TOKENS: &str = "service.tokensFile";
const USERS: &str = "service.usersFile";
pub(super) const CLIENT_HOSTS: &str = "service.allowedClientHostnames";
const REGISTERED_ONLY: &str = "service.registeredOnly";

/// What happens when an option is no longer set.
const WHEN_UNSET: [(&str, &str); 11] = [
    ("continuousBackup", "turns continuous backup off"),
    (CLIENT_HOSTS, "admits every certificate of the client CA"),
    (
        "service.userTokenSeconds",
        "makes users' tokens without an expiry valid again",
    ),
    (TOKENS, "turns authentication by tokens off"),
    (REGISTERED_ONLY, "opens the hub to guests"),
    (MAP_FILE, "removes the map file, with any access rules in it"),
    (USERS, "removes the users file"),
    ("service.tlsClassMin", "admits all users without TLS"),
    ("service.tls", "changes the hub's certificate and keyprint"),
    ("service.http", "turns HTTP off"),
    ("service.proxyDhcp", "turns ProxyDHCP off"),
];

/// Whether a configuration keeps some clients from some data.
pub(super) fn restricts_access(config: &GroupConfig) -> bool {
    !restrictions(config).is_empty()
}

/// Each option and rule that keeps some clients from some data. Backups store the names, so they must not change.
pub fn restrictions(config: &GroupConfig) -> Vec<Restriction> {
    let options = [TOKENS, REGISTERED_ONLY, MAP_FILE, CLIENT_HOSTS]
        .into_iter()
        .filter(|option| config.options.contains_key(*option));
    let texts = |list: &Value| list.as_array().into_iter().flatten().map(text).collect();
    let rules = access_rules(config).map(|rule| Restriction {
        name: format!("the access rule for `{}`", text(&rule["pattern"])),
        clients: Some(RefusedClients {
            from: texts(&rule["from"]),
            except: if rule["refuse"] == true {
                Vec::new()
            } else {
                texts(&rule["users"])
            },
        }),
    });
    options
        .map(|option| format!("`{option}`"))
        .chain(write_only(config).map(|prefix| format!("the write-only prefix `{}`", text(prefix))))
        .chain(refusing_lines(config).map(|line| format!("the map file's line `{line}`")))
        .map(Restriction::named)
        .chain(rules)
        .collect()
}

/// The flags and the pattern of each line of the map file that aborts a request.
fn refusing_lines(config: &GroupConfig) -> impl Iterator<Item = String> {
    file_text(config, MAP_FILE).lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (flags, pattern) = (words.next()?, words.next()?);
        (flags.contains('a') && !flags.contains('#')).then(|| base::printable(&format!("{flags} {pattern}")))
    })
}

fn file_text<'a>(config: &'a GroupConfig, option: &str) -> &'a str {
    config
        .files
        .get(option)
        .map_or("", |text| text.trim_start_matches('\u{feff}'))
}

fn text(value: &Value) -> String {
    base::printable(value.as_str().unwrap_or_default())
}

/// Describes the effects that an administrator should confirm. `files_of` counts the files of a source.
pub fn effects(
    current: &GroupConfig,
    next: &GroupConfig,
    files_of: &dyn Fn(&str) -> Option<usize>,
) -> Vec<String> {
    let unsets = |from: &GroupConfig, to: &GroupConfig, option: &str| {
        from.options.contains_key(option) && !to.options.contains_key(option)
    };
    let unset = WHEN_UNSET
        .iter()
        .filter(|(option, _)| unsets(current, next, option));
    let mut effects = Vec::from_iter(unset.map(|(_, effect)| (*effect).to_owned()));
    if unsets(next, current, TOKENS) {
        effects.push("refuses all clients without a token".to_owned());
    }
    for address in gone(items(current, "addresses"), items(next, "addresses")) {
        effects.push(format!("removes the virtual IP {}", text(address)));
    }
    for rule in gone(access_rules(current), access_rules(next)) {
        effects.push(format!(
            "removes or changes the access rule for `{}`",
            text(&rule["pattern"])
        ));
    }
    if next.files.contains_key(MAP_FILE) {
        effects.extend(
            lost_rules(MAP_FILE, current, next)
                .iter()
                .map(|line| format!("removes {line}")),
        );
    }
    for prefix in gone(write_only(current), write_only(next)) {
        effects.push(format!(
            "lets clients read the write-only files under `{}`",
            text(prefix)
        ));
    }
    let sources = |config| items(config, SOURCES).map(|source| &source["name"]);
    for name in gone(sources(current), sources(next)).map(text) {
        effects.push(match files_of(&name) {
            Some(1) => format!("removes 1 file of the source {name}"),
            Some(count) => format!("removes {count} files of the source {name}"),
            None => format!("removes the files of the source {name}"),
        });
    }
    effects
}

/// Whether `option` in a member's `own` files would weaken a rule of the group's `current` version, or admit someone whom only
/// an `earlier` one admitted. Files that only close more do not: they may be newer than a restored backup.
pub(super) fn reopens(option: &str, own: &GroupConfig, current: &GroupConfig, earlier: &GroupConfig) -> bool {
    match option {
        TOKENS | USERS | CLIENT_HOSTS => {
            let [own, current, earlier] = [own, current, earlier].map(|config| grants(config, option));
            gone(own.iter(), current.iter()).any(|grant| earlier.contains(grant))
        }
        NAMES | UPLOADS => !lost_rules(option, current, own).is_empty(),
        // Any line of a map file can change what a later line refuses.
        MAP_FILE => {
            digests(own).get(option) == digests(earlier).get(option)
                || !lost_rules(option, current, own).is_empty()
        }
        _ => false,
    }
}

/// The rules in `option` of `former` that `next` lacks or weakens.
pub(super) fn lost_rules(option: &str, former: &GroupConfig, next: &GroupConfig) -> Vec<Restriction> {
    let [former, next] = [former, next].map(|config| {
        let mut only = GroupConfig::default();
        only.copy(option, config);
        restrictions(&only)
    });
    Restriction::lost(former, &next)
}

/// The options in which `next` admits tokens, users or host names that `former` does not.
pub(super) fn further_grants(former: &GroupConfig, next: &GroupConfig) -> Vec<&'static str> {
    let admits_more = |option: &&str| {
        gone(grants(next, option).iter(), grants(former, option).iter())
            .next()
            .is_some()
    };
    [TOKENS, USERS, CLIENT_HOSTS]
        .into_iter()
        .filter(admits_more)
        .collect()
}

/// The tokens, users or host names that `option` admits.
fn grants(config: &GroupConfig, option: &str) -> Vec<Value> {
    let text = file_text(config, option);
    match option {
        TOKENS => {
            let file: Value = serde_json::from_str(text).unwrap_or_default();
            file["tokens"].as_array().cloned().unwrap_or_default()
        }
        USERS => text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(Value::from)
            .collect(),
        _ => items(config, option).cloned().collect(),
    }
}

/// An edge cache's own `names`, between two copies of the group's access rules. The first copy has the rules that the cache
/// lacks. The second judges the names that the cache has rewritten.
pub(super) fn guarded_names(own: &GroupConfig, group: &GroupConfig) -> Value {
    let lacking = gone(access_rules(group), access_rules(own));
    let bypassed = access_rules(group).filter(|guard| {
        // A rewrite that follows the rule in the group too is meant to lead past it.
        gone(rewrites_after(own, guard), rewrites_after(group, guard))
            .next()
            .is_some()
    });
    let after = bypassed.cloned().map(|mut guard| {
        guard.as_object_mut().and_then(|fields| fields.remove("to"));
        guard
    });
    lacking.chain(items(own, NAMES)).cloned().chain(after).collect()
}

/// The rules that rewrite a name after `guard` has judged it; all that rewrite if `config` lacks `guard`.
fn rewrites_after<'a>(config: &'a GroupConfig, guard: &'a Value) -> impl Iterator<Item = &'a Value> {
    let later = items(config, NAMES).rev().take_while(move |rule| *rule != guard);
    later.filter(|rule| rule["to"].as_array().is_some_and(|to| !to.is_empty()))
}

fn items<'a>(config: &'a GroupConfig, option: &str) -> impl DoubleEndedIterator<Item = &'a Value> + use<'a> {
    config
        .options
        .get(option)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

fn gone<'a>(
    before: impl Iterator<Item = &'a Value>,
    after: impl Iterator<Item = &'a Value>,
) -> impl Iterator<Item = &'a Value> {
    let after = Vec::from_iter(after);
    before.filter(move |item| !after.contains(item))
}

fn access_rules(config: &GroupConfig) -> impl Iterator<Item = &Value> {
    items(config, NAMES).filter(|rule| rule["refuse"] == true || !rule["users"].is_null())
}

fn write_only(config: &GroupConfig) -> impl Iterator<Item = &Value> {
    items(config, UPLOADS)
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
    }

    #[test]
    fn outdated_files_reopen_access_and_newer_files_do_not() {
        for option in [TOKENS, USERS, CLIENT_HOSTS, NAMES, UPLOADS] {
            // A configuration under which these of the letters a, b and c are open.
            let config = |open: &str| -> GroupConfig {
                let closed = "abc".chars().filter(|name| !open.contains(*name));
                let (value, text): (Value, Option<String>) = match option {
                    TOKENS => (
                        json!("file"),
                        Some(json!({"tokens": Vec::from_iter(open.chars())}).to_string()),
                    ),
                    USERS => (
                        json!("file"),
                        Some(open.chars().flat_map(|name| [name, '\n']).collect()),
                    ),
                    NAMES => (
                        closed
                            .map(|name| json!({"pattern": name, "refuse": true}))
                            .collect(),
                        None,
                    ),
                    UPLOADS => (
                        closed
                            .map(|name| json!({"prefix": name, "writeOnly": true}))
                            .collect(),
                        None,
                    ),
                    _ => (open.chars().map(String::from).collect(), None),
                };
                let mut config = GroupConfig::default();
                config.options.insert(option.to_owned(), value);
                config.files.extend(text.map(|text| (option.to_owned(), text)));
                config
            };
            for (earlier, current, own, expected) in [
                ("ab", "a", "ab", true),
                ("a", "ab", "a", false),
                ("a", "b", "c", [NAMES, UPLOADS].contains(&option)),
            ] {
                let found = reopens(option, &config(own), &config(current), &config(earlier));
                assert_eq!(found, expected, "{option}: {earlier}, {current}, {own}");
            }
        }
    }

    #[test]
    fn rewrite_of_an_edge_cache_passes_a_rule_only_if_it_does_in_the_group() {
        let (guard, rewrite) = (
            &json!({"pattern": "^a/", "users": ["u"]}),
            &json!({"pattern": "^b/", "to": ["a/"]}),
        );
        let fallback = &json!({"pattern": "^a/", "users": ["u"], "to": ["$0", "c/"]});
        let config = |names| serde_json::from_value(json!({"options": {NAMES: names}})).unwrap();
        for (group, own, guarded) in [
            (json!([guard]), json!([rewrite]), json!([guard, rewrite, guard])),
            (
                json!([guard]),
                json!([guard, rewrite]),
                json!([guard, rewrite, guard]),
            ),
            (
                json!([rewrite, guard]),
                json!([guard, rewrite]),
                json!([guard, rewrite, guard]),
            ),
            (
                json!([fallback]),
                json!([rewrite]),
                json!([fallback, rewrite, guard]),
            ),
            (
                json!([guard, rewrite]),
                json!([guard, rewrite]),
                json!([guard, rewrite]),
            ),
        ] {
            assert_eq!(guarded_names(&config(own), &config(group)), guarded);
        }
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
