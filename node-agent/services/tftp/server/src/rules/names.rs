//! Name rules: they map the name that a client requests to a file. Pure.
//!
//! Rules apply in order. A matching rule may replace the name with one or more candidates, and each candidate continues
//! through the remaining rules. The first candidate for which a file exists wins.

mod login;
pub mod map_file;
mod products;
mod templates;

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use regex_lite::{Captures, Regex};
use tftp_core::path::FilePath;

use crate::rules::Uploads;
pub use login::Login;

/// Receives a human-readable trace of each step of a resolution.
pub type Note<'a> = dyn FnMut(fmt::Arguments<'_>) + 'a;

/// Maximum number of file lookups per request. Each rule can turn a name into several alternatives, so without a limit
/// their number could grow exponentially.
pub const LOOKUPS_MAX: usize = 64;

/// Placeholder for the client's IP address in the replacements of [`Action::Try`].
const ADDRESS: &str = "${address}";

/// An ordered list of name rules.
#[derive(Debug, Clone, Default)]
pub struct Names {
    rules: Vec<NameRule>,
    /// The names that the rule with the same index leads requests to.
    products: Vec<Option<Regex>>,
}

/// A rule that applies to the names that match a pattern.
#[derive(Debug, Clone)]
pub struct NameRule {
    /// Regular expression that is searched for in the name. The name has no leading slash.
    pub pattern: Regex,
    /// The client networks that the rule applies to; empty for all clients.
    pub from: Vec<IpNet>,
    /// The only users that the rule admits; empty for all clients. `*` is any user, and capture groups expand as in
    /// [`Action::Try`]. The rule denies matching names to all other clients.
    pub users: Vec<String>,
    /// What to do with a matching name.
    pub action: Action,
    /// Transfer limits and template settings. If several matching rules set the same limit, the last one wins.
    pub terms: RuleSettings,
}

/// What a rule does with a matching name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Leaves the name unchanged.
    Keep,
    /// Replaces the matched text with each of these candidates in turn. `$1` and `${name}` expand to capture groups,
    /// `$0` to the whole match, `$$` to a dollar sign, and `${address}` to the client's IP address.
    Try(Vec<String>),
    /// Denies the request.
    Refuse,
}

/// The settings that name rules apply to a request: limits on TFTP options (RFC 2347), and template inputs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleSettings {
    /// The largest `blksize`, in bytes.
    pub block_size_max: Option<u16>,
    /// The largest `windowsize`, in blocks.
    pub window_size_max: Option<u16>,
    /// Names of options that are treated as if the client had not sent them, in lower case.
    pub ignored_options: Vec<String>,
    /// If the file is a template: the paths of the tables that it can use.
    pub tables: Option<Vec<FilePath>>,
    /// The named capture groups of all matching patterns, with the captured text.
    pub groups: Vec<(String, String)>,
    /// The response, if the name is one that the server generates for booting machines. No rule sets it.
    pub generated: Option<Box<crate::boot::route::Generated>>,
    /// The names that were tried before this file, and do not exist here. No rule sets it.
    pub missed: Vec<FilePath>,
    /// Whether the request has passed a rule under the name of that rule's template. No rule sets it.
    pub names_template: bool,
}

/// The result of resolving a requested name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resolution {
    /// The file to serve, with the settings of the matching rules.
    File(FilePath, RuleSettings),
    /// No file exists under any name that the rules produced. Holds the first name that was looked up, or `None` if
    /// none was a valid path.
    Missing(Option<FilePath>),
    /// A rule denies the request.
    Refused,
}

impl Resolution {
    /// Turns a fallback into a cache miss if an earlier name `is_upstream`, because the edge cache's group would serve that
    /// file instead.
    #[must_use]
    pub fn unless_uncached(self, is_upstream: impl Fn(&FilePath) -> bool) -> Self {
        let Self::File(_, terms) = &self else {
            return self;
        };
        let uncached = terms.missed.iter().find(|path| is_upstream(path)).cloned();
        uncached.map_or(self, |path| Self::Missing(Some(path)))
    }
}

impl Names {
    /// Creates a rule list. The rules apply in the given order.
    #[must_use]
    pub fn new(rules: Vec<NameRule>) -> Self {
        Self {
            products: rules.iter().map(products::of).collect(),
            rules,
        }
    }

    /// Resolves the `name` that `client` requests. `find` looks up a file by path.
    ///
    /// An upload passes the rules for `uploads`. A name rule that denies the whole prefix of its upload rule only
    /// [hides](Self::hides) that from downloads, and does not block the upload.
    pub(crate) fn resolve(
        &self,
        name: &str,
        (client, login): (IpAddr, &Login),
        uploads: Option<&Uploads>,
        find: &Find<'_>,
        note: &mut Note<'_>,
    ) -> Resolution {
        let mut search = Search {
            names: self,
            client,
            login,
            uploads,
            find,
            note,
            first: None,
            lookups: 0,
        };
        let named = search.follow(name, 0, RuleSettings::default());
        named.unwrap_or(Resolution::Missing(search.first))
    }

