//! Resolves requested names to the group's files, using the map file and the name rules.

mod access;
mod guards;
mod parents;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;

use base::Reloadable;
use tftp_core::packet::REQUEST_BYTES_MAX;
use tftp_core::path::{FilePath, without_end_option};
use tftp_core::state::TftpState;

use super::Uploads;
use super::boot::WebPort;
use super::memory::ResponseMemory;
use super::templates::Templates;
use super::users::Users;
use crate::boot::route::{attached_names, is_template_source, route};
use crate::rules::names::map_file::{MapFile, NameRequest, RemapError};
use crate::rules::names::{Login, Names, Note, Resolution, RuleSettings};

/// Maps the names that clients request to files.
#[derive(Debug, Default)]
pub struct Naming {
    /// The tftpd-hpa map file. It applies before the name rules, and sees names exactly as clients send them.
    pub map_file: Option<Reloadable<MapFile>>,
    /// The name rules.
    pub names: Names,
    /// Whether to fall back to a case-insensitive match when no file has the exact name. If several files match, the
    /// alphabetically first one wins.
    pub ignores_case: bool,
    /// The users who can log in over HTTP.
    pub users: Option<Reloadable<Users>>,
    /// Prefixes of the files that no client may read.
    write_only: Vec<String>,
    /// The prefix of each upload rule, and whether all clients may read its files.
    uploads: Vec<(String, bool)>,
    /// Further rules that must allow a download, each with the prefix of its files.
    guards: Vec<(String, Self)>,
    /// Renders the templates that the rules select.
    pub templates: Templates,
    /// The memory budget of rendered templates and listings.
    pub memory: ResponseMemory,
    /// The group's HTTP port, if it has one.
    pub web: Option<WebPort>,
}

/// What stays the same while one set of rules resolves the names of one download.
struct Lookup<'a> {
    naming: &'a Naming,
    state: &'a TftpState,
    login: &'a Login,
    /// The templates that count as missing.
    declined: &'a [FilePath],
    note: &'a mut Note<'a>,
}

impl Naming {
    /// Creates a resolver without write-only prefixes that renders templates in threads.
    #[must_use]
    pub fn new(map_file: Option<Reloadable<MapFile>>, names: Names, ignores_case: bool) -> Self {
        Self {
            map_file,
            names,
            ignores_case,
            ..Self::default()
        }
    }

    /// Renders templates in child processes, with limits on their memory and CPU time. `command` must start a binary
    /// that calls [`render_templates`](crate::rules::render_templates). By default templates are rendered in threads, where
    /// one with a self-referential value crashes the whole process.
    #[must_use]
    pub fn with_template_workers(mut self, command: fn() -> std::process::Command) -> Self {
        self.templates.pool.command = Some(command);
        self
    }

    /// Resolves a download to a file, as if the templates that have `declined` it did not exist.
    pub fn resolve(
        &self,
        state: &TftpState,
        mut asked: NameRequest<'_>,
        login: &Login,
        declined: &[FilePath],
        note: &mut Note<'_>,
    ) -> Resolution {
        // A dual-stack socket reports IPv4 clients as IPv4-mapped IPv6 addresses.
        asked.client = asked.client.to_canonical();
        let mut lookup = Lookup {
            naming: self,
            state,
            login,
            declined,
            note,
        };
        let named = lookup.by_own_rules(asked);
        let is_allowed = match &named {
            Resolution::File(path, terms) => {
                lookup.may_read(asked.client, path)
                    && lookup.guards_allow(asked, path, terms.tables.is_none())
            }
            Resolution::Missing(Some(path)) => lookup.guards_allow(asked, path, false),
            Resolution::Missing(None) | Resolution::Refused => true,
        };
        if is_allowed { named } else { Resolution::Refused }
    }

    /// Resolves the name under which an upload is stored: the first name that the rules produce. Also returns the
    /// rules' settings. Returns `None` if the rules deny the name, or rewrite it to a template, because one client's
    /// upload must not replace a shared template. Only an HTTP client has a `login`.
    pub fn of_upload(
        &self,
        uploads: &Uploads,
        name: &str,
        client: IpAddr,
        login: Option<&Login>,
    ) -> Option<(String, RuleSettings)> {
        let mut asked = NameRequest::read(name, client.to_canonical(), login.is_some());
        asked.writes = true;
        // A name that leads outside stays as it is, and the caller reports it as invalid.
        let inside = self.without_parents(asked, &|_| false, &mut |_| {});
        asked.name = inside.as_deref().unwrap_or(name);
        let mapped = self.mapped(asked, &|_| false).ok()?;
        let (name, anonymous) = (without_end_option(&mapped), Login::default());
        let Ok(own) = FilePath::try_new(name) else {
            // The caller validates the name next and reports the reason.
            return Some((name.to_owned(), RuleSettings::default()));
        };
        let (client, any) = ((asked.client, login.unwrap_or(&anonymous)), |path: &FilePath| {
            Some(path.clone())
        });
        match self.names.resolve(name, client, Some(uploads), &any, &mut |_| {}) {
            Resolution::File(path, terms) if terms.tables.is_none() || path == own => {
                Some((path.as_str().to_owned(), terms))
            }
            _ => None,
        }
    }

