//! Name rules, which map a requested name to a file.

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::networks;
use crate::services::Unknown;

/// Rewrites or refuses requested file names, or limits the TFTP options of some clients. Rules apply in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct NameRule {
    /// A regular expression, searched in the requested name, which has no leading slash and no backslashes. Default:
    /// matches all names.
    #[cfg_attr(feature = "resources", schemars(length(max = 500)))]
    pub pattern: String,
    /// Replacements for the matched part, at most 16; the first that names an existing file wins. `$1` and `${name}`
    /// expand to capture groups, `$0` to the whole match, `${address}` to the client's address. Default: the name is
    /// unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(min = 1, max = 16), inner(length(max = 500)), extend("x-kubernetes-list-type" = "atomic"))
    )]
    pub to: Option<Vec<String>>,
    /// Whether to refuse the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuse: bool,
    /// Client CIDRs that the rule applies to, such as `192.0.2.0/24`, at most 16. `!` before one excludes it. Default: all
    /// clients.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(max = 16), inner(length(min = 1, max = 64)), extend(
            "x-kubernetes-list-type" = "set",
            "x-kubernetes-validations" = [{
                "rule": "self.all(range, isCIDR(range.startsWith('!') ? range.substring(1) : range))",
                "message": "each of `from` must be an address range like '192.0.2.0/24'",
            }],
        ))
    )]
    pub from: Vec<String>,
    /// The only users who may download or upload matching names, at most 16. They log in over HTTP with Basic
    /// authentication; TFTP clients are refused. `*` is any user, and capture groups expand as in `to`. Default: no
    /// password is needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(min = 1, max = 16), inner(length(min = 1, max = 128)), extend("x-kubernetes-list-type" = "set"))
    )]
    pub users: Option<Vec<String>>,
    /// The largest `blksize` (RFC 2348) that these clients get, in bytes, 8 to 65464. Default: `limits.blockSizeMax`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(range(min = 8, max = 65_464)))]
    pub block_size_max: Option<u16>,
    /// The largest `windowsize` (RFC 7440) that these clients get, in blocks. Default: `limits.windowSizeMax`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 65_535)))]
    pub window_size_max: Option<u16>,
    /// TFTP options to ignore from these clients, such as `blksize`: for firmware that requests an option and then
    /// mishandles it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(max = 8), inner(length(min = 1, max = 32)), extend("x-kubernetes-list-type" = "set"))
    )]
    pub ignored_options: Vec<String>,
    /// Treat the file as a template and render it for each client; see docs/reference/tftp-templates.md. Default: the
    /// file is sent unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<Template>,
    /// Unknown fields, collected so that validation can reject them.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

/// Options for rendering a template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Template {
    /// CSV or JSON files, stored in the group, that the template may read; at most 8. Each becomes a variable named after its
    /// file: `lab/phones.json` becomes `phones`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(
        feature = "resources",
        schemars(length(max = 8), inner(length(min = 1, max = 500)), extend("x-kubernetes-list-type" = "set"))
    )]
    pub tables: Vec<String>,
    /// Unknown fields, collected so that validation can reject them.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

impl NameRule {
    fn compile(&self) -> Result<Regex, String> {
        if self.pattern.len() > TEXT_BYTES_MAX {
            return Err(format!("the pattern must have at most {TEXT_BYTES_MAX} bytes"));
        }
        // Limit the memory for matching. The regex engine stores the positions of all capture groups for each NFA
        // state, so a pattern with more groups is allowed fewer states.
        let groups = 1 + self.pattern.matches('(').count();
        let compiled = RegexBuilder::new(&self.pattern)
            .size_limit(COMPILED_BYTES_MAX / groups)
            .build();
        compiled.map_err(|error| format!("invalid regular expression: {error}"))
    }