    /// Whether a single rule denies every name under `prefix` to all clients. Such a prefix is treated as write-only:
    /// the denial applies to downloads only, because it would otherwise make an upload rule for the prefix useless.
    pub(crate) fn hides(&self, prefix: &str) -> bool {
        (0..self.rules.len()).any(|rule| self.rule_hides(rule, prefix))
    }

    fn rule_hides(&self, index: usize, prefix: &str) -> bool {
        let rule = &self.rules[index];
        // A pattern that matches the prefix also matches every name under it, unless the pattern has an anchor or a
        // word boundary.
        let pattern = rule.pattern.as_str();
        let looks_ahead = ["$", r"\z", r"\b", r"\B", r"\<", r"\>"]
            .iter()
            .any(|anchor| pattern.contains(anchor));
        // If a later rule rewrites other names into the prefix, the denial is meant to block direct uploads too.
        let is_rewritten = self.rules[index..]
            .iter()
            .any(|rule| matches!(rule.action, Action::Try(_)));
        rule.refuses_to_all(prefix) && !looks_ahead && !is_rewritten
    }

    /// Whether a rule denies `path` to all clients that have not logged in.
    pub(crate) fn refuse_to_all(&self, path: &FilePath) -> bool {
        self.rules.iter().any(|rule| {
            let needs_login = !rule.users.is_empty() && rule.from.is_empty();
            rule.refuses_to_all(path.as_str()) || needs_login && rule.pattern.is_match(path.as_str())
        })
    }

    /// Whether a rewrite depends on the client, and so keeps it from the files of other clients.
    pub(crate) fn confine(&self) -> bool {
        self.rules.iter().any(|rule| match &rule.action {
            Action::Try(names) => !rule.from.is_empty() || names.iter().any(|name| name.contains(ADDRESS)),
            Action::Keep | Action::Refuse => false,
        })
    }

    /// Whether any rule denies, rewrites, renders or asks for a password, so that a client may not get the file that it
    /// requests verbatim.
    pub(crate) fn restrict(&self) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|rule| rule.action != Action::Keep || rule.terms.tables.is_some() || !rule.users.is_empty())
    }
}

impl NameRule {
    fn refuses_to_all(&self, name: &str) -> bool {
        self.action == Action::Refuse && self.from.is_empty() && self.pattern.is_match(name)
    }

    fn is_for(&self, client: IpAddr) -> bool {
        self.from.is_empty() || self.from.iter().any(|network| network.contains(&client))
    }
}

impl RuleSettings {
    fn limited_by(mut self, other: &Self) -> Self {
        self.block_size_max = other.block_size_max.or(self.block_size_max);
        self.window_size_max = other.window_size_max.or(self.window_size_max);
        let ignored = &other.ignored_options;
        self.ignored_options.extend(ignored.iter().cloned());
        if other.tables.is_some() {
            self.tables.clone_from(&other.tables);
        }
        self
    }
}

/// The named capture groups of `pattern` that have `matched`, each with its text.
pub(crate) fn named_groups(pattern: &Regex, matched: &Captures<'_>) -> Vec<(String, String)> {
    let group = |name: &str| Some((name.to_owned(), matched.name(name)?.as_str().to_owned()));
    pattern.capture_names().flatten().filter_map(group).collect()
}

/// Looks up a file by path.
type Find<'a> = dyn Fn(&FilePath) -> Option<FilePath> + 'a;

struct Search<'a> {
    names: &'a Names,
    client: IpAddr,
    login: &'a Login,
    find: &'a Find<'a>,
    uploads: Option<&'a Uploads>,
    note: &'a mut Note<'a>,
    first: Option<FilePath>,
    lookups: usize,
}