    /// Looks up the file `path`, case-insensitively if `ignores_case` is set.
    pub fn find(&self, state: &TftpState, path: &FilePath) -> Option<FilePath> {
        match state.lookup(path) {
            Some(_) => Some(path.clone()),
            None if self.ignores_case => state.find_ignoring_case(path).cloned(),
            None => None,
        }
    }

    /// The name that the map file makes of a request. `is_file` reports whether a file exists.
    fn mapped<'a>(
        &self,
        asked: NameRequest<'a>,
        is_file: &dyn Fn(&FilePath) -> bool,
    ) -> Result<Cow<'a, str>, RemapError> {
        let is_file = |name: &str| FilePath::try_new(name).is_ok_and(|path| is_file(&path));
        match &self.map_file {
            Some(file) => file.read(|rules| rules.apply(asked, &is_file)).map(Cow::Owned),
            None => Ok(asked.name.into()),
        }
    }
}

impl Lookup<'_> {
    /// Whether `client` may read the file, which may be another's upload.
    fn may_read(&mut self, client: IpAddr, path: &FilePath) -> bool {
        let sender = self.naming.only_reader(self.state, path);
        if sender.is_some_and(|sender| sender != client) {
            (self.note)(format_args!(
                "another address has uploaded `{path}`, and its upload rule is not `public`"
            ));
            return false;
        }
        true
    }

    fn by_own_rules(&mut self, asked: NameRequest<'_>) -> Resolution {
        let Self { naming, state, .. } = *self;
        if asked.name.len() > REQUEST_BYTES_MAX {
            (self.note)(format_args!(
                "the name is too long: the limit is {REQUEST_BYTES_MAX} bytes"
            ));
            return Resolution::Missing(None);
        }
        let is_file = |path: &FilePath| {
            naming
                .find(state, path)
                .is_some_and(|found| !naming.is_write_only(&found))
        };
        let Some(name) = &naming.without_parents(asked, &is_file, self.note) else {
            return Resolution::Missing(None);
        };
        let named = self.routed(NameRequest { name, ..asked });
        let Resolution::File(path, terms) = &named else {
            return named;
        };
        if terms.generated.is_none() && is_template_source(state, path.as_str()) {
            (self.note)(format_args!("`{path}` is the source of a profile's template"));
            return Resolution::Refused;
        }
        if terms.generated.is_none() && naming.names.would_expose(path, terms, naming.ignores_case) {
            (self.note)(format_args!(
                "`{path}` is a table or the source of a template, which only a token may read"
            ));
            return Resolution::Refused;
        }
        // A profile's attached file is stored under its hash, but rules name it as machines request it. No template has
        // declined such a name.
        self.declined = &[];
        for name in &attached_names(state, path.as_str()) {
            (self.note)(format_args!(
                "the rules for the attached file `{name}` also apply"
            ));
            if self.file(NameRequest { name, ..asked }, true) == Resolution::Refused {
                return Resolution::Refused;
            }
        }
        named
    }

    /// Resolves a name that may be one of network boot.
    fn routed(&mut self, asked: NameRequest<'_>) -> Resolution {
        let Some(route) = route(self.state, asked.name) else {
            return self.file(asked, false);
        };
        let (name, shown) = (route.name.as_str(), route.name.escape_debug());
        (self.note)(format_args!("for network boot, the name means `{shown}`"));
        let mut named = self.file(NameRequest { name, ..asked }, route.generated.is_some());
        if let Resolution::File(path, terms) = &mut named {
            // A rule's fallback for all names must not tell a machine that its one-time boot is recorded.
            let generated = route
                .generated
                .filter(|generated| path.as_str() == name || generated.is_verdict());
            terms.generated = generated.map(Box::new);
        }
        named
    }

    /// Applies the rules to a name. If it `is_virtual`, a file of that name counts as existing.
    fn file(&mut self, asked: NameRequest<'_>, is_virtual: bool) -> Resolution {
        let Self {
            naming,
            state,
            declined,
            ..
        } = *self;
        let is_folded = Cell::new(false);
        let (write_only, missed) = (RefCell::new(None), RefCell::new(Vec::new()));
        let find = |path: &FilePath| {
            // Check before the lookup, so that the response does not reveal whether the file exists.
            if naming.is_write_only(path) {
                write_only.replace(Some(path.clone()));
                return None;
            }
            let found = (is_virtual && asked.name == path.as_str()).then(|| path.clone());
            let found = found.or_else(|| naming.find(state, path));
            missed.borrow_mut().extend(found.is_none().then(|| path.clone()));
            let found = found.filter(|found| !naming.is_write_only(found) && !declined.contains(found));
            found.inspect(|found| is_folded.set(found != path))
        };
        let mut named = self.apply_rules(asked, &find);
        if let Resolution::File(_, terms) = &mut named {
            terms.missed = missed.take();
        }
        if let Some(path) = write_only.take() {
            (self.note)(format_args!(
                "`{path}` is write-only, so it is treated as missing even if it exists"
            ));
            if matches!(named, Resolution::Missing(_)) {
                return Resolution::Refused;
            }
        }
        let (file, terms) = match named {
            Resolution::File(file, terms) if is_folded.get() => (file, terms),
            // An edge cache would take the name of a template that has declined for a cache miss.
            Resolution::Missing(Some(first)) if declined.contains(&first) => {
                return Resolution::Missing(None);
            }
            named => return named,
        };
        // Patterns are case-sensitive. Apply the rules to the file's real spelling too, so that a different case cannot
        // bypass a denial or expose a template's source.
        let name = &spelled_like(asked.name, &file);
        if name == asked.name {
            return Resolution::File(file, terms);
        }
        let shown = name.escape_debug();
        (self.note)(format_args!(
            "the rules for the actual spelling `{shown}` also apply"
        ));
        match self.apply_rules(NameRequest { name, ..asked }, &find) {
            Resolution::Refused => Resolution::Refused,
            Resolution::File(same, own) if same == file && own.tables.is_some() && terms.tables.is_none() => {
                Resolution::File(file, own)
            }
            Resolution::File(..) | Resolution::Missing(_) => Resolution::File(file, terms),
        }
    }

    fn apply_rules(
        &mut self,
        asked: NameRequest<'_>,
        find: &dyn Fn(&FilePath) -> Option<FilePath>,
    ) -> Resolution {
        let old = asked.name.escape_debug();
        let name = match self.naming.mapped(asked, &|path| find(path).is_some()) {
            Ok(name) => name,
            Err(refused) => {
                (self.note)(format_args!("`{old}`: {refused}"));
                return Resolution::Refused;
            }
        };
        if self.naming.map_file.is_some() {
            let new = name.escape_debug();
            (self.note)(format_args!("the map file rewrites `{old}` to `{new}`"));
        }
        let (names, client) = (&self.naming.names, (asked.client, self.login));
        names.resolve(without_end_option(&name), client, None, find, self.note)
    }
}

