//! Reads the versions of the group's configuration.

use anyhow::Context;
use operator_api::admin::config::{ConfigRevision, ConfigShown, OptionChange, Origins};
use operator_api::config::Deployment;
use operator_api::config::group::GroupConfig;
use replication::ConfigVersion;

use crate::config::document::machine_settings;
use crate::config::effective::Effective;
use crate::config::live::LiveConfig;
use crate::config::owners::Owners;
use crate::config::version::Version;

impl LiveConfig {
    /// The newest version that this member has, or the one given. Blocks while it reads the member's own files.
    pub fn shown(&self, version: Option<u64>) -> anyhow::Result<ConfigShown> {
        let version = version.unwrap_or_else(|| self.node().config().borrow().version());
        let stored = self.version(version)?;
        let (config, owners) = self.or_own_files(&stored)?;
        Ok(ConfigShown {
            version,
            is_from_files: stored.config.is_none(),
            owners: owners.named(&config, self.own().deployment() == Deployment::Local),
            config,
            machine: Some(machine_settings(
                &self.0.state.borrow().written,
                self.own().service.kind(),
            )),
        })
    }

    /// The owners of the options that [`Self::shown`] returns.
    pub fn origins(&self, version: Option<u64>) -> anyhow::Result<Origins> {
        let version = version.unwrap_or_else(|| self.node().config().borrow().version());
        let (config, owners) = self.or_own_files(&self.version(version)?)?;
        Ok(owners.origins(&config, self.own().deployment() == Deployment::Local))
    }

    /// The versions that this member keeps, oldest first.
    pub fn history(&self) -> Vec<ConfigRevision> {
        let history = self.0.node.config().borrow().clone();
        let revision = |stored: &ConfigVersion| {
            let (comment, changed) = match self.open(stored) {
                Ok(version) => (version.comment, version.changed),
                Err(_) => ("(cannot be decrypted)".to_owned(), Vec::new()),
            };
            ConfigRevision {
                version: stored.version,
                unix_ms: stored.unix_ms,
                comment,
                changed,
            }
        };
        history
            .versions()
            .iter()
            .filter(|stored| stored.version > 0)
            .map(revision)
            .collect()
    }

    /// The changes from the version `number` to the one in force; none if that one is no longer kept.
    pub fn changes_since(&self, number: u64) -> Vec<OptionChange> {
        let (before, (_, now)) = (self.version(number).unwrap_or_default(), self.in_force());
        let Some((from, to)) = before.config.as_ref().zip(now.config.as_ref()) else {
            return Vec::new();
        };
        [
            OptionChange::between(from, to),
            before.owners.handovers(from, (&now.owners, to)),
        ]
        .concat()
    }

    /// What stands for the configuration while the group has none.
    pub(super) fn version_zero(&self) -> Version {
        Version {
            keeps_open: self.0.keeps_open,
            ..Version::default()
        }
    }

    /// Decrypts a version. Version 0 has no options.
    pub(super) fn version(&self, number: u64) -> anyhow::Result<Version> {
        if number == 0 {
            return Ok(self.version_zero());
        }
        let history = self.node().config().borrow().clone();
        let stored = history.versions().iter().rfind(|stored| stored.version == number).with_context(|| {
            format!("version {number} is not in the history: `quorate-agent config history` lists the versions that are kept")
        })?;
        self.open(stored)
            .with_context(|| format!("version {number} cannot be read"))
    }

    /// The options of a version, or those of this member's files if it has none.
    pub(super) fn or_own_files(&self, version: &Version) -> anyhow::Result<(GroupConfig, Owners)> {
        if let Some(config) = &version.config {
            return Ok((config.clone(), version.owners.clone()));
        }
        let config = Effective::own((*self.own()).clone()).exported(false)?;
        let owners = Owners::of_files(&config);
        Ok((config, owners))
    }
}