impl Search<'_> {
    /// Applies the rules to `name`, starting at rule index `next`. Returns `None` if no file exists under any resulting
    /// name.
    fn follow(&mut self, name: &str, next: usize, mut terms: RuleSettings) -> Option<Resolution> {
        // Check the limit before applying rules: they can expand one name into a million, each of which costs regex
        // matching.
        if self.lookups == LOOKUPS_MAX {
            let name = name.escape_debug();
            (self.note)(format_args!(
                "`{name}` is skipped: the limit of {LOOKUPS_MAX} lookups is reached"
            ));
            return None;
        }
        let path = match FilePath::try_new(name) {
            Ok(path) => path,
            Err(error) => {
                self.lookups += 1;
                (self.note)(format_args!(
                    "`{}` is not a valid file name: {error}",
                    name.escape_debug()
                ));
                return None;
            }
        };
        let rules = &self.names.rules;
        for (index, rule) in rules.iter().enumerate().skip(next) {
            let name = path.as_str();
            terms.names_template |= self.names.renders(index, name);
            let Some(groups) = rule.pattern.captures(name).filter(|_| rule.is_for(self.client)) else {
                continue;
            };
            let label = format_args!("rule {} (`{}`)", index + 1, rule.pattern.as_str());
            if !self.admits(label, &rule.users, &groups) {
                return Some(Resolution::Refused);
            }
            terms = terms.limited_by(&rule.terms);
            terms.groups.extend(named_groups(&rule.pattern, &groups));
            match &rule.action {
                Action::Keep => (self.note)(format_args!("{label} matches and keeps the name")),
                Action::Refuse if self.is_hidden_upload(index, &path) => {}
                Action::Refuse => {
                    (self.note)(format_args!("{label} refuses `{path}`"));
                    return Some(Resolution::Refused);
                }
                Action::Try(names) => {
                    let whole = groups.get(0)?;
                    for to in names {
                        let (before, after) = (&name[..whole.start()], &name[whole.end()..]);
                        let changed = format!("{before}{}{after}", self.expand(to, &groups));
                        let shown = changed.escape_debug();
                        (self.note)(format_args!("{label} rewrites `{path}` to `{shown}`"));
                        if let Some(named) = self.follow(&changed, index + 1, terms.clone()) {
                            return Some(named);
                        }
                    }
                    return None;
                }
            }
        }
        self.look_up(path, terms)
    }

    /// Whether `path` is an upload that the denying rule with this index only hides from downloads.
    fn is_hidden_upload(&self, index: usize, path: &FilePath) -> bool {
        let upload = self.uploads.and_then(|uploads| uploads.rule(path, self.client));
        upload.is_some_and(|upload| self.names.rule_hides(index, &upload.prefix))
    }

    /// Whether the client is one of the `users` of the matching rule, or the rule lists none.
    fn admits(&mut self, label: fmt::Arguments<'_>, users: &[String], groups: &Captures<'_>) -> bool {
        if users.is_empty() {
            return true;
        }
        let expanded = Vec::from_iter(users.iter().map(|user| self.expand(user, groups))).join("`, `");
        (self.note)(format_args!(
            "{label} admits only HTTP clients that log in as `{expanded}`"
        ));
        self.login.check(users, |user| self.expand(user, groups))
    }

    /// Inserts the capture groups and the client's address into `text`.
    fn expand(&self, text: &str, groups: &Captures<'_>) -> String {
        let mut expanded = String::new();
        // Expand the text on each side of `${address}` separately. If the address were inserted first, its digits after
        // `$1` would be read as part of the group number.
        for (position, part) in text.split(ADDRESS).enumerate() {
            if position > 0 {
                expanded.push_str(&self.client.to_string());
            }
            groups.expand(part, &mut expanded);
        }
        expanded
    }

    fn look_up(&mut self, path: FilePath, terms: RuleSettings) -> Option<Resolution> {
        self.lookups += 1;
        let found = (self.find)(&path);
        match &found {
            Some(file) => (self.note)(format_args!("the file `{file}` exists")),
            None => (self.note)(format_args!("there is no file `{path}`")),
        }
        self.first.get_or_insert(path);
        found.map(|file| Resolution::File(file, terms))
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn rule(pattern: &str, action: Action) -> NameRule {
        NameRule {
            pattern: Regex::new(pattern).unwrap(),
            from: Vec::new(),
            users: Vec::new(),
            action,
            terms: RuleSettings::default(),
        }
    }

    fn try_names(pattern: &str, names: &[&str]) -> NameRule {
        rule(
            pattern,
            Action::Try(names.iter().map(|name| (*name).to_owned()).collect()),
        )
    }

    fn resolve(rules: Vec<NameRule>, name: &str, find: &Find<'_>, note: &mut Note<'_>) -> Resolution {
        Names::new(rules).resolve(name, ([192, 0, 2, 7].into(), &Login::default()), None, find, note)
    }

    fn check(rules: Vec<NameRule>, files: &[&str], name: &str, expected: Expect) {
        let find = |path: &FilePath| files.contains(&path.as_str()).then(|| path.clone());
        let mut steps = String::new();
        let mut note = |step: fmt::Arguments<'_>| steps.push_str(&format!("{step}\n"));
        let named = resolve(rules, name, &find, &mut note);
        let outcome = match named {
            Resolution::File(
                path,
                RuleSettings {
                    groups,
                    block_size_max: None,
                    ..
                },
            ) => format!("{path} {groups:?}"),
            other => format!("{other:?}"),
        };
        expected.assert_eq(&format!("{steps}=> {outcome}\n"));
    }

    #[test]
    fn client_gets_its_own_file_or_else_the_common_one() {
        let rules = || {
            vec![
                try_names("^srv/tftp/", &[""]),
                try_names(
                    "^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$",
                    &["hosts/$mac", "hosts/${address}", "hosts/all"],
                ),
            ]
        };
        let asked = "/srv/tftp/pxelinux.cfg/01-52-54-00-00-00-01";
        check(
            rules(),
            &["hosts/all"],
            asked,
            expect![[r#"
                rule 1 (`^srv/tftp/`) rewrites `srv/tftp/pxelinux.cfg/01-52-54-00-00-00-01` to `pxelinux.cfg/01-52-54-00-00-00-01`
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-52-54-00-00-00-01` to `hosts/52-54-00-00-00-01`
                there is no file `hosts/52-54-00-00-00-01`
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-52-54-00-00-00-01` to `hosts/192.0.2.7`
                there is no file `hosts/192.0.2.7`
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-52-54-00-00-00-01` to `hosts/all`
                the file `hosts/all` exists
                => hosts/all [("mac", "52-54-00-00-00-01")]
            "#]],
        );
        check(
            rules(),
            &[],
            "pxelinux.cfg/01-a",
            expect![[r#"
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-a` to `hosts/a`
                there is no file `hosts/a`
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-a` to `hosts/192.0.2.7`
                there is no file `hosts/192.0.2.7`
                rule 2 (`^pxelinux.cfg/01-(?<mac>[0-9a-f-]+)$`) rewrites `pxelinux.cfg/01-a` to `hosts/all`
                there is no file `hosts/all`
                => Missing(Some(FilePath("hosts/a")))
            "#]],
        );
    }

    #[test]
    fn refusal_ends_the_search_also_behind_another_name() {
        let rules = vec![
            try_names("^x$", &["secret/a", "open"]),
            rule("^secret/", Action::Refuse),
        ];
        check(
            rules,
            &["secret/a", "open"],
            "x",
            expect![[r#"
                rule 1 (`^x$`) rewrites `x` to `secret/a`
                rule 2 (`^secret/`) refuses `secret/a`
                => Refused
            "#]],
        );
    }

    #[test]
    fn rules_are_for_the_clients_of_their_networks() {
        let of_lab = NameRule {
            from: vec!["10.0.0.0/8".parse().unwrap()],
            ..rule("", Action::Refuse)
        };
        check(
            vec![of_lab],
            &["a"],
            "a",
            expect![[r#"
                the file `a` exists
                => a []
            "#]],
        );
    }

    #[test]
    fn later_limits_replace_earlier_ones_and_names_stay() {
        let limit = |pattern, block_size_max| NameRule {
            terms: RuleSettings {
                block_size_max: Some(block_size_max),
                ignored_options: vec!["tsize".to_owned()],
                ..RuleSettings::default()
            },
            ..rule(pattern, Action::Keep)
        };
        check(
            vec![limit("", 1024), limit("^a", 512), limit("^b", 8)],
            &["a"],
            "a",
            expect![[r#"
                rule 1 (``) matches and keeps the name
                rule 2 (`^a`) matches and keeps the name
                the file `a` exists
                => File(FilePath("a"), RuleSettings { block_size_max: Some(512), window_size_max: None, ignored_options: ["tsize", "tsize"], tables: None, groups: [], generated: None, missed: [], names_template: false })
            "#]],
        );
    }

    #[test]
    fn names_that_no_file_can_have_count_towards_the_bound() {
        let doubling = (0..12).map(|_| try_names("$", &["a", "b"])).collect();
        let (mut steps, name) = (0, "x".repeat(490));
        resolve(doubling, &name, &|_| None, &mut |_| steps += 1);
        assert!(steps < 10 * LOOKUPS_MAX, "{steps} steps");
    }

    #[test]
    fn names_that_multiply_are_bounded() {
        let doubling = (0..20).map(|_| try_names("$", &["a", "b"])).collect();
        let lookups = std::cell::Cell::new(0);
        let find = |_: &FilePath| {
            lookups.set(lookups.get() + 1);
            None
        };
        let mut steps = 0;
        let mut note = |_: fmt::Arguments<'_>| steps += 1;
        let named = resolve(doubling, "x", &find, &mut note);
        assert!(matches!(named, Resolution::Missing(Some(_))));
        assert_eq!(lookups.get(), LOOKUPS_MAX);
        assert!(steps < 10 * LOOKUPS_MAX, "{steps} steps");
    }
}