/// Rewrites each word of the requested `name` in the letter case that it has in the stored path `file`. Rules may have
/// added or removed words, usually at the start, so words are paired from the end.
fn spelled_like(name: &str, file: &FilePath) -> String {
    let is_gap = |character: char| {
        character.is_ascii() && !character.is_ascii_alphanumeric()
            || base::bytes::escaped_byte(character).is_some()
    };
    let mut unpaired: Vec<&str> = file.as_str().split(is_gap).collect();
    let mut spelled = String::new();
    for part in name.split_inclusive(is_gap).rev() {
        let word = part.trim_end_matches(is_gap);
        let lower = word.to_lowercase();
        let pair = unpaired.iter().rposition(|own| own.to_lowercase() == lower);
        spelled.insert_str(0, &part[word.len()..]);
        spelled.insert_str(0, pair.map_or(word, |position| unpaired.remove(position)));
    }
    spelled
}

#[cfg(test)]
mod tests {
    use replication::{LogTime, State as _};

    use super::*;
    use crate::rules::names::{Action, NameRule};
    use tftp_core::state::{Command, ContentHash, NewFile};

    pub(super) fn state(names: &[&str]) -> TftpState {
        let mut state = TftpState::default();
        for (index, name) in (1..).zip(names) {
            let file = NewFile {
                path: FilePath::try_new(name).unwrap(),
                content: ContentHash([1; 32]),
                size: 1,
            };
            let put = Command::PutNew {
                file,
                limits: tftp_core::state::FileLimits {
                    files_max: 9,
                    content_bytes_max: 9,
                },
            };
            state.apply(LogTime { unix_ms: 1, index }, put);
        }
        state
    }

