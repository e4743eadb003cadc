//! The rules of ownership, in a model of three machines whose files and commands compete.

use std::sync::LazyLock;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;
use crate::config::effects::{TOKENS, USERS};
use crate::config::owners::Request;

const LIMIT: &str = "service.filesMax";
const NAMES: &str = "service.names";
const TIMING: &str = "timing";
const OPTIONS: [&str; 5] = [LIMIT, NAMES, SOURCES, TOKENS, TIMING];
const UNASKED: FilesRequest = FilesRequest {
    reload: false,
    take_over: false,
    confirm: false,
};
const ALONE: Tally = Tally {
    members: 1,
    absent: 0,
    witnesses: 0,
    agreeing: 1,
};

/// Gives `option` the value with this number. 0 removes it.
fn set(config: &mut GroupConfig, option: &str, value: u32) {
    config.copy(option, &GroupConfig::default());
    let value = match option {
        _ if value == 0 => return,
        TOKENS => return config.store(option, value.to_string()),
        NAMES => json!([{"pattern": value.to_string(), "refuse": true}]),
        SOURCES => json!([{"name": value.to_string()}]),
        _ => json!(value),
    };
    config.options.insert(option.to_owned(), value);
}

fn with(options: &[(&str, u32)]) -> GroupConfig {
    let mut config = GroupConfig::default();
    for (option, value) in options {
        set(&mut config, option, *value);
    }
    config
}

/// Certificates in the order of their issue. Each expires before the one that it replaces.
static CERTIFICATES: LazyLock<Vec<GroupConfig>> = LazyLock::new(|| {
    let issued = |year| {
        let (mut params, key) = (
            rcgen::CertificateParams::default(),
            rcgen::KeyPair::generate().unwrap(),
        );
        params.not_before = rcgen::date_time_ymd(2020 + year, 1, 1);
        params.not_after = rcgen::date_time_ymd(2040 - year, 1, 1);
        let mut config = GroupConfig::default();
        config.options.insert(CERTIFICATE[0].to_owned(), json!({}));
        config.store(CERTIFICATE[1], params.self_signed(&key).unwrap().pem());
        config.store(CERTIFICATE[2], key.serialize_pem());
        config
    };
    (0..4).map(issued).collect()
});

fn install(config: &mut GroupConfig, issue: usize) {
    CERTIFICATE
        .iter()
        .for_each(|option| config.copy(option, &CERTIFICATES[issue]));
}

fn issue_of(config: &GroupConfig) -> Option<usize> {
    let has = |issued: &GroupConfig| {
        CERTIFICATE
            .iter()
            .all(|option| issued.only(option) == config.only(option))
    };
    CERTIFICATES.iter().position(has)
}

fn part(config: &GroupConfig, document: Document) -> GroupConfig {
    let (mut part, options) = (GroupConfig::default(), config.options.keys());
    options
        .filter(|option| document.has(option))
        .for_each(|option| part.copy(option, config));
    part
}

fn command(writer: Writer, config: &GroupConfig, take_over: bool) -> EditConfig {
    let mut edit = EditConfig::default();
    (edit.writer, edit.config, edit.take_over) = (writer, config.clone(), take_over);
    edit
}

#[derive(Debug, Clone, PartialEq)]
struct Group {
    config: GroupConfig,
    owners: Owners,
}

impl Group {
    fn of_files(config: &GroupConfig) -> Self {
        Self {
            config: config.clone(),
            owners: Owners::of_files(config),
        }
    }

    fn owner(&self, document: Document) -> Option<Owner> {
        self.owners.of(document, &self.config)
    }

    fn facts<'a>(&'a self, own: &'a GroupConfig) -> Facts<'a> {
        static FILE: LazyLock<Value> = LazyLock::new(|| json!({}));
        Facts {
            own,
            written: &FILE,
            is_local: false,
            unreadable: &[],
            group: &self.config,
            owners: &self.owners,
            revives: &|_| false,
            digest: &str::to_owned,
        }
    }

