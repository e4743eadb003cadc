//! Rewrites what Jinja2 accepts and the engine does not. Every line keeps its number. Pure.
//!
//! | Jinja2 | for the engine | reason |
//! |---|---|---|
//! | a no-break space in a tag | spaces | its lexer skips only ASCII whitespace |
//! | `a.b == 1`, `'x' in a.b` | each operand with [`OPTIONAL`] | it refuses to compare undefined values |
//! | `'%02d' % n` | `'%02d'\|_percent(n)` | its `%` takes only numbers |
//! | `[]` and `{}`, in a template that changes any | `([]\|_mutable)` | its lists and maps are immutable |

use std::collections::BTreeSet;

use minijinja::machinery::{Span, Token, tokenize};
use minijinja::syntax::SyntaxConfig;

use super::mutable;

/// An `if` without `else` yields the one undefined value that the engine allows everywhere.
const OPTIONAL: &str = "|default(0 if false)";
/// Words after which a new operand starts.
const OPERATORS: [&str; 7] = ["and", "or", "not", "in", "is", "if", "else"];

/// A template in the engine's dialect, and what it refers to.
#[derive(Debug, Default)]
pub(super) struct Translated {
    pub(super) text: String,
    /// The names that the template includes, imports or extends, unless it computes them.
    pub(super) includes: Vec<String>,
    /// The filters that it uses, each with its line.
    pub(super) filters: Vec<(String, usize)>,
}

