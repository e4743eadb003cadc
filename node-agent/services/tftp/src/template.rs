//! Files that are made for one client: a text file of the group with places to fill in. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, UndefinedBehavior, Value};

use crate::path::FilePath;

/// Steps that filling in one template may take, so that a loop without an end does not stop the server. A configuration of a
/// phone takes a few hundred.
const STEPS_MAX: u64 = 1_000_000;

/// Why a template cannot be filled in, for the people who wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotFilled(String);

/// What a template may name.
#[derive(Debug, Clone)]
pub(crate) struct Variables<'a> {
    /// `address`.
    pub(crate) client: IpAddr,
    /// The named groups of the rules that led to the template.
    pub(crate) groups: &'a [(String, String)],
    /// The tables, by the names of their files.
    pub(crate) tables: Vec<(&'a FilePath, Value)>,
}

/// Reads a table: a JSON document.
pub(crate) fn table(bytes: &[u8]) -> Result<Value, NotFilled> {
    serde_json::from_slice(bytes).map_err(|error| NotFilled(format!("it is no JSON: {error}")))
}

/// Fills in a template. What it names and does not exist is an error, not an empty text.
pub(crate) fn fill_in(template: &str, variables: &Variables<'_>) -> Result<String, NotFilled> {
    let mut values = BTreeMap::from([("address".to_owned(), Value::from(variables.client.to_string()))]);
    for (path, table) in &variables.tables {
        values.insert(variable(path), table.clone());
    }
    let groups = variables.groups.iter();
    values.extend(groups.map(|(name, text)| (name.clone(), Value::from(text.as_str()))));
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    let mut syntax = SyntaxConfig::builder();
    // Lines that only control others leave nothing behind.
    syntax
        .keep_trailing_newline(true)
        .trim_blocks(true)
        .lstrip_blocks(true);
    environment.set_syntax(syntax.build().map_err(|error| NotFilled(error.to_string()))?);
    environment.set_fuel(Some(STEPS_MAX));
    let filled = environment.render_str(template, values);
    filled.map_err(|error| {
        let line = error
            .line()
            .map_or_else(String::new, |line| format!("line {line}: "));
        let detail = error
            .detail()
            .map_or_else(String::new, |detail| format!(": {detail}"));
        NotFilled(format!("{line}{}{detail}", error.kind()))
    })
}

/// The name of a table's variable: `phones` for `lab/phones.json`.
fn variable(path: &FilePath) -> String {
    let name = path.as_str().rsplit('/').next().unwrap_or_default();
    let stem = name.split('.').next().unwrap_or_default();
    stem.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(template: &str) -> Result<String, String> {
        let (path, groups) = (
            FilePath::try_new("lab/desk-phones.json").unwrap(),
            [("mac".to_owned(), "0004f2aabbcc".to_owned())],
        );
        let rows = br#"{"0004f2aabbcc": {"line": "117", "<name>": "Desk & door"}}"#;
        let variables = Variables {
            client: [192, 0, 2, 7].into(),
            groups: &groups,
            tables: vec![(&path, table(rows).unwrap())],
        };
        fill_in(template, &variables).map_err(|error| error.to_string())
    }

    #[test]
    fn places_are_filled_from_the_request_and_the_tables() {
        let template = "reg={{ desk_phones[mac].line }} name={{ desk_phones[mac]['<name>'] }}\nfrom={{ address }} {{ mac|upper }}\n";
        assert_eq!(
            filled(template).unwrap(),
            "reg=117 name=Desk & door\nfrom=192.0.2.7 0004F2AABBCC\n"
        );
    }

    #[test]
    fn line_break_behind_a_tag_stays_only_if_asked_for() {
        assert_eq!(filled("a{% if mac %}b{% endif %}\nc").unwrap(), "abc");
        assert_eq!(filled("a{% if mac %}b{% endif +%}\nc").unwrap(), "ab\nc");
    }

    #[test]
    fn what_is_missing_is_named() {
        for (template, part) in [
            ("a\n{{ serial }}", "line 2: undefined value"),
            ("{{ desk_phones['x'].line }}", "undefined value"),
            ("{% if %}", "line 1: syntax error"),
            (
                "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
                "ran out of fuel",
            ),
        ] {
            let error = filled(template).unwrap_err();
            assert!(error.contains(part), "{error}, expected {part}");
        }
        assert!(
            table(b"mac;line")
                .unwrap_err()
                .to_string()
                .starts_with("it is no JSON")
        );
    }
}
