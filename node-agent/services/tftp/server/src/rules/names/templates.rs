//! Tells from the rules alone which files are templates and tables. Pure.

use tftp_core::path::FilePath;

use super::{Action, NameRule, Names, RuleSettings};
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

    /// Whether a rule can lead some request to `path` and render it.
    pub(crate) fn may_render(&self, path: &FilePath) -> bool {
        (0..self.rules.len()).any(|rule| self.renders(rule, path.as_str()))
    }

    /// Whether the rule with this index can lead some request to `name` and render it.
    pub(super) fn renders(&self, rule: usize, name: &str) -> bool {
        self.rules[rule].terms.tables.is_some() && self.produces(rule, name)
    }

    fn produces(&self, rule: usize, name: &str) -> bool {
        self.products[rule]
            .as_ref()
            .is_some_and(|products| products.is_match(name))
    }

    /// Whether sending `path` under these `terms` would show a table, or a template that is not rendered.
    pub(crate) fn would_expose(&self, path: &FilePath, terms: &RuleSettings, ignores_case: bool) -> bool {
        let is_same = |named: FilePath| named.as_str().to_lowercase() == path.as_str().to_lowercase();
        let is_template = || {
            terms.names_template
                || self.may_render(path)
                || ignores_case && self.named_templates().any(is_same)
        };
        self.tables().any(|table| table == path) || terms.tables.is_none() && is_template()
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
        let rewriting = self.rules.iter().enumerate().filter_map(|(index, rule)| {
            (rule.action != Action::Keep && self.produces(index, path)).then_some(rule)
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
