//! Reads a template's file: its encoding and its `#jinja2:` header. Pure.

use encoding_rs::mem::decode_latin1;
use minijinja::machinery::{Token, parse, tokenize};
use minijinja::syntax::SyntaxConfig;

use super::depth;
use super::error::{explain, shorten};
use super::lower::{Lowered, lower};
use super::output::{OUTPUT_BYTES_MAX, too_large};

/// Starts a first line that sets options, as in Ansible.
const HEADER: &str = "#jinja2:";

/// A template that is ready for the engine.
#[derive(Debug)]
pub(super) struct Source {
    /// The template without its header.
    pub(super) lowered: Lowered,
    pub(super) options: Options,
    /// What to add to a line number of `lowered` to get that of the file.
    pub(super) header_lines: usize,
    is_latin1: bool,
}

/// The options that a header can set. All but the last have the names of Jinja2's.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    trim_blocks: bool,
    lstrip_blocks: bool,
    keep_trailing_newline: bool,
    /// `None` escapes values in XML and HTML only.
    pub(super) autoescape: Option<bool>,
    /// Whether printing an undefined value is an error.
    pub(super) strict_undefined: bool,
}

impl Source {
    /// Decodes a template. A file that is neither UTF-8 nor UTF-16 is read as Latin-1, which keeps the bytes of any
    /// encoding. An included file takes the options of the `rendered` template.
    pub(super) fn parse(mut bytes: Vec<u8>, rendered: Option<Options>) -> Result<Self, String> {
        if matches!(bytes[..], [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) {
            bytes = base::strip_bom(bytes);
        }
        let (text, is_latin1) = match String::from_utf8(bytes) {
            Ok(text) => (text, false),
            Err(error) if error.as_bytes().contains(&0) => return Err("it is not a text file".to_owned()),
            Err(error) => (decode_latin1(error.as_bytes()).into_owned(), true),
        };
        let mut options = Options::default();
        let (body, header_lines) = match text.trim_start_matches('\u{feff}').strip_prefix(HEADER) {
            Some(rest) => {
                let (header, body) = rest.split_once('\n').unwrap_or((rest, ""));
                options
                    .read(header)
                    .map_err(|reason| format!("line 1: {reason}"))?;
                (body, 1)
            }
            None => (text.as_str(), 0),
        };
        let options = rendered.unwrap_or(options);
        let body = with_plain_spaces(body, &options.syntax());
        depth::check(&body, options.syntax(), header_lines)?;
        let tree = parse(&body, "", options.syntax());
        let tree = tree.map_err(|error| explain(&error, error.line().map(|line| line + header_lines)))?;
        Ok(Self {
            lowered: lower(&tree),
            options,
            header_lines,
            is_latin1,
        })
    }

    /// Converts this template's output from UTF-8 to the template's own encoding.
    pub(super) fn encode(&self, output: Vec<u8>, is_xml: bool) -> Result<Vec<u8>, String> {
        if !self.is_latin1 {
            return Ok(output);
        }
        let mut bytes = Vec::with_capacity(output.len());
        for character in String::from_utf8_lossy(&output).chars() {
            match u8::try_from(character) {
                Ok(byte) => bytes.push(byte),
                Err(_) if is_xml => bytes.extend(format!("&#{};", u32::from(character)).bytes()),
                Err(_) => {
                    return Err(format!(
                        "it is in Latin-1, which has no `{}`: save the template as UTF-8",
                        character.escape_debug()
                    ));
                }
            }
        }
        if bytes.len() > OUTPUT_BYTES_MAX {
            return Err(too_large());
        }
        Ok(bytes)
    }
}

impl Default for Options {
    /// Lines that hold only a block tag produce no output.
    fn default() -> Self {
        Self {
            trim_blocks: true,
            lstrip_blocks: true,
            keep_trailing_newline: true,
            autoescape: None,
            strict_undefined: true,
        }
    }
}

impl Options {
    /// The syntax of a [`Lowered`] template, from which these options have removed whitespace already.
    pub(super) fn lowered_syntax(self) -> SyntaxConfig {
        let options = Self {
            trim_blocks: false,
            lstrip_blocks: false,
            keep_trailing_newline: true,
            ..self
        };
        options.syntax()
    }

    fn syntax(self) -> SyntaxConfig {
        let mut syntax = SyntaxConfig::builder();
        syntax
            .keep_trailing_newline(self.keep_trailing_newline)
            .trim_blocks(self.trim_blocks)
            .lstrip_blocks(self.lstrip_blocks);
        syntax.build().expect("only changed delimiters can be invalid")
    }

    /// Applies a header such as `trim_blocks: False, lstrip_blocks: False`.
    fn read(&mut self, header: &str) -> Result<(), String> {
        for pair in header.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once(':').unwrap_or((pair, ""));
            let option = match name.trim() {
                "trim_blocks" => &mut self.trim_blocks,
                "lstrip_blocks" => &mut self.lstrip_blocks,
                "keep_trailing_newline" => &mut self.keep_trailing_newline,
                "autoescape" => self.autoescape.insert(false),
                "strict_undefined" => &mut self.strict_undefined,
                name => return Err(format!("`{HEADER}` has no option `{}`", shorten(name))),
            };
            let value = value.trim().trim_matches(['"', '\'']).to_ascii_lowercase();
            *option = value
                .parse()
                .map_err(|_| format!("`{}` must be True or False", name.trim()))?;
        }
        Ok(())
    }
}

/// Replaces whitespace that is not ASCII between the tokens of a tag. Text and strings keep theirs. The engine's
/// lexer, unlike Jinja2's, stops at a no-break space.
fn with_plain_spaces(template: &str, syntax: &SyntaxConfig) -> String {
    let is_odd = |character: char| character.is_whitespace() && !character.is_ascii();
    if !template.contains(is_odd) {
        return template.to_owned();
    }
    // One space for each byte, so that offsets into the copy also hold for the template.
    let mut copy = String::with_capacity(template.len());
    for character in template.chars() {
        if is_odd(character) {
            copy.extend(std::iter::repeat_n(' ', character.len_utf8()));
        } else {
            copy.push(character);
        }
    }
    let (mut text, mut is_in_tag, mut last_end) = (String::new(), false, 0);
    for (token, span) in tokenize(&copy, false, syntax.clone()).map_while(Result::ok) {
        if is_in_tag {
            text.push_str(&template[text.len()..last_end]);
            text.push_str(&copy[last_end..span.start_offset as usize]);
        }
        last_end = span.end_offset as usize;
        match token {
            Token::VariableStart | Token::BlockStart => is_in_tag = true,
            Token::VariableEnd | Token::BlockEnd => is_in_tag = false,
            _ => {}
        }
    }
    text.push_str(&template[text.len()..]);
    text
}
