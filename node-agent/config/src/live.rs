//! Keeps a running member's configuration current: applies each version in the log, and each reload of its own file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use base::blocking;
use jiff::Timestamp;
use keys::{Keys, Unreadable};
use operator_api::admin::config::ConfigStatus;
use operator_api::config::Deployment;
use operator_api::config::group::{GroupConfig, differing_options};
use operator_api::{MemberConfig, ServiceKind};
use replication::{ConfigVersion, NoRules, Node, Shutdown};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::check::ServiceCheck;
use super::effective::{Effective, Part};
use super::startup::Hints;
use super::version::Version;

/// Puts a configuration into force in the service. On an error, nothing has changed.
pub type Reconfigure = Arc<dyn Fn(&Effective) -> anyhow::Result<()> + Send + Sync>;

/// How often the member's own files are read for comparison, and a configuration that failed is tried again.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const HEALTH_PART: &str = "configuration";
const IGNORED_HEALTH_PART: &str = "own configuration file";

/// What [`LiveConfig::start`] needs besides the node.
#[derive(Clone)]
pub struct Setup {
    /// The member's own configuration.
    pub own: MemberConfig,
    /// The file that it was read from, if any.
    pub file: Option<PathBuf>,
    /// Decrypt the group's configuration.
    pub keys: Keys,
    /// Decides which of the group's options apply.
    pub part: Part,
    /// Decides whether the service can run a configuration.
    pub check: ServiceCheck,
    /// Whether a group that is restored here keeps the configuration in its backup.
    pub restores_config: bool,
}

/// The configuration of a running member. Clones share it.
#[derive(Clone)]
pub struct LiveConfig(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) node: Node,
    pub(super) part: Part,
    pub(super) check: ServiceCheck,
    keys: Keys,
    file: Option<PathBuf>,
    pub(super) own: watch::Sender<Arc<MemberConfig>>,
    effective: watch::Sender<Arc<Effective>>,
    state: watch::Sender<State>,
    started_ms: u64,
    restart: Shutdown,
}

