//! Parses a Lua file that only returns a table of constants (Lua 5.4 manual, §3.1 and §3.4.9). It runs nothing, and its
//! errors name a line but never quote it, since it may hold a password.

use std::collections::BTreeMap;

use anyhow::anyhow;

/// Maximum nesting of tables. Luadch's have two levels.
const DEPTH_MAX: usize = 16;

/// A table: its values with a name, and all others in the order of the file.
#[derive(Debug, Default)]
pub(super) struct Table {
    fields: BTreeMap<Vec<u8>, Value>,
    items: Vec<Value>,
}

#[derive(Debug)]
enum Value {
    Text(Vec<u8>),
    /// A number, `true`, `false` or `nil`, as it is written.
    Word(String),
    Table(Table),
}

impl Table {
    pub(super) fn has_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// The items that are tables.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Self> {
        self.items.iter().filter_map(|item| match item {
            Value::Table(table) => Some(table),
            _ => None,
        })
    }

    /// A field that is a string, or a whole number, which Lua converts to one.
    pub(super) fn text(&self, name: &str) -> Result<Option<&str>, String> {
        match self.fields.get(name.as_bytes()) {
            Some(Value::Text(text)) => str::from_utf8(text)
                .map(Some)
                .map_err(|_| format!("its {name} is not UTF-8")),
            Some(Value::Word(word)) if word.parse().is_ok_and(|number: u64| number.to_string() == *word) => {
                Ok(Some(word))
            }
            _ => Ok(None),
        }
    }

    /// A field that is a whole number. Lua 5.3 and later may write it with `.0`.
    pub(super) fn number(&self, name: &str) -> Option<i64> {
        match self.fields.get(name.as_bytes())? {
            Value::Word(word) => word.strip_suffix(".0").unwrap_or(word).parse().ok(),
            _ => None,
        }
    }

    /// Whether a field is `true` or a number other than 0.
    pub(super) fn is_set(&self, name: &str) -> bool {
        let field = self.fields.get(name.as_bytes());
        matches!(field, Some(Value::Word(word)) if !["0", "false", "nil"].contains(&word.as_str()))
    }
}

/// Whether a file begins like Lua.
pub(super) fn is_lua(text: &[u8]) -> bool {
    ["--", "return", "local"]
        .iter()
        .any(|start| text.trim_ascii_start().starts_with(start.as_bytes()))
}

/// Parses `return TABLE`, or `local NAME NAME = TABLE return NAME`, in which the second `NAME` is optional.
pub(super) fn parse(text: &[u8]) -> anyhow::Result<Table> {
    let mut parser = Parser { rest: text };
    parser.file().ok_or_else(|| {
        let line = text[..text.len() - parser.rest.len()]
            .split(|byte| *byte == b'\n')
            .count();
        anyhow!("line {line}: expected a Lua table of constants here; check the commas, quotes and braces")
    })
}

/// Each method returns `None` at the first byte that does not fit.
struct Parser<'a> {
    rest: &'a [u8],
}

impl<'a> Parser<'a> {
    fn file(&mut self) -> Option<Table> {
        let table = match self.word()? {
            "return" => self.table(0)?,
            "local" => {
                let name = self.word()?;
                (self.takes("=") || self.word()? == name && self.takes("=")).then_some(())?;
                let table = self.table(0)?;
                (self.word()? == "return" && self.word()? == name).then_some(table)?
            }
            _ => return None,
        };
        self.takes(";");
        self.skip_blanks();
        self.rest.is_empty().then_some(table)
    }

    fn table(&mut self, depth: usize) -> Option<Table> {
        (depth < DEPTH_MAX && self.takes("{")).then_some(())?;
        let mut table = Table::default();
        while !self.takes("}") {
            match (self.key(depth)?, self.value(depth)?) {
                (Some(name), value) => drop(table.fields.insert(name, value)),
                (None, value) => table.items.push(value),
            }
            (self.takes(",") || self.takes(";") || self.rest.starts_with(b"}")).then_some(())?;
        }
        Some(table)
    }

