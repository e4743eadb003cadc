//! Keeps a running member's configuration current: applies each version in the log, and each reload of its own file.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow};
use base::{Settled, blocking};
use jiff::Timestamp;
use keys::Keys;
use operator_api::MemberConfig;
use operator_api::admin::config::{ConfigStatus, Writer};
use operator_api::config::Deployment;
use operator_api::config::group::{SOURCES, differing_options};
use parking_lot::Mutex;
use replication::{ConfigVersion, NoRules, Node, Shutdown};
use serde_json::Value;
use tokio::sync::watch;
use tracing::{info, warn};

use super::check::ServiceCheck;
use super::effective::{Effective, Part, Reading, is_left_to_file};
use super::effects::USERS;
use super::own_files::OwnFiles;
use super::restore::{AddressHolder, export, restore};
use super::startup::Hints;
use super::version::Version;

/// Puts a configuration into force in the service. On an error, nothing has changed.
pub type Reconfigure = Arc<dyn Fn(&Effective) -> anyhow::Result<()> + Send + Sync>;

/// Counts the files of the source with this name, except those with this prefix.
type CountFiles = Box<dyn Fn(&str, Option<&str>) -> usize + Send + Sync>;

/// How often the member's own files are read for comparison, and a configuration that failed is tried again.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const HEALTH_PART: &str = "configuration";
const IGNORED_HEALTH_PART: &str = "own configuration file";

/// What [`LiveConfig::start`] needs besides the node.
#[derive(Clone)]
pub struct Setup {
    /// The member's own configuration.
    pub own: MemberConfig,
    /// Its file as the author wrote it; null if it has none.
    pub written: Arc<Value>,
    /// Decrypt the group's configuration.
    pub keys: Keys,
    /// Decides which of the group's options apply.
    pub part: Part,
    /// Decides whether the service can run a configuration.
    pub check: ServiceCheck,
    /// Whether a group that is restored here keeps the configuration in its backup.
    pub restores_config: bool,
    /// The backup that this member restores if it bootstraps its group.
    pub restore_file: Option<std::path::PathBuf>,
    /// Whether that file is downloaded from an archive that may be empty.
    pub may_start_empty: bool,
    /// Whether sockets of the parent process override the `listen` options.
    pub inherits_sockets: bool,
    /// Whether a store without a stated access is open while its group has no configuration.
    pub keeps_open: bool,
}

/// The configuration of a running member. Clones share it.
#[derive(Clone)]
pub struct LiveConfig(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) node: Node,
    pub(super) part: Part,
    pub(super) check: ServiceCheck,
    keys: Keys,
    /// Held from reading the newest version until the next one is committed.
    pub(super) changing: tokio::sync::Mutex<()>,
    pub(super) files_of: OnceLock<CountFiles>,
    pub(super) own: watch::Sender<Arc<MemberConfig>>,
    /// The content of the files that `own` names, and the value of `own` for which they were read.
    pub(super) polled: Mutex<Option<(Arc<MemberConfig>, Settled<Reading>)>>,
    effective: watch::Sender<Arc<Effective>>,
    pub(super) state: watch::Sender<State>,
    started_ms: u64,
    pub(super) keeps_open: bool,
    inherits_sockets: bool,
    restart: Shutdown,
}

#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct State {
    status: ConfigStatus,
    pub(super) no_rules: Option<NoRules>,
    /// The version in force.
    pub(super) version: Arc<Version>,
    pub(super) own_files: Arc<OwnFiles>,
    /// See [`Setup::written`].
    pub(super) written: Arc<Value>,
    pub(super) has_outage: bool,
    /// Whether the member serves no client until its files, as they were at its start, are committed.
    awaits_edits: bool,
    /// Whether it has started without data.
    is_new: bool,
    /// See [`LiveConfig::has_checked_files`].
    has_checked_files: bool,
    /// How often the member's file has been read again.
    reloads: u64,
    /// The value of `reloads` at the last attempt to put the configuration into force, and why that has failed.
    attempt: (u64, Option<String>),
    /// Whether the file's settings for finding the group and for leading have changed since the start.
    has_new_machine_settings: bool,
}

