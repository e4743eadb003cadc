//! Reads the versions of the group's configuration, and validates and commits new ones.

use anyhow::{Context, ensure};
use base::blocking;
use operator_api::admin::config::{ApplyConfig, ConfigApplied, ConfigRevision, ConfigShown};
use operator_api::config::Deployment;
use operator_api::config::group::{GroupConfig, STORED};
use replication::{ConfigError, ConfigVersion};

use super::effective::{Effective, Part};
use super::live::LiveConfig;
use super::version::Version;

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The leader could not run the configuration.
    #[error("{0:#}")]
    Invalid(anyhow::Error),
    /// Only the operator may change it.
    #[error("the operator manages this group's configuration: change its custom resource instead")]
    Managed,
    /// The caller should retry at the leader.
    #[error("this member does not lead its group")]
    NotLeader,
    /// The log did not take the entry.
    #[error(transparent)]
    Log(ConfigError),
}

impl LiveConfig {
    /// The newest version that this member has, or the one given. Blocks while it reads the member's own files.
    pub fn shown(&self, version: Option<u64>) -> anyhow::Result<ConfigShown> {
        let history = self.0.node.config().borrow().clone();
        let version = version.unwrap_or_else(|| history.version());
        let stored = history
            .versions()
            .iter()
            .rfind(|stored| stored.version == version && version > 0);
        ensure!(
            version == 0 || stored.is_some(),
            "version {version} is not in the history: `quorate-agent config history` lists the versions that are kept"
        );
        let opened = stored.map(|stored| self.open(stored)).transpose();
        let config = opened
            .with_context(|| format!("version {version} cannot be read"))?
            .and_then(|opened| opened.config);
        Ok(ConfigShown {
            version,
            is_from_files: config.is_none(),
            config: config.map_or_else(|| self.own_files(false), Ok)?,
        })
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

    /// Validates a change on this member, and commits it. Only the leader can call this.
    pub async fn change(&self, request: ApplyConfig) -> Result<ConfigApplied, ChangeError> {
        if self.0.part != Part::Member || !self.0.node.lease().is_valid() {
            return Err(ChangeError::NotLeader);
        }
        let is_managed = request.config.as_ref().is_some_and(|config| config.is_managed);
        if self.0.own.borrow().deployment() == Deployment::Pod && !is_managed {
            return Err(ChangeError::Managed);
        }
        let newest = self.0.node.config().borrow().newest().cloned();
        let (follows, if_version) = (
            newest.as_ref().map_or(0, |newest| newest.version),
            request.if_version,
        );
        let live = self.clone();
        let prepared = blocking(move || live.prepare(newest.as_ref(), request)).await;
        let prepared = prepared
            .context("validating")
            .flatten()
            .map_err(ChangeError::Invalid)?;
        let Some(next) = prepared else {
            return Ok(ConfigApplied {
                version: follows,
                is_new: false,
                changed: Vec::new(),
            });
        };
        self.keys().create_data_keys(self.node()).await;
        let keys = self.keys().of_config().context("this member has no tokenFile");
        let (sealed, changed) = (next.seal(&keys.map_err(ChangeError::Invalid)?), next.changed);
        let version = self
            .0
            .node
            .change_config(if_version.unwrap_or(follows), sealed.into())
            .await;
        Ok(ConfigApplied {
            version: version.map_err(ChangeError::Log)?,
            is_new: true,
            changed,
        })
    }

    /// Returns the next version; `None` if it would change nothing.
    fn prepare(
        &self,
        newest: Option<&ConfigVersion>,
        request: ApplyConfig,
    ) -> anyhow::Result<Option<Version>> {
        let ApplyConfig { config, comment, .. } = request;
        ensure!(
            comment.len() <= ApplyConfig::COMMENT_BYTES_MAX,
            "the comment has more than {} bytes",
            ApplyConfig::COMMENT_BYTES_MAX
        );
        let is_managed = config.as_ref().is_some_and(|config| config.is_managed);
        // `None` if the newest version cannot be decrypted. Any change may replace that one.
        let stored = newest.map_or(Some(None), |newest| {
            self.open(newest).ok().map(|version| version.config)
        });
        let current = stored
            .clone()
            .flatten()
            .or_else(|| self.own_files(is_managed).ok())
            .unwrap_or_default();
        let config = config
            .map(|config| self.validated(config, &current))
            .transpose()?;
        let changed = match &config {
            Some(config) => config.changes(&current),
            None => self.own_files(false)?.changes(&current),
        };
        // The operator stores nothing while the pods' own files say the same, so that older versions can still run.
        let is_same_as_files = is_managed
            && stored == Some(None)
            && config
                .as_ref()
                .is_some_and(|config| self.equals_own_files(config));
        if stored.as_ref() == Some(&config) || is_same_as_files {
            return Ok(None);
        }
        let version = Version {
            config,
            comment: base::printable(&comment),
            changed,
        };
        Ok(Some(version))
    }

    /// Completes `config` with the files that it keeps from `current`, and checks that this member could run it.
    fn validated(&self, mut config: GroupConfig, current: &GroupConfig) -> anyhow::Result<GroupConfig> {
        let named = Vec::from_iter(
            config
                .file_options()
                .map(|(option, path)| (option, path == STORED)),
        );
        config
            .files
            .retain(|option, _| named.contains(&(option.as_str(), true)));
        for (option, is_stored) in named {
            ensure!(
                is_stored || config.is_managed,
                "{option}: the request must hold the file's content, not its path"
            );
            if is_stored && !config.files.contains_key(option) {
                let kept = current.files.get(option);
                let kept = kept.with_context(|| {
                    format!("{option} is `{STORED}`, but the group has no such file: name a path")
                })?;
                config.store(option, kept.clone());
            }
        }
        let own = self.0.own.borrow().clone();
        let wanted = Effective::of(&own, Some(&config), Part::Member)?;
        // A pod may lack the volumes that a new configuration needs, until it is replaced.
        let checked = (self.0.check)(&wanted, !config.is_managed)?;
        // The operator submits an unchanged resource again and again, also one with which the pods started.
        let is_running = |flaw: &String| {
            (self.0.check)(&self.effective(), true).is_ok_and(|running| running.flaw.as_ref() == Some(flaw))
        };
        if !(config.is_managed && checked.flaw.as_ref().is_some_and(is_running)) {
            checked.refuse_flaw()?;
        }
        let running = &self.effective().config;
        if (&wanted.config.addresses, wanted.config.virtual_mac) != (&running.addresses, running.virtual_mac)
        {
            crate::usable_virtual_ips(&wanted.config)?;
        }
        // Drop machine options and defaults, so that equal configurations compare equal.
        Ok(GroupConfig {
            files: config.files,
            ..GroupConfig::of_member(&wanted.config, config.is_managed)
        })
    }

    fn equals_own_files(&self, config: &GroupConfig) -> bool {
        let own = self.0.own.borrow().clone();
        let wanted = Effective::of(&own, Some(config), Part::Member).and_then(|wanted| wanted.exported(true));
        matches!((wanted, self.own_files(true)), (Ok(wanted), Ok(own)) if wanted == own)
    }

    /// The group's options in this member's own file, with the content of the files that they name.
    fn own_files(&self, is_managed: bool) -> anyhow::Result<GroupConfig> {
        let own = self.0.own.borrow().clone();
        Effective::own((*own).clone()).exported(is_managed)
    }
}