    /// The steps of a member whose files were `before` and now are `own`.
    fn steps(&self, before: &GroupConfig, own: &GroupConfig, tally: Tally) -> Vec<Step> {
        let baseline = compare(None, &Self::of_files(before).facts(before)).baseline;
        let differences = compare(Some(baseline), &self.facts(own)).differences;
        differences
            .iter()
            .map(|found| found.step(tally, UNASKED))
            .collect()
    }

    fn after(&self, edit: &EditConfig) -> anyhow::Result<Self> {
        let request = Request {
            edit,
            current: &self.config,
            owners: &self.owners,
            local: None,
        };
        let config = request.wanted();
        let owners = request.admit(&config)?;
        Ok(Self { config, owners })
    }
}

fn is_refused(steps: &[Step], why: &str) -> bool {
    matches!(steps, [Step::Refuse(text)] if text.contains(why))
}

#[test]
fn stored_document_goes_to_the_commands_if_any_of_them_has_written_it() {
    let config = with(&[(LIMIT, 1), (NAMES, 1), (TIMING, 1)]);
    let (files, commands) = (Some(Owner::Files), Some(Owner::Commands));
    for (origins, began_with_files, expected) in [
        (
            json!({LIMIT: ["file"], NAMES: ["file"], TIMING: ["flags"]}),
            true,
            [files, files],
        ),
        (
            json!({LIMIT: ["set"], NAMES: ["file"], TIMING: ["file"]}),
            true,
            [files, commands],
        ),
        (
            json!({LIMIT: ["file"], TIMING: ["file", "apply"]}),
            true,
            [commands, files],
        ),
        (
            json!({LIMIT: ["file"], CERTIFICATE[1]: ["apply"]}),
            true,
            [files, files],
        ),
        (json!({}), false, [commands, commands]),
    ] {
        let stored = json!({"origins": origins, "beganWithFiles": began_with_files});
        let group = Group {
            config: config.clone(),
            owners: serde_json::from_value(stored.clone()).unwrap(),
        };
        assert_eq!(
            Document::ALL.map(|document| group.owner(document)),
            expected,
            "{stored}"
        );
        // Files that a command had overridden are no edit, so an upgrade degrades no group.
        let own = with(&[
            (LIMIT, if expected[1] == commands { 2 } else { 1 }),
            (NAMES, 1),
            (TIMING, 1),
        ]);
        let steps = group.steps(&own, &own, ALONE);
        assert!(
            steps
                .iter()
                .all(|step| matches!(step, Step::None | Step::Note(_))),
            "{steps:?}"
        );
    }
}

#[test]
fn applied_file_drops_no_rule_that_came_from_another_writer_by_omitting_it() {
    let of_files = Group::of_files(&with(&[(NAMES, 1)]));
    let taken = of_files.after(&command(Writer::Set, &with(&[(LIMIT, 1)]), true));
    for (group, take_over) in [(taken.unwrap(), false), (of_files, true)] {
        let mut edit = command(Writer::Apply, &with(&[(LIMIT, 2)]), take_over);
        let error = group.after(&edit).unwrap_err().to_string();
        assert!(error.contains("service.names is missing"), "{error}");
        edit.named.insert(NAMES.to_owned());
        assert_eq!(group.after(&edit).unwrap().config, edit.config);
    }
}

#[test]
fn applied_file_without_options_resets_them_only_if_it_has_nothing_else() {
    let options = with(&[(LIMIT, 1)]);
    let group = Group::of_files(&with(&[]))
        .after(&command(Writer::Apply, &options, false))
        .unwrap();
    for (config, is_member_file, is_reset) in [
        (&with(&[]), false, true),
        (&with(&[]), true, false),
        (&with(&[(TIMING, 1)]), false, false),
        (&CERTIFICATES[0], false, false),
    ] {
        let mut edit = command(Writer::Apply, config, false);
        (edit.named, edit.is_member_file) = ([KIND.to_owned()].into(), is_member_file);
        assert_eq!(
            group.after(&edit).unwrap().config.has(LIMIT),
            !is_reset,
            "{edit:?}"
        );
    }
}