    /// The name before a value; the inner `None` if it has none, or a number.
    fn key(&mut self, depth: usize) -> Option<Option<Vec<u8>>> {
        if self.long_bracket().is_none() && self.takes("[") {
            let key = self.value(depth)?;
            (self.takes("]") && self.takes("=")).then_some(())?;
            return Some(if let Value::Text(name) = key {
                Some(name)
            } else {
                None
            });
        }
        let before = self.rest;
        if let Some(name) = self.word().filter(|_| self.takes("=")) {
            return Some(Some(name.into()));
        }
        self.rest = before;
        Some(None)
    }

    fn value(&mut self, depth: usize) -> Option<Value> {
        self.skip_blanks();
        match self.rest.first()? {
            b'{' => self.table(depth + 1).map(Value::Table),
            b'"' | b'\'' => self.string().map(Value::Text),
            b'[' => self.long_string().map(|text| Value::Text(text.into())),
            _ => {
                let is_constant =
                    |word: &&str| ["true", "false", "nil"].contains(word) || word.parse::<f64>().is_ok();
                self.word()
                    .filter(is_constant)
                    .map(|word| Value::Word(word.to_owned()))
            }
        }
    }

    fn string(&mut self) -> Option<Vec<u8>> {
        let (quote, mut text) = (self.byte()?, Vec::new());
        loop {
            // The error must name the line of the open quote.
            self.rest.first().filter(|byte| **byte != b'\n')?;
            match self.byte()? {
                b'\\' => text.push(self.escaped()?),
                byte if byte == quote => return Some(text),
                byte => text.push(byte),
            }
        }
    }

    fn escaped(&mut self) -> Option<u8> {
        let digits = self
            .rest
            .iter()
            .take(3)
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if digits > 0 {
            return self.advance(digits)?.parse().ok();
        }
        Some(match self.byte()? {
            b'x' => u8::from_str_radix(self.advance(2)?, 16).ok()?,
            b'n' | b'\n' => b'\n',
            b'\r' => {
                self.rest = self.rest.strip_prefix(b"\n").unwrap_or(self.rest);
                b'\n'
            }
            b'r' => b'\r',
            b't' => b'\t',
            byte @ (b'\\' | b'"' | b'\'') => byte,
            _ => return None,
        })
    }

    /// The number of `=` in the opening bracket of a long string, such as `[==[`, if one comes next.
    fn long_bracket(&self) -> Option<usize> {
        let inside = self.rest.strip_prefix(b"[")?;
        let level = inside.iter().take_while(|byte| **byte == b'=').count();
        (inside.get(level) == Some(&b'[')).then_some(level)
    }

    fn long_string(&mut self) -> Option<&'a [u8]> {
        let end = format!("]{}]", "=".repeat(self.long_bracket()?));
        let inside = &self.rest[end.len()..];
        let length = inside
            .windows(end.len())
            .position(|bytes| bytes == end.as_bytes())?;
        self.rest = &inside[length + end.len()..];
        let text = &inside[..length];
        Some(
            text.strip_prefix(b"\r\n")
                .or_else(|| text.strip_prefix(b"\n"))
                .unwrap_or(text),
        )
    }

    /// A name or a number. Only a number begins with a minus sign.
    fn word(&mut self) -> Option<&'a str> {
        self.skip_blanks();
        let sign = usize::from(self.rest.starts_with(b"-"));
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_.+".contains(byte);
        let length = self.rest[sign..].iter().take_while(is_part).count();
        (length > 0).then(|| self.advance(sign + length))?
    }

    /// Consumes this symbol if it comes next.
    fn takes(&mut self, symbol: &str) -> bool {
        self.skip_blanks();
        self.rest
            .strip_prefix(symbol.as_bytes())
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn skip_blanks(&mut self) {
        self.rest = self.rest.trim_ascii_start();
        while let Some(comment) = self.rest.strip_prefix(b"--") {
            self.rest = comment;
            if self.long_bracket().is_none() {
                let length = comment.iter().take_while(|byte| **byte != b'\n').count();
                self.rest = &comment[length..];
            } else if self.long_string().is_none() {
                self.rest = &[];
            }
            self.rest = self.rest.trim_ascii_start();
        }
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    fn advance(&mut self, length: usize) -> Option<&'a str> {
        str::from_utf8(self.rest.split_off(..length)?).ok()
    }
}
