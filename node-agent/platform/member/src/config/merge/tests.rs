//! The merge as a table, and in a model of three machines whose files and commands compete.

use expect_test::expect;
use operator_api::admin::config::{EditConfig, Writer};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::*;

const LIMIT: &str = "service.filesMax";
const NAMES: &str = "service.names";
const TOKENS: &str = "service.tokensFile";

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

#[derive(Clone)]
struct Group {
    config: GroupConfig,
    writers: Writers,
    /// Whether the files have a credential that the group has revoked.
    revives: bool,
    tried: Vec<String>,
    is_complete: bool,
}

impl Group {
    fn of_files(config: &GroupConfig) -> Self {
        Self {
            config: config.clone(),
            writers: Writers::of_files(config, &BTreeSet::new()),
            revives: false,
            tried: Vec::new(),
            is_complete: true,
        }
    }

    fn compare(&self, baseline: Option<Digests>, own: &GroupConfig) -> Comparison {
        let (group, writers) = (&self.config, &self.writers);
        compare(
            baseline,
            &Facts {
                own,
                written: &Value::Null,
                is_complete: self.is_complete,
                is_local: false,
                unreadable: &[],
                group,
                writers,
                tried: &self.tried,
                revives: &|_| self.revives,
                digest: &str::to_owned,
            },
        )
    }

    fn commit(&mut self, writer: Writer, options: &BTreeSet<String>, from: &GroupConfig) {
        let mut request = EditConfig::default();
        (request.writer, request.named) = (writer, options.clone());
        options
            .iter()
            .for_each(|option| request.config.copy(option, from));
        self.writers.merge(&mut self.config, &request);
    }
}

fn baseline_of(config: &GroupConfig) -> Digests {
    Group::of_files(config).compare(None, config).baseline
}

fn outcome(found: &Comparison) -> &'static str {
    match found.edits.first() {
        Some(Edit { held: Some(_), .. }) => "held",
        Some(Edit { is_urgent: true, .. }) => "urgent",
        Some(Edit {
            keeps_rules: true, ..
        }) => "both",
        Some(_) => "edit",
        None if found.stale.len() + found.overridden.len() > 0 => "stale",
        None => "-",
    }
}

