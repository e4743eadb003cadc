//! Parses the text of a configuration file, which is JSON or YAML.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use anyhow::{anyhow, bail};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::DuplicateKeyPolicy;

use crate::lines::{self, visit_scalars};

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

/// A line, counted from 1, and what is wrong there.
type Mistake = (u64, String);

impl Parsed {
    /// The text is JSON if it starts with `{`, unless `path` ends in `.yaml` or `.yml`.
    pub(crate) fn new(path: &Path, text: String) -> anyhow::Result<Self> {
        let is_yaml = !text.trim_start().starts_with('{')
            || path.extension().is_some_and(|end| end == "yaml" || end == "yml");
        let (value, repeated) = match is_yaml {
            true => (
                yaml(&text, DuplicateKeyPolicy::LastWins),
                yaml(&text, DuplicateKeyPolicy::Error).err(),
            ),
            false => (json(&text), json::<UniqueKeys>(&text).err()),
        };
        let located = |(line, why): Mistake| format!("{}, line {line}: {why}", path.display());
        let Value::Object(fields) = value.map_err(|mistake| anyhow!(located(mistake)))? else {
            bail!("{} must hold a JSON object or a YAML mapping", path.display());
        };
        // A slip of the indentation leaves `tokensFile:` or `users:` without a value, which would lift the restriction.
        if let Some(name) = empty_field(&fields).filter(|_| is_yaml) {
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
            let line = lines::of_error(&self.text, &fields, &why, &|fields| validate(fields).err());
            let line = line.map_or_else(String::new, |line| format!(", line {line}"));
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

fn yaml(text: &str, repeated: DuplicateKeyPolicy) -> Result<Value, Mistake> {
    // With strict booleans, `no` and `on` stay text (YAML 1.2). A snippet could quote a password from the next line.
    let mut options = serde_saphyr::Options::default();
    (options.strict_booleans, options.with_snippet) = (true, false);
    // Otherwise `motd: !rules for help` would lose its first word.
    options.reject_unsupported_tags = true;
    options.duplicate_keys = repeated;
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

/// The path of the first field that is null.
fn empty_field(fields: &Map<String, Value>) -> Option<String> {
    fn below(value: &Value) -> Option<String> {
        match value {
            Value::Null => Some(String::new()),
            Value::Object(fields) => Some(format!(".{}", empty_field(fields)?)),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .find_map(|(index, item)| Some(format!("[{index}]{}", below(item)?))),
            _ => None,
        }
    }
    fields
        .iter()
        .find_map(|(name, value)| Some(format!("{name}{}", below(value)?)))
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
        Parsed::new(Path::new("file"), text.to_owned())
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
    fn repeated_key_is_named_with_its_line_and_the_last_value_counts() {
        for text in ["{\"a\": [{\n\"b\": 1,\n\"b\": 2}]}", "a:\n- b: 1\n  b: 2\n"] {
            let parsed = parse(text).unwrap();
            assert_eq!(parsed.fields["a"], json!([{"b": 2}]));
            let why = parsed.refuse_repeated().unwrap_err().to_string();
            assert!(why.starts_with("file, line 3: the key `b` is repeated"), "{why}");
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
}