/// Changes to a template: each is a byte offset, the number of bytes to remove there, and the text to insert.
type Edits = BTreeSet<(u32, u32, &'static str)>;

/// The tokens between the delimiters of one tag.
struct Tag<'a> {
    tokens: Vec<(Token<'a>, Span)>,
    /// For each opening bracket, the index of the closing one.
    closers: Vec<Option<usize>>,
    /// The first word of a `{% ... %}` tag.
    keyword: Option<&'a str>,
}

/// Replaces whitespace that is not ASCII between the tokens of a tag. Text and strings keep theirs.
pub(super) fn with_plain_spaces(template: &str, syntax: &SyntaxConfig) -> String {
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

/// Translates a template. Syntax errors are left to the parser.
pub(super) fn translate(template: &str, syntax: SyntaxConfig) -> Translated {
    let (mut translated, mut edits) = (Translated::default(), Edits::new());
    let mut methods = mutable::CHANGING_METHODS.iter();
    let changes_values = methods.any(|method| template.contains(&format!(".{method}(")));
    let mut tokens = Vec::new();
    for (token, span) in tokenize(template, false, syntax).map_while(Result::ok) {
        match token {
            Token::VariableStart | Token::BlockStart | Token::TemplateData(_) => {}
            Token::VariableEnd | Token::BlockEnd => {
                let tag = Tag::new(std::mem::take(&mut tokens), matches!(token, Token::BlockEnd));
                tag.rewrite_operators(&mut edits);
                if changes_values {
                    tag.rewrite_literals(&mut edits);
                }
                tag.note_references(&mut translated);
            }
            token => tokens.push((token, span)),
        }
    }
    let mut copied = 0;
    for (offset, removed, inserted) in edits {
        translated.text.push_str(&template[copied..offset as usize]);
        translated.text.push_str(inserted);
        copied = (offset + removed) as usize;
    }
    translated.text.push_str(&template[copied..]);
    translated
}

impl<'a> Tag<'a> {
    fn new(tokens: Vec<(Token<'a>, Span)>, is_block: bool) -> Self {
        let (mut closers, mut open) = (vec![None; tokens.len()], Vec::new());
        for (index, (token, _)) in tokens.iter().enumerate() {
            match token {
                Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => open.push(index),
                Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                    if let Some(opener) = open.pop() {
                        closers[opener] = Some(index);
                    }
                }
                _ => {}
            }
        }
        let keyword = match tokens.first() {
            Some((Token::Ident(word), _)) if is_block => Some(*word),
            _ => None,
        };
        Self {
            tokens,
            closers,
            keyword,
        }
    }

    fn token(&self, index: usize) -> Option<&Token<'a>> {
        self.tokens.get(index).map(|(token, _)| token)
    }

    fn end(&self, index: usize) -> u32 {
        self.tokens[index].1.end_offset
    }

    /// Whether the token is a name, as opposed to an operator or the tag's keyword.
    fn is_name(&self, index: usize) -> bool {
        let is_keyword = index == 0 && self.keyword.is_some();
        matches!(self.token(index), Some(Token::Ident(word)) if !is_keyword && !OPERATORS.contains(word))
    }

    /// The index of the last token of the operand that starts at `first`, with its attributes, calls and filters.
    fn operand_end(&self, first: usize) -> Option<usize> {
        let mut last = match self.token(first)? {
            Token::Str(_) | Token::String(_) | Token::Int(_) | Token::Float(_) => first,
            _ if self.is_name(first) => first,
            _ => self.closers[first]?,
        };
        loop {
            last = match (self.token(last + 1), self.token(last + 2)) {
                (Some(Token::Dot | Token::Pipe), Some(Token::Ident(_) | Token::Int(_))) => last + 2,
                (Some(Token::ParenOpen | Token::BracketOpen), _) => self.closers[last + 1]?,
                _ => return Some(last),
            };
        }
    }

    fn rewrite_operators(&self, edits: &mut Edits) {
        // The first `in` of a loop compares nothing.
        let mut is_loop_head = self.keyword == Some("for");
        for (index, (token, span)) in self.tokens.iter().enumerate().skip(1) {
            match (token, self.token(index - 1)) {
                (Token::Ident("in"), _) if is_loop_head => is_loop_head = false,
                (Token::Ident("in"), Some(Token::Ident("not"))) => {
                    self.make_optional(index.saturating_sub(2), index + 1, edits);
                }
                (Token::Eq | Token::Ne | Token::Ident("in"), _) => {
                    self.make_optional(index - 1, index + 1, edits)
                }
                (Token::Mod, Some(Token::Str(_) | Token::String(_))) => {
                    if let Some(last) = self.operand_end(index + 1) {
                        edits.insert((span.start_offset, 1, "|_percent("));
                        edits.insert((self.end(last), 0, ")"));
                    }
                }
                _ => {}
            }
        }
    }

    /// Lets the operands of a comparison be undefined. One ends at the token `left`, and the other starts at `right`.
    fn make_optional(&self, left: usize, right: usize, edits: &mut Edits) {
        // `is in` and `is not in` are tests, and `.in` is an attribute.
        if matches!(self.token(left), Some(Token::Ident("is") | Token::Dot)) {
            return;
        }
        if self.is_name(left) || matches!(self.token(left), Some(Token::BracketClose)) {
            edits.insert((self.end(left), 0, OPTIONAL));
        }
        if self.is_name(right)
            && let Some(last) = self.operand_end(right)
        {
            edits.insert((self.end(last), 0, OPTIONAL));
        }
    }

    fn rewrite_literals(&self, edits: &mut Edits) {
        for (index, (token, span)) in self.tokens.iter().enumerate() {
            let follows_operand = index.checked_sub(1).is_some_and(|before| {
                self.is_name(before)
                    || matches!(
                        self.tokens[before].0,
                        Token::ParenClose
                            | Token::BracketClose
                            | Token::BraceClose
                            | Token::Str(_)
                            | Token::String(_)
                            | Token::Int(_)
                    )
            });
            if matches!(token, Token::BracketOpen | Token::BraceOpen)
                && !follows_operand
                && let Some(closer) = self.closers[index]
            {
                edits.insert((span.start_offset, 0, "("));
                edits.insert((self.end(closer), 0, "|_mutable)"));
            }
        }
    }

    fn note_references(&self, translated: &mut Translated) {
        if matches!(self.keyword, Some("include" | "import" | "from" | "extends"))
            && matches!(self.token(2), None | Some(Token::Ident(_)))
            && let Some(Token::Str(name)) = self.token(1)
        {
            translated.includes.push((*name).to_owned());
        }
        for pair in self.tokens.windows(2) {
            if let [(Token::Pipe, _), (Token::Ident(name), span)] = pair {
                translated
                    .filters
                    .push(((*name).to_owned(), span.start_line.into()));
            }
        }
    }
}