impl LiveConfig {
    /// Determines the configuration with which to start the service, from the log that `node` has replayed. `timing`
    /// is the one with which the node was started.
    pub fn start(setup: Setup, node: &Node, timing: operator_api::config::Timing) -> Self {
        setup.keys.attach(node);
        let live = Self(Arc::new(Shared {
            node: node.clone(),
            part: setup.part,
            check: setup.check,
            keys: setup.keys.clone(),
            changing: tokio::sync::Mutex::default(),
            files_of: OnceLock::new(),
            effective: watch::Sender::new(Arc::new(Effective::own(setup.own.clone()))),
            own: watch::Sender::new(Arc::new(setup.own.clone())),
            polled: Mutex::default(),
            state: watch::Sender::new(State {
                written: setup.written.clone(),
                ..State::default()
            }),
            started_ms: unix_ms(),
            keeps_open: setup.keeps_open,
            inherits_sockets: setup.inherits_sockets,
            restart: Shutdown::new(),
        }));
        let newest = node.config().borrow().newest().cloned();
        let wanted = live.wanted(newest.as_ref()).and_then(|(wanted, version)| {
            // The service checks the member's own file itself, and then refuses to start.
            let own = Effective::own(setup.own.clone());
            if live.names_new_file(&version) && (setup.check)(&own, true).is_err() {
                return Ok(own);
            }
            version
                .config
                .map_or(Ok(()), |_| (setup.check)(&wanted, false).map(drop))?;
            Ok(wanted)
        });
        let mut first = wanted.unwrap_or_else(|_| Effective::closed(&setup.own));
        live.set_rules(Err(NoRules::Pending));
        first.config.timing = timing;
        live.0.effective.send_replace(Arc::new(first));
        let is_new = node.status().node_id.is_none()
            && setup.part == Part::Member
            && setup.own.deployment() != Deployment::Pod;
        live.0
            .state
            .send_modify(|state| (state.awaits_edits, state.is_new) = (true, is_new));
        let (keys, own) = (setup.keys.clone(), live.own());
        node.export_config_with(Arc::new(move |bytes, to| {
            export(&keys, &own, bytes, to).map(Into::into)
        }));
        node.read_label_with(|bytes| serde_json::to_vec(&keys::label_of(bytes)?).ok());
        let (state, holder) = (live.0.state.clone(), AddressHolder::default());
        node.restore_config_with(Arc::new(move |history| {
            let restored = restore(history, &setup.keys, &setup.own, (setup.restores_config, &holder))?;
            state.send_modify(|state| state.has_checked_files = restored.needs_own_files);
            Ok(restored.versions)
        }));
        live
    }

    /// Sets how the files of a source are counted, except those that it has imported at a prefix or path. Only the first call has an effect.
    pub fn count_files_with(&self, count: impl Fn(&str, Option<&str>) -> usize + Send + Sync + 'static) {
        self.0.files_of.get_or_init(|| Box::new(count));
    }

    /// Whether this is a member on a machine that has started without data.
    pub fn is_new(&self) -> bool {
        self.0.state.borrow().is_new
    }

    /// Whether a restore relies on this member's files to protect the backup's data. They must become the group's options,
    /// because other members' files may differ.
    pub fn has_checked_files(&self) -> bool {
        self.0.state.borrow().has_checked_files
    }

    /// Lets the member serve although the edits in its file are not committed.
    pub fn stop_awaiting_edits(&self) {
        self.0.state.send_modify(|state| state.awaits_edits = false);
    }

    /// The member's own configuration, as it was last read.
    pub fn own(&self) -> Arc<MemberConfig> {
        self.0.own.borrow().clone()
    }

    /// The version in force, and its number.
    pub(super) fn in_force(&self) -> (u64, Arc<Version>) {
        let state = self.0.state.borrow();
        (state.status.version, state.version.clone())
    }

    /// See [`Setup::inherits_sockets`].
    pub fn inherits_sockets(&self) -> bool {
        self.0.inherits_sockets
    }

    /// The member's keys.
    pub fn keys(&self) -> &Keys {
        &self.0.keys
    }

    /// The keys that encrypt the group's backups by default. A pod's resource names its key, a local group has no secret to
    /// keep, and members of log format 15 could neither continue nor restore such an archive.
    pub fn backup_keys(&self) -> operator_api::config::GroupKeys {
        match self.own().deployment() == Deployment::Machine
            && self.node().group_format() >= super::closing::FORMAT
        {
            true => self.keys().of_backups(),
            false => operator_api::config::GroupKeys::default(),
        }
    }

    /// The member's Raft node.
    pub fn node(&self) -> &Node {
        &self.0.node
    }

    /// The configuration in force.
    pub fn effective(&self) -> Arc<Effective> {
        self.0.effective.borrow().clone()
    }

    /// Watches the configuration in force.
    pub fn watch(&self) -> watch::Receiver<Arc<Effective>> {
        self.0.effective.subscribe()
    }

