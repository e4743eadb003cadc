//! A boot server's former rules: those that protected its restored files. The group serves a file only if they allow it
//! too, until an administrator drops them. They are no option, so no writer's change removes them by accident.

use anyhow::ensure;
use operator_api::ServiceKind;
use operator_api::config::group::GroupConfig;
use operator_api::config::read_rules::ReadRules;
use replication::Feature;

use crate::change::ChangeError;
use crate::effective::Part;
use crate::live::LiveConfig;
use crate::version::Version;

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
                live.own().service.kind() == ServiceKind::Tftp,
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
        ensure!(
            sets.is_empty() || self.node().supports(Feature::FormerRules),
            "keeping former rules needs all members and edge caches upgraded"
        );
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

    /// Raises an alarm while `version` has former rules, because they refuse clients whom the configuration admits.
    pub(super) fn report_former_rules(&self, version: &Version) {
        match version.former_rules.is_empty() || self.0.part != Part::Member {
            true => self.node().health().well(HEALTH_PART),
            false => self.node().health().trouble(
                HEALTH_PART,
                "restored files are served only if their former rules allow it too: review them with `quorate-agent config \
                 former-rules`, and then add --drop",
            ),
        }
    }
}
