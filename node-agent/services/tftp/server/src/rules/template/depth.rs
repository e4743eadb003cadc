//! Bounds the depth of a template's syntax tree before the engine parses it. Pure.
//!
//! The engine limits nested blocks and brackets, but not chains. Each `elif`, operator, filter, attribute and call adds
//! a level through which its parser and compiler recurse.

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;

/// Maximum depth of the syntax tree: enough for one `elif` for each of ten thousand machines.
const DEPTH_MAX: usize = 10_000;

/// An upper bound of the depth at the current token.
#[derive(Default)]
struct Depth {
    /// The sum of `elifs`, `chain` and the chains in `brackets`.
    total: usize,
    /// The number of `elif` so far in each open `if`.
    elifs: Vec<usize>,
    /// Levels of the current expression, since its bracket or the last comma.
    chain: usize,
    /// For each open bracket: the chain before it, and the deepest item in it so far.
    brackets: Vec<(usize, usize)>,
    /// Whether the next token is the keyword of a `{% ... %}` tag.
    at_keyword: bool,
}

/// Rejects a template that is deeper than [`DEPTH_MAX`]. Syntax errors are left to the parser. `header_lines` precede
/// the template in its file.
pub(super) fn check(template: &str, syntax: SyntaxConfig, header_lines: usize) -> Result<(), String> {
    let mut depth = Depth::default();
    for (token, span) in tokenize(template, false, syntax).map_while(Result::ok) {
        depth.take(&token);
        if depth.total > DEPTH_MAX {
            let before = template.bytes().take(span.start_offset as usize);
            let line = header_lines + 1 + before.filter(|byte| *byte == b'\n').count();
            return Err(format!(
                "line {line}: more than {DEPTH_MAX} `elif`, operators or filters in a row: use a table"
            ));
        }
    }
    Ok(())
}

impl Depth {
    fn take(&mut self, token: &Token<'_>) {
        let is_keyword = std::mem::replace(&mut self.at_keyword, matches!(token, Token::BlockStart));
        match token {
            Token::Ident("if") if is_keyword => self.elifs.push(0),
            Token::Ident("elif") if is_keyword => {
                if let Some(elifs) = self.elifs.last_mut() {
                    *elifs += 1;
                    self.total += 1;
                }
            }
            Token::Ident("endif") if is_keyword => self.total -= self.elifs.pop().unwrap_or(0),
            Token::BlockEnd | Token::VariableEnd | Token::Comma | Token::Colon => {
                self.end_item();
            }
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => {
                self.deepen(1);
                self.brackets.push((std::mem::take(&mut self.chain), 0));
            }
            Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                self.end_item();
                let (before, deepest) = self.brackets.pop().unwrap_or_default();
                self.chain = before;
                self.deepen(deepest);
            }
            Token::Ident("not" | "and" | "or" | "if" | "is")
            | Token::Plus
            | Token::Minus
            | Token::Mul
            | Token::Div
            | Token::FloorDiv
            | Token::Pow
            | Token::Mod
            | Token::Dot
            | Token::Tilde
            | Token::Pipe => self.deepen(1),
            _ => {}
        }
    }

    fn deepen(&mut self, levels: usize) {
        self.chain += levels;
        self.total += levels;
    }

    fn end_item(&mut self) {
        let chain = std::mem::take(&mut self.chain);
        self.total -= chain;
        if let Some((_, deepest)) = self.brackets.last_mut() {
            *deepest = chain.max(*deepest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(template: &str) -> Result<(), String> {
        check(template, SyntaxConfig::default(), 0)
    }

    #[test]
    fn every_kind_of_chain_is_bounded() {
        for (head, link, tail) in [
            ("{% if a %}", "{% elif a %}", "{% endif %}"),
            ("{{ a", " + a", " }}"),
            ("{{ a", " or a", " }}"),
            ("{{ a", " if a else a", " }}"),
            ("{{ a", "|upper", " }}"),
            ("{{ a", " is odd", " }}"),
            ("{{ a", ".b", " }}"),
            ("{{ a", "[0]", " }}"),
            ("{{ a", "(1, 2)", " }}"),
            ("{{ ", "not ", "a }}"),
            ("{{ ", " -", "a }}"),
            ("{% set ", "(", "a"),
        ] {
            let chain = |links| format!("\n{head}{}{tail}", link.repeat(links));
            assert_eq!(checked(&chain(DEPTH_MAX)), Ok(()), "{link}");
            let error = checked(&chain(DEPTH_MAX + 1)).unwrap_err();
            assert!(error.starts_with("line 2: more than 10000"), "{link}: {error}");
        }
    }

    #[test]
    fn nested_chains_add_up_and_neighbours_do_not() {
        let (sum, elifs) = (" + a".repeat(6000), "{% elif a %}".repeat(6000));
        let block = format!("{{% if a %}}{elifs}");
        assert!(checked(&format!("{{{{ (a{sum}, 1){sum} }}}}")).is_err());
        assert!(checked(&format!("{block}{block}")).is_err());
        assert_eq!(
            checked(&format!("{{{{ [a{sum}, a{sum}] }}}}{{{{ a{sum} }}}}")),
            Ok(())
        );
        assert_eq!(checked(&format!("{block}{{% endif %}}{block}")), Ok(()));
    }
}
