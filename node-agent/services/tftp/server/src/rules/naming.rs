//! Resolves requested names to the group's files, using the map file and the name rules.

mod access;
mod guards;
mod parents;

use std::cell::{Cell, RefCell};
use std::fmt;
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
use crate::rules::names::map_file::{MapFile, NameRequest};
use crate::rules::names::{Login, Names, Resolution, RuleSettings};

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

impl Naming {
    /// Creates a resolver without write-only prefixes that renders templates in threads.
    #[must_use]
    pub fn new(map_file: Option<Reloadable<MapFile>>, names: Names, ignores_case: bool) -> Self {
        Self {
            map_file,
            names,
            ignores_case,
            users: None,
            write_only: Vec::new(),
            uploads: Vec::new(),
            guards: Vec::new(),
            templates: Templates::default(),
            memory: ResponseMemory::default(),
            web: None,
        }
    }

    /// Lets these users log in over HTTP, for the rules that admit only some users.
    #[must_use]
    pub fn with_users(mut self, users: Option<Reloadable<Users>>) -> Self {
        self.users = users;
        self
    }

    /// Renders templates in child processes, with limits on their memory and CPU time. `command` must start a binary
    /// that calls [`render_templates`](crate::rules::render_templates). By default templates are rendered in threads, where
    /// one with a self-referential value crashes the whole process.
    #[must_use]
    pub fn with_template_workers(mut self, command: fn() -> std::process::Command) -> Self {
        self.templates.pool.command = Some(command);
        self
    }

    /// Resolves a request to a file. `note` receives a human-readable trace of each step.
    pub fn resolve(
        &self,
        state: &TftpState,
        asked: NameRequest<'_>,
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        self.resolve_as(state, asked, &Login::default(), note)
    }

    /// Like [`Naming::resolve`], for a client that may have logged in.
    pub fn resolve_as(
        &self,
        state: &TftpState,
        asked: NameRequest<'_>,
        login: &Login,
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        self.resolve_without(state, asked, login, &[], note)
    }

    /// Whether `name` is that of a file which is not write-only.
    fn is_file(&self, state: &TftpState, name: &str) -> bool {
        let path = FilePath::try_new(name).ok();
        let found = path.and_then(|path| self.find(state, &path));
        found.is_some_and(|found| !self.is_write_only(&found))
    }

    /// Like [`Naming::resolve_as`], as if the templates that have `declined` the request did not exist.
    pub fn resolve_without(
        &self,
        state: &TftpState,
        asked: NameRequest<'_>,
        login: &Login,
        declined: &[FilePath],
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        let named = self.resolve_own(state, asked, login, declined, note);
        let is_plain = matches!(&named, Resolution::File(_, terms) if terms.tables.is_none());
        match &named {
            Resolution::File(path, _)
                if self
                    .only_reader(state, path)
                    .is_some_and(|sender| sender != asked.client.to_canonical()) =>
            {
                note(format_args!(
                    "another address has uploaded `{path}`, and its upload rule is not `public`"
                ));
                Resolution::Refused
            }
            Resolution::File(path, _) | Resolution::Missing(Some(path))
                if !self.guards_allow(state, (asked, login), (path, is_plain), note) =>
            {
                Resolution::Refused
            }
            _ => named,
        }
    }

    /// Resolves a request by this resolver's own rules.
    fn resolve_own(
        &self,
        state: &TftpState,
        asked: NameRequest<'_>,
        login: &Login,
        declined: &[FilePath],
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        let asked = NameRequest {
            // A dual-stack socket reports IPv4 clients as IPv4-mapped IPv6 addresses.
            client: asked.client.to_canonical(),
            ..asked
        };
        if asked.name.len() > REQUEST_BYTES_MAX {
            note(format_args!(
                "the name is too long: the limit is {REQUEST_BYTES_MAX} bytes"
            ));
            return Resolution::Missing(None);
        }
        let Some(name) = &self.without_parents(asked, &|name| self.is_file(state, name), note) else {
            return Resolution::Missing(None);
        };
        let asked = NameRequest { name, ..asked };
        let named = self.resolve_routed(state, asked, login, declined, note);
        let Resolution::File(path, terms) = &named else {
            return named;
        };
        if terms.generated.is_none() && crate::boot::route::is_template_source(state, path.as_str()) {
            note(format_args!("`{path}` is the source of a profile's template"));
            return Resolution::Refused;
        }
        if terms.generated.is_none() && self.names.would_expose(path, terms, self.ignores_case) {
            note(format_args!(
                "`{path}` is a table or the source of a template, which only a token may read"
            ));
            return Resolution::Refused;
        }
        // A profile's attached file is stored under its hash, but rules name it as machines request it.
        for name in &crate::boot::route::attached_names(state, path.as_str()) {
            note(format_args!(
                "the rules for the attached file `{name}` also apply"
            ));
            let attached = (NameRequest { name, ..asked }, Some(name.as_str()));
            if self.resolve_file(state, attached, login, &[], note) == Resolution::Refused {
                return Resolution::Refused;
            }
        }
        named
    }

