//! Resolves `..` in requested names, as in PXELINUX's `KERNEL ../images/vmlinuz`.
//!
//! This happens before any rule, and a `..` that a rule produces is invalid. A client can therefore neither evade a
//! rule that denies a directory, nor leave a directory that a rule puts before its name.

use std::borrow::Cow;

use tftp_core::path::{FilePath, has_parent_segment, resolve_parents};

use super::Naming;
use crate::rules::names::Note;
use crate::rules::names::map_file::NameRequest;

impl Naming {
    /// The name to which the rules apply; `None` if it leads above the top directory. A name whose `..` the map file
    /// denies or removes stays as it is.
    pub(super) fn without_parents<'a>(
        &self,
        asked: NameRequest<'a>,
        is_file: &dyn Fn(&FilePath) -> bool,
        note: &mut Note<'_>,
    ) -> Option<Cow<'a, str>> {
        let is_left = |mapped: Cow<'_, str>| has_parent_segment(&mapped);
        if !has_parent_segment(asked.name) || !self.mapped(asked, is_file).is_ok_and(is_left) {
            return Some(asked.name.into());
        }
        let (old, resolved) = (asked.name.escape_debug(), resolve_parents(asked.name));
        match &resolved {
            Some(new) => note(format_args!("`{old}` is `{}`", new.escape_debug())),
            None => note(format_args!("`{old}` leads above the top directory")),
        }
        resolved.map(Cow::Owned)
    }
}

#[cfg(test)]
mod tests {
    use base::{Reloadable, TextInput};

    use super::super::tests::{resolved, rule, state};
    use super::*;
    use crate::rules::Uploads;
    use crate::rules::names::map_file::MapFile;
    use crate::rules::names::{Action, Login, Names, Resolution};

    fn with_map(text: &str) -> Naming {
        let input = TextInput::Memory {
            name: String::new(),
            text: text.into(),
        };
        let map_file = Reloadable::load("map file", vec![input], |all| MapFile::parse_bytes(&all[0]));
        Naming::new(Some(map_file.unwrap()), Names::default(), false)
    }

    #[test]
    fn parent_segments_evade_no_name_rule() {
        let rules = vec![
            rule("^keys/", Action::Refuse),
            rule("^pub-(.*)", Action::Try(vec!["public/$1".to_owned()])),
            rule("^x", Action::Try(vec!["public/.".to_owned()])),
        ];
        let naming = Naming::new(None, Names::new(rules), true);
        let state = state(&["keys/a", "open"]);
        assert_eq!(resolved(&naming, &state, "bios/../open").as_deref(), Some("open"));
        for name in [
            "bios/../keys/a",
            "KEYS/keys/../a",
            "pub-../keys/a",
            "x./keys/a",
            "../open",
        ] {
            assert_eq!(resolved(&naming, &state, name), None, "{name}");
        }
        let upload = |name| naming.of_upload(&Uploads::default(), name, [192, 0, 2, 7].into(), None);
        assert_eq!(upload("a/../b").unwrap().0, "b");
        assert_eq!(upload("a/../keys/b"), None);
    }

    #[test]
    fn parent_segments_evade_no_rule_of_the_map_file() {
        let state = state(&["secret", "public/a"]);
        for (map, name, expected) in [
            ("r ^ public/", "b/../a", Some("public/a")),
            ("r ^ public/", "../secret", None),
            ("a ^secret", "b/../secret", None),
            ("a~ ^public/", "public/../secret", None),
            (r"a \.\.", "b/../secret", None),
            (r"r ^\.\./ public/", "../a", Some("public/a")),
        ] {
            let file = resolved(&with_map(map), &state, name);
            assert_eq!(file.as_deref(), expected, "{map}: {name}");
        }
    }

    #[test]
    fn url_meets_the_rules_for_both_spellings_of_its_name() {
        let state = state(&["a", "new/a"]);
        for (map, expected) in [
            ("", Some("a")),
            ("a ^a", None),
            ("a ^/a", None),
            ("r ^a new/a", Some("new/a")),
            ("r ^/a new/a", Some("new/a")),
            ("r ^/ new/\nr ^a$ ./a", Some("new/a")),
        ] {
            for name in ["/a", "//a", "/b/../a"] {
                let asked = NameRequest::read(name, [192, 0, 2, 7].into(), true);
                let file = match with_map(map).resolve(&state, asked, &Login::default(), &[], &mut |_| {}) {
                    Resolution::File(path, _) => Some(path.to_string()),
                    _ => None,
                };
                assert_eq!(file.as_deref(), expected, "{map}: {name}");
            }
        }
    }

    #[test]
    fn end_options_of_boot_roms_are_ignored() {
        let name = base::bytes::escape(b"a\xff\xff");
        for naming in [Naming::default(), with_map("")] {
            assert_eq!(resolved(&naming, &state(&["a"]), &name).as_deref(), Some("a"));
        }
    }
}
