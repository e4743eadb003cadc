//! Validates and commits new versions of the group's configuration.

use anyhow::{Context, ensure};
use base::blocking;
use operator_api::admin::config::{
    ApplyConfig, ConfigApplied, ConfigEdited, EditConfig, OptionChange, Writer,
};
use operator_api::config::group::{CLIENT_CA, GroupConfig, STORED, Scope};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{Declaration, Deployment};
use replication::ConfigError;

use crate::config::client_cas;
use crate::config::effective::{Effective, Part};
use crate::config::effects::effects;
use crate::config::live::LiveConfig;
use crate::config::version::{Rollback, Version};
use crate::config::writers::{self, SOURCES, Writers};

const UNREADABLE: &str = "the stored configuration cannot be decrypted";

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
    /// Replaces the options of all writers. Only the leader can call this.
    pub async fn change(&self, request: ApplyConfig) -> Result<ConfigApplied, ChangeError> {
        let is_managed = request.config.as_ref().is_some_and(|config| config.is_managed);
        self.check_manager(is_managed)?;
        let prepare = move |live: &Self, next: &mut Version| {
            let (current, mut writers) = live.or_own_files(next).unwrap_or_default();
            let Some(config) = request.config else {
                let (config, writers) = live.or_own_files(&Version::default())?;
                live.check_addresses(&config, &current)?;
                (next.config, next.writers, next.rollback) = (Some(config), writers, Rollback::No);
                return Ok(());
            };
            let config = live.validated(config, &current, false)?;
            live.check_addresses(&config, &current)?;
            if next.config.as_ref() != Some(&config) {
                writers.replace(config.changes(&current));
                next.writers = if is_managed {
                    Writers::default()
                } else {
                    live.writers_of(&config).unwrap_or(writers)
                };
                next.rollback =
                    live.rollback_for(next.rollback, &config.changes(&current), None, is_managed)?;
                next.config = Some(config);
            }
            Ok(())
        };
        Ok(self.commit(request.if_version, request.comment, prepare).await?.0)
    }

    /// Changes the options of one writer. Only the leader can call this, unless it is a dry run.
    pub async fn edit(&self, mut edit: EditConfig) -> Result<ConfigEdited, ChangeError> {
        if edit.is_member_file {
            // The file also states what the members' files have dropped, also if a command set it last.
            let files = self.compared();
            let differing = files
                .found
                .edits
                .iter()
                .flat_map(|edit| &edit.options)
                .chain(files.found.stale.keys());
            edit.named.extend(
                differing
                    .filter(|option| !files.config.options.contains_key(*option))
                    .cloned(),
            );
        }
        if edit.dry_run {
            let (live, version) = (self.clone(), self.node().config().borrow().version());
            let mut edited =
                validating(move || live.merge(&mut live.version(version).unwrap_or_default(), &edit)).await?;
            edited.version = version;
            return Ok(edited);
        }
        self.check_manager(false)?;
        let (if_version, comment) = (edit.if_version, edit.comment.clone());
        let (applied, mut edited) = self
            .commit(if_version, comment, move |live, next| live.merge(next, &edit))
            .await?;
        (edited.version, edited.is_new) = (applied.version, applied.is_new);
        for effect in &edited.effects {
            tracing::warn!(
                version = edited.version,
                "the change of the configuration {effect}"
            );
        }
        Ok(edited)
    }

    fn check_manager(&self, is_managed: bool) -> Result<(), ChangeError> {
        (is_managed || self.own().deployment() != Deployment::Pod)
            .then_some(())
            .ok_or(ChangeError::Managed)
    }

    /// Like [`Self::commit`], for a change that keeps the options, and so must not replace a version that it cannot read.
    pub(super) async fn amend(
        &self,
        comment: String,
        prepare: impl FnOnce(&Self, &mut Version) -> anyhow::Result<()> + Send + 'static,
    ) -> Result<ConfigApplied, ChangeError> {
        let amended = self.commit(None, comment, |live, next| {
            ensure!(!live.is_unreadable(), UNREADABLE);
            prepare(live, next)
        });
        Ok(amended.await?.0)
    }

    fn is_unreadable(&self) -> bool {
        let newest = self.node().config().borrow().version();
        self.version(newest).is_err()
    }

    /// Lets `prepare` change the newest version, and commits the result if it differs. A version that cannot be decrypted
    /// is passed as an empty one.
    pub(super) async fn commit<T: Send + 'static>(
        &self,
        if_version: Option<u64>,
        comment: String,
        prepare: impl FnOnce(&Self, &mut Version) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<(ConfigApplied, T), ChangeError> {
        let _turn = self.0.changing.lock().await;
        if self.0.part != Part::Member || !self.node().lease().is_valid() {
            return Err(ChangeError::NotLeader);
        }
        let (live, follows) = (self.clone(), self.node().config().borrow().version());
        let prepared = validating(move || {
            ensure!(
                comment.len() <= ApplyConfig::COMMENT_BYTES_MAX,
                "the comment has more than {} bytes",
                ApplyConfig::COMMENT_BYTES_MAX
            );
            let stored = live.version(follows).ok();
            let mut next = stored.clone().unwrap_or_default();
            // Scripts use version 0 for a group that no command has configured.
            let expected = if_version.filter(|version| *version > 0 || !next.writers.are_all_files());
            let options = |version: &Version| live.or_own_files(version).unwrap_or_default().0;
            let (before, outcome) = (options(&next), prepare(&live, &mut next)?);
            live.keep_rules_of_sources(&before, &mut next)?;
            live.complete_access(&mut next)?;
            // A leader's own files may be the only ones that have a token, so the first version revokes none.
            if let Some((before, after)) = stored
                .as_ref()
                .and_then(|stored| stored.config.as_ref().zip(next.config.as_ref()))
            {
                next.revoked.note(before, after);
            }
            let is_new = stored.as_ref() != Some(&next);
            // A rollback's alarm shows its version's comment, so a later version must not inherit the mark.
            if stored.is_some_and(|stored| stored.rollback == next.rollback)
                && matches!(next.rollback, Rollback::Done { .. })
            {
                next.rollback = Rollback::No;
            }
            (next.comment, next.changed) = (base::printable(&comment), options(&next).changes(&before));
            let (kind, is_managed) = (live.own().service.kind(), options(&next).is_managed);
            next.changed
                .retain(|option| Scope::of(kind, option, is_managed) != Scope::Machine);
            Ok((is_new.then_some(next), expected, outcome))
        });
        let (next, expected, outcome) = prepared.await?;
        let mut applied = ConfigApplied {
            version: follows,
            is_new: next.is_some(),
            changed: Vec::new(),
        };
        let Some(next) = next else {
            return Ok((applied, outcome));
        };
        if expected.is_some_and(|expected| expected != follows) {
            return Err(ChangeError::Log(ConfigError::Outdated(follows)));
        }
        self.keys().create_data_keys(self.node()).await;
        let keys = self.keys().of_config().context("this member has no tokenFile");
        let stored = self
            .node()
            .change_config(follows, next.seal(&keys.map_err(ChangeError::Invalid)?).into());
        (applied.version, applied.changed) = (stored.await.map_err(ChangeError::Log)?, next.changed);
        tracing::info!(target: "audit", version = applied.version, comment = next.comment, changed = ?applied.changed, "the configuration has a new version");
        self.node().await_rules().await.ok();
        Ok((applied, outcome))
    }

    fn merge(&self, next: &mut Version, edit: &EditConfig) -> anyhow::Result<ConfigEdited> {
        let (named, kind, mut edited) = (
            writers::named(edit),
            self.own().service.kind(),
            ConfigEdited::default(),
        );
        ensure!(
            edit.config.kind().is_none_or(|other| other == kind),
            "it is not a configuration of a {kind} group"
        );
        if let Some(unknown) = named
            .iter()
            .find(|option| Declaration::of(kind, option).is_none())
        {
            anyhow::bail!("there is no option `{}`", unknown.escape_debug());
        }
        let (current, before) = self.or_own_files(next)?;
        let (mut config, mut writers) = (current.clone(), before.clone());
        writers.merge(&mut config, edit);
        // Members have always started with a flaw in their files, and raise an alarm for it.
        let config = self.validated(config, &current, edit.writer == Writer::File)?;
        let changed = config.changes(&current);
        edited.effects = effects(&current, &config, &|source| {
            self.0.files_of.get().map(|count| count(source, None))
        });
        if self.is_unreadable() {
            ensure!(edit.writer == Writer::Apply, UNREADABLE);
            edited.effects.push(
                "replaces a configuration that cannot be decrypted, with any access rules in it".to_owned(),
            );
        }
        for option in changed.iter().filter(|_| edit.writer == Writer::Apply) {
            let people = &before.of(option) & &[Writer::Set, Writer::Edit].into();
            if !people.is_empty() {
                edited.effects.push(format!(
                    "overwrites {option}, which comes from {}",
                    Writer::list(&people)
                ));
            }
        }
        // Applying what is on trial must not pass for keeping it.
        let repeats_trial = edit.writer == Writer::Apply
            && edit.try_seconds.is_none()
            && matches!(next.rollback, Rollback::UnlessConfirmed { .. });
        if !edit.dry_run && (repeats_trial || !changed.is_empty()) {
            self.check_addresses(&config, &current)?;
            next.rollback = self.rollback_after(next.rollback, &changed, edit)?;
        }
        (edited.changes, edited.kept) = (OptionChange::between(&current, &config), writers.origins(&config));
        edited
            .kept
            .retain(|option, _| edit.writer == Writer::Apply && !named.contains(option));
        (next.config, next.writers) = (Some(config), writers);
        if named.contains(CLIENT_CA) {
            next.required.clear();
        }
        if edit.keeps_rules {
            self.keep_rules(next, Vec::from_iter(ReadRules::of(&current)))?;
        }
        Ok(edited)
    }

    /// The writers of the newest earlier version with these options, which a rollback restores too.
    fn writers_of(&self, config: &GroupConfig) -> Option<Writers> {
        let history = self.node().config().borrow().clone();
        let mut versions = history
            .versions()
            .iter()
            .rev()
            .filter_map(|stored| self.open(stored).ok());
        Some(
            versions
                .find(|version| version.config.as_ref() == Some(config))?
                .writers,
        )
    }

    /// Checks that this machine can hold changed virtual IPs, and that no other host has a new one.
    fn check_addresses(&self, config: &GroupConfig, current: &GroupConfig) -> anyhow::Result<()> {
        if config.is_managed
            || ["addresses", "virtualMac"]
                .iter()
                .all(|option| config.options.get(*option) == current.options.get(*option))
        {
            return Ok(());
        }
        let wanted = Effective::of(&self.own(), Some(config), &Writers::default(), Part::Member)?.config;
        crate::config::usable_virtual_ips(&wanted)?;
        let held = &self.effective().config.addresses;
        let new = wanted.addresses.iter().filter(|address| !held.contains(address));
        match crate::config::check::first_taken(new, wanted.interface.as_ref())? {
            Some(taken) => Err(anyhow::anyhow!(
                "field addresses: another host already has {taken}"
            )),
            None => Ok(()),
        }
    }

    /// Completes `config` with the files that it keeps from `current`, and checks that this member could run it.
    fn validated(
        &self,
        mut config: GroupConfig,
        current: &GroupConfig,
        admits_flaw: bool,
    ) -> anyhow::Result<GroupConfig> {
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
        let wanted = Effective::of(&own, Some(&config), &Writers::default(), Part::Member)?;
        // A pod may lack the volumes that a new configuration needs, until it is replaced. A broken source must not
        // block the change of another option.
        let has_new_sources = config.options.get(SOURCES) != current.options.get(SOURCES);
        let checked = (self.0.check)(&wanted, !config.is_managed && has_new_sources)?;
        // The operator submits an unchanged resource again and again, also one with which the pods started.
        let is_running = |flaw: &String| {
            (self.0.check)(&self.effective(), true).is_ok_and(|running| running.flaw.as_ref() == Some(flaw))
        };
        if !(admits_flaw || config.is_managed && checked.flaw.as_ref().is_some_and(is_running)) {
            checked.refuse_flaw()?;
        }
        // Drop machine options and defaults, so that equal configurations compare equal.
        let mut stored = GroupConfig::of_member(&wanted.config, config.is_managed);
        stored.options.retain(|option, _| {
            !client_cas::OPTIONS.contains(&option.as_str()) || config.options.contains_key(option)
        });
        stored.files = config.files;
        Ok(stored)
    }
}

async fn validating<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, ChangeError> {
    blocking(work)
        .await
        .context("validating")
        .flatten()
        .map_err(ChangeError::Invalid)
}
