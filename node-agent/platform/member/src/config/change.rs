//! Validates and commits new versions of the group's configuration.

use anyhow::{Context, ensure};
use base::blocking;
use operator_api::admin::config::{
    ApplyConfig, ConfigApplied, ConfigEdited, EditConfig, OptionChange, Writer,
};
use operator_api::config::group::{CLIENT_CA, GroupConfig, KIND, SOURCES, STORED, Scope};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{CERTIFICATE, Declaration, Deployment, Document};
use replication::ConfigError;

use crate::config::effective::{Effective, Part, read_own_files};
use crate::config::effects::effects;
use crate::config::live::LiveConfig;
use crate::config::owners::{Owners, Request};
use crate::config::version::{Rollback, Version};
use crate::config::{certificate, client_cas};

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
    /// Replaces both documents, for the operator or a rollback. Only the leader can call this.
    pub async fn change(&self, request: ApplyConfig) -> Result<ConfigApplied, ChangeError> {
        let is_managed = request.config.as_ref().is_some_and(|config| config.is_managed);
        self.check_manager(is_managed)?;
        let prepare = move |live: &Self, next: &mut Version| {
            let (current, before) = live.or_own_files(next).unwrap_or_default();
            let (config, owners) = match request.config {
                Some(config) if is_managed => (live.validated(config, &current, false)?, Owners::default()),
                config => live.replacement(config, request.take_over, (&current, &before))?,
            };
            live.check_addresses(&config, &current)?;
            if next.config.as_ref() != Some(&config) {
                next.rollback =
                    live.rollback_for(next.rollback, &config.changes(&current), None, is_managed)?;
            }
            (next.config, next.owners) = (Some(config), owners);
            Ok(())
        };
        Ok(self.commit(request.if_version, request.comment, prepare).await?.0)
    }

    /// The options and owners after a command has asked for `config`, or for the leader's own files. Unless it takes over, a
    /// document that returns to an earlier version gets that version's owner back.
    fn replacement(
        &self,
        config: Option<GroupConfig>,
        take_over: bool,
        (current, owners): (&GroupConfig, &Owners),
    ) -> anyhow::Result<(GroupConfig, Owners)> {
        let (config, earlier) = match config {
            Some(config) => (config.clone(), self.owners_of(&config)),
            None => self
                .or_own_files(&Version::default())
                .map(|(config, owners)| (config, Some(owners)))?,
        };
        let mut named = config.changes(current);
        named.retain(|option| Document::of(option).is_some());
        if certificate::is_newer(&config, current) {
            named.extend(CERTIFICATE.map(str::to_owned));
        }
        let edit = EditConfig::copying(named, &config, take_over);
        ensure!(
            config.kind() == current.kind() || current.kind().is_none(),
            "it is not a configuration of this group's service"
        );
        let (next, admitted) = self.decide(&edit, current, owners)?;
        let mut owners = admitted?;
        for document in Document::ALL.into_iter().filter(|_| !take_over) {
            if let Some(earlier) = earlier
                .as_ref()
                .filter(|_| edit.named.iter().any(|option| document.has(option)))
            {
                owners.copy(document, earlier, &next);
            }
        }
        Ok((next, owners))
    }

    /// The valid configuration that `edit` asks for, and its owners, unless they refuse this writer.
    fn decide(
        &self,
        edit: &EditConfig,
        current: &GroupConfig,
        owners: &Owners,
    ) -> anyhow::Result<(GroupConfig, anyhow::Result<Owners>)> {
        let (own, kind) = (self.own(), self.own().service.kind());
        let local = (own.deployment() == Deployment::Local).then(|| {
            let (mut flags, unreadable) = read_own_files(&own);
            unreadable
                .iter()
                .for_each(|(option, _)| flags.copy(option, current));
            flags
        });
        let request = Request {
            edit,
            current,
            owners,
            local: local.as_ref(),
        };
        ensure!(
            edit.config.kind().is_none_or(|other| other == kind),
            "it is not a configuration of a {kind} group"
        );
        if let Some(unknown) = request
            .named()
            .iter()
            .find(|option| Declaration::of(kind, option).is_none())
        {
            anyhow::bail!("there is no option `{}`", unknown.escape_debug());
        }
        let mut wanted = request.wanted();
        wanted.options.insert(KIND.to_owned(), kind.name().into());
        // Members have always started with a flaw in their files, and raise an alarm for it.
        let next = self.validated(wanted, current, edit.writer == Writer::File)?;
        if next.files.get(CERTIFICATE[1]) != current.files.get(CERTIFICATE[1]) {
            certificate::expect_begun(&next, self.node().wall_ms())?;
        }
        let admitted = request.admit(&next);
        Ok((next, admitted))
    }

    /// Changes options, unless another writer owns their document. Only the leader can call this, unless it is a dry run.
    pub async fn edit(&self, edit: EditConfig) -> Result<ConfigEdited, ChangeError> {
        if edit.dry_run {
            let (live, version) = (self.clone(), self.node().config().borrow().version());
            let mut edited =
                validating(move || live.prepare_edit(&mut live.version(version).unwrap_or_default(), &edit))
                    .await?;
            edited.version = version;
            return Ok(edited);
        }
        self.check_manager(false)?;
        let (if_version, comment) = (edit.if_version, edit.comment.clone());
        let (applied, mut edited) = self
            .commit(if_version, comment, move |live, next| {
                live.prepare_edit(next, &edit)
            })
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
            let expected = if_version.filter(|version| *version > 0 || !next.owners.are_all_files());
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

    fn prepare_edit(&self, next: &mut Version, edit: &EditConfig) -> anyhow::Result<ConfigEdited> {
        let (current, before) = self.or_own_files(next)?;
        let (config, admitted) = self.decide(edit, &current, &before)?;
        let (changed, mut edited) = (config.changes(&current), ConfigEdited::default());
        edited.changes = OptionChange::between(&current, &config);
        edited.effects = effects(&current, &config, &|source| {
            self.0.files_of.get().map(|count| count(source, None))
        });
        if self.is_unreadable() {
            ensure!(edit.writer == Writer::Apply, UNREADABLE);
            edited.effects.push(
                "replaces a configuration that cannot be decrypted, with any access rules in it".to_owned(),
            );
        }
        let is_local = self.own().deployment() == Deployment::Local;
        if let Some(owners) = admitted.as_ref().ok().filter(|_| !is_local) {
            edited
                .changes
                .extend(before.handovers(&current, (owners, &config)));
        }
        let is_touched = |document: Document| {
            let mut options = edit
                .named
                .iter()
                .chain(edit.config.options.keys())
                .chain(&changed);
            options.any(|option| document.has(option))
        };
        edited.kept = before.origins(&config, is_local);
        edited.kept.retain(|option, _| {
            edit.writer == Writer::Apply
                && config.has(option)
                && !Document::of(option).is_some_and(is_touched)
        });
        if certificate::is_newer(&config, &edit.config) {
            edited
                .notes
                .push("the group keeps its certificate, which was issued later than this one".to_owned());
        }
        if edit.dry_run {
            edited.refusal = admitted.err().map(|error| error.to_string());
            return Ok(edited);
        }
        next.owners = admitted?;
        // Applying what is on trial must not pass for keeping it.
        let repeats_trial = edit.writer == Writer::Apply
            && edit.try_seconds.is_none()
            && matches!(next.rollback, Rollback::UnlessConfirmed { .. });
        if repeats_trial || !changed.is_empty() || next.owners != before {
            self.check_addresses(&config, &current)?;
            next.rollback = self.rollback_after(next.rollback, &changed, edit)?;
        }
        if config.options.contains_key(CLIENT_CA) || edit.named.contains(CLIENT_CA) {
            next.required.clear();
        }
        next.config = Some(config);
        if edit.keeps_rules {
            self.keep_rules(next, Vec::from_iter(ReadRules::of(&current)))?;
        }
        Ok(edited)
    }

    /// The owners in the newest version with these options.
    fn owners_of(&self, config: &GroupConfig) -> Option<Owners> {
        let history = self.node().config().borrow().clone();
        let mut versions = history
            .versions()
            .iter()
            .rev()
            .filter_map(|stored| self.open(stored).ok());
        Some(
            versions
                .find(|version| version.config.as_ref() == Some(config))?
                .owners,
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
        let wanted = Effective::of(&self.own(), Some(config), &Owners::default(), Part::Member)?.config;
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
        let wanted = Effective::of(&own, Some(&config), &Owners::default(), Part::Member)?;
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