    /// The version in force, and the options that wait for a restart.
    pub fn status(&self) -> ConfigStatus {
        let state = self.0.state.borrow();
        let mut status = state.status.clone();
        if state.has_new_machine_settings {
            status
                .needs_restart
                .push("its changed machine settings".to_owned());
        }
        status
    }

    /// Whether the group's configuration is in force, and not the member's own file.
    pub fn is_of_group(&self) -> bool {
        self.0.state.borrow().version.config.is_some()
    }

    /// Replaces the member's own configuration after its file was read again. Returns why it is not in force afterwards.
    pub async fn reload(
        &self,
        own: MemberConfig,
        written: Value,
        has_new_machine_settings: bool,
    ) -> Option<String> {
        let mut reloads = 0;
        self.0.state.send_modify(|state| {
            reloads = state.reloads + 1;
            (state.written, state.reloads) = (Arc::new(written), reloads);
            state.has_new_machine_settings = has_new_machine_settings;
            self.0.own.send_replace(Arc::new(own));
        });
        let mut state = self.0.state.subscribe();
        let attempted = state.wait_for(|state| state.attempt.0 >= reloads).await;
        attempted.ok()?.attempt.1.clone()
    }

    /// Resolves when the member has to restart, because an option that needs that changed while it was down.
    pub async fn restart_requested(&self) {
        self.0.restart.requested().await;
    }

    /// Puts every change into force with `reconfigure`. Never returns.
    pub async fn follow(self, reconfigure: Reconfigure) {
        tokio::join!(self.apply_changes(reconfigure), self.end_rules_of_sources());
    }