#[test]
fn edit_that_loses_something_by_absence_is_held() {
    let file = |option, content: Value| {
        let mut config = GroupConfig::default();
        config.store(option, format!("{content:#}\n"));
        config
    };
    let tokens = |entries: Value| file(TOKENS, json!({"tokens": entries}));
    let keeping = |days: u32| {
        serde_json::from_value::<GroupConfig>(json!({"options": {"continuousBackup": {"keepDays": days}}}))
            .unwrap()
    };
    let narrow = json!({"name": "a", "prefix": "a/"});
    for (before, own, is_held) in [
        (tokens(json!([narrow])), tokens(json!([{"name": "a"}])), true),
        (tokens(json!([narrow])), tokens(json!([])), false),
        (file(USERS, json!([{"nick": "a"}])), file(USERS, json!([])), true),
        (with(&[(SOURCES, 1)]), with(&[]), true),
        (with(&[(LIMIT, 1)]), with(&[]), false),
        // The typed options have the default, 7, in place of an absent value.
        (keeping(30), keeping(7), true),
        (keeping(30), keeping(6), false),
    ] {
        let steps = Group::of_files(&before).steps(&before, &own, ALONE);
        assert_eq!(matches!(steps[..], [Step::Held(_)]), is_held, "{steps:?}");
        assert_eq!(steps == [Step::Submit], !is_held, "{steps:?}");
    }
}

#[test]
fn machines_keep_their_own_directories_and_a_new_one_waits_for_the_rest_of_its_edit() {
    let source = |directory: &str, rule| {
        let mut config = with(&[(NAMES, rule)]);
        let sources = json!([{"name": "srv", "directory": directory}]);
        config.options.insert(SOURCES.to_owned(), sources);
        config
    };
    let group = Group::of_files(&source("/one", 1));
    let first = compare(None, &group.facts(&source("/two", 1)));
    assert_eq!(first.differences, []);
    for (rule, awaits) in [(1, false), (2, true)] {
        let found = compare(Some(first.baseline.clone()), &group.facts(&source("/new", rule)));
        assert_eq!(
            (found.awaits_sources, found.votes != first.votes),
            (awaits, awaits)
        );
    }
}

#[test]
fn last_server_revokes_a_token_only_if_its_files_were_current() {
    let last = Tally {
        members: 3,
        absent: 1,
        witnesses: 1,
        agreeing: 1,
    };
    let [stale, current, next] = [1, 2, 3].map(|value| with(&[(TOKENS, value)]));
    let group = Group::of_files(&current);
    assert_eq!(group.steps(&current, &next, last), [Step::Submit]);
    for own in [&stale, &next] {
        assert!(matches!(group.steps(&stale, own, last)[..], [Step::Wait(_)]));
    }
}

#[test]
fn changed_flag_of_a_local_group_changes_only_its_option() {
    let before = with(&[(LIMIT, 1)]);
    let baseline = compare(None, &Group::of_files(&before).facts(&before)).baseline;
    let edit = command(Writer::Set, &with(&[(NAMES, 1)]), true);
    let (group, own) = (
        Group::of_files(&before).after(&edit).unwrap(),
        with(&[(LIMIT, 2)]),
    );
    let facts = Facts {
        is_local: true,
        ..group.facts(&own)
    };
    let found = compare(Some(baseline), &facts).differences;
    assert_eq!(found[0].step(Tally::default(), UNASKED), Step::Submit);
    assert_eq!(found[0].request.config, with(&[(LIMIT, 2), (NAMES, 1)]));
}

struct Machine {
    files: GroupConfig,
    found: Comparison,
    is_up: bool,
}

/// Three machines, or two and a witness.
struct Site {
    machines: Vec<Machine>,
    group: Group,
    seed: u64,
}

