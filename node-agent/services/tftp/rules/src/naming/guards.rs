//! Further sets of rules that must all allow a download: a restored group's former rules, or the group's rules on an edge
//! cache that has its own. They only refuse; the resolver's own rules choose the file.

use std::fmt;

use tftp_files::path::FilePath;
use tftp_files::state::TftpState;

use super::Naming;
use crate::names::map_file::NameRequest;
use crate::names::{Login, Resolution};

impl Naming {
    /// Serves a file whose path has `prefix` only if `rules` allow it too.
    #[must_use]
    pub fn with_guard(mut self, prefix: &str, rules: Self) -> Self {
        self.guards.push((prefix.to_owned(), rules));
        self
    }

    /// Verifies a password, for each set of rules by its own users file. A wrong one counts as none, because phones send
    /// theirs for public files too.
    #[must_use]
    pub fn log_in(&self, user: &str, password: &[u8]) -> Login {
        let by_users_of = |rules: &Self| {
            let is_known = rules.users.as_ref()?.read(|users| users.verify(user, password));
            Some(if is_known {
                Login::of(user)
            } else {
                Login::default()
            })
        };
        let mut login = by_users_of(self).unwrap_or_default();
        login.of_guards = self.guards.iter().map(|(_, guard)| by_users_of(guard)).collect();
        login
    }

    /// The further sets of rules.
    pub fn guards(&self) -> impl Iterator<Item = &Self> {
        self.guards.iter().map(|(_, guard)| guard)
    }

    pub(super) fn guards_of<'a>(&'a self, path: &'a FilePath) -> impl Iterator<Item = &'a Self> {
        let guards = self.guards.iter();
        guards.filter_map(|(prefix, rules)| path.as_str().starts_with(prefix).then_some(rules))
    }

    /// Whether each further set of rules for `path` lets the request have that file.
    pub(super) fn guards_allow(
        &self,
        state: &TftpState,
        (asked, login): (NameRequest<'_>, &Login),
        path: &FilePath,
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> bool {
        self.guards.iter().enumerate().all(|(index, (prefix, guard))| {
            let login = login
                .of_guards
                .get(index)
                .and_then(Option::as_ref)
                .unwrap_or(login);
            !path.as_str().starts_with(prefix) || guard.allows(state, (asked, login), path, note)
        })
    }

    /// Whether these rules let a request have the file `path`. They do if they lead the request to that file themselves,
    /// or refuse neither the request nor the file's own name. Rules that confine clients refuse a name by rewriting it.
    fn allows(
        &self,
        state: &TftpState,
        (asked, login): (NameRequest<'_>, &Login),
        path: &FilePath,
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> bool {
        note(format_args!(
            "the former rules, or those of an edge cache's group, also apply"
        ));
        match self.resolve_as(state, asked, login, note) {
            Resolution::Refused => false,
            Resolution::File(own, _) | Resolution::Missing(Some(own)) if own == *path => true,
            // A map file sees names as sent, with or without a leading slash.
            _ => [path.to_string(), format!("/{path}")].iter().all(|name| {
                match self.resolve_as(state, NameRequest { name, ..asked }, login, note) {
                    Resolution::Refused => false,
                    Resolution::File(own, _) | Resolution::Missing(Some(own)) if own == *path => true,
                    Resolution::File(..) | Resolution::Missing(_) => !self.names.confine(),
                }
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{resolved, rule, state};
    use super::*;
    use crate::names::{Action, NameRule, Names};

    fn rules(rules: &[&NameRule], ignores_case: bool) -> Naming {
        Naming::new(
            None,
            Names::new(rules.iter().copied().cloned().collect()),
            ignores_case,
        )
    }

    #[test]
    fn file_is_served_only_if_both_sets_of_rules_allow_it() {
        let (refuse, other) = (&rule("^keys/", Action::Refuse), &rule("^open", Action::Refuse));
        let alias = &rule("^mine$", Action::Try(vec!["keys/a".to_owned()]));
        let confine = &rule("^keys/.*", Action::Try(vec!["keys/${address}".to_owned()]));
        let state = state(&["keys/a", "open"]);
        for (own, guard, prefix, served) in [
            (&[][..], &[refuse][..], "", "open"),
            (&[other], &[refuse], "", ""),
            (&[alias], &[confine], "", "open"),
            (&[alias], &[refuse], "", "open"),
            (&[alias], &[alias, refuse], "", "open"),
            (&[alias], &[refuse, alias], "", "open mine"),
            (&[], &[refuse, other], "open", "keys/a KEYS/A"),
        ] {
            let naming = rules(own, true).with_guard(prefix, rules(guard, false));
            let names = ["keys/a", "KEYS/A", "open", "mine"].into_iter();
            let found = Vec::from_iter(names.filter(|name| resolved(&naming, &state, name).is_some()));
            assert_eq!(found.join(" "), served, "{own:?}, {guard:?}");
        }
    }
}
