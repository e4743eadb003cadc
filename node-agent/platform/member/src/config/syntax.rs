//! Parses the text of a configuration file, which is JSON or YAML.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::{anyhow, bail};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::DuplicateKeyPolicy;

use crate::config::lines::{self, visit_scalars};

/// A configuration file whose options are not validated yet.
#[derive(Debug)]
pub struct Parsed {
    /// The file's text.
    pub text: String,
    /// Its fields. Of a repeated key, the last value counts.
    pub fields: Map<String, Value>,
    /// Names the first repeated key. A change must be refused then, but a member that has run with it must still start.
    pub repeated: Option<String>,
    pub(crate) is_yaml: bool,
}

/// Limits of a YAML file whose aliases are expanded: bytes of text, and values that come from aliases.
const EXPANDED_BYTES_MAX: usize = 4 << 20;
const EXPANDED_VALUES_MAX: usize = 100_000;

/// A line, counted from 1, and what is wrong there.
type Mistake = (u64, String);

impl Parsed {
    /// The text is YAML if `path` ends in `.yaml` or `.yml`, and otherwise JSON. The YAML parser would take mistakes in
    /// JSON, such as a `//` comment in a list, for text.
    pub(crate) fn new(path: &Path, text: String) -> anyhow::Result<Self> {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        let is_yaml = extension == "yaml" || extension == "yml";
        let (value, repeated) = match is_yaml {
            true => (
                yaml(&text, DuplicateKeyPolicy::LastWins),
                yaml::<Value>(&text, DuplicateKeyPolicy::Error).err(),
            ),
            false => (json(&text), json::<UniqueKeys>(&text).err()),
        };
        let located = |(line, why): Mistake| format!("{}, line {line}: {why}", path.display());
        let value = value.map_err(|mistake| {
            let line = text
                .lines()
                .nth(usize::try_from(mistake.0.saturating_sub(1)).unwrap_or(usize::MAX));
            if !is_yaml
                && line.is_some_and(|line| line.trim_start().starts_with("//") || line.contains(" // "))
            {
                return anyhow!("{}: JSON has no comments", located(mistake));
            }
            match is_yaml || text.trim_start().starts_with('{') || text.trim().is_empty() {
                true => anyhow!(located(mistake)),
                false => anyhow!("{}: name it .yaml if it is YAML", located(mistake)),
            }
        });
        let Value::Object(fields) = value? else {
            bail!("{} must hold a JSON object or a YAML mapping", path.display());
        };
        // A slip of the indentation leaves `tokensFile:` or `users:` without a value, which would lift the restriction.
        if is_yaml && let Some(name) = lines::field_without_value(&text, outline(&text).as_ref(), &fields) {
            bail!(
                "{}: field {name} has no value: give it one, or remove it",
                path.display()
            );
        }
        Ok(Self {
            text,
            fields,
            repeated: repeated.map(located),
            is_yaml,
        })
    }

    /// Passes the fields to `validate`. An error names `path` and the line of the value that causes it.
    pub fn validated<T>(
        &self,
        path: &Path,
        validate: impl Fn(Value) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let fields = Value::from(self.fields.clone());
        let validate = |fields: &Value| validate(fields.clone()).map_err(|error| format!("{error:#}"));
        validate(&fields).map_err(|why| {
            let place = outline(&self.text).and_then(|outline| {
                lines::of_error(outline, &fields, &why, &|fields| validate(fields).err())
            });
            let line = place
                .as_ref()
                .map_or_else(String::new, |(line, _)| format!(", line {line}"));
            // serde reads `service` as a whole, so its errors name no option.
            let why = match place {
                Some((_, field)) => {
                    why.replacen("field service: invalid", &format!("field {field}: invalid"), 1)
                }
                None => why,
            };
            let hint = if why.ends_with("expected a string") {
                ": put a text in quotes"
            } else {
                ""
            };
            anyhow!("{}{line}: {why}{hint}", path.display())
        })
    }

    /// Fails if a key is repeated.
    pub fn refuse_repeated(self) -> anyhow::Result<Self> {
        match self.repeated {
            Some(why) => Err(anyhow!(why)),
            None => Ok(self),
        }
    }
}

