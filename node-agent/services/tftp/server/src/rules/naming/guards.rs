//! Further sets of rules that must all allow a download: a restored group's former rules, or the group's rules on an edge
//! cache that has its own. They only refuse; the resolver's own rules choose the file.

use tftp_core::path::FilePath;

use super::{Lookup, Naming};
use crate::rules::names::map_file::NameRequest;
use crate::rules::names::{Login, Resolution};

/// A name for which no rule is written. Rules that lead it elsewhere do so with all names.
const ANY_NAME: &str = "q+9~_z";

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
}

impl Lookup<'_> {
    /// Whether each further set of rules for `path` lets the request have that file, which `is_plain` unless it is rendered.
    pub(super) fn guards_allow(&mut self, asked: NameRequest<'_>, path: &FilePath, is_plain: bool) -> bool {
        let Self { naming, login, .. } = *self;
        naming.guards.iter().enumerate().all(|(index, (prefix, guard))| {
            let own = login.of_guards.get(index).and_then(Option::as_ref);
            !path.as_str().starts_with(prefix)
                || self.allows((guard, own.unwrap_or(login)), asked, path, is_plain)
        })
    }

    /// Whether a guard's rules let a request have the file `path`. They do if they lead the request to that file themselves,
    /// or refuse neither the request nor the file's own name. Rules that confine clients must lead that name, or an end of
    /// it, to the file. Rules that render the file refuse its source.
    fn allows(
        &mut self,
        (guard, login): (&Naming, &Login),
        asked: NameRequest<'_>,
        path: &FilePath,
        is_plain: bool,
    ) -> bool {
        let (state, note) = (self.state, &mut *self.note);
        note(format_args!(
            "the former rules, or those of an edge cache's group, also apply"
        ));
        let mut resolve =
            |name: &str| match guard.resolve(state, NameRequest { name, ..asked }, login, &[], note) {
                Resolution::File(own, terms) if is_plain && own == *path && terms.tables.is_some() => {
                    Resolution::Refused
                }
                named => named,
            };
        let leads_to = |named: &Resolution, name: &str| matches!(named, Resolution::File(own, _) | Resolution::Missing(Some(own)) if own.as_str() == name);
        match resolve(asked.name) {
            Resolution::Refused => return false,
            named if leads_to(&named, path.as_str()) => return true,
            _ => {}
        }
        // A map file sees names as sent, with or without a leading slash.
        let by_own_name = [resolve(path.as_str()), resolve(&format!("/{path}"))];
        if by_own_name.contains(&Resolution::Refused) {
            return false;
        }
        let any = resolve(ANY_NAME);
        let mut ends = path
            .as_str()
            .match_indices('/')
            .map(|(at, _)| &path.as_str()[at + 1..]);
        by_own_name.iter().all(|named| leads_to(named, path.as_str()))
            || !guard.names.confine() && (any == Resolution::Refused || leads_to(&any, ANY_NAME))
            || ends.any(|end| leads_to(&resolve(end), path.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{resolved, rule, state};
    use super::*;
    use crate::rules::names::{Action, NameRule, Names};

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
        let (into_keys, into_other) = (
            &rule("^", Action::Try(vec!["keys/".to_owned()])),
            &rule("^", Action::Try(vec!["other/".to_owned()])),
        );
        let state = state(&["keys/a", "open"]);
        for (own, guard, prefix, served) in [
            (&[][..], &[refuse][..], "", "open"),
            (&[other], &[refuse], "", ""),
            (&[], &[into_keys], "", "keys/a KEYS/A"),
            (&[alias], &[into_other], "", ""),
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

    #[test]
    fn source_of_a_template_is_refused_if_the_other_set_renders_it() {
        let mut renders = rule("^t", Action::Keep);
        renders.terms.tables = Some(Vec::new());
        let state = state(&["t"]);
        for (own, is_served) in [(&[][..], false), (&[&renders], true)] {
            let naming = rules(own, false).with_guard("", rules(&[&renders], false));
            assert_eq!(resolved(&naming, &state, "t").is_some(), is_served);
        }
    }
}
