//! The options with which an administrator decides which machine leads, and is notified of it.

use std::time::Duration;

use anyhow::ensure;
use replication::{Candidacy, DEFAULT_PRIORITY, Health};
use serde_json::{Map, Value};
use tokio::sync::watch;
use tokio::time::sleep;

use super::Options;
use super::cache::Role;
use super::shell::run;

/// A machine's settings for leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeadershipSettings {
    pub(crate) candidacy: Candidacy,
    /// A shell command that must succeed for this member to be eligible to lead.
    pub(crate) check_command: Option<String>,
    pub(crate) hooks: Hooks,
}

/// Shell commands that run when this machine gains or loses the virtual IPs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hooks {
    gained: Option<String>,
    lost: Option<String>,
}

impl LeadershipSettings {
    /// Validates the options.
    pub(super) fn chosen(options: &Options) -> anyhow::Result<Self> {
        let hooks = Hooks {
            gained: options.on_address_gained.clone(),
            lost: options.on_address_lost.clone(),
        };
        ensure!(options.priority != Some(0), "--priority must be from 1 to 255");
        ensure!(
            options.role != Some(Role::Cache)
                || (options.priority.is_none() && options.check_command.is_none()),
            "--priority and --check-command are for members: an edge cache never leads its group"
        );
        // A witness accepts the members' options and ignores them, so that all machines can share one file.
        Ok(match options.role {
            Some(Role::Witness) => Self {
                candidacy: Candidacy::Witness,
                check_command: None,
                hooks: Hooks::default(),
            },
            _ => Self {
                candidacy: Candidacy::Priority(options.priority.unwrap_or(DEFAULT_PRIORITY)),
                check_command: options.check_command.clone(),
                hooks,
            },
        })
    }
}

/// Removes the settings that a witness must not use from a configuration: it may be in another network, and has neither
/// the members' file sources nor their certificates.
pub(super) fn strip_for_witness(options: &mut Options, service: &mut Map<String, Value>) {
    (options.addresses, options.interface, options.virtual_mac) = (Vec::new(), None, false);
    for field in ["sources", "http", "tls", "mapFile", "usersFile"] {
        service.remove(field);
    }
}

/// Runs the check command again and again. The member is ineligible to lead if the first run fails, or
/// [`CHECK_FAILURES_MAX`] runs in a row. Never returns.
pub(super) async fn watch_check(command: String, health: Health) {
    let mut failures = CHECK_FAILURES_MAX;
    loop {
        match run(&command, &[], CHECK_TIMEOUT).await {
            Ok(()) => {
                failures = 0;
                health.well(CHECK_HEALTH_PART);
            }
            Err(why) => {
                failures = failures.saturating_add(1);
                if failures >= CHECK_FAILURES_MAX {
                    health.ineligible(CHECK_HEALTH_PART, format!("the check command {why}"));
                }
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

impl Hooks {
    /// Runs a hook whenever `held`, the virtual IPs of this machine, becomes empty or stops being empty. Hooks run one at a
    /// time and alternate; a change that is undone while a hook runs is skipped. Returns when the sender is gone and the
    /// last hook has ended.
    pub(crate) async fn follow<T: ToString>(self, mut held: watch::Receiver<Vec<T>>, health: Health) {
        let mut had = String::new();
        while held.changed().await.is_ok() {
            let has: Vec<_> = held.borrow_and_update().iter().map(T::to_string).collect();
            let has = has.join(" ");
            let (option, command, addresses) = match (had.is_empty(), has.is_empty()) {
                (true, false) => ("--on-address-gained", &self.gained, &has),
                (false, true) => ("--on-address-lost", &self.lost, &had),
                _ => continue,
            };
            if let Some(command) = command {
                match run(command, &[("QUORATE_ADDRESSES", addresses)], HOOK_TIMEOUT).await {
                    Ok(()) => health.well(option),
                    Err(why) => health.trouble(option, format!("the command of {option} {why}")),
                }
            }
            had = has;
        }
    }
}

const CHECK_HEALTH_PART: &str = "check command";

/// Pause between two runs of the check command.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A check command that runs longer than this has failed.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of failed checks in a row that make a member ineligible. A single failure causes no leadership transfer.
const CHECK_FAILURES_MAX: u8 = 2;

/// A hook that runs longer than this is killed.
pub(crate) const HOOK_TIMEOUT: Duration = Duration::from_secs(10);