    /// Describes why the rule cannot do what it says.
    fn flaw(&self) -> Option<String> {
        if (self.refuse || self.users.is_some()) && self.needs_leading_slash() {
            return Some("pattern: it protects no file, because names have no leading slash".to_owned());
        }
        let (mut names, pattern) = (self.to.as_ref()?.iter(), self.compile().ok()?);
        let missing = names.find_map(|to| check_groups(&to.replace("${address}", "-"), &pattern).err());
        missing.map(|wrong| format!("to: {wrong}"))
    }

    fn needs_leading_slash(&self) -> bool {
        let pattern = self.pattern.strip_prefix("(?i)").unwrap_or(&self.pattern);
        let rest = ["^/", r"^\/"]
            .iter()
            .find_map(|start| pattern.strip_prefix(start));
        rest.is_some_and(|rest| !rest.starts_with(['?', '*', '{']) && !rest.contains("|^"))
    }

    fn validate(&self) -> Result<(), String> {
        self.unknown.refuse("it")?;
        self.validate_users(&self.compile()?)?;
        networks::validate(&self.from).map_err(|wrong| format!("from: {wrong}"))?;
        match &self.to {
            Some(_) if self.refuse => {
                return Err("`to` and `refuse` are both set: remove one of them".to_owned());
            }
            Some(to) if !(1..=NAMES_MAX).contains(&to.len()) => {
                return Err(format!("to: it must have 1 to {NAMES_MAX} names"));
            }
            _ => {}
        }
        if let Some(template) = &self.template {
            template.unknown.refuse("template")?;
            if template.tables.len() > TABLES_MAX {
                return Err(format!("template: at most {TABLES_MAX} tables are allowed"));
            }
        }
        if self
            .block_size_max
            .is_some_and(|size| !(8..=65_464).contains(&size))
        {
            return Err("blockSizeMax must be from 8 to 65464 (RFC 2348)".to_owned());
        }
        if self.window_size_max == Some(0) {
            return Err("windowSizeMax must be at least 1".to_owned());
        }
        Ok(())
    }

    fn validate_users(&self, pattern: &Regex) -> Result<(), String> {
        let Some(users) = &self.users else { return Ok(()) };
        if self.refuse {
            return Err("`users` and `refuse` are both set: remove one of them".to_owned());
        }
        if !(1..=USERS_MAX).contains(&users.len()) {
            return Err(format!("users: it must have 1 to {USERS_MAX} names"));
        }
        for user in users {
            if user.is_empty() || user.contains(':') {
                return Err("users: list only names; passwords belong into the users file".to_owned());
            }
            check_groups(&user.replace("${address}", "-"), pattern)
                .map_err(|wrong| format!("users: {wrong}"))?;
        }
        Ok(())
    }
}

/// Checks that `pattern` has each group that `text` refers to. A missing one would expand to nothing, and so lead
/// clients to another file.
fn check_groups(text: &str, pattern: &Regex) -> Result<(), String> {
    let mut rest = text;
    while let Some((_, behind)) = rest.split_once('$') {
        let braced = behind.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        let end = behind.find(|next: char| !next.is_ascii_alphanumeric() && next != '_');
        let (group, after) = braced.unwrap_or(behind.split_at(end.unwrap_or(behind.len())));
        let is_known = match group.parse::<usize>() {
            Ok(number) => number < pattern.captures_len(),
            Err(_) => pattern.capture_names().any(|name| name == Some(group)),
        };
        if !is_known && !group.is_empty() {
            return Err(format!(
                "the pattern has no group `{}`: write `${{1}}_` if text follows a group, and `$$` for a dollar sign",
                group.escape_debug()
            ));
        }
        rest = behind.strip_prefix('$').unwrap_or(after);
    }
    Ok(())
}

/// Describes the first rule that cannot do what it says. The text omits the pattern, because it becomes an alarm, which
/// needs no token to read.
pub(super) fn flaw(rules: &[NameRule]) -> Option<String> {
    let mut rules = (1..).zip(rules);
    rules.find_map(|(number, rule)| Some(format!("names: rule {number}: {}", rule.flaw()?)))
}

