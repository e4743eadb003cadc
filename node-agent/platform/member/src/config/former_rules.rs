//! A boot server's former rules: those that protected its restored files. The group serves a file only if they allow it
//! too, until an administrator drops them. They are no option, so no writer's change removes them by accident.
//!
//! A source's files leave later than its configuration, so their rules stay too, until those files are gone.

use anyhow::ensure;
use operator_api::config::group::{GroupConfig, SOURCES};
use operator_api::config::read_rules::ReadRules;

use crate::config::change::ChangeError;
use crate::config::effective::Part;
use crate::config::live::{CHECK_INTERVAL, LiveConfig, State};
use crate::config::version::Version;

/// Maximum number of sets that a change may leave. Each request passes all of them.
const SETS_MAX: usize = 16;

const HEALTH_PART: &str = "former rules";

impl LiveConfig {
    /// The former rules of the version in force.
    pub fn former_rules(&self) -> Vec<ReadRules> {
        self.in_force().1.former_rules.clone()
    }

    /// On the leader: enforces these sets too. Returns the group's version.
    pub async fn add_former_rules(&self, sets: Vec<ReadRules>) -> Result<u64, ChangeError> {
        let comment = "the rules that protected the restored files".to_owned();
        let added = self.amend(comment, move |live, next| {
            ensure!(
                live.own().service.kind().has_files(),
                "only a boot server has such rules"
            );
            let mut wanted = (*live.effective()).clone();
            wanted.guards.clone_from(&sets);
            (live.0.check)(&wanted, false).map(drop)?;
            live.keep_rules(next, sets)
        });
        Ok(added.await?.version)
    }

    /// On the leader: leaves only the group's own rules. Returns the group's version.
    pub async fn drop_former_rules(&self) -> Result<u64, ChangeError> {
        let dropped = self.amend("dropped the former rules".to_owned(), |_, next| {
            next.former_rules.clear();
            Ok(())
        });
        Ok(dropped.await?.version)
    }

    /// Adds `sets` to the former rules of `next`.
    pub(super) fn keep_rules(&self, next: &mut Version, mut sets: Vec<ReadRules>) -> anyhow::Result<()> {
        ReadRules::retain_distinct(&mut sets, next.config.as_ref().unwrap_or(&GroupConfig::default()));
        next.former_rules.extend(sets);
        // A kept set stays also while it equals the present rules, which may change again.
        ReadRules::retain_distinct(&mut next.former_rules, &GroupConfig::default());
        ensure!(
            next.former_rules.len() <= SETS_MAX,
            "the group has {SETS_MAX} sets of former rules: run `quorate-agent config former-rules --drop` first"
        );
        Ok(())
    }

    /// Keeps the rules of `before` for the files of each source that `next` drops or moves to another prefix.
    pub(super) fn keep_rules_of_sources(
        &self,
        before: &GroupConfig,
        next: &mut Version,
    ) -> anyhow::Result<()> {
        let Some(after) = next.config.clone() else {
            return Ok(());
        };
        let names = before.items(SOURCES).filter_map(|source| source["name"].as_str());
        let moved = Vec::from_iter(names.filter(|name| {
            prefix_of(before, name) != prefix_of(&after, name) && self.has_stray_files(name, &after)
        }));
        let Some(mut set) = ReadRules::of(before).filter(|_| !moved.is_empty()) else {
            return Ok(());
        };
        if let [only] = moved[..] {
            prefix_of(before, only)
                .unwrap_or_default()
                .clone_into(&mut set.prefix);
        }
        set.sources = moved.into_iter().map(str::to_owned).collect();
        self.keep_rules(next, vec![set])
    }

    /// Whether the group has files from `source` that `config` does not give it.
    fn has_stray_files(&self, source: &str, config: &GroupConfig) -> bool {
        let count = self.0.files_of.get();
        count.is_some_and(|count| count(source, prefix_of(config, source)) > 0)
    }

    /// While this member leads, drops the sets whose sources have no former file left. Never returns.
    pub(super) async fn end_rules_of_sources(&self) {
        let mut state = self.0.state.subscribe();
        let is_over = |live: &Self, config: &Option<GroupConfig>, set: &ReadRules| {
            let has_files = |source: &String| {
                config
                    .as_ref()
                    .is_none_or(|config| live.has_stray_files(source, config))
            };
            !set.sources.is_empty() && !set.sources.iter().any(has_files)
        };
        let has_sets = |state: &State| {
            state
                .version
                .former_rules
                .iter()
                .any(|set| !set.sources.is_empty())
        };
        while state.wait_for(has_sets).await.is_ok() {
            base::next_tick(CHECK_INTERVAL).await;
            let version = self.in_force().1;
            if version
                .former_rules
                .iter()
                .any(|set| is_over(self, &version.config, set))
            {
                let ended = self.amend(
                    "the former files of a source are gone".to_owned(),
                    move |live, next| {
                        next.former_rules.retain(|set| !is_over(live, &next.config, set));
                        Ok(())
                    },
                );
                // It fails on a follower.
                ended.await.ok();
            }
        }
    }

    /// Raises an alarm while `version` has former rules, because they refuse clients whom the configuration admits.
    pub(super) fn report_former_rules(&self, version: &Version) {
        match version.former_rules.iter().all(|set| !set.sources.is_empty()) || self.0.part != Part::Member {
            true => self.node().health().well(HEALTH_PART),
            false => self.node().health().trouble(
                HEALTH_PART,
                "restored files are served only if their former rules allow it too: review them with `quorate-agent config \
                 former-rules`, and then add --drop",
            ),
        }
    }
}

/// The prefix of a source's files, or the path of its only file; `None` if `config` has no such source.
fn prefix_of<'a>(config: &'a GroupConfig, name: &str) -> Option<&'a str> {
    let source = config.items(SOURCES).find(|source| source["name"] == name)?;
    let place = source["prefix"].as_str().or(source["path"].as_str());
    Some(place.unwrap_or_default().trim_matches('/'))
}
