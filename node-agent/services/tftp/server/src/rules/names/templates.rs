//! Tells from the rules alone which files are templates and tables. Pure.

use tftp_core::path::FilePath;

use super::{Action, NameRule, Names};
use crate::rules::template::trial::Route;

/// The client of a rule that applies to all: an address for documentation (RFC 5737).
const ANY_CLIENT: [u8; 4] = [192, 0, 2, 1];

impl Names {
    /// Whether any rule renders templates.
    pub(crate) fn has_templates(&self) -> bool {
        self.template_rules().next().is_some()
    }

    /// The tables of all rules.
    pub(crate) fn tables(&self) -> impl Iterator<Item = &FilePath> {
        self.rules
            .iter()
            .flat_map(|rule| rule.terms.tables.iter().flatten())
    }

    /// The templates that a rule's `to` names in full.
    pub(crate) fn named_templates(&self) -> impl Iterator<Item = FilePath> {
        let names = self.template_rules().flat_map(|rule| match &rule.action {
            Action::Try(names) => names.as_slice(),
            Action::Keep | Action::Refuse => &[],
        });
        names
            .filter(|name| !name.contains('$'))
            .filter_map(|name| FilePath::try_new(name).ok())
    }

    /// Whether a rule can lead some request to `path` and render it. A capture group counts as any text.
    pub(crate) fn may_render(&self, path: &FilePath) -> bool {
        let path = path.as_str();
        self.template_rules().any(|rule| match &rule.action {
            Action::Keep => rule.pattern.is_match(path),
            Action::Try(names) => names
                .iter()
                .any(|to| may_produce(rule.pattern.as_str(), to, path)),
            Action::Refuse => false,
        })
    }

    /// The ways in which clients reach the template `path`, each with the tables that it then has.
    pub(crate) fn routes_to(&self, path: &FilePath) -> Vec<(Route, Vec<FilePath>)> {
        let path = path.as_str();
        let marks = |rule: &NameRule| rule.action == Action::Keep && rule.pattern.is_match(path);
        let route = |rule: &NameRule| {
            // The last rule that marks a template gives it its tables.
            let mut marking = self
                .template_rules()
                .filter(|other| std::ptr::eq(*other, rule) || marks(other));
            let route = Route {
                pattern: rule.pattern.as_str().to_owned(),
                name: marks(rule).then(|| path.to_owned()),
                client: rule
                    .from
                    .first()
                    .map_or(ANY_CLIENT.into(), |network| network.addr()),
            };
            Some((route, marking.next_back()?.terms.tables.clone()?))
        };
        let rewriting = self.rules.iter().filter(|rule| match &rule.action {
            Action::Try(names) => names
                .iter()
                .any(|to| may_produce(rule.pattern.as_str(), to, path)),
            Action::Keep | Action::Refuse => false,
        });
        let mut routes = Vec::from_iter(rewriting.filter_map(route));
        // A rule that rewrites to the template has the capture groups that it needs.
        if routes.is_empty() {
            routes.extend(self.template_rules().rfind(|rule| marks(rule)).and_then(route));
        }
        routes
    }

    fn template_rules(&self) -> impl DoubleEndedIterator<Item = &NameRule> {
        self.rules.iter().filter(|rule| rule.terms.tables.is_some())
    }
}

/// Whether `path` has the texts that come before the first placeholder of `to` and after its last. They need to be at
/// the ends of `path` only where `pattern` is anchored, since `to` replaces just the matched part of a name.
fn may_produce(pattern: &str, to: &str, path: &str) -> bool {
    let first = to.split('$').next().unwrap_or(to).trim_start_matches('/');
    let last = match to.rsplit_once('$') {
        None => first,
        Some((_, rest)) if rest.starts_with('{') => rest.split_once('}').map_or("", |(_, last)| last),
        Some((_, rest)) => rest.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || next == '_'),
    };
    let is_at_start = pattern.trim_start_matches("(?i)").starts_with('^');
    path.contains(first)
        && path.contains(last)
        && (!is_at_start || path.starts_with(first))
        && (!pattern.ends_with('$') || path.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_matches_the_paths_that_it_can_produce() {
        for (pattern, to, path, other) in [
            ("^[0-9a-f]+.cfg$", "/phone.cfg", "phone.cfg", "old/phone.cfg"),
            ("^(.*).cfg$", "models/$1.j2", "models/t46.j2", "models/t46.rom"),
            ("^(.*).cfg$", "${1}_menu", "lab_menu", "lab_menu.png"),
            ("[.]cfg$", ".cfg.j2", "lab/a.cfg.j2", "lab/a.cfg"),
            ("^menus/", "templates/", "templates/a", "menus/templates/a"),
        ] {
            assert!(may_produce(pattern, to, path), "{path}");
            assert!(!may_produce(pattern, to, other), "{other}");
        }
    }
}