/// Writes a document as JSON or YAML.
pub fn render(document: &Value, is_yaml: bool) -> anyhow::Result<String> {
    Ok(if is_yaml {
        serde_saphyr::to_string(document)?
    } else {
        format!("{document:#}\n")
    })
}

/// Names the first repeated key in valid JSON.
#[must_use]
pub fn repeated_in_json(text: &str) -> Option<String> {
    json::<UniqueKeys>(text).err().map(|(_, why)| why)
}

fn json<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, Mistake> {
    serde_json::from_str(text).map_err(|error| {
        (
            error.line() as u64,
            format!("{}, in column {}", cause(&error), error.column()),
        )
    })
}

/// JSON is YAML, so one parser finds the lines of both.
fn outline(text: &str) -> Option<lines::Outline> {
    yaml(text, DuplicateKeyPolicy::LastWins).ok()
}

fn yaml<T: serde::de::DeserializeOwned>(text: &str, repeated: DuplicateKeyPolicy) -> Result<T, Mistake> {
    // With strict booleans, `no` and `on` stay text (YAML 1.2). A snippet could quote a password from the next line.
    let mut options = serde_saphyr::Options::default();
    (options.strict_booleans, options.with_snippet) = (true, false);
    // Otherwise `motd: !rules for help` would lose its first word.
    options.reject_unsupported_tags = true;
    options.duplicate_keys = repeated;
    let budget = options.budget.get_or_insert_default();
    // The size after expansion is the limit, however often a file uses each anchor.
    (budget.enforce_alias_anchor_ratio, budget.max_total_scalar_bytes) = (false, EXPANDED_BYTES_MAX);
    options.alias_limits.max_total_replayed_events = EXPANDED_VALUES_MAX;
    // Tools that join files leave a separator at the end.
    let text = text
        .trim_end()
        .strip_suffix("---")
        .filter(|rest| rest.ends_with('\n'))
        .unwrap_or(text);
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let why = match &error {
            serde_saphyr::Error::DuplicateMappingKey { key, .. } => {
                repeated_key(key.as_deref().unwrap_or_default())
            }
            serde_saphyr::Error::UnsupportedTag { .. } | serde_saphyr::Error::UnknownAnchor { .. } => {
                "put a text that starts with `!` or `*` in quotes".to_owned()
            }
            other => cause(&other.render_with_formatter(&serde_saphyr::UserMessageFormatter)),
        };
        (error.location().map_or(1, |at| at.line()), why)
    })
}

/// An error's message without its position.
fn cause(error: &dyn fmt::Display) -> String {
    error
        .to_string()
        .split(" at line ")
        .next()
        .unwrap_or_default()
        .to_owned()
}

fn repeated_key(key: &str) -> String {
    format!("the key `{}` is repeated", key.escape_debug())
}