    /// Resolves a name that may be one of network boot.
    fn resolve_routed(
        &self,
        state: &TftpState,
        asked: NameRequest<'_>,
        login: &Login,
        declined: &[FilePath],
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        let Some(route) = crate::boot::route::route(state, asked.name) else {
            return self.resolve_file(state, (asked, None), login, declined, note);
        };
        note(format_args!(
            "for network boot, the name means `{}`",
            route.name.escape_debug()
        ));
        let asked = NameRequest {
            name: &route.name,
            ..asked
        };
        let virtual_file = route.generated.as_ref().map(|_| route.name.as_str());
        match (
            self.resolve_file(state, (asked, virtual_file), login, declined, note),
            route.generated,
        ) {
            // A rule's fallback for all names must not tell a machine that its one-time boot is recorded.
            (Resolution::File(path, mut terms), Some(generated))
                if path.as_str() == route.name || generated.is_verdict() =>
            {
                terms.generated = Some(Box::new(generated));
                Resolution::File(path, terms)
            }
            (named, _) => named,
        }
    }

    /// Applies the rules to a name. `virtual_file` counts as existing.
    fn resolve_file(
        &self,
        state: &TftpState,
        (asked, virtual_file): (NameRequest<'_>, Option<&str>),
        login: &Login,
        declined: &[FilePath],
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        let is_folded = Cell::new(false);
        let (write_only, missed) = (RefCell::new(None), RefCell::new(Vec::new()));
        let find = |path: &FilePath| {
            // Check before the lookup, so that the response does not reveal whether the file exists.
            if self.is_write_only(path) {
                write_only.replace(Some(path.clone()));
                return None;
            }
            let found = (virtual_file == Some(path.as_str())).then(|| path.clone());
            let found = found.or_else(|| self.find(state, path));
            missed.borrow_mut().extend(found.is_none().then(|| path.clone()));
            let found = found.filter(|found| !self.is_write_only(found) && !declined.contains(found));
            found.inspect(|found| is_folded.set(found != path))
        };
        let mut named = self.apply_rules(asked, login, &find, note);
        if let Resolution::File(_, terms) = &mut named {
            terms.missed = missed.take();
        }
        if let Some(path) = write_only.take() {
            note(format_args!(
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
        if name != asked.name {
            note(format_args!(
                "the rules for the actual spelling `{}` also apply",
                name.escape_debug()
            ));
            match self.apply_rules(NameRequest { name, ..asked }, login, &find, note) {
                Resolution::Refused => return Resolution::Refused,
                Resolution::File(same, own)
                    if same == file && own.tables.is_some() && terms.tables.is_none() =>
                {
                    return Resolution::File(file, own);
                }
                Resolution::File(..) | Resolution::Missing(_) => {}
            }
        }
        Resolution::File(file, terms)
    }

    fn apply_rules(
        &self,
        asked: NameRequest<'_>,
        login: &Login,
        find: &dyn Fn(&FilePath) -> Option<FilePath>,
        note: &mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Resolution {
        let Some(map_file) = &self.map_file else {
            return self
                .names
                .resolve_as(without_end_option(asked.name), (asked.client, login), find, note);
        };
        let is_file = |name: &str| FilePath::try_new(name).is_ok_and(|path| find(&path).is_some());
        match map_file.read(|map_file| map_file.apply(asked, &is_file)) {
            Ok(name) => {
                let (old, new) = (asked.name.escape_debug(), name.escape_debug());
                note(format_args!("the map file rewrites `{old}` to `{new}`"));
                self.names
                    .resolve_as(without_end_option(&name), (asked.client, login), find, note)
            }
            Err(refused) => {
                note(format_args!("`{}`: {refused}", asked.name.escape_debug()));
                Resolution::Refused
            }
        }
    }

    /// Resolves the name under which an upload is stored: the first name that the rules produce. Also returns the
    /// rules' settings. Returns `None` if the rules deny the name, or rewrite it to a template, because one client's
    /// upload must not replace a shared template.
    pub fn of_upload(&self, uploads: &Uploads, name: &str, client: IpAddr) -> Option<(String, RuleSettings)> {
        self.upload_name(uploads, name, client, None)
    }

    /// Like [`Naming::of_upload`], for an HTTP client, which may have logged in.
    pub fn of_upload_as(
        &self,
        uploads: &Uploads,
        name: &str,
        client: IpAddr,
        login: &Login,
    ) -> Option<(String, RuleSettings)> {
        self.upload_name(uploads, name, client, Some(login))
    }

    fn upload_name(
        &self,
        uploads: &Uploads,
        name: &str,
        client: IpAddr,
        over_http: Option<&Login>,
    ) -> Option<(String, RuleSettings)> {
        let anonymous = Login::default();
        let login = over_http.unwrap_or(&anonymous);
        let client = client.to_canonical();
        let asked = NameRequest {
            name,
            client,
            writes: true,
            is_http: over_http.is_some(),
        };
        // A name that leads outside stays as it is, and the caller reports it as invalid.
        let inside = self.without_parents(asked, &|_| false, &mut |_| {});
        let name = inside.as_deref().unwrap_or(name);
        let asked = NameRequest { name, ..asked };
        let name = match &self.map_file {
            None => name.to_owned(),
            Some(map_file) => map_file.read(|map_file| map_file.apply(asked, &|_| false)).ok()?,
        };
        let name = without_end_option(&name).to_owned();
        let prefix_of = |path: &FilePath| uploads.rule(path, client).map(|rule| rule.prefix.as_str());
        match self.names.resolve_upload(&name, (client, login), &prefix_of) {
            Resolution::File(path, terms)
                if terms.tables.is_some() && !FilePath::try_new(&name).is_ok_and(|own| own == path) =>
            {
                None
            }
            Resolution::File(path, terms) => Some((path.as_str().to_owned(), terms)),
            // The name is invalid. The caller validates it next and reports the reason.
            Resolution::Missing(_) if FilePath::try_new(&name).is_err() => {
                Some((name, RuleSettings::default()))
            }
            Resolution::Missing(_) | Resolution::Refused => None,
        }
    }

    /// Looks up the file `path`, case-insensitively if `ignores_case` is set.
    pub fn find(&self, state: &TftpState, path: &FilePath) -> Option<FilePath> {
        if state.lookup(path).is_some() {
            return Some(path.clone());
        }
        if !self.ignores_case {
            return None;
        }
        state.find_ignoring_case(path).cloned()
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
                files_max: 9,
                content_bytes_max: 9,
            };
            state.apply(LogTime { unix_ms: 1, index }, put);
        }
        state
    }

    pub(super) fn resolved(naming: &Naming, state: &TftpState, name: &str) -> Option<String> {
        let asked = NameRequest {
            name,
            client: [192, 0, 2, 7].into(),
            writes: false,
            is_http: false,
        };
        match naming.resolve(state, asked, &mut |_| {}) {
            Resolution::File(path, _) => Some(path.to_string()),
            _ => None,
        }
    }

    #[test]
    fn edge_cache_serves_no_fallback_for_a_file_that_its_group_has() {
        let candidates = Action::Try(["site", "host", "default"].map(str::to_owned).into());
        let naming = Naming::new(None, Names::new(vec![rule("^menu$", candidates)]), false);
        let asked = NameRequest {
            name: "menu",
            client: [192, 0, 2, 7].into(),
            writes: false,
            is_http: false,
        };
        let beside = |upstream: &str| {
            let named = naming.resolve(&state(&["default"]), asked, &mut |_| {});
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
        let asked = NameRequest {
            name: "quorate-boot/booted/mac-525400000001",
            client: [192, 0, 2, 7].into(),
            writes: false,
            is_http: false,
        };
        let all = rule("^.*$", Action::Try(vec!["fallback".to_owned()]));
        let named = Naming::new(None, Names::new(vec![all]), false).resolve(&state, asked, &mut |_| {});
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
        let asked = NameRequest {
            name: "MENU",
            client: [192, 0, 2, 7].into(),
            writes: false,
            is_http: false,
        };
        let named = naming.resolve(&state(&["menu"]), asked, &mut |_| {});
        assert!(matches!(named, Resolution::File(_, terms) if terms.tables.is_some()));
    }

    #[test]
    fn clients_of_a_socket_for_both_families_are_known_by_their_own_address() {
        let rule = NameRule {
            pattern: "$".parse().unwrap(),
            from: vec!["192.0.2.0/24".parse().unwrap()],
            action: Action::Try(vec!["-${address}".to_owned()]),
            terms: RuleSettings::default(),
        };
        let naming = Naming::new(None, Names::new(vec![rule]), false);
        let asked = NameRequest {
            name: "a",
            client: "::ffff:192.0.2.7".parse().unwrap(),
            writes: false,
            is_http: false,
        };
        let named = naming.resolve(&state(&["a-192.0.2.7"]), asked, &mut |_| {});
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
            action,
            terms: RuleSettings::default(),
        }
    }

    #[test]
    fn an_upload_whose_name_a_rule_makes_too_long_does_not_keep_its_own() {
        let own_directory = rule("^", Action::Try(vec!["${address}/".to_owned()]));
        let naming = Naming::new(None, Names::new(vec![own_directory]), false);
        assert_eq!(
            naming.of_upload(&Uploads::default(), &"x".repeat(495), [192, 0, 2, 7].into()),
            None
        );
    }

    #[test]
    fn upload_does_not_replace_the_template_that_its_name_leads_to() {
        let mut phones = rule("^[0-9a-f]{12}.cfg$", Action::Try(vec!["phone.cfg".to_owned()]));
        phones.terms.tables = Some(Vec::new());
        let naming = Naming::new(None, Names::new(vec![phones]), false);
        assert_eq!(
            naming.of_upload(&Uploads::default(), "0004f2aabbcc.cfg", [192, 0, 2, 7].into()),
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
                .of_upload(&Uploads::default(), "/tftpboot/b", client)
                .unwrap()
                .0,
            "b"
        );
        assert_eq!(naming.of_upload(&Uploads::default(), "private", client), None);
    }
}