/// A row has the values in the baseline (`?` if there is none), the file and the group, where 0 is absent. It has every
/// combination, up to renaming. `both` keeps the group's rules in force too.
#[test]
fn every_combination_of_baseline_file_group_and_writer_has_its_outcome() {
    let mut table = "     by files: limit, rule, tokens; by a command: the same\n".to_owned();
    for before in [None, Some(0), Some(1)] {
        for own in 0..=before.unwrap_or(0) + 1 {
            for ours in 0..=own.max(before.unwrap_or(0)) + 1 {
                let mut row = format!(
                    "{}{own}{ours}  ",
                    before.map_or("?".to_owned(), |value: u32| value.to_string())
                );
                for (is_commanded, option) in [false, true]
                    .into_iter()
                    .flat_map(|is| [LIMIT, NAMES, TOKENS].map(|option| (is, option)))
                {
                    let with = |value| {
                        let mut config = GroupConfig::default();
                        set(&mut config, option, value);
                        config
                    };
                    let mut group = Group::of_files(&with(ours));
                    group
                        .writers
                        .replace(Vec::from_iter(is_commanded.then(|| option.to_owned())));
                    row += &format!(
                        "{:8}",
                        outcome(&group.compare(before.map(|value| baseline_of(&with(value))), &with(own)))
                    );
                }
                table += &format!("{}\n", row.trim_end());
            }
        }
    }
    expect![[r#"
             by files: limit, rule, tokens; by a command: the same
        ?00  -       -       -       -       -       -
        ?01  stale   stale   stale   stale   stale   stale
        ?10  edit    edit    edit    stale   stale   stale
        ?11  -       -       -       -       -       -
        ?12  edit    both    edit    stale   stale   stale
        000  -       -       -       -       -       -
        001  stale   stale   stale   stale   stale   stale
        010  edit    edit    edit    edit    edit    edit
        011  -       -       -       -       -       -
        012  edit    both    edit    edit    held    edit
        100  -       -       -       -       -       -
        101  edit    held    held    edit    held    held
        102  edit    held    held    edit    held    held
        110  stale   stale   stale   stale   stale   stale
        111  -       -       -       -       -       -
        112  stale   stale   stale   stale   stale   stale
        120  edit    edit    edit    edit    edit    edit
        121  edit    edit    urgent  edit    edit    urgent
        122  -       -       -       -       -       -
        123  edit    edit    urgent  edit    held    urgent
    "#]]
    .assert_eq(&table);
}

#[test]
fn renewed_certificate_needs_no_consent_and_an_older_one_does() {
    let until = |year| {
        let (mut params, key, mut config) = (
            rcgen::CertificateParams::default(),
            rcgen::KeyPair::generate().unwrap(),
            GroupConfig::default(),
        );
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        config.store(CERTIFICATE[0], params.self_signed(&key).unwrap().pem());
        config.store(CERTIFICATE[1], key.serialize_pem());
        config
    };
    let group = Group::of_files(&until(2030));
    for baseline in [None, Some(baseline_of(&group.config))] {
        let edits = group.compare(baseline, &until(2031)).edits;
        assert!(
            matches!(&edits[..], [edit] if edit.options.len() == 2 && edit.votes.is_empty()),
            "{edits:?}"
        );
    }
    assert_eq!(outcome(&group.compare(None, &until(2029))), "-");
    let edits = group
        .compare(Some(baseline_of(&group.config)), &until(2029))
        .edits;
    assert!(
        matches!(&edits[..], [edit] if !edit.votes.is_empty()),
        "{edits:?}"
    );
}

fn with_tokens(names: &str) -> GroupConfig {
    let mut config = GroupConfig::default();
    let tokens = Vec::from_iter(names.chars().map(|name| json!({"name": name})));
    config.store(TOKENS, format!("{:#}\n", json!({"tokens": tokens})));
    config
}

#[test]
fn file_with_a_revoked_token_revokes_another_and_revives_none() {
    let (mut group, own) = (Group::of_files(&with_tokens("ac")), with_tokens("bc"));
    group.revives = true;
    let compare = |group: &Group| group.compare(Some(baseline_of(&with_tokens("abc"))), &own);
    let found = compare(&group);
    assert_eq!(
        (outcome(&found), &found.edits[0].values),
        ("urgent", &with_tokens("c"))
    );
    group.config = with_tokens("c");
    assert_eq!(outcome(&compare(&group)), "held");
}

#[test]
fn missing_prefix_or_emptied_list_is_held_and_holds_up_no_revocation() {
    let file = |option, content: Value| {
        let mut config = GroupConfig::default();
        config.store(option, format!("{content:#}\n"));
        config
    };
    let tokens = |entries: Value| file(TOKENS, json!({"tokens": entries}));
    let users = |entries: Value| file("service.usersFile", entries);
    let (narrow, wide, other) = (
        json!({"name": "a", "prefix": "a/"}),
        json!({"name": "a"}),
        json!({"name": "b"}),
    );
    for (before, own, committed) in [
        (tokens(json!([narrow])), tokens(json!([wide])), None),
        (
            tokens(json!([narrow, other])),
            tokens(json!([wide])),
            Some(tokens(json!([narrow]))),
        ),
        (
            tokens(json!([narrow])),
            tokens(json!([narrow, wide])),
            Some(tokens(json!([narrow, wide]))),
        ),
        (
            tokens(json!([narrow])),
            tokens(json!([])),
            Some(tokens(json!([]))),
        ),
        (users(json!([{"nick": "a"}])), users(json!([])), None),
    ] {
        let found = Group::of_files(&before).compare(Some(baseline_of(&before)), &own);
        let edit = found.edits.into_iter().find(|edit| edit.held.is_none());
        assert_eq!(edit.map(|edit| edit.values), committed, "{own:?}");
    }
}

#[test]
fn revocation_in_the_files_takes_over_the_same_one_on_trial() {
    let (before, own) = (Group::of_files(&with_tokens("ab")), with_tokens("a"));
    let mut trial = before.clone();
    trial.commit(Writer::Apply, &[TOKENS.to_owned()].into(), &own);
    trial.tried = vec![TOKENS.to_owned()];
    let meanwhile = trial.compare(Some(baseline_of(&before.config)), &own);
    assert_eq!(outcome(&meanwhile), "urgent");
    trial.commit(
        Writer::File,
        &meanwhile.edits[0].options,
        &meanwhile.edits[0].values,
    );
    assert!(trial.writers.leave_to_files(TOKENS));
}

#[test]
fn file_without_its_service_section_drops_no_source_but_a_removed_flag_does() {
    let mut config = GroupConfig::default();
    set(&mut config, SOURCES, 1);
    for (flags, expected) in [(BTreeSet::new(), "held"), ([SOURCES.to_owned()].into(), "edit")] {
        let group = Group {
            writers: Writers::of_files(&config, &flags),
            is_complete: false,
            ..Group::of_files(&config)
        };
        let found = group.compare(Some(baseline_of(&config)), &GroupConfig::default());
        assert_eq!(outcome(&found), expected);
    }
}

#[test]
fn file_that_drops_its_longer_retention_is_held() {
    let keeping = |days: u32| {
        serde_json::from_value(json!({"options": {"continuousBackup": {"keepDays": days}}})).unwrap()
    };
    let config = keeping(30);
    // The typed options have the default, 7, in place of an absent value.
    for (days, expected) in [(7, "held"), (6, "edit"), (35, "edit")] {
        let found = Group::of_files(&config).compare(Some(baseline_of(&config)), &keeping(days));
        assert_eq!(outcome(&found), expected, "{days}");
    }
}

#[test]
fn files_revoke_a_restored_token_although_a_command_had_applied_them() {
    let mut group = Group::of_files(&with_tokens("ab"));
    group.commit(Writer::Apply, &[TOKENS.to_owned()].into(), &with_tokens("ab"));
    assert_eq!(outcome(&group.compare(None, &with_tokens("a"))), "edit");
}

struct Machine {
    files: GroupConfig,
    found: Comparison,
    is_up: bool,
}

/// Three machines, or two and a witness.
struct Site {
    machines: Vec<Machine>,
    versions: Vec<Group>,
    /// The leader refuses this limit, as it does a virtual IP that is taken.
    refused: u32,
}

impl Site {
    fn group(&self) -> Group {
        self.versions.last().unwrap().clone()
    }

    fn up(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.is_up)
    }

    /// Commits one edit that has its majority, and checks it. Returns whether there was one.
    fn commit_one(&mut self, seed: u64) -> bool {
        let before = self.group();
        for machine in self.machines.iter_mut().filter(|machine| machine.is_up) {
            machine.found = before.compare(Some(machine.found.baseline.clone()), &machine.files);
        }
        let is_due = |(machine, edit): &(&Machine, &Edit)| {
            let agrees = |other: &&Machine| {
                other
                    .found
                    .edits
                    .iter()
                    .any(|own| own.held.is_none() && own.votes == edit.votes)
            };
            let (servers, agreeing) = (self.machines.len(), self.up().filter(agrees).count());
            let tally = Tally {
                members: 3,
                absent: servers - self.up().count(),
                witnesses: 3 - servers,
                agreeing,
            };
            let is_refused = edit.options.contains(LIMIT)
                && machine.files.options.get(LIMIT) == Some(&json!(self.refused));
            edit.held.is_none() && tally.is_majority(edit.is_urgent) && !is_refused
        };
        let Some((machine, edit)) = self
            .up()
            .flat_map(|machine| machine.found.edits.iter().map(move |edit| (machine, edit)))
            .find(is_due)
        else {
            return false;
        };
        let mut next = before.clone();
        next.commit(Writer::File, &edit.options, &edit.values);
        self.check_commit(seed, machine, edit, [&before, &next]);
        self.versions.push(next);
        true
    }

    fn check_commit(&self, seed: u64, machine: &Machine, edit: &Edit, [before, next]: [&Group; 2]) {
        let has = |config: &GroupConfig, option: &str| config.options.contains_key(option);
        let changed = next.config.changes(&before.config);
        let own = baseline_of(&machine.files);
        for option in &changed {
            assert_ne!(
                own.get(option),
                machine.found.baseline.get(option),
                "seed {seed}: {option} was not edited"
            );
        }
        if changed != [TOKENS] {
            let lacking = next.config.changes(&machine.files);
            for option in lacking.iter().filter(|option| *option != TOKENS) {
                assert_eq!(
                    own.get(option),
                    machine.found.baseline.get(option),
                    "seed {seed}: the edit lacks {option}"
                );
                assert!(
                    option != NAMES || !has(&machine.files, NAMES) || !edit.options.contains(SOURCES),
                    "seed {seed}: the sources lack the file's rule"
                );
            }
            let agreeing = self.up().filter(|other| {
                changed
                    .iter()
                    .all(|option| other.files.only(option) == next.config.only(option))
            });
            assert!(
                agreeing.count() >= 2,
                "seed {seed}: one machine has decided {changed:?}"
            );
        }
        for option in [NAMES, SOURCES, TOKENS] {
            assert!(
                has(&next.config, option) || !has(&before.config, option),
                "seed {seed}: absence has removed {option}"
            );
        }
    }

    fn settle(&mut self, seed: u64) {
        assert!(
            (0..10).any(|_| !self.commit_one(seed)),
            "seed {seed}: the edits never end"
        );
        let group = self.group();
        for Machine { files, found, .. } in self.up() {
            for option in &files.changes(&group.config) {
                let is_finding = found.stale.contains_key(option)
                    || found.overridden.contains_key(option)
                    || found.edits.iter().any(|edit| edit.options.contains(option));
                assert!(is_finding, "seed {seed}: {option} differs silently");
            }
        }
    }

    /// Draws one event. No option has had the value `fresh` yet.
    fn act(&mut self, random: &mut StdRng, fresh: u32, seed: u64) {
        let options = [LIMIT, NAMES, SOURCES, TOKENS]
            .into_iter()
            .filter(|_| random.random_bool(0.4));
        let options = BTreeSet::from_iter(options.map(str::to_owned));
        let (mut values, mut group, one) = (
            GroupConfig::default(),
            self.group(),
            random.random_range(0..self.machines.len()),
        );
        options.iter().for_each(|option| {
            set(
                &mut values,
                option,
                if random.random_bool(0.2) { 0 } else { fresh },
            )
        });
        match random.random_range(0..9) {
            0 => options
                .iter()
                .for_each(|option| self.machines[one].files.copy(option, &values)),
            1 | 2 => {
                let mut files = self.machines[one].files.clone();
                options.iter().for_each(|option| files.copy(option, &values));
                self.machines
                    .iter_mut()
                    .filter(|machine| machine.is_up)
                    .for_each(|machine| machine.files = files.clone());
            }
            3 | 4 => {
                group.commit(
                    [Writer::Apply, Writer::Edit, Writer::Set][random.random_range(0..3)],
                    &options,
                    &values,
                );
                self.versions.push(group);
            }
            5 => self
                .versions
                .push(self.versions[random.random_range(0..self.versions.len())].clone()),
            6 => self
                .machines
                .iter_mut()
                .enumerate()
                .for_each(|(index, machine)| machine.is_up = index != one || !machine.is_up),
            7 => {
                self.refused = fresh;
                self.machines
                    .iter_mut()
                    .for_each(|machine| set(&mut machine.files, LIMIT, fresh));
            }
            _ if group.config.options.contains_key(TOKENS)
                && self
                    .up()
                    .all(|machine| machine.found.baseline.contains_key(TOKENS)) =>
            {
                self.machines
                    .iter_mut()
                    .filter(|machine| machine.is_up)
                    .for_each(|machine| set(&mut machine.files, TOKENS, fresh));
                self.settle(seed);
                assert_eq!(
                    self.group().config.files[TOKENS],
                    fresh.to_string(),
                    "seed {seed}: a revocation waits"
                );
            }
            _ => {}
        }
    }
}

#[test]
fn group_never_runs_part_of_an_edit_and_equals_the_files_or_says_why() {
    let mut files = GroupConfig::default();
    set(&mut files, TOKENS, 1);
    for seed in 0..300 {
        let (mut random, group) = (StdRng::seed_from_u64(seed), Group::of_files(&files));
        let machine = |_| Machine {
            files: files.clone(),
            found: group.compare(None, &files),
            is_up: true,
        };
        let mut site = Site {
            machines: (0..2 + seed % 2).map(machine).collect(),
            versions: vec![group],
            refused: 0,
        };
        for fresh in 2..30 {
            site.act(&mut random, fresh, seed);
            site.settle(seed);
        }
    }
}