impl Site {
    fn up(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.is_up)
    }

    fn step(&self, difference: &Difference, asked: FilesRequest) -> Step {
        let agrees = |other: &&Machine| {
            difference
                .vote
                .iter()
                .all(|vote| other.found.votes.contains(vote))
        };
        let tally = Tally {
            members: 3,
            absent: self.machines.len() - self.up().count(),
            witnesses: 3 - self.machines.len(),
            agreeing: self.up().filter(agrees).count(),
        };
        difference.step(tally, asked)
    }

    /// Commits one difference that is due, and checks it. Returns whether there was one.
    fn commit_one(&mut self, asked: FilesRequest) -> bool {
        for machine in self.machines.iter_mut().filter(|machine| machine.is_up) {
            machine.found = compare(
                Some(machine.found.baseline.clone()),
                &self.group.facts(&machine.files),
            );
        }
        let differences = self.up().flat_map(|machine| &machine.found.differences);
        let Some(due) = Vec::from_iter(differences)
            .into_iter()
            .find(|found| self.step(found, asked) == Step::Submit)
        else {
            return false;
        };
        let (seed, before, next) = (self.seed, &self.group, self.group.after(&due.request).unwrap());
        for document in Document::ALL {
            let [old, new] = [before, &next].map(|group| part(&group.config, document));
            if old != new || before.owner(document) != next.owner(document) {
                assert!(
                    asked.take_over || before.owner(document) != Some(Owner::Commands),
                    "seed {seed}: the files have changed a document of the commands"
                );
                assert_ne!(next.owner(document), Some(Owner::Commands), "seed {seed}");
                let needed = if new.changes(&old) == [TOKENS] {
                    self.up().count().min(2)
                } else {
                    2
                };
                let agreeing = self.up().filter(|machine| part(&machine.files, document) == new);
                assert!(
                    agreeing.count() >= needed,
                    "seed {seed}: most files do not have the whole document"
                );
            }
        }
        for option in [NAMES, SOURCES, TOKENS] {
            assert!(
                asked.confirm || next.config.has(option) || !before.config.has(option),
                "seed {seed}: absence has removed {option}"
            );
        }
        assert!(
            asked.confirm && asked.reload || issue_of(&next.config) >= issue_of(&before.config),
            "seed {seed}: files have brought back an older certificate"
        );
        self.group = next;
        true
    }

    fn settle(&mut self, asked: FilesRequest) {
        let seed = self.seed;
        assert!(
            (0..10).any(|_| !self.commit_one(asked)),
            "seed {seed}: the edits never end"
        );
        for machine in self.up() {
            for document in Document::ALL {
                let (own, is_foreign) = (
                    part(&machine.files, document),
                    self.group.owner(document) == Some(Owner::Commands),
                );
                let is_reported = machine.found.differences.iter().any(|found| {
                    found.options.iter().any(|option| document.has(option))
                        && self.step(found, UNASKED) != Step::None
                });
                let differs =
                    own != part(&self.group.config, document) && !(is_foreign && own.options.is_empty());
                assert_eq!(is_reported, differs, "seed {seed}: {document}");
            }
        }
    }

    /// Runs a command twice, and checks what it has changed.
    fn run(&mut self, edit: &EditConfig) {
        let (seed, before) = (self.seed, self.group.clone());
        let is_supplied = |document: Document| edit.config.options.keys().any(|option| document.has(option));
        let next = match before.after(edit) {
            Ok(next) => next,
            Err(error) => {
                let is_foreign = !edit.take_over && error.to_string().contains("--take-over");
                let is_omitted = edit.writer == Writer::Apply && error.to_string().contains("set it to null");
                return assert!(is_foreign || is_omitted, "seed {seed}: {error}");
            }
        };
        for document in Document::ALL {
            let [old, new] =
                [&before, &next].map(|group| (part(&group.config, document), group.owner(document)));
            if !is_supplied(document) || old.1 == Some(Owner::Files) && !edit.take_over {
                assert_eq!(
                    old, new,
                    "seed {seed}: a command has changed a document that is not its own"
                );
            } else {
                assert_eq!(new.1, Some(Owner::Commands), "seed {seed}");
            }
            if is_supplied(document) && edit.writer == Writer::Apply {
                assert_eq!(
                    new.0,
                    part(&edit.config, document),
                    "seed {seed}: an omitted option stays"
                );
            }
        }
        for option in [NAMES, SOURCES, TOKENS] {
            assert!(
                next.config.has(option) || !before.config.has(option) || before.owners.is_commanded(option),
                "seed {seed}: a command has removed the files' {option} by omitting it"
            );
        }
        assert_eq!(
            issue_of(&next.config),
            issue_of(&before.config).max(issue_of(&edit.config)),
            "seed {seed}"
        );
        assert_eq!(
            next.after(edit).unwrap(),
            next,
            "seed {seed}: a repeated command commits something"
        );
        self.group = next;
    }

    /// Gives a running machine a new limit, and checks that the group is degraded at once if the commands own it.
    fn edit_limit(&mut self, one: usize, fresh: u32) {
        set(&mut self.machines[one].files, LIMIT, fresh);
        self.settle(UNASKED);
        if self.machines[one].is_up && self.group.owner(Document::Service) == Some(Owner::Commands) {
            let mut differences = self.machines[one].found.differences.iter();
            let is_loud =
                differences.any(|found| is_refused(&[self.step(found, UNASKED)], "reload --take-over"));
            assert!(is_loud, "seed {}: an edit is ignored silently", self.seed);
        }
    }

    /// Draws one event. No option has had the value `fresh` yet.
    fn act(&mut self, random: &mut StdRng, fresh: u32) {
        let (mut values, one) = (
            GroupConfig::default(),
            random.random_range(0..self.machines.len()),
        );
        let options = Vec::from_iter(OPTIONS.into_iter().filter(|_| random.random_bool(0.4)));
        for option in &options {
            set(
                &mut values,
                option,
                if random.random_bool(0.2) { 0 } else { fresh },
            );
        }
        let issue = random.random_range(0..CERTIFICATES.len());
        match random.random_range(0..11) {
            0 => options
                .iter()
                .for_each(|option| self.machines[one].files.copy(option, &values)),
            1..=3 => {
                let mut files = self.machines[one].files.clone();
                options.iter().for_each(|option| files.copy(option, &values));
                for machine in self.machines.iter_mut().filter(|machine| machine.is_up) {
                    machine.files = files.clone();
                }
            }
            4 | 5 => {
                if random.random_bool(0.5) {
                    install(&mut values, issue);
                }
                let writer = [Writer::Apply, Writer::Edit, Writer::Set][random.random_range(0..3)];
                self.run(&command(writer, &values, random.random_bool(0.3)));
            }
            6 => {
                for (index, machine) in self.machines.iter_mut().enumerate() {
                    machine.is_up = index != one || !machine.is_up;
                }
            }
            7 => install(&mut self.machines[one].files, issue),
            8 => self.edit_limit(one, fresh),
            _ => self.settle(FilesRequest {
                reload: random.random_bool(0.7),
                take_over: random.random_bool(0.7),
                confirm: random.random_bool(0.5),
            }),
        }
    }
}

#[test]
fn only_the_owner_changes_a_document_and_each_difference_is_reported() {
    let mut owners = BTreeSet::new();
    for seed in 0..150 {
        let (mut random, mut files) = (StdRng::seed_from_u64(seed), with(&[(TOKENS, 1)]));
        install(&mut files, 0);
        let group = Group::of_files(&files);
        let machine = |_| Machine {
            files: files.clone(),
            found: compare(None, &group.facts(&files)),
            is_up: true,
        };
        let machines = (0..2 + seed % 2).map(machine).collect();
        let mut site = Site {
            machines,
            group,
            seed,
        };
        for fresh in 2..30 {
            let before = site.group.owner(Document::Service);
            site.act(&mut random, fresh);
            site.settle(UNASKED);
            owners.insert(format!("{before:?} {:?}", site.group.owner(Document::Service)));
        }
    }
    for handover in ["Some(Files) Some(Commands)", "Some(Commands) Some(Files)"] {
        assert!(owners.contains(handover), "{owners:?}");
    }
}