    pub(super) fn resolved(naming: &Naming, state: &TftpState, name: &str) -> Option<String> {
        let asked = NameRequest::read(name, [192, 0, 2, 7].into(), false);
        match naming.resolve(state, asked, &Login::default(), &[], &mut |_| {}) {
            Resolution::File(path, _) => Some(path.to_string()),
            _ => None,
        }
    }

    #[test]
    fn edge_cache_serves_no_fallback_for_a_file_that_its_group_has() {
        let candidates = Action::Try(["site", "host", "default"].map(str::to_owned).into());
        let naming = Naming::new(None, Names::new(vec![rule("^menu$", candidates)]), false);
        let asked = NameRequest::read("menu", [192, 0, 2, 7].into(), false);
        let beside = |upstream: &str| {
            let named = naming.resolve(&state(&["default"]), asked, &Login::default(), &[], &mut |_| {});
            named.unless_uncached(|path| path.as_str() == upstream)
        };
        assert_eq!(
            beside("host"),
            Resolution::Missing(FilePath::try_new("host").ok())
        );
        assert!(matches!(beside("other"), Resolution::File(..)));
    }

    #[test]
    fn rule_on_an_attached_file_refuses_each_of_its_names_and_a_fallback_confirms_no_boot() {
        use crate::boot::inventory::{Attachment, Change, Loader, Profile, Start};

        let mut state = state(&["quorate-boot/profiles/p/1-key", "fallback"]);
        let key = Attachment {
            stored: "1-key".to_owned(),
            is_template: false,
        };
        let profile = Profile {
            loader: Loader::Ipxe,
            start: Start::Nothing,
            files: [("key".to_owned(), key)].into(),
            is_unnamed: false,
        };
        let put = Command::Boot(Box::new(Change::PutProfile("p".parse().unwrap(), profile)));
        state.apply(LogTime { unix_ms: 1, index: 9 }, put);
        let refusing = Naming::new(None, Names::new(vec![rule("/p/key$", Action::Refuse)]), false);
        for name in [
            "profiles/p/key",
            "profiles/p/1-key",
            "for/525400000001__/profiles/p/key",
        ] {
            let name = format!("quorate-boot/{name}");
            assert!(resolved(&Naming::default(), &state, &name).is_some(), "{name}");
            assert_eq!(resolved(&refusing, &state, &name), None, "{name}");
        }
        let asked = NameRequest::read(
            "quorate-boot/booted/mac-525400000001",
            [192, 0, 2, 7].into(),
            false,
        );
        let all = rule("^.*$", Action::Try(vec!["fallback".to_owned()]));
        let named = Naming::new(None, Names::new(vec![all]), false).resolve(
            &state,
            asked,
            &Login::default(),
            &[],
            &mut |_| {},
        );
        assert!(matches!(named, Resolution::File(_, terms) if terms.generated.is_some()));
    }

    #[test]
    fn letter_case_counts_only_where_it_must() {
        let folding = Naming::new(None, Names::default(), true);
        let before = state(&["Boot/BCD"]);
        let after = state(&["Boot/BCD", "boot/bcd"]);
        assert_eq!(
            resolved(&folding, &before, "\\BOOT\\bcd").as_deref(),
            Some("Boot/BCD")
        );
        assert_eq!(
            resolved(&folding, &after, "boot/bcd").as_deref(),
            Some("boot/bcd")
        );
        assert_eq!(
            resolved(&folding, &after, "boot/Bcd").as_deref(),
            Some("Boot/BCD")
        );
        assert_eq!(resolved(&Naming::default(), &before, "boot/bcd"), None);
    }

    #[test]
    fn another_letter_case_gets_no_file_that_is_refused() {
        let rules = vec![
            rule("^(keys|Ärger)/", Action::Refuse),
            rule("^mine$", Action::Try(vec!["KEYS/a".to_owned()])),
            rule("^", Action::Try(vec!["site/".to_owned()])),
        ];
        let naming = Naming::new(None, Names::new(rules), true);
        let state = state(&["site/keys/a", "site/keys/KEYS", "site/Ärger/a", "site/open"]);
        // U+212A is the Kelvin sign, whose lower case is `k`.
        for name in [
            "keys/a",
            "KEYS/a",
            "\\./Keys\\A",
            "\u{212a}eys/a",
            "KEYS/keys",
            "ärger/a",
        ] {
            assert_eq!(resolved(&naming, &state, name), None, "{name}");
        }
        assert_eq!(resolved(&naming, &state, "OPEN").as_deref(), Some("site/open"));
        assert_eq!(resolved(&naming, &state, "mine").as_deref(), Some("site/keys/a"));
    }

