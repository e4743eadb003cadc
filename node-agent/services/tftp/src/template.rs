//! Renders a Jinja template for one client, from the request's variables and from JSON tables. Pure.

mod depth;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, Error, ErrorKind, UndefinedBehavior, Value, escape_formatter};

use crate::path::FilePath;

/// The engine's fuel limit for one rendering. A step is one instruction, or 64 bytes of created data. A table row that
/// renders eight lines of three values takes about 150 steps, so 10,000 rows need less than a third of the limit.
const STEPS_MAX: u64 = 5_000_000;
/// The largest file that a template may produce, in bytes: four times the largest table.
pub(crate) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Maximum length of the engine's error detail in our message. The detail may quote a value of any size.
const DETAIL_BYTES_MAX: usize = 300;

/// Why a template could not be rendered. The message is meant for the template's author.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct TemplateError(String);

/// The variables that a template can use.
#[derive(Debug, Clone)]
pub(crate) struct Variables<'a> {
    /// The client's IP address, available as `address`.
    pub(crate) client: IpAddr,
    /// The named capture groups of the rules that selected the template.
    pub(crate) groups: &'a [(String, String)],
    /// The parsed tables, each with the path of its file.
    pub(crate) tables: Vec<(&'a FilePath, Value)>,
}

/// Parses a table, which is a JSON document.
pub(crate) fn table(bytes: &[u8]) -> Result<Value, TemplateError> {
    serde_json::from_slice(bytes).map_err(|error| TemplateError(format!("invalid JSON: {error}")))
}

/// Renders a template. An undefined variable is an error, not an empty string.
///
/// A self-referential or endlessly nested value still overflows the stack, so call this in a process that may crash.
pub(crate) fn render_template(template: &str, variables: &Variables<'_>) -> Result<Vec<u8>, TemplateError> {
    let mut values = BTreeMap::from([("address".to_owned(), Value::from(variables.client.to_string()))]);
    for (path, table) in &variables.tables {
        values.insert(variable(path), table.clone());
    }
    let groups = variables.groups.iter();
    values.extend(groups.map(|(name, text)| (name.clone(), Value::from(text.as_str()))));
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    let mut syntax = SyntaxConfig::builder();
    // Lines that hold only a block tag produce no output.
    syntax
        .keep_trailing_newline(true)
        .trim_blocks(true)
        .lstrip_blocks(true);
    let syntax = syntax.build().map_err(|error| explain(&error))?;
    depth::check(template, syntax.clone())?;
    environment.set_syntax(syntax);
    environment.set_fuel(Some(STEPS_MAX));
    let mut output = Output::default();
    let written = output.written.clone();
    // Check the output size in the formatter, because the engine adds the template's line number to formatter errors
    // but not to writer errors.
    environment.set_formatter(move |out, state, value| {
        escape_formatter(out, state, value)?;
        check_size(&written)
    });
    let rendered = environment
        .template_from_str(template)
        .and_then(|template| template.render_captured_to(values, &mut output).map(drop));
    match (rendered, check_size(&output.written)) {
        (Ok(()), Ok(())) => Ok(output.bytes),
        (Err(error), _) if error.line().is_some() => Err(explain(&error)),
        (_, Err(error)) | (Err(error), _) => Err(explain(&error)),
    }
}

/// Buffers the rendered file. Bytes beyond [`OUTPUT_BYTES_MAX`] are counted but not stored.
#[derive(Default)]
struct Output {
    bytes: Vec<u8>,
    written: Arc<AtomicUsize>,
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let before = self.written.fetch_add(bytes.len(), Ordering::Relaxed);
        if before + bytes.len() <= OUTPUT_BYTES_MAX {
            self.bytes.extend_from_slice(bytes);
        } else if before > 2 * OUTPUT_BYTES_MAX {
            // Stop in the middle of a single huge value. The formatter's size check would run only after the whole
            // value was written.
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_size(written: &AtomicUsize) -> Result<(), Error> {
    if written.load(Ordering::Relaxed) <= OUTPUT_BYTES_MAX {
        return Ok(());
    }
    let detail = format!("the output is larger than {} MiB", OUTPUT_BYTES_MAX >> 20);
    Err(Error::new(ErrorKind::WriteFailure, detail))
}

fn explain(error: &Error) -> TemplateError {
    let line = match error.line() {
        None => String::new(),
        // The engine stores line numbers in 16 bits, so it reports every later line as line 65,535.
        Some(line) if line == usize::from(u16::MAX) => format!("line {line} or later: "),
        Some(line) => format!("line {line}: "),
    };
    TemplateError(match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => {
            format!("{line}it takes more than {STEPS_MAX} steps: shorten its loops, or build smaller values")
        }
        (kind, Some(detail)) => {
            let detail = &detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)];
            format!("{line}{kind}: {detail}")
        }
        (kind, None) => format!("{line}{kind}"),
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
        let bytes = render_template(template, &variables).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn variables_come_from_the_request_and_the_tables() {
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
        ] {
            let error = filled(template).unwrap_err();
            assert!(error.contains(part), "{error}, expected {part}");
        }
        assert!(
            table(b"mac;line")
                .unwrap_err()
                .to_string()
                .starts_with("invalid JSON")
        );
    }

    #[test]
    fn limits_are_named_with_their_line() {
        for (template, part) in [
            ("{{ 'x' * 10**10 }}", "more than 5000000 steps"),
            ("{{ range(10**10)|list }}", "range has too many elements"),
            ("{{ 'x'|indent(10**10, true) }}", "more than 5000000 steps"),
            (
                "{% for a in range(20) %}{{ 'x' * 2**20 }}{% endfor %}",
                "larger than 16 MiB",
            ),
            (
                "{% for a in [1] recursive %}{{ loop([1]) }}{% endfor %}",
                "recursion limit exceeded",
            ),
        ] {
            let error = filled(&format!("\n{template}")).unwrap_err();
            assert!(
                error.starts_with("line 2: ") && error.contains(part),
                "{error}, expected {part}"
            );
        }
    }

    #[test]
    fn fuel_suffices_for_ten_thousand_rows_of_eight_lines() {
        let line = "{{ row }} {{ desk_phones[mac].line }} {{ desk_phones[mac]['<name>']|upper }}\n";
        let template = format!("{{% for row in range(10000) %}}{}{{% endfor %}}", line.repeat(8));
        assert_eq!(filled(&template).unwrap().lines().count(), 80_000);
    }
}