    async fn apply_changes(&self, reconfigure: Reconfigure) {
        let (mut history, mut own) = (self.0.node.config(), self.0.own.subscribe());
        let (mut is_due, mut seen) = (true, None);
        loop {
            let newest = history.borrow_and_update().newest().cloned();
            // Installing a snapshot notifies the watch even if the configuration is the same.
            is_due |= std::mem::replace(&mut seen, newest.clone()) != newest;
            let (live, reconfigure) = (self.clone(), reconfigure.clone());
            let step = blocking(move || {
                if is_due {
                    return !live.try_apply(newest.as_ref(), &reconfigure);
                }
                let (number, version) = live.in_force();
                live.compare_own_files(number, &version);
                false
            });
            is_due = step.await.unwrap_or(true);
            tokio::select! {
                Ok(()) = history.changed() => {}
                Ok(()) = own.changed() => is_due = true,
                () = base::next_tick(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Applies the newest version, and reports a failure. Returns whether it is in force.
    fn try_apply(&self, newest: Option<&ConfigVersion>, reconfigure: &Reconfigure) -> bool {
        let health = self.0.node.health();
        let reloads = self.0.state.borrow().reloads;
        let applied = self.apply(newest, reconfigure);
        let failure = applied.as_ref().err().map(|error| format!("{error:#}"));
        self.0
            .state
            .send_modify(|state| state.attempt = (reloads, failure));
        let Err(error) = applied else {
            // The members never see the certificates of a cache's clients, so only the cache can refuse them.
            if self.own().service.kind().has_client_ca() && self.0.node.awaits_upstream_config() {
                return false;
            }
            if self.0.state.borrow().awaits_edits {
                if self.has_urgent_edits() || self.is_new() && !self.is_of_group() {
                    return false;
                }
                // A member that was killed may not know yet that the first version is committed.
                if self.is_of_group() {
                    self.stop_awaiting_edits();
                }
            }
            // A witness has no rules in its own file.
            let is_known = self.0.part != Part::Witness || self.is_of_group();
            self.set_rules(is_known.then_some(newest).ok_or(NoRules::Unusable));
            health.well(HEALTH_PART);
            return true;
        };
        match newest.filter(|_| self.0.node.rules().is_err()) {
            None => health.trouble(
                HEALTH_PART,
                format!("the changed configuration is not in force: {error:#}"),
            ),
            Some(ConfigVersion { version, .. }) => {
                self.set_rules(Err(NoRules::Unusable));
                let alarm = format!(
                    "version {version} of the group's configuration is not in force here, so this member serves no client: {error:#}"
                );
                health.ineligible(HEALTH_PART, alarm);
            }
        }
        false
    }

    fn set_rules(&self, in_force: Result<Option<&ConfigVersion>, NoRules>) {
        self.0.node.set_rules(in_force);
        self.0.state.send_modify(|state| state.no_rules = in_force.err());
    }

    /// Why this member cannot be ready, if it lacks the group's access rules.
    pub fn lacks(&self) -> Option<String> {
        let lasting = self.0.node.rules().err().filter(|why| why.is_lasting());
        let no_rules = self.0.state.borrow().no_rules.or(lasting);
        no_rules
            .filter(|_| self.0.part != Part::Witness)
            .map(|why| why.to_string())
    }

    fn apply(&self, newest: Option<&ConfigVersion>, reconfigure: &Reconfigure) -> anyhow::Result<()> {
        if self.0.part == Part::Cache {
            // The service reads the cache's own files again.
            let written = self.0.state.borrow().written.clone();
            crate::config::protections::check(&self.own(), &written).map(drop)?;
        }
        let (wanted, stored) = self.wanted(newest)?;
        if self.0.part != Part::Witness {
            super::client_cas::expect_required(&stored, &self.own())?;
        }
        let next = self.effective().changed_to(&wanted)?;
        reconfigure(&next)?;
        let (version, since_ms) = newest.map_or((0, 0), |newest| (newest.version, newest.unix_ms));
        let needs_restart = differing_options(&wanted.config, &next.config);
        let mut hints = Hints::read(&next.config.data_dir);
        hints.timing = stored
            .config
            .as_ref()
            .filter(|group| {
                !group.is_managed && !is_left_to_file("timing", &self.own(), group, &stored.owners)
            })
            .map(|_| wanted.config.timing);
        // A member that was down during the change has no clients yet, so a restart disturbs none.
        let restarts = !needs_restart.is_empty()
            && version > 0
            && self.0.state.borrow().reloads == 0
            && since_ms < self.0.started_ms
            && hints.restarted_for != version;
        hints.restarted_for = if restarts { version } else { hints.restarted_for };
        match hints.write(&next.config.data_dir) {
            Ok(()) if restarts => self.0.restart.request(),
            Ok(()) => {}
            Err(error) => warn!(%error, "cannot store the group's timing for the next start"),
        }
        if version != self.0.state.borrow().status.version || !needs_restart.is_empty() {
            info!(version, ?needs_restart, "the configuration is in force");
        }
        match next.ignored.as_slice() {
            [] => self.node().health().well(IGNORED_HEALTH_PART),
            ignored => self.node().health().trouble(IGNORED_HEALTH_PART, format!(
                "this machine's {} is ignored, because a command has set it for the group: remove all but its access rules from the file", ignored.join(", "))),
        }
        self.0.effective.send_replace(Arc::new(next));
        self.report_former_rules(&stored);
        self.0.state.send_modify(|state| {
            state.version = Arc::new(stored);
            state.status = ConfigStatus {
                version,
                needs_restart,
            };
        });
        Ok(())
    }

    /// The configuration that this member should run at the version `newest`, and that version's content.
    fn wanted(&self, newest: Option<&ConfigVersion>) -> anyhow::Result<(Effective, Version)> {
        let version = newest
            .map(|newest| self.open(newest))
            .transpose()?
            .unwrap_or_else(|| self.version_zero());
        self.compare_own_files(newest.map_or(0, |newest| newest.version), &version);
        let mut owners = version.owners.clone();
        // A source's new directory waits for the rest of its edit, which may have the rule that protects the files.
        if self.compared().found.awaits_sources {
            owners.record([SOURCES], Writer::Apply);
        }
        let mut config = version.config.clone();
        let revoked = config.as_mut().map(|config| version.revoked.enforce(config));
        let mut wanted = Effective::of(&self.own(), config.as_ref(), &owners, self.0.part)?;
        wanted.revoked = revoked.unwrap_or_default();
        wanted.is_closed = version.is_closed(&self.own());
        wanted.authority = version.authority.clone().filter(|_| wanted.is_closed);
        for mut set in version.former_rules.iter().cloned() {
            // An edge cache may have other users than its group.
            if let Some(group) = version.config.as_ref().filter(|_| self.0.part == Part::Cache) {
                set.config.copy(USERS, group);
            }
            wanted.guards.push(set);
        }
        Ok((wanted, version))
    }

    pub(super) fn open(&self, version: &ConfigVersion) -> anyhow::Result<Version> {
        let keys = self
            .keys()
            .of_config()
            .context("this member has no tokenFile to decrypt it with")?;
        let opened = Version::open(&keys, &version.bytes);
        opened.map_err(|error| {
            anyhow!("{error}; undo that change, or run `quorate-agent config apply` to replace it")
        })
    }
}

fn unix_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}