/// Checks the rules, except for a [`flaw`]; the error names the rule and what is wrong.
pub(super) fn validate(rules: &[NameRule]) -> Result<(), String> {
    if rules.len() > RULES_MAX {
        return Err(format!(
            "{} name rules are given: at most {RULES_MAX} are allowed",
            rules.len()
        ));
    }
    for (number, rule) in (1..).zip(rules) {
        let pattern = rule.pattern.escape_debug();
        rule.validate()
            .map_err(|wrong| format!("names: rule {number} (`{pattern}`): {wrong}"))?;
    }
    Ok(())
}

/// Maximum number of rules, because each request goes through all of them.
const RULES_MAX: usize = 256;
/// Maximum number of tables that a template can read.
const TABLES_MAX: usize = 8;
/// Maximum number of replacements in one rule.
const NAMES_MAX: usize = 16;
/// Maximum number of users in one rule.
const USERS_MAX: usize = 16;
/// Memory limit of one compiled pattern, in bytes. `.{1,500}`, which matches the longest name, takes about 50 KiB.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// Maximum length of a pattern.
const TEXT_BYTES_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<(), String> {
        let rules: Vec<NameRule> = serde_json::from_str(json).map_err(|error| error.to_string())?;
        validate(&rules)?;
        flaw(&rules).map_or(Ok(()), Err)
    }

    #[test]
    fn rules_are_checked() {
        let good = r#"[{"pattern":"^srv/tftp/","to":[""]},{"pattern":"^secret/","refuse":true,"from":["10.0.0.0/8"]},
            {"pattern":"^(.{1,500})/(.{1,500})$","blockSizeMax":1024,"ignoredOptions":["windowsize"]}]"#;
        assert_eq!(read(good), Ok(()));
        let groups = r#"[{"pattern":"(a)(?<mac>b)","to":["${1}_$2.$mac$0${address}$$x$"]}]"#;
        assert_eq!(read(groups), Ok(()));
        let slashes = r#"[{"pattern":"^/?a","refuse":true},{"pattern":"^/a|^a","refuse":true},{"pattern":"^/","to":[""]}]"#;
        assert_eq!(read(slashes), Ok(()));
        for (json, part) in [
            (r#"[{"pattern":"^/keys/","refuse":true}]"#, "no leading slash"),
            (
                r#"[{"pattern":"(?i)^\\/(a|b)","users":["a"]}]"#,
                "no leading slash",
            ),
            (
                r#"[{},{"pattern":"(a"}]"#,
                "rule 2 (`(a`): invalid regular expression",
            ),
            (r#"[{"to":["a"],"refuse":true}]"#, "remove one of them"),
            (r#"[{"pattern":"(a{300}){300}"}]"#, "size limit"),
            (r#"[{"pattern":"(a)(b)","to":["$1_$2"]}]"#, "no group `1_`"),
            (r#"[{"pattern":"(a)","to":["$1","${2}"]}]"#, "no group `2`"),
            (r#"[{"pattern":"(?<mac>a)","to":["$max"]}]"#, "no group `max`"),
            (r#"[{"users":[]}]"#, "users: it must have 1 to 16"),
            (r#"[{"users":["$mac"]}]"#, "users: the pattern has no group `mac`"),
            (r#"[{"users":["a:b"]}]"#, "list only names"),
            (r#"[{"users":["a"],"refuse":true}]"#, "remove one of them"),
            (r#"[{"to":[]}]"#, "1 to 16 names"),
            (r#"[{"from":["10.0.0.1"]}]"#, "`10.0.0.1` is not a network"),
            (r#"[{"blockSizeMax":7}]"#, "from 8 to 65464"),
            (r#"[{"match":"a"}]"#, "no field `match`"),
        ] {
            let error = read(json).unwrap_err();
            assert!(error.contains(part), "{error}, expected {part}");
        }
    }
}
