//! Read access control beyond single requests: write-only prefixes, uploads and edge caches.

use std::net::IpAddr;
use std::sync::Arc;

use tftp_core::path::FilePath;
use tftp_core::state::TftpState;

use super::Naming;
use crate::files::{Files, Sharing};

impl Naming {
    /// Hides the files under write-only upload prefixes from all clients. `uploads` yields each upload rule's prefix
    /// and its write-only flag. A prefix that a name rule denies entirely is write-only too.
    #[must_use]
    pub fn with_write_only<'a>(mut self, uploads: impl IntoIterator<Item = (&'a str, bool)>) -> Self {
        for (prefix, is_write_only) in uploads {
            if is_write_only || self.names.hides(prefix) {
                self.write_only.push(prefix.to_owned());
            }
        }
        self
    }

    /// `uploads` yields each upload rule's prefix, and whether all clients may read its files.
    #[must_use]
    pub fn with_public<'a>(mut self, uploads: impl IntoIterator<Item = (&'a str, bool)>) -> Self {
        self.uploads = uploads
            .into_iter()
            .map(|(prefix, is_public)| (prefix.to_owned(), is_public))
            .collect();
        self
    }

    /// The address of the only client that may read this file, if it is an upload that no rule makes public.
    pub(crate) fn only_reader(&self, state: &TftpState, path: &FilePath) -> Option<IpAddr> {
        state.sender(path).filter(|_| !self.is_public(path))
    }

    /// The rule with the longest prefix decides. Of several such rules, all must agree.
    fn is_public(&self, upload: &FilePath) -> bool {
        let covering = self
            .uploads
            .iter()
            .filter(|(prefix, _)| upload.as_str().starts_with(prefix));
        let deciding = covering.max_by_key(|(prefix, is_public)| (prefix.len(), !is_public));
        deciding.is_some_and(|(_, is_public)| *is_public)
    }

    pub(crate) fn is_write_only(&self, path: &FilePath) -> bool {
        let name = path.as_str();
        self.write_only.iter().any(|prefix| {
            name.starts_with(prefix)
                || self.ignores_case && name.to_lowercase().starts_with(&prefix.to_lowercase())
        }) || self.guards_of(path).any(|guard| guard.is_write_only(path))
    }

    /// Whether any rule can keep a client from a file.
    fn has_access_rules(&self) -> bool {
        self.map_file.is_some()
            || self.names.restrict()
            || !self.write_only.is_empty()
            || !self.guards.is_empty()
    }

    /// Withholds from edge caches the files that they must not serve. Call this before `files` serves peers or connects
    /// to an upstream group, and again when the rules change.
    pub fn restrict_caches(self: &Arc<Self>, files: &Files) {
        let (naming, of_uploads) = (self.clone(), self.clone());
        files.share(Sharing {
            has_rules: self.has_access_rules(),
            is_public: Box::new(move |path| of_uploads.is_public(path)),
            // An edge cache with its own access rules enforces them itself. It also needs the tables that clients
            // may not read, to render its templates.
            withholds: Box::new(move |path, cache_has_rules| {
                let mut sets = naming.guards_of(path).chain([&*naming]);
                naming.is_write_only(path)
                    || !cache_has_rules && sets.any(|set| set.names.refuse_to_all(path))
            }),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{resolved, rule, state};
    use super::*;
    use crate::rules::names::map_file::NameRequest;
    use crate::rules::names::{Action, Login, NameRule, Names, Resolution};
    use crate::rules::{UploadRule, Uploads};

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

    fn to(pattern: &str, names: &[&str]) -> NameRule {
        rule(
            pattern,
            Action::Try(names.iter().map(|name| (*name).to_owned()).collect()),
        )
    }

    fn refuse_from(pattern: &str, network: &str) -> NameRule {
        NameRule {
            from: vec![network.parse().unwrap()],
            ..rule(pattern, Action::Refuse)
        }
    }

    #[test]
    fn no_name_leads_to_a_write_only_file() {
        let rules = vec![to("^mine$", &["BACKUP/a"]), to("^any$", &["backup/a", "open"])];
        let naming =
            Naming::new(None, Names::new(rules), true).with_write_only([("backup/", true), ("o", false)]);
        let state = state(&["backup/a", "open"]);
        for name in [
            "backup/a",
            "\\Backup\\A",
            "bac\u{212a}up/a",
            "mine",
            "backup/absent",
        ] {
            let asked = NameRequest::read(name, CLIENT, false);
            assert_eq!(
                naming.resolve(&state, asked, &Login::default(), &[], &mut |_| {}),
                Resolution::Refused,
                "{name}"
            );
        }
        assert_eq!(resolved(&naming, &state, "any").as_deref(), Some("open"));
    }

    #[test]
    fn upload_is_public_only_if_all_rules_with_its_longest_prefix_say_so() {
        let rules = [
            ("a/", true),
            ("a/b/", false),
            ("c/", true),
            ("c/", false),
            ("c/", true),
        ];
        let naming = Naming::default().with_public(rules);
        let is_public = |name| naming.is_public(&FilePath::try_new(name).unwrap());
        assert_eq!(
            ["a/x", "a/b/x", "c/x", "x"].map(is_public),
            [true, false, false, false]
        );
    }

    #[test]
    fn no_name_leads_to_a_table_or_to_the_source_of_a_template() {
        let mut phones = to("^[0-9a-f]{4}$", &["hosts/$0", "Phone.cfg"]);
        phones.terms.tables = Some(vec![FilePath::try_new("phones.csv").unwrap()]);
        let mut of_lab = refuse_from("^menu$", "10.0.0.0/8");
        (of_lab.action, of_lab.terms.tables) = (Action::Keep, Some(Vec::new()));
        let rules = vec![
            phones,
            of_lab,
            to("^any/", &[""]),
            to("^hosts/", &["site/hosts/"]),
        ];
        let naming = Naming::new(None, Names::new(rules), true);
        let state = state(&[
            "phone.cfg",
            "phones.csv",
            "menu",
            "site/hosts/00aa",
            "site/hosts/logo",
        ]);
        for name in [
            "phone.cfg",
            "PHONES.csv",
            "any/phones.csv",
            "any/phone.cfg",
            "menu",
            "hosts/00aa",
        ] {
            assert_eq!(resolved(&naming, &state, name), None, "{name}");
        }
        for (name, file) in [
            ("00aa", "site/hosts/00aa"),
            ("00bb", "phone.cfg"),
            ("hosts/logo", "site/hosts/logo"),
        ] {
            assert_eq!(resolved(&naming, &state, name).as_deref(), Some(file));
        }
    }

    #[test]
    fn no_spelling_of_a_name_evades_its_users() {
        let rules = vec![
            to("^old/", &["phones/"]),
            NameRule {
                users: vec!["$mac".to_owned(), "admin".to_owned()],
                ..rule("^phones/(?<mac>[^.]+)", Action::Keep)
            },
        ];
        let naming = Naming::new(None, Names::new(rules), true);
        let state = state(&["phones/aa.cfg", "phones/*.cfg"]);
        let gets = |name, login: Login| {
            let asked = NameRequest::read(name, CLIENT, false);
            let named = naming.resolve(&state, asked, &login, &[], &mut |_| {});
            assert_eq!(named == Resolution::Refused, login.is_insufficient(), "{name}");
            matches!(named, Resolution::File(..))
        };
        for name in [
            "phones/aa.cfg",
            "/PHONES\\AA.cfg",
            "x/../phones/aa.cfg",
            "old/aa.cfg",
        ] {
            let logins = [
                Login::default(),
                Login::of("bb"),
                Login::of("AA"),
                Login::of("admin"),
            ];
            assert_eq!(
                logins.map(|login| gets(name, login)),
                [false, false, true, true],
                "{name}"
            );
        }
        assert!(
            !gets("phones/*.cfg", Login::of("bb")),
            "only the rule can say `*`"
        );
        assert!(
            naming
                .names
                .refuse_to_all(&FilePath::try_new("phones/aa.cfg").unwrap())
        );
    }

    #[test]
    fn refusal_stops_uploads_unless_it_would_stop_all_of_their_rule() {
        let refuse = |pattern| rule(pattern, Action::Refuse);
        for (rules, prefix, is_taken) in [
            (vec![refuse("^backup/")], "backup/", true),
            (
                vec![to("^srv/", &[""]), refuse("^(keys|backup)/")],
                "backup/",
                true,
            ),
            (vec![refuse("^backup/")], "", false),
            (vec![refuse("^backup/a")], "backup/", false),
            (vec![refuse("^[^.]*$")], "backup/", false),
            (vec![refuse("^backup/"), refuse("a$")], "backup/", false),
            (vec![refuse_from("^backup/", "192.0.2.0/24")], "backup/", false),
            (
                vec![refuse("^backup/"), to("^own/", &["backup/${address}/"])],
                "backup/",
                false,
            ),
        ] {
            let case = format!("{rules:?}, {prefix}");
            let uploads = Uploads {
                rules: vec![UploadRule {
                    prefix: prefix.to_owned(),
                    overwrite: true,
                    from: Vec::new(),
                    leader_only: false,
                }],
                bytes_max: 1,
            };
            let naming = Naming::new(None, Names::new(rules), false);
            assert_eq!(
                naming.of_upload(&uploads, "backup/a", CLIENT, None).is_some(),
                is_taken,
                "{case}"
            );
        }
    }
}
