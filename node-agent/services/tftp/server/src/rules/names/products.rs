//! The names that a rule can lead a request to. Pure.

use std::sync::LazyLock;

use regex_lite::{Captures, Regex};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, Group, GroupKind};

use super::{ADDRESS, Action, NameRule};

/// A part of a replacement: `$$`, a placeholder with or without braces, or other text.
static PART: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$\$|\$\{([^}]*)\}|\$([0-9A-Za-z_]+)|\$|[^$]+").expect("the pattern is valid")
});
/// The start of a named group. A name may occur only once in a pattern, so a copy of a group loses it.
static NAMED: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\(\?P?<\w+>").expect("the pattern is valid"));

const ANY_CASE: &str = "(?i)";

/// A pattern for the names that leave `rule`, if the rule has matched them. `None` if it refuses them.
pub(super) fn of(rule: &NameRule) -> Option<Regex> {
    let replacements = match &rule.action {
        Action::Refuse => return None,
        Action::Keep => return Some(rule.pattern.clone()),
        Action::Try(replacements) => replacements,
    };
    let pattern = rule.pattern.as_str();
    // Many copies of a large group can exceed the size limit. Any text then stands for each group.
    let exact = compose(pattern, replacements, &|group| of_group(pattern, group));
    exact.or_else(|| compose(pattern, replacements, &|_| ".*".to_owned()))
}

/// Joins the `replacements`, with the pattern of each group in the place of its placeholder. A replacement takes the place of
/// the matched text only, so it is anchored where that text reaches an end of the name.
fn compose(pattern: &str, replacements: &[String], of_group: &dyn Fn(&str) -> String) -> Option<Regex> {
    let plain = NAMED.replace_all(pattern.trim_start_matches(ANY_CASE), "(");
    let (first, last) = (plain.trim_start_matches('('), plain.trim_end_matches(')'));
    let start = if first.starts_with('^') || first.starts_with(".*") {
        "^"
    } else {
        ""
    };
    let end = if last.ends_with('$') || last.ends_with(".*") {
        "$"
    } else {
        ""
    };
    let part = |part: &Captures<'_>| match (&part[0], part.get(1).or_else(|| part.get(2))) {
        (ADDRESS, _) => "[0-9a-f:.]+".to_owned(),
        (_, Some(group)) => of_group(group.as_str()),
        ("$$", None) => r"\$".to_owned(),
        (text, None) => regex_lite::escape(text),
    };
    let products = replacements
        .iter()
        .map(|to| PART.replace_all(to.trim_start_matches('/'), part));
    Regex::new(&format!("{start}(?:{}){end}", Vec::from_iter(products).join("|"))).ok()
}

/// A pattern for the text that the group with this number or name captures.
fn of_group(pattern: &str, wanted: &str) -> String {
    let (flags, ast) = (
        if pattern.starts_with(ANY_CASE) { "i" } else { "" },
        Parser::new().parse(pattern),
    );
    let (text, is_optional) = match ast.as_ref().map(|ast| find(ast, wanted)) {
        _ if wanted == "0" => (pattern.trim_start_matches(ANY_CASE), false),
        Ok(Some(group)) => {
            let span = group.ast.span();
            let is_optional = pattern[group.span.end.offset..].starts_with(['?', '*']);
            (&pattern[span.start.offset..span.end.offset], is_optional)
        }
        Ok(None) => ("", false),
        Err(_) => (".*", false),
    };
    let text = NAMED.replace_all(text.trim_start_matches('^').trim_end_matches('$'), "(");
    format!("(?{flags}:{text}){}", if is_optional { "?" } else { "" })
}

fn find<'a>(ast: &'a Ast, wanted: &str) -> Option<&'a Group> {
    let among = |all: &'a [Ast]| all.iter().find_map(|ast| find(ast, wanted));
    match ast {
        Ast::Group(group) => {
            let has_name = matches!(&group.kind, GroupKind::CaptureName { name, .. } if name.name == wanted);
            let has_number = group
                .capture_index()
                .is_some_and(|index| wanted.parse() == Ok(index));
            (has_name || has_number)
                .then_some(&**group)
                .or_else(|| find(&group.ast, wanted))
        }
        Ast::Repetition(repetition) => find(&repetition.ast, wanted),
        Ast::Concat(concat) => among(&concat.asts),
        Ast::Alternation(alternation) => among(&alternation.asts),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::names::RuleSettings;

    #[test]
    fn rule_produces_the_names_that_some_request_leads_to_and_no_others() {
        for (pattern, to, path, other) in [
            ("^[0-9a-f]+.cfg$", "/phone.cfg", "phone.cfg", "old/phone.cfg"),
            ("^(.*).cfg$", "models/$1.j2", "models/t46.j2", "models/t46.rom"),
            ("^(.*).cfg$", "${1}_menu", "lab_menu", "lab_menu.png"),
            ("[.]cfg$", ".cfg.j2", "lab/a.cfg.j2", "lab/a.cfg"),
            ("^menus/", "templates/", "templates/a", "menus/templates/a"),
            ("^(?<mac>[0-9a-f]{4}).cfg$", "$0", "00ff.cfg", "vmlinuz"),
            (
                "^(?<mac>[0-9a-f]{4}).cfg$",
                "$mac/$0",
                "00ff/00ff.cfg",
                "logo/logo.cfg",
            ),
            ("(?i)^sep([0-9a-f]+)$", "hosts/$1", "hosts/AB", "hosts/logo.png"),
            ("^menu(-[a-z]+)?$", "t$1", "t", "tools"),
            ("^menu.*", "${address}$$", "10.0.0.1$", "10.0.0.1$x"),
        ] {
            let rule = NameRule {
                pattern: pattern.parse().unwrap(),
                from: Vec::new(),
                users: Vec::new(),
                action: Action::Try(vec![to.to_owned()]),
                terms: RuleSettings::default(),
            };
            let products = of(&rule).unwrap();
            assert!(products.is_match(path) && !products.is_match(other), "{products}");
        }
    }
}