/// Any JSON value in which no object repeats a key.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    visit_scalars!();

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::<String>::new();
        while let Some(key) = fields.next_key()? {
            if let Some(key) = seen.replace(key) {
                return Err(A::Error::custom(repeated_key(&key)));
            }
            fields.next_value::<Self>()?;
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(text: &str) -> anyhow::Result<Parsed> {
        let name = if text.starts_with('{') {
            "file"
        } else {
            "file.yaml"
        };
        Parsed::new(Path::new(name), text.to_owned())
    }

    #[test]
    fn comment_in_json_is_named_as_the_cause() {
        let error = Parsed::new(Path::new("a.json"), "{\n  // why\n}".to_owned())
            .err()
            .unwrap();
        assert!(error.to_string().ends_with("JSON has no comments"), "{error}");
    }

    #[test]
    fn yaml_with_comments_gives_the_fields_of_its_json() {
        let text = "# A hub.\r\n---\r\nseeds: [10.0.0.1]\r\nservice:\r\n  name: no # Norway\r\n  usersMax: 5\r\n  exactNicks: true\r\n---\r\n";
        let parsed = parse(text).unwrap().refuse_repeated().unwrap();
        let service = json!({"name": "no", "usersMax": 5, "exactNicks": true});
        assert_eq!(
            Value::from(parsed.fields),
            json!({"seeds": ["10.0.0.1"], "service": service})
        );
    }

    #[test]
    fn extension_chooses_the_parser_and_json_gives_the_same_fields_in_both() {
        let named = |name: &str, text: &str| Parsed::new(Path::new(name), text.to_owned());
        let text =
            "{\r\n\t\"a\":[1,\"\\u00e4\\/\\ud83d\\ude00\",\"no\"],\r\n\t\"b\":null,\"c\":{\"d\":1.5}\r\n}";
        for name in ["a.json", "A.YML", "a.yaml", "a.conf", "/dev/stdin"] {
            let fields = Value::from(named(name, text).unwrap().fields);
            let expected = json!({"a": [1, "ä/😀", "no"], "b": null, "c": {"d": 1.5}});
            assert_eq!(fields, expected, "{name}");
        }
        for name in ["a.json", "a.conf"] {
            assert!(named(name, "{\"a\": [\n// \"b\",\n\"c\"]}").is_err(), "{name}");
            let why = named(name, "a: 1").unwrap_err().to_string();
            assert!(why.ends_with("name it .yaml if it is YAML"), "{why}");
        }
    }

    #[test]
    fn repeated_key_is_named_with_its_line_and_the_last_value_counts() {
        for text in ["{\"a\": [{\n\"b\": 1,\n\"b\": 2}]}", "a:\n- b: 1\n  b: 2\n"] {
            let parsed = parse(text).unwrap();
            assert_eq!(parsed.fields["a"], json!([{"b": 2}]));
            let why = parsed.refuse_repeated().unwrap_err().to_string();
            assert!(why.contains(", line 3: the key `b` is repeated"), "{why}");
        }
    }

    #[test]
    fn yaml_that_would_drop_options_is_refused() {
        for (text, part) in [
            ("", "must hold"),
            ("motd: !rules for help", "in quotes"),
            ("# only a comment\n", "must hold"),
            (
                "service:\n  names:\n  - users:\n",
                "service.names[0].users has no value",
            ),
            ("a: 1\n---\nb: 2\n", "document"),
        ] {
            let why = parse(text).unwrap_err().to_string();
            assert!(why.contains(part), "{text}: {why}");
        }
    }

    #[test]
    fn yaml_null_resets_an_option_but_no_field_of_a_rule() {
        for null in ["null", "~", "NULL # ä"] {
            let parsed = parse(&format!("# ä\r\nservice:\r\n  uploads: {null}\r\n")).unwrap();
            assert_eq!(parsed.fields["service"], json!({"uploads": null}));
        }
        for text in [
            "a:",
            "a: # null\nnull_b: 1",
            "a: {b: , c: 1}",
            "a: [{users: null}]",
        ] {
            assert!(
                parse(text).unwrap_err().to_string().contains("has no value"),
                "{text}"
            );
        }
    }

    #[test]
    fn aliases_are_limited_by_their_expanded_size() {
        let file = |bytes| format!("a: &x {}\nb: [{}]", "a".repeat(bytes), "*x,".repeat(120));
        parse(&file(100)).unwrap().refuse_repeated().unwrap();
        assert!(parse(&file(450_000)).is_err());
    }

    #[test]
    fn type_error_names_its_option_after_a_bounded_search() {
        let keys = String::from_iter((0..5000).map(|key| format!("    k{key}: 1\n")));
        let (parsed, calls) = (
            parse(&format!("service:\n  names:\n{keys}")).unwrap(),
            std::cell::Cell::new(0),
        );
        let error = parsed.validated(Path::new("file"), |fields| {
            calls.set(calls.get() + 1);
            anyhow::ensure!(
                fields["service"]["names"].is_null(),
                "field service: invalid type"
            );
            Ok(())
        });
        assert_eq!(
            error.unwrap_err().to_string(),
            "file, line 2: field service.names: invalid type"
        );
        assert!(calls.get() < 10);
    }

    #[test]
    fn rendered_yaml_gives_the_same_fields() {
        let long = "two  words ".repeat(20);
        let document = json!({"a": ["@stored", "*", "!10.0.0.0/8", "no", "null", "1e3", "", " a\n#b\n", long], "b": {}, "c": "d\n\n"});
        assert_eq!(
            Value::from(parse(&render(&document, true).unwrap()).unwrap().fields),
            document
        );
    }
}