#[derive(Debug, Clone, Default)]
struct State {
    status: ConfigStatus,
    no_rules: Option<NoRules>,
    /// The group's configuration in force; `None` while the member runs from its own file.
    group: Option<GroupConfig>,
    /// When that version was committed, in milliseconds since the Unix epoch.
    since_ms: u64,
    /// While the member runs from its own file: the digests that it compares with the other members'.
    digests: Option<BTreeMap<String, String>>,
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
            file: setup.file,
            effective: watch::Sender::new(Arc::new(Effective::own(setup.own.clone()))),
            own: watch::Sender::new(Arc::new(setup.own.clone())),
            state: watch::Sender::default(),
            started_ms: unix_ms(),
            restart: Shutdown::new(),
        }));
        let newest = node.config().borrow().newest().cloned();
        let wanted = live.wanted(newest.as_ref()).and_then(|(wanted, group)| {
            // The service checks the member's own file itself, and then refuses to start.
            group.map_or(Ok(()), |_| (setup.check)(&wanted, false).map(drop))?;
            Ok(wanted)
        });
        let mut first = wanted.unwrap_or_else(|_| Effective::closed(&setup.own));
        live.set_rules(Err(NoRules::Pending));
        first.config.timing = timing;
        live.0.effective.send_replace(Arc::new(first));
        let (keys, keeps) = (setup.keys, setup.restores_config);
        node.restore_config_if(Arc::new(move |newest| keeps_restored(newest, &keys, keeps)));
        live
    }

    /// The member's keys.
    pub fn keys(&self) -> &Keys {
        &self.0.keys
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

    /// A digest of each of the group's options that the member's own file sets; `None` if it need not be compared.
    pub fn digests(&self) -> Option<BTreeMap<String, String>> {
        self.0.state.borrow().digests.clone()
    }

    /// Whether the group's configuration is in force, and not the member's own file.
    pub fn is_of_group(&self) -> bool {
        self.0.state.borrow().group.is_some()
    }

    /// Replaces the member's own configuration after its file was read again.
    pub fn reload(&self, own: MemberConfig, has_new_machine_settings: bool) {
        self.0
            .state
            .send_modify(|state| state.has_new_machine_settings = has_new_machine_settings);
        self.0.own.send_replace(Arc::new(own));
    }

    /// Resolves when the member has to restart, because an option that needs that changed while it was down.
    pub async fn restart_requested(&self) {
        self.0.restart.requested().await;
    }

    /// Puts every change into force with `reconfigure`. Never returns.
    pub async fn follow(self, reconfigure: Reconfigure) {
        let (mut history, mut own) = (self.0.node.config(), self.0.own.subscribe());
        let (mut is_due, mut seen) = (true, None);
        loop {
            let newest = history.borrow_and_update().newest().cloned();
            // Installing a snapshot notifies the watch even if the configuration is the same.
            is_due |= std::mem::replace(&mut seen, newest.clone()) != newest;
            let (live, reconfigure) = (self.clone(), reconfigure.clone());
            let step = blocking(move || {
                let has_failed = is_due && !live.try_apply(newest.as_ref(), &reconfigure);
                live.compare_own_files();
                has_failed
            });
            is_due = step.await.unwrap_or(true);
            tokio::select! {
                Ok(()) = history.changed() => {}
                Ok(()) = own.changed() => is_due = true,
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Applies the newest version, and reports a failure. Returns whether it is in force.
    fn try_apply(&self, newest: Option<&ConfigVersion>, reconfigure: &Reconfigure) -> bool {
        let health = self.0.node.health();
        let Err(error) = self.apply(newest, reconfigure) else {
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
        // A store's edge cache gets the group's tokens apart from the configuration, and forwards requests without them.
        if self.0.part != Part::Cache || self.0.own.borrow().service.kind() != ServiceKind::Kv {
            self.0.node.set_rules(in_force);
            self.0.state.send_modify(|state| state.no_rules = in_force.err());
        }
    }

    /// Why this member cannot be ready, if it lacks the group's access rules.
    pub fn lacks(&self) -> Option<String> {
        let no_rules = self.0.state.borrow().no_rules;
        no_rules
            .filter(|_| self.0.part != Part::Witness)
            .map(|why| why.to_string())
    }

    fn apply(&self, newest: Option<&ConfigVersion>, reconfigure: &Reconfigure) -> anyhow::Result<()> {
        let (wanted, group) = self.wanted(newest)?;
        let next = self.effective().changed_to(&wanted)?;
        reconfigure(&next)?;
        let (version, since_ms) = newest.map_or((0, 0), |newest| (newest.version, newest.unix_ms));
        let needs_restart = differing_options(&wanted.config, &next.config);
        let mut hints = Hints::read(&next.config.data_dir);
        hints.timing = group
            .as_ref()
            .filter(|group| !group.is_managed)
            .map(|_| wanted.config.timing);
        // A member that was down during the change has no clients yet, so a restart disturbs none.
        let restarts = !needs_restart.is_empty()
            && version > 0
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
        self.0.effective.send_replace(Arc::new(next));
        self.0.state.send_modify(|state| {
            (state.group, state.since_ms) = (group, since_ms);
            state.status = ConfigStatus {
                version,
                needs_restart,
            };
        });
        Ok(())
    }

    /// The configuration that this member should run at the version `newest`, and the group's part of it.
    fn wanted(&self, newest: Option<&ConfigVersion>) -> anyhow::Result<(Effective, Option<GroupConfig>)> {
        let group = newest
            .map(|newest| self.open(newest))
            .transpose()?
            .and_then(|version| version.config);
        let own = self.0.own.borrow().clone();
        Ok((Effective::of(&own, group.as_ref(), self.0.part)?, group))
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

    /// Reads the member's own files. If it runs from them, updates their digests. Otherwise raises an alarm if they
    /// were edited in vain.
    fn compare_own_files(&self) {
        let own = self.0.own.borrow().clone();
        // The operator and `local` give all members the same file.
        if own.deployment() != Deployment::Machine {
            return;
        }
        let (group, since_ms) = {
            let state = self.0.state.borrow();
            (state.group.clone(), state.since_ms)
        };
        let ignored = group
            .as_ref()
            .filter(|group| !group.is_managed)
            .and_then(|group| self.ignored_edits(&own, group, since_ms));
        match ignored {
            Some(alarm) => self.0.node.health().trouble(IGNORED_HEALTH_PART, alarm),
            None => self.0.node.health().well(IGNORED_HEALTH_PART),
        }
        let compares = self
            .keys()
            .of_config()
            .filter(|_| group.is_none() && self.0.part == Part::Member);
        let digests = compares
            .as_ref()
            .and_then(|_| Some(digests(self.keys(), self.effective().exported(false).ok()?)));
        // A file that is being replaced may be unreadable for a moment, so keep the last digests then.
        if digests.is_some() || compares.is_none() {
            self.0.state.send_modify(|state| state.digests = digests);
        }
    }

    /// Describes the options in the member's own files that were changed after `since_ms`, and differ from the group's.
    fn ignored_edits(&self, own: &MemberConfig, group: &GroupConfig, since_ms: u64) -> Option<String> {
        let is_newer = |path: &std::path::Path| {
            let modified = std::fs::metadata(path)
                .and_then(|metadata| metadata.modified())
                .ok();
            let modified = modified.and_then(|modified| Timestamp::try_from(modified).ok());
            modified.is_some_and(|modified| {
                u64::try_from(modified.as_millisecond()).is_ok_and(|ms| ms > since_ms)
            })
        };
        let (named, is_edited) = (
            GroupConfig::of_member(own, false),
            self.0.file.as_deref().is_some_and(is_newer),
        );
        let edited_files = named.file_options().filter(|(_, path)| is_newer(path.as_ref()));
        let edited_files: Vec<_> = edited_files.map(|(option, _)| option).collect();
        if !is_edited && edited_files.is_empty() {
            return None;
        }
        let mut options = Effective::own(own.clone()).exported(false).ok()?.changes(group);
        options.retain(|option| {
            let is_edited =
                edited_files.contains(&option.as_str()) || is_edited && named.options.contains_key(option);
            is_edited && self.0.part.takes(own.service.kind(), option, false)
        });
        (!options.is_empty()).then(|| {
            format!(
                "this machine's {} is ignored, because the group has a configuration that differs: run `quorate-agent config \
                 apply` with the file, or remove the option from it",
                options.join(", ")
            )
        })
    }
}

/// Digests the options that must be the same on all members.
fn digests(keys: &Keys, mut group: GroupConfig) -> BTreeMap<String, String> {
    // Members on one machine need their own ports, and each machine may keep a source's files in another place.
    group.options.remove("service.http.listen");
    let sources = group
        .options
        .get_mut("service.sources")
        .and_then(serde_json::Value::as_array_mut);
    for source in sources
        .into_iter()
        .flatten()
        .filter_map(serde_json::Value::as_object_mut)
    {
        source.remove("directory");
    }
    let digest = |(option, value): (String, serde_json::Value)| {
        let text = group
            .files
            .get(&option)
            .map_or_else(|| value.to_string(), |text| text.replace("\r\n", "\n"));
        (option, keys.digest(text.trim_end()))
    };
    group.options.into_iter().map(digest).collect()
}

fn keeps_restored(newest: &ConfigVersion, keys: &Keys, keeps: bool) -> Result<bool, String> {
    if !keeps {
        warn!(
            "the group's configuration in the backup is not restored: the members run from their own files"
        );
        return Ok(false);
    }
    match keys.of_config().map_or(Err(Unreadable::OtherKey), |keys| {
        Version::open(&keys, &newest.bytes)
    }) {
        Ok(_) => Ok(true),
        Err(why) => Err(format!(
            "the backup holds the group's configuration, but {why}: use the former group's secret, or add \
             --restore-without-config"
        )),
    }
}

fn unix_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}