    #[test]
    fn a_template_is_filled_in_whatever_the_letter_case() {
        let mut template = rule("^menu$", Action::Keep);
        template.terms.tables = Some(Vec::new());
        let naming = Naming::new(None, Names::new(vec![template]), true);
        let asked = NameRequest::read("MENU", [192, 0, 2, 7].into(), false);
        let named = naming.resolve(&state(&["menu"]), asked, &Login::default(), &[], &mut |_| {});
        assert!(matches!(named, Resolution::File(_, terms) if terms.tables.is_some()));
    }

    #[test]
    fn clients_of_a_socket_for_both_families_are_known_by_their_own_address() {
        let rule = NameRule {
            pattern: "$".parse().unwrap(),
            from: vec!["192.0.2.0/24".parse().unwrap()],
            users: Vec::new(),
            action: Action::Try(vec!["-${address}".to_owned()]),
            terms: RuleSettings::default(),
        };
        let naming = Naming::new(None, Names::new(vec![rule]), false);
        let asked = NameRequest::read("a", "::ffff:192.0.2.7".parse().unwrap(), false);
        let named = naming.resolve(
            &state(&["a-192.0.2.7"]),
            asked,
            &Login::default(),
            &[],
            &mut |_| {},
        );
        assert!(matches!(named, Resolution::File(..)), "{named:?}");
    }

    #[test]
    fn names_that_no_tftp_request_can_hold_go_through_no_rule() {
        let to_a = rule("^.*$", Action::Try(vec!["a".to_owned()]));
        let naming = Naming::new(None, Names::new(vec![to_a]), false);
        assert_eq!(resolved(&naming, &state(&["a"]), "x/y").as_deref(), Some("a"));
        assert_eq!(
            resolved(&naming, &state(&["a"]), &format!("{}x", "./".repeat(600))),
            None
        );
    }

    pub(super) fn rule(pattern: &str, action: Action) -> NameRule {
        NameRule {
            pattern: pattern.parse().unwrap(),
            from: Vec::new(),
            users: Vec::new(),
            action,
            terms: RuleSettings::default(),
        }
    }

    #[test]
    fn an_upload_whose_name_a_rule_makes_too_long_does_not_keep_its_own() {
        let own_directory = rule("^", Action::Try(vec!["${address}/".to_owned()]));
        let naming = Naming::new(None, Names::new(vec![own_directory]), false);
        assert_eq!(
            naming.of_upload(&Uploads::default(), &"x".repeat(495), [192, 0, 2, 7].into(), None),
            None
        );
    }

    #[test]
    fn upload_does_not_replace_the_template_that_its_name_leads_to() {
        let mut phones = rule("^[0-9a-f]{12}.cfg$", Action::Try(vec!["phone.cfg".to_owned()]));
        phones.terms.tables = Some(Vec::new());
        let naming = Naming::new(None, Names::new(vec![phones]), false);
        assert_eq!(
            naming.of_upload(
                &Uploads::default(),
                "0004f2aabbcc.cfg",
                [192, 0, 2, 7].into(),
                None
            ),
            None
        );
    }

    #[test]
    fn address_may_follow_a_group() {
        let hosts = rule("^hosts/", Action::Try(vec!["$0${address}/".to_owned()]));
        let naming = Naming::new(None, Names::new(vec![hosts]), false);
        let file = "hosts/192.0.2.7/a";
        assert_eq!(
            resolved(&naming, &state(&[file]), "hosts/a").as_deref(),
            Some(file)
        );
    }

    #[test]
    fn map_file_comes_first_and_sees_names_as_sent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "r ^/tftpboot/ /\na ^private\n").unwrap();
        let map_file = Reloadable::open("map file", vec![file.path().to_owned()], |contents| {
            MapFile::parse(&String::from_utf8_lossy(&contents[0]))
        });
        let naming = Naming::new(Some(map_file.unwrap()), Names::default(), false);
        let state = state(&["a", "private"]);
        assert_eq!(resolved(&naming, &state, "/tftpboot/a").as_deref(), Some("a"));
        assert_eq!(resolved(&naming, &state, "tftpboot/a"), None);
        assert_eq!(resolved(&naming, &state, "private"), None);
        assert_eq!(resolved(&naming, &state, "/private").as_deref(), Some("private"));
        let client = [192, 0, 2, 7].into();
        assert_eq!(
            naming
                .of_upload(&Uploads::default(), "/tftpboot/b", client, None)
                .unwrap()
                .0,
            "b"
        );
        assert_eq!(
            naming.of_upload(&Uploads::default(), "private", client, None),
            None
        );
    }
}
